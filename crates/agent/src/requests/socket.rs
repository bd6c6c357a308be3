//! Serves JSON requests on a Unix socket in the agent's state directory. The directory has mode
//! 0700, so only the agent's user and root can connect.
//!
//! The number of simultaneous `watch` requests is limited.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::AbortHandle;

use super::operator::{Answerer, Control};
use super::operator_settings::SettingsRequests as Site;
use crate::api::socket::{Accept, NAME, PATIENCE, Question, Topic, with_short_name};
use quorate_base::events::{Listing, Selection, journal};
use quorate_base::task;
use quorate_cluster::runtime::Operator;
use quorate_cluster::{is_disk_full, requests};

/// How many requests fit into the queue of the agent's loop. If the queue is full, a new request
/// waits until there is room.
const REQUEST_QUEUE: usize = 16;
/// The maximum size of a request in bytes. The largest requests are those that set a policy.
const REQUEST_BYTES_MAX: u64 = 256 << 10;
/// How many clients can subscribe to updates (`watch`) at the same time. The agent may
/// have to send each of these clients a new status several times a second.
const WATCHERS_MAX: usize = 16;
/// The shortest time between two updates that are sent to a subscribed client.
const PUSH_PAUSE: Duration = Duration::from_millis(250);
/// How often the agent polls the store for data about other hosts while a client is subscribed. The
/// agent has no etcd watch on this data.
const OTHERS_PAUSE: Duration = Duration::from_secs(1);
/// How long to pause after a failure to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A client's request that the agent's event loop has to answer.
pub struct Request {
    /// The requested topic.
    pub topic: Topic,
    /// The name of the collect rule that is allowed to exceed its `max_drop`. For
    /// [`Topic::Collect`], the name of the only exports that need their steps.
    pub name: Option<String>,
    /// The channel for the answer, which is JSON.
    pub answer: oneshot::Sender<String>,
}

/// The listening socket. Dropping this value removes the socket file.
pub struct Socket {
    path: PathBuf,
    /// Requests for the agent's loop.
    pub requests: mpsc::Receiver<Request>,
    /// Sends requests to the agent's loop directly, without going through the socket.
    pub sender: mpsc::Sender<Request>,
    /// Commands for the agent's loop.
    pub(crate) controls: mpsc::Receiver<Control>,
    pub(crate) answerer: Answerer,
    task: AbortHandle,
}

impl Socket {
    /// Creates the socket in `folder` and listens on it. The caller holds the directory's lock, so
    /// no other agent is using the directory. An existing socket is therefore left over from a
    /// killed agent, and is replaced.
    ///
    /// The `changes` channel signals that the agent's status may have changed. The server then
    /// updates the clients that watch the status.
    ///
    /// `operator` handles cluster requests. It is `None` on a standalone agent.
    pub(crate) fn listen(
        folder: &Path,
        changes: watch::Receiver<u64>,
        (operator, site): (Option<Operator>, Site),
    ) -> std::io::Result<Socket> {
        let path = folder.join(NAME);
        if let Err(failure) = std::fs::remove_file(&path)
            && failure.kind() != std::io::ErrorKind::NotFound
        {
            return Err(failure);
        }
        let listener = match bind(folder) {
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(%error, "cannot create the agent's socket, retrying");
                None
            }
            bound => Some(bound?),
        };
        let (sender, requests) = mpsc::channel(REQUEST_QUEUE);
        let (to_loop, controls) = mpsc::channel(REQUEST_QUEUE);
        let answerer = Answerer {
            requests: sender.clone(),
            controls: to_loop,
            state_dir: folder.into(),
            settings: site.clone(),
            changes: changes.clone(),
        };
        let server = SocketServer {
            answerer: answerer.clone(),
            sender: sender.clone(),
            changes,
            watchers: Arc::new(Semaphore::new(WATCHERS_MAX)),
            operator,
            site,
        };
        let folder = folder.to_owned();
        let serve = async move { accept(bind_later(listener, &folder).await, server).await };
        Ok(Socket {
            path,
            requests,
            sender,
            controls,
            answerer,
            task: task::spawn(serve).abort_handle(),
        })
    }
}

