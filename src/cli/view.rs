//! `quorate view` follows a cluster, and lets `quorate-book view` serve its picture.
//!
//! The login stays in this process. The standard input of the other program is a socket that
//! carries lines of JSON in both directions; `xtask/viewer/src/real.rs` describes them. When one
//! program exits, the socket closes, and the other one exits too.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Child;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::companion;
use super::connection::Connection;
use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use quorate_fleet::CommandError;
use quorate_fleet::connection::{Connected, block_on, portable};
use quorate_fleet::view::View;

/// The version of the lines between the two programs.
const VERSION: u32 = 1;

const NO_LOGIN: &str = "this machine is logged in to no cluster; run `quorate cluster token \
    --reader` on a voter, and pass --seeds URL --token-file FILE here. For test nodes, run `cargo \
    xtask cluster view`";

const HELP: &str = "\
Examples:
  quorate view                        open the dashboard of your cluster
  quorate view --cluster staging      choose one of several clusters
  quorate view --no-open --port 8000  only print the link, for an ssh tunnel

The dashboard shows hosts, health, deploys and exports, but cannot change anything, so a read-only \
login is enough. If your login may deploy, you can also click on a host to see its events and \
error messages. The command needs the package quorate-book, but not Docker or Podman.

The dashboard shows a voter as up whenever its agent is online. To check etcd itself, run `quorate \
cluster status`.

Exit codes:
  0  stopped with Ctrl-C
  1  there is no valid login, or the dashboard cannot be served
  2  invalid command line
  3  quorate-book is missing";

/// Arguments of `view`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// Print the link, but do not open a browser
    #[arg(long)]
    no_open: bool,
    /// The port of the dashboard on 127.0.0.1 [default: a free port]
    #[arg(long)]
    port: Option<u16>,
    /// If you open the dashboard through a proxy, the proxy's URL [default: detected in a GitHub
    /// codespace]
    #[arg(long, value_name = "URL")]
    forwarded_url: Option<String>,
    /// Print the link as one line of JSON, with the key `url`
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs the command until it is interrupted.
pub(super) fn run(args: &Args) -> CommandResult {
    block_on(async {
        if args.connection.lacks_login() {
            return Err(CommandError::failed(NO_LOGIN));
        }
        let connected = args.connection.open().await?;
        let mut interrupt =
            signal(SignalKind::interrupt()).map_err(CommandError::of("handle Ctrl-C"))?;
        let (mut server, socket) =
            args.start_server(&connected.title()).map_err(|why| companion::not_started(&why))?;

        let is_interrupted = tokio::select! {
            _ = interrupt.recv() => true,
            () = feed(&connected, socket) => false,
        };

        let status = server.wait().map_err(CommandError::of("wait for quorate-book"))?;
        if is_interrupted || status.success() {
            return Ok(Completed::default());
        }
        Err(match status.code() {
            Some(2) => CommandError::usage(
                "cannot serve the dashboard; check the flags, and the version of quorate-book",
            ),
            Some(_) => CommandError::already_printed(),
            None => CommandError::failed(format!("quorate-book has stopped with {status}")),
        })
    })
}

impl Args {
    fn start_server(&self, title: &str) -> io::Result<(Child, UnixStream)> {
        let mut command = companion::command();
        command.arg("view").arg(format!("--title={title}")).env_remove(portable::VARIABLE);
        command.arg(format!("--port={}", self.port.unwrap_or_default()));
        if let Some(url) = &self.forwarded_url {
            command.arg(format!("--forwarded-url={url}"));
        }
        if self.no_open {
            command.arg("--no-open");
        }
        if self.json {
            command.arg("--json");
        }

        let (ours, theirs) = UnixStream::pair()?;
        Ok((command.stdin(OwnedFd::from(theirs.into_std()?)).spawn()?, ours))
    }
}

/// Sends snapshots, and answers requests for details, until the socket closes.
async fn feed(connected: &Connected, socket: UnixStream) {
    let (reader, mut writer) = socket.into_split();
    let mut requests = BufReader::new(reader).lines();
    let mut view = View::start(connected);
    let mut replies = FuturesUnordered::new();
    loop {
        let message = tokio::select! {
            snapshot = view.next_snapshot() => json!({"v": VERSION, "snapshot": snapshot}),
            Some(reply) = replies.next() => reply,
            line = requests.next_line() => {
                let Ok(Some(line)) = line else { return };
                let request: Value = serde_json::from_str(&line).unwrap_or_default();
                let host = request["host"].as_str().unwrap_or_default();
                let details = view.details(host, request["click"] == true);
                replies.push(async move {
                    let details = details.await;
                    json!({"v": VERSION, "id": request["id"], "details": details})
                });
                continue;
            }
        };
        if writer.write_all(format!("{message}\n").as_bytes()).await.is_err() {
            return;
        }
    }
}
