//! The nodes of one page, from their start to their removal.
//! See [`chapters::commands::tour::worker`].

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::fd::OwnedFd;

use chapters::commands::tour::Outline;
use chapters::commands::tour::protocol::{Assignment, Opened, Order, Report};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines, Split};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::board::News;
use crate::dashboard::{Answer, Click, Dashboard, Narrator};

/// A handle for the task that talks to the worker, and follows its nodes for the dashboard.
pub(super) struct Visit {
    inputs: UnboundedSender<Input>,
    pub(super) news: UnboundedReceiver<News>,
    task: JoinHandle<anyhow::Result<()>>,
}

enum Input {
    Order(Order),
    Click(Click),
    OpenFile(usize, oneshot::Sender<Opened>),
}

impl Visit {
    /// Starts the nodes of a page, as soon as those of the `previous` visit are removed.
    pub(super) fn begin(outline: Outline, dashboard: Dashboard, previous: Option<Visit>) -> Visit {
        let (inputs, input_receiver) = mpsc::unbounded_channel();
        let (news_sender, news) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let mut relay = Relay {
                inputs: input_receiver,
                news: news_sender,
                answer: None,
                editors: VecDeque::new(),
            };
            if let Err(why) = relay.run(outline, &dashboard, previous).await {
                relay.tell(News::Progress(format!("error: {why:#}")));
            }
            relay.tell(News::WorkerEnded);
            // A worker that was killed has not removed its nodes.
            lab::remove_cluster(&dashboard.engine, &dashboard.cluster).await
        });
        Visit { inputs, news, task }
    }

    pub(super) fn order(&self, order: Order) {
        // If the worker has ended, the board is about to learn that.
        drop(self.inputs.send(Input::Order(order)));
    }

    pub(super) fn open_file(&self, block: usize, answer: oneshot::Sender<Opened>) {
        drop(self.inputs.send(Input::OpenFile(block, answer)));
    }

    pub(super) fn click(&self, click: Click) {
        drop(self.inputs.send(Input::Click(click)));
    }

    /// Returns when the nodes are removed.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        drop(self.inputs);
        self.task.await?
    }
}

struct Relay {
    inputs: UnboundedReceiver<Input>,
    news: UnboundedSender<News>,
    /// Waits for the result of a button of the dashboard.
    answer: Option<Answer>,
    /// Wait for their files, the oldest first.
    editors: VecDeque<oneshot::Sender<Opened>>,
}

impl Relay {
    async fn run(
        &mut self,
        Outline { path, digest, .. }: Outline,
        dashboard: &Dashboard,
        previous: Option<Visit>,
    ) -> anyhow::Result<()> {
        if let Some(previous) = previous {
            self.tell(News::Progress("removing the previous nodes".to_owned()));
            previous.end().await?;
        }
        if self.inputs.is_closed() {
            return Ok(());
        }

        let mut narrator = dashboard.follow().await;
        self.tell(News::DashboardBegun);
        let mut worker = Worker::start()?;
        worker.send(&Assignment { path, digest, cluster: dashboard.cluster.clone() }).await;
        self.exchange(&mut worker, &mut narrator).await;

        let Worker { mut process, socket, mut output } = worker;
        drop(socket);
        drop(narrator);
        // Its last lines say why it has ended. A command that it has started may keep the pipe.
        loop {
            tokio::select! {
                biased;
                Ok(Some(line)) = output.next_segment() => self.tell_progress(&line),
                status = process.wait() => return Ok(status.map(drop)?),
            }
        }
    }

    /// Returns when the visit is over, or the worker has ended.
    async fn exchange(&mut self, worker: &mut Worker, narrator: &mut Narrator) {
        loop {
            tokio::select! {
                input = self.inputs.recv() => match input {
                    Some(Input::Order(order)) => worker.send(&order).await,
                    Some(Input::Click(click)) => self.press(click, worker, narrator).await,
                    Some(Input::OpenFile(block, answer)) => {
                        self.editors.push_back(answer);
                        worker.send(&Order::OpenFile(block)).await;
                    }
                    None => return,
                },
                Ok(Some(line)) = worker.output.next_segment() => self.tell_progress(&line),
                line = worker.socket.next_line() => {
                    match serde_json::from_str(&line.ok().flatten().unwrap_or_default()) {
                        Ok(Report::Caused(result)) => {
                            if let Some(answer) = self.answer.take() {
                                drop(answer.send(Ok(result.err().unwrap_or_default())));
                            }
                        }
                        Ok(Report::Opened(file)) => {
                            if let Some(editor) = self.editors.pop_front() {
                                drop(editor.send(file));
                            }
                        }
                        Ok(report) => self.tell(News::Report(report)),
                        Err(_) => return,
                    }
                }
                () = narrator.advance() => {}
            }
        }
    }

    async fn press(&mut self, click: Click, worker: &mut Worker, narrator: &Narrator) {
        match narrator.button(&click, self.answer.is_some()) {
            Ok(button) => {
                self.answer = Some(click.answer);
                worker.send(&Order::Event(vec![button.word.to_owned(), button.node])).await;
            }
            Err(refusal) => drop(click.answer.send(Err(refusal))),
        }
    }

    fn tell_progress(&self, line: &[u8]) {
        self.tell(News::Progress(lab::view::plain(&String::from_utf8_lossy(line))));
    }

    fn tell(&self, news: News) {
        // Nobody reads the news of a visit that was replaced.
        drop(self.news.send(news));
    }
}

struct Worker {
    process: Child,
    socket: Lines<BufReader<UnixStream>>,
    /// Its progress and its errors.
    output: Split<BufReader<pipe::Receiver>>,
}

impl Worker {
    /// Starts this program again, with the same arguments, so that it opens the same book.
    fn start() -> anyhow::Result<Worker> {
        let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
        let end_of_flags = arguments.iter().position(|it| it == "--").unwrap_or(arguments.len());
        arguments.insert(end_of_flags, "--worker".into());

        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let (writer, reader) = pipe::pipe()?;
        let writer = writer.into_blocking_fd()?;
        let process = Command::new(lab::paths::program()?)
            .args(arguments)
            // A block with `cluster up` must never fall back to plain processes.
            .env("QUORATE_ENGINE", "docker")
            .stdin(OwnedFd::from(theirs))
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .process_group(0)
            .spawn()?;
        Ok(Worker {
            process,
            socket: BufReader::new(UnixStream::from_std(ours)?).lines(),
            output: BufReader::new(reader).split(b'\n'),
        })
    }

    /// If the worker has ended, the next read shows that.
    async fn send(&mut self, message: &(impl serde::Serialize + Sync)) {
        let line = serde_json::to_string(message).unwrap_or_default() + "\n";
        drop(self.socket.get_mut().write_all(line.as_bytes()).await);
    }
}