fn bind(folder: &Path) -> std::io::Result<UnixListener> {
    with_short_name(folder, |name| UnixListener::bind(name))
}

/// Returns `listener`. If there is none, creates the socket as soon as the disk has space.
async fn bind_later(mut listener: Option<UnixListener>, folder: &Path) -> UnixListener {
    loop {
        if let Some(listener) = listener {
            return listener;
        }
        tokio::time::sleep(crate::FULL_DISK_RETRY).await;
        listener = bind(folder).ok();
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.task.abort();
        if let Err(failure) = std::fs::remove_file(&self.path) {
            tracing::debug!("cannot remove {}: {failure}", self.path.display());
        }
    }
}

/// The data that each connection needs.
#[derive(Clone)]
struct SocketServer {
    answerer: Answerer,
    sender: mpsc::Sender<Request>,
    changes: watch::Receiver<u64>,
    watchers: Arc<Semaphore>,
    operator: Option<Operator>,
    site: Site,
}

impl SocketServer {
    /// Gets an answer from the agent's loop. For a status request, this method first refreshes the
    /// data about other hosts.
    async fn answer(&self, topic: Topic) -> std::io::Result<String> {
        if topic == Topic::Status {
            self.site.refresh_status().await;
        }
        from_loop(&self.sender, topic).await
    }
}

async fn accept(listener: UnixListener, server: SocketServer) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(failure) => {
                // The process may be out of file descriptors. There is no way to wait for a free
                // one, so retry after a pause.
                tracing::warn!(error = %failure, "cannot accept a socket connection, retrying");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let server = server.clone();
        task::spawn(async move {
            if let Err(failure) = serve(stream, server).await {
                tracing::debug!("cannot answer a request on the agent's socket: {failure}");
            }
        });
    }
}

async fn serve(stream: tokio::net::UnixStream, server: SocketServer) -> std::io::Result<()> {
    let (mut reader, mut writer) = stream.into_split();
    let mut line = String::new();
    let mut limited = tokio::io::BufReader::new((&mut reader).take(REQUEST_BYTES_MAX));
    with_time_limit(limited.read_line(&mut line)).await?;
    let question = serde_json::from_str::<Question>(&line);
    let follows = matches!(question, Ok(Question::Watch(_) | Question::Events { .. }));
    let place = follows.then(|| server.watchers.clone().try_acquire_owned().ok()).flatten();
    let reply = match question {
        Ok(Question::Get(topic)) => server.answer(topic).await?,
        Ok(Question::Explain(name)) => ask_loop(&server.sender, Topic::Collect, Some(name)).await?,
        Ok(Question::Accept(Accept::Store)) => {
            from_loop(&server.sender, Topic::AcceptStore).await?
        }
        Ok(Question::Accept(Accept::Rule(rule))) => {
            ask_loop(&server.sender, Topic::AcceptRule, Some(rule)).await?
        }
        Ok(Question::Watch(_) | Question::Events { .. }) if place.is_none() => refusal(&format!(
            "{WATCHERS_MAX} commands are already watching this agent, which is the limit; stop one \
             of them"
        )),
        Ok(Question::Watch(topic)) => return follow(topic, server, reader, writer).await,
        Ok(Question::Events { selection, with_status }) => {
            return follow_events((selection, with_status), server, reader, writer).await;
        }
        Ok(Question::Query(query)) => {
            serde_json::to_string(&server.answerer.answer(query, None).await)?
        }
        Ok(Question::Cluster(request)) => {
            let answer = match &server.operator {
                Some(operator) => operator.answer(request).await,
                None => requests::Answer::Alone,
            };
            serde_json::to_string(&answer).map_err(std::io::Error::other)?
        }
        Ok(Question::Site(request)) => {
            let answer = server.site.answer(request).await;
            serde_json::to_string(&answer).map_err(std::io::Error::other)?
        }
        Err(why) => refusal(&format!("invalid request: {why}")),
    };
    write_line(&mut writer, &reply).await?;
    writer.shutdown().await
}

