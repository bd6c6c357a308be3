//! Shows reports and links in the terminal and in the dashboard, and runs the dashboard's buttons.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use lab::engine::Engine;
use lab::ui::{Phase, Ui};
use lab::view::{Banner, Button, FILES, Port, Tone, What, plain};
use lab::{Event, Lab};
use serde_json::json;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::Args;
use super::inbox::Inbox;
use super::ports::{Forwarded, Link, Protocol};
use super::report::{Report, State};
use crate::dashboard::{Click, Dashboard, Narrator};
use crate::server::{self, Server};

pub(super) struct Screen {
    shown: watch::Sender<Report>,
    pub(super) ports: watch::Sender<Forwarded>,
    /// The nodes on which the buttons act, once they form a cluster.
    pub(super) lab: Arc<OnceLock<Arc<Lab>>>,
    pub(super) ui: Ui,
    is_json: bool,
    /// Turns while the hosts apply a deploy.
    spinner: Option<Phase>,
}

impl Screen {
    /// Serves the dashboard of a cluster that need not exist yet.
    pub(super) async fn open(
        engine: Engine,
        cluster: &str,
        args: &Args,
        inbox: Arc<Inbox>,
    ) -> anyhow::Result<Screen> {
        let port = args.port.unwrap_or_default();
        let server = Server::listen(port, args.forwarded_url.as_deref(), "/").await?;
        server.print_link(cluster, args.json);
        if !args.no_open {
            server.open_browser();
        }
        let (sender, clicks) = mpsc::channel(1);
        let dashboard = Dashboard::new(engine, cluster, sender);
        server.answer(server::files("", &FILES), dashboard.routes());

        let screen = Screen {
            shown: watch::Sender::new(Report::new(State::Busy, "", "")),
            ports: watch::Sender::default(),
            lab: Arc::default(),
            ui: Ui::new(args.json, false),
            is_json: args.json,
            spinner: None,
        };
        let page = Page {
            narrator: dashboard.follow().await,
            lab: screen.lab.clone(),
            inbox,
            is_mistaken: false,
            action: None,
        };
        tokio::spawn(page.follow(screen.shown.subscribe(), screen.ports.subscribe(), clicks));
        tokio::spawn(print_links(screen.ports.subscribe(), args.json));
        Ok(screen)
    }

    /// Prints a line in the terminal only.
    pub(super) fn line(&self, about: &str, text: &str) {
        self.ui.line_over_bar(about, &plain(text));
    }

    /// Announces slow work.
    pub(super) fn begin(&mut self, title: &str) {
        self.show(Report::new(State::Busy, title, ""));
    }

    pub(super) fn show(&mut self, report: Report) {
        // After Ctrl-C, the nodes vanish. That is no failure.
        lab::wait_if_ending();
        if !report.replaces(&self.shown.borrow()) {
            // Each mistake answers a save, and silence would look as if the save was missed.
            if report.state == State::Mistake && !self.is_json {
                self.line("MISTAKE", "the same as before this save");
            }
            return;
        }

        // In a terminal, each step of one host would repeat the failure of another.
        if report.differs_only_in_progress(&self.shown.borrow()) {
            self.shown.send_replace(report);
            return;
        }

        if self.is_json {
            let mut line = json!(report);
            line["schema"] = 1.into();
            println!("{line}");
        } else {
            self.print(&report);
        }
        self.shown.send_replace(report);
    }

    fn print(&mut self, report: &Report) {
        let word = match report.state {
            State::Busy if report.deploy.is_some() => {
                if self.shown.borrow().title != report.title {
                    self.ui.line_over_bar("working", &report.title);
                }
                let spinner = self.spinner.get_or_insert_with(|| self.ui.phase("applying", 0));
                return spinner.say(report.text.lines().next().unwrap_or_default());
            }
            State::Busy => "working",
            State::Running if report.unreachable.is_empty() => "ok",
            State::Running => "warning",
            State::Failed => "FAILED",
            State::Mistake => "MISTAKE",
        };
        self.spinner = None;
        self.ui.line(word, &report.title);
        let text = report.text_after(&self.shown.borrow());
        for line in text.lines() {
            self.ui.line("", line);
        }
        if report.state == State::Failed && report.deploy.is_some() && !text.is_empty() {
            self.ui.line("", "To retry, save the site again, or click Retry in the dashboard.");
        }
    }
}

