//! Serves the dashboard of a real cluster for `quorate view`.
//!
//! That command has the login and follows the store. It starts this program with a socket as its
//! standard input, and sends a [`Message`] in each line. The only thing that this side can request
//! is the details of a host, as `{"id": 1, "host": "web1", "click": true}`.

use std::collections::BTreeMap;
use std::os::fd::AsFd as _;
use std::process::ExitCode;

use anyhow::Context as _;
use lab::interrupt::{self, Stop};
use lab::view::{Answers, Details, FILES, Observation, Snapshot, What};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use crate::dashboard::{self, DetailsRequest};
use crate::server::{self, Server};

/// Within a version of the messages, keys may be added, but are never changed or removed.
const VERSION: u32 = 1;
/// So many requests may wait for their answers. They all fit into the buffer of the socket, so the
/// two programs never wait for each other to read.
const REQUESTS_MAX: usize = 16;
/// No host has a longer name.
const NAME_LENGTH_MAX: usize = 256;
const OTHER_VERSION: &str = "cannot read what quorate sends; install the same version of quorate \
    and quorate-book";

/// Arguments of the hidden command `view`.
#[derive(clap::Args)]
pub struct Args {
    /// The name of the cluster
    #[arg(long)]
    title: String,
    /// The port of the dashboard, or 0 for a free port
    #[arg(long)]
    port: u16,
    /// The address at which a proxy serves that port
    #[arg(long)]
    forwarded_url: Option<String>,
    /// Start no browser
    #[arg(long)]
    no_open: bool,
    /// Print the link as JSON
    #[arg(long)]
    json: bool,
}

/// Either a snapshot, or the details for the request with this `id`.
#[derive(Deserialize)]
struct Message {
    v: u32,
    snapshot: Option<Snapshot>,
    id: Option<u64>,
    details: Option<Reply>,
}

#[derive(Deserialize)]
struct Reply {
    answers: Answers,
    /// Why some of the answers are missing.
    why_not: String,
}

impl Message {
    fn parse(line: &str) -> anyhow::Result<Message> {
        let message: Message = serde_json::from_str(line).context(OTHER_VERSION)?;
        anyhow::ensure!(message.v == VERSION, OTHER_VERSION);
        Ok(message)
    }
}

/// Serves the page until Ctrl-C, or until `quorate view` exits.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    interrupt::block_on(|stop| serve(args, stop))
}

async fn serve(args: &Args, stop: Stop) -> anyhow::Result<ExitCode> {
    let socket = input_socket().context("this command is a part of `quorate view`; run that")?;
    let server = Server::listen(args.port, args.forwarded_url.as_deref(), "/").await?;
    stop.hold_briefly();
    server.print_link(&args.title, args.json);
    if !args.json {
        println!("viewing   {}; press Ctrl-C to quit", args.title);
    }
    if !args.no_open {
        server.open_browser();
    }

    let (observer, observations) = mpsc::channel(1);
    let (requester, requests) = mpsc::channel(1);
    let (routes, mut narrator) = dashboard::of_source(observations, requester);
    server.answer(server::files("", &FILES), routes);

    let mut relaying = std::pin::pin!(stop.race(relay(&args.title, socket, observer, requests)));
    let result = loop {
        tokio::select! {
            result = &mut relaying => break result,
            () = narrator.advance() => {}
        }
    };
    if !stop.requested() {
        result?;
    }
    Ok(ExitCode::SUCCESS)
}

fn input_socket() -> std::io::Result<UnixStream> {
    let input = std::io::stdin().as_fd().try_clone_to_owned()?;
    let socket = std::os::unix::net::UnixStream::from(input);
    // This fails for a terminal, which must stay in blocking mode.
    socket.local_addr()?;
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

/// Passes snapshots to the dashboard, and its requests to `quorate view`, until the socket closes.
async fn relay(
    title: &str,
    socket: UnixStream,
    observer: mpsc::Sender<Observation>,
    mut requests: mpsc::Receiver<DetailsRequest>,
) -> anyhow::Result<()> {
    let (reader, mut writer) = socket.into_split();
    let mut lines = BufReader::new(reader).lines();
    let mut waiting: BTreeMap<u64, DetailsRequest> = BTreeMap::new();
    let mut last_id = 0;
    loop {
        let line = tokio::select! {
            line = lines.next_line() => line,
            Some(request) = requests.recv(), if waiting.len() < REQUESTS_MAX => {
                last_id += 1;
                let host = String::from_iter(request.host.chars().take(NAME_LENGTH_MAX));
                let line = json!({"id": last_id, "host": host, "click": request.is_click});
                writer.write_all(format!("{line}\n").as_bytes()).await?;
                waiting.insert(last_id, request);
                continue;
            }
        };
        let Ok(Some(line)) = line else { return Ok(()) };

        let message = Message::parse(&line)?;
        if let Some(snapshot) = message.snapshot {
            let snapshot = Snapshot { name: title.to_owned(), ..snapshot };
            observer.send(Observation::now(What::Store(Box::new(snapshot)))).await?;
        }
        if let Some(Reply { answers, why_not }) = message.details
            && let Some(request) = message.id.and_then(|id| waiting.remove(&id))
        {
            drop(request.answer.send(Details::of_store(&request.host, &answers, &why_not)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_keys_are_ignored_but_a_new_version_is_rejected() {
        let line = r#"{"v":1,"new":1,"snapshot":{"contact":"live","leader":"h1","new":1}}"#;
        assert_eq!(Message::parse(line).unwrap().snapshot.unwrap().leader.unwrap(), "h1");
        for line in [r#"{"v":2}"#, r#"{"v":2,"snapshot":7}"#] {
            assert_eq!(Message::parse(line).err().unwrap().to_string(), OTHER_VERSION);
        }
    }
}