fn refusal(why: &str) -> String {
    serde_json::json!({"error": why}).to_string()
}

/// Sends an answer now and after each change, until the client disconnects or the agent stops. A
/// client that does not read in time is disconnected.
async fn follow(
    topic: Topic,
    mut server: SocketServer,
    mut reader: OwnedReadHalf,
    mut writer: OwnedWriteHalf,
) -> std::io::Result<()> {
    let mut last = String::new();
    loop {
        server.changes.mark_unchanged();
        let reply = server.answer(topic).await?;
        if reply != last {
            write_line(&mut writer, &reply).await?;
            last = reply;
        }
        let mut more = [0];
        tokio::select! {
            changed = server.changes.changed() => changed.map_err(std::io::Error::other)?,
            () = tokio::time::sleep(OTHERS_PAUSE), if server.operator.is_some() => {}
            // Any further input ends the connection.
            _ = reader.read(&mut more) => return Ok(()),
        }
        tokio::time::sleep(PUSH_PAUSE).await;
    }
}

/// Sends the selected events until the client disconnects. Each status comes after the events that
/// it reflects. A client that stops reading delays only this task, and later learns what it missed.
async fn follow_events(
    (mut selection, with_status): (Selection, bool),
    mut server: SocketServer,
    mut reader: OwnedReadHalf,
    mut writer: OwnedWriteHalf,
) -> std::io::Result<()> {
    let (mut news, mut last, mut status_due) = (journal::subscribe(), String::new(), with_status);
    let mut next_status = tokio::time::Instant::now();
    loop {
        let mut status = None;
        if status_due && next_status <= tokio::time::Instant::now() {
            server.changes.mark_unchanged();
            status = Some(server.answer(Topic::Status).await?).filter(|status| *status != last);
            (status_due, next_status) = (false, tokio::time::Instant::now() + PUSH_PAUSE);
        }
        news.mark_unchanged();
        let listing: Listing = journal::read(selection).await;
        selection = Selection { after: Some(listing.newest), seconds: None, ..selection };
        let mut lines = serde_json::to_string(&listing)? + "\n";
        if let Some(status) = status {
            lines.extend([&status, "\n"]);
            last = status;
        }
        writer.write_all(lines.as_bytes()).await?;
        let (mut more, polls) = ([0], with_status && server.operator.is_some());
        let next_poll = next_status + OTHERS_PAUSE;
        tokio::select! {
            _ = news.changed() => {}
            changed = server.changes.changed(), if with_status && !status_due => {
                status_due = changed.map(|()| true).map_err(std::io::Error::other)?;
            }
            () = tokio::time::sleep_until(next_status), if status_due => {}
            () = tokio::time::sleep_until(next_poll), if polls => status_due = true,
            _ = reader.read(&mut more) => return Ok(()),
        }
    }
}

/// Gets an answer from the agent's loop.
pub(crate) async fn from_loop(
    sender: &mpsc::Sender<Request>,
    topic: Topic,
) -> std::io::Result<String> {
    ask_loop(sender, topic, None).await
}

async fn ask_loop(
    sender: &mpsc::Sender<Request>,
    topic: Topic,
    name: Option<String>,
) -> std::io::Result<String> {
    let (answer, reply) = oneshot::channel();
    let ask_loop = async {
        sender.send(Request { topic, name, answer }).await.map_err(std::io::Error::other)?;
        reply.await.map_err(std::io::Error::other)
    };
    with_time_limit(ask_loop).await
}

async fn write_line(writer: &mut OwnedWriteHalf, line: &str) -> std::io::Result<()> {
    let written = async {
        writer.write_all(line.as_bytes()).await?;
        writer.write_all(b"\n").await
    };
    with_time_limit(written).await
}