/// Prints each link once. It stays the same when its service or its node restarts.
async fn print_links(mut ports: watch::Receiver<Forwarded>, is_json: bool) -> anyhow::Result<()> {
    let mut printed = BTreeMap::new();
    loop {
        ports.changed().await?;
        let forwarded = ports.borrow_and_update().clone();
        for ((host, port), Link { local, .. }) in forwarded {
            if printed.insert((host.clone(), port), local) == Some(local) {
                continue;
            }
            // A codespace forwards a port when its local address appears in a terminal.
            let url = Protocol::on(port).url(local);
            if is_json {
                println!("{}", json!({"schema": 1, "host": host, "port": port, "url": url}));
            } else {
                Ui::new(false, false).line_over_bar("link", &format!("{host}:{port} is at {url}"));
            }
        }
    }
}

struct Page {
    narrator: Narrator,
    lab: Arc<OnceLock<Arc<Lab>>>,
    inbox: Arc<Inbox>,
    /// Whether the banner shows a mistake in the site.
    is_mistaken: bool,
    /// The work of the last button.
    action: Option<JoinHandle<()>>,
}

impl Page {
    async fn follow(
        mut self,
        mut reports: watch::Receiver<Report>,
        mut ports: watch::Receiver<Forwarded>,
        mut clicks: mpsc::Receiver<Click>,
    ) {
        loop {
            tokio::select! {
                Ok(()) = reports.changed() => self.show(reports.borrow_and_update().clone()),
                Ok(()) = ports.changed() => self.link(ports.borrow_and_update().clone()),
                Some(click) = clicks.recv() => self.click(click),
                () = self.narrator.advance() => {}
            }
        }
    }

    fn show(&mut self, Report { state, title, text, progress, unreachable, .. }: Report) {
        self.is_mistaken = state == State::Mistake;
        let tone = match state {
            State::Busy => Tone::Progress,
            State::Running if unreachable.is_empty() => Tone::Done,
            State::Running => Tone::Warning,
            State::Failed | State::Mistake => Tone::Mistake,
        };
        let text = [text, progress].join("\n").trim_matches('\n').to_owned();
        self.narrator.tell(What::Banner(Banner { tone, title, text }));
    }

    fn link(&mut self, forwarded: Forwarded) {
        let mut ports = Vec::new();
        for ((host, port), Link { local, .. }) in forwarded {
            let protocol = Protocol::on(port);
            let scheme = (protocol != Protocol::Http).then(|| protocol.scheme().to_owned());
            ports.push(Port { host, port, local, scheme });
        }
        self.narrator.tell(What::Ports(ports));
    }

    fn click(&mut self, click: Click) {
        let Some(lab) = self.lab.get().cloned() else {
            return drop(click.answer.send(Err("The nodes are still starting.")));
        };
        let is_busy = self.action.as_ref().is_some_and(|action| !action.is_finished());
        let button = match self.narrator.button(&click, is_busy) {
            Ok(button) => button,
            Err(refusal) => return drop(click.answer.send(Err(refusal))),
        };

        if button.word == Button::RETRY {
            self.inbox.note_retry(button.node);
            return drop(click.answer.send(Ok(String::new())));
        }
        if button.word == Button::REBUILD {
            // The banner shows the progress.
            self.inbox.note_rebuild(button.node);
            let delay = "The host will be rebuilt when you have fixed the mistake in the site.";
            let answer = if self.is_mistaken { delay } else { "" };
            return drop(click.answer.send(Ok(answer.to_owned())));
        }

        self.action = Some(tokio::task::spawn_blocking(move || {
            let event = Event::parse(&[button.word.to_owned(), button.node]);
            let done = event.and_then(|event| lab.cause(&event).map_err(|why| format!("{why:#}")));
            drop(click.answer.send(Ok(plain(&done.err().unwrap_or_default()))));
        }));
    }
}