async fn with_time_limit<T>(act: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    let late = || std::io::Error::new(std::io::ErrorKind::TimedOut, "the client took too long");
    tokio::time::timeout(PATIENCE, act).await.map_err(|_| late())?
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::api::socket::{ask, connect, question};
    use quorate_base::store::memory::MemoryStore;

    fn site() -> Site {
        let granted = watch::channel(Arc::default()).1;
        let convergence = watch::Sender::default();
        Site {
            store: Arc::new(MemoryStore::new()),
            cluster: None,
            operator_settings: granted,
            convergence,
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn socket_works_in_a_directory_with_a_long_path() {
        let base = tempfile::tempdir().unwrap();
        let folder = base.path().join("x".repeat(200));
        std::fs::create_dir(&folder).unwrap();
        let (_changed, changes) = watch::channel(0);
        let mut socket = Socket::listen(&folder, changes, (None, site())).unwrap();
        let client = tokio::task::spawn_blocking(move || ask(&folder, Topic::Status));
        let request = socket.requests.recv().await.unwrap();
        request.answer.send("{\"v\":1}".to_owned()).unwrap();
        assert_eq!(client.await.unwrap().unwrap(), "{\"v\":1}\n");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn invalid_request_gets_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let (_changed, changes) = watch::channel(0);
        let socket = Socket::listen(folder.path(), changes, (None, site())).unwrap();
        let path = folder.path().to_owned();
        let reply = tokio::task::spawn_blocking(move || {
            let mut stream = UnixStream::connect(path.join(NAME)).unwrap();
            stream.write_all(b"{\"get\":\"everything\"}\n").unwrap();
            let mut reply = String::new();
            BufReader::new(stream).read_line(&mut reply).unwrap();
            reply
        });
        assert!(reply.await.unwrap().contains("invalid request"));
        drop(socket);
        assert!(!folder.path().join(NAME).exists());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn watching_client_gets_a_line_for_each_real_change() {
        let folder = tempfile::tempdir().unwrap();
        let (changed, changes) = watch::channel(0);
        let mut socket = Socket::listen(folder.path(), changes, (None, site())).unwrap();
        let path = folder.path().to_owned();
        let client = tokio::task::spawn_blocking(move || {
            let mut stream = connect(&path).unwrap();
            stream.set_read_timeout(Some(harness::DEADLINE)).unwrap();
            stream.write_all(question(Topic::Status, true).as_bytes()).unwrap();
            let lines = BufReader::new(stream).lines().take(2);
            lines.collect::<Result<Vec<String>, _>>().unwrap()
        });
        for (state, next) in [("a", true), ("a", true), ("b", false)] {
            let request = socket.requests.recv().await.unwrap();
            request.answer.send(state.to_owned()).unwrap();
            if next {
                changed.send_modify(|n| *n += 1);
            }
        }
        assert_eq!(client.await.unwrap(), ["a", "b"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn watching_client_notices_when_the_agent_stops() {
        let folder = tempfile::tempdir().unwrap();
        let (changed, changes) = watch::channel(0);
        let mut socket = Socket::listen(folder.path(), changes, (None, site())).unwrap();
        let path = folder.path().to_owned();
        let client = tokio::task::spawn_blocking(move || {
            let mut stream = connect(&path).unwrap();
            stream.set_read_timeout(Some(harness::DEADLINE)).unwrap();
            stream.write_all(question(Topic::Status, true).as_bytes()).unwrap();
            BufReader::new(stream).lines().count()
        });
        socket.requests.recv().await.unwrap().answer.send("a".to_owned()).unwrap();
        drop((socket, changed));
        assert_eq!(client.await.unwrap(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn watching_client_that_does_not_read_is_disconnected() {
        let folder = tempfile::tempdir().unwrap();
        let (_changed, changes) = watch::channel(0);
        let mut socket = Socket::listen(folder.path(), changes, (None, site())).unwrap();
        let mut client = connect(folder.path()).unwrap();
        client.write_all(question(Topic::Status, true).as_bytes()).unwrap();
        let long = "x".repeat(8 << 20);
        socket.requests.recv().await.unwrap().answer.send(long.clone()).unwrap();
        tokio::time::sleep(PATIENCE * 2).await;
        let mut got = Vec::new();
        client.read_to_end(&mut got).unwrap();
        assert!(got.len() < long.len(), "the slow client was not disconnected");
    }
}
