//! What a probe waits for, and one attempt to reach it.

use std::fmt;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use thiserror::Error;
use tokio::net::TcpStream;

use super::command;
use super::page::{HttpClient, Page};
use crate::builtin::exec::main_command;
use crate::kind::fields::Reader;
use crate::shared::http::download::server_of;
use quorate_base::task;
use quorate_machine::os_error::reason;
use quorate_machine::process::Line;

/// The time limit of a request only frees its thread, and expires after that of the attempt.
const FETCH_MARGIN: Duration = Duration::from_millis(20);

/// Why an attempt has failed. No message quotes a URL, which may be secret.
#[derive(Debug, Error)]
pub(super) enum Unready {
    #[error("it does not answer")]
    Silent,
    #[error("{}", reason(.0))]
    Unreachable(#[from] std::io::Error),
    #[error("{text}")]
    Request { text: String, shows_absence: bool },
    #[error("it is still there")]
    StillThere,
}

impl Unready {
    /// Whether a probe with `state: absent` passes.
    pub(super) fn shows_absence(&self) -> bool {
        match self {
            Unready::Silent | Unready::Unreachable(_) => true,
            Unready::Request { shows_absence, .. } => *shows_absence,
            Unready::StillThere => false,
        }
    }
}

#[derive(Clone)]
pub(super) enum Target {
    Port { host: String, port: u16 },
    Page(Box<Page>),
    Path(PathBuf),
    Command(Box<Line>),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Port { host, port } => write!(f, "port {port} of {host}"),
            Target::Page(page) => f.write_str(&server_of(&page.url)),
            Target::Path(path) => write!(f, "{}", path.display()),
            Target::Command(line) => write!(f, "the command `{line}`"),
        }
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Target {
    /// `None` after a mistake.
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Target> {
        reader.need(&["host"], "port");
        reader.need(&["status", "contains", "certificate", "headers"], "url");
        reader.need(&command::RELATED_FIELDS, "cmd");
        let path = reader.absolute("path");
        match (reader.has("port"), reader.text("url"), path, reader.text("cmd")) {
            (true, None, None, None) => read_port(reader),
            (false, Some(url), None, None) => {
                Some(Target::Page(Box::new(Page::read(url, reader)?)))
            }
            (false, None, Some(path), None) => Some(Target::Path(path)),
            (false, None, None, Some(cmd)) => {
                Some(Target::Command(Box::new(main_command(cmd, reader))))
            }
            _ => {
                let message = "a `probe` needs exactly one of `port`, `url`, `path` and `cmd`";
                reader.refuse("url", message.to_owned(), "name one thing to wait for");
                None
            }
        }
    }

    pub(super) async fn reach(&self, client: &HttpClient, limit: Duration) -> Result<(), Unready> {
        // A command has its own time limit, so that the reason can quote what it has printed.
        if let Target::Command(line) = self {
            return command::check(line, limit).await;
        }

        let start = Instant::now();
        let (if_stalled, stall_reasons) = mpsc::channel();
        let attempt = async {
            match self {
                Target::Port { host, port } => {
                    TcpStream::connect((host.as_str(), *port)).await?;
                }
                Target::Path(path) => {
                    tokio::fs::metadata(path).await?;
                }
                Target::Page(page) => {
                    let page = page.clone();
                    let client = client.clone();
                    let fetched = task::spawn_blocking(move || {
                        page.fetch(&client, limit + FETCH_MARGIN, &if_stalled)
                    });
                    fetched.await.map_err(std::io::Error::other)??;
                }
                Target::Command(_) => {}
            }
            Ok(())
        };

        match tokio::time::timeout(limit, attempt).await {
            Ok(result) if result.is_ok() || start.elapsed() < limit => result,
            // Either timer can win. The reason must be the same, or it counts as a new failure.
            _ => Err(stall_reasons.try_iter().last().unwrap_or(Unready::Silent)),
        }
    }
}

fn read_port(reader: &mut Reader<'_>) -> Option<Target> {
    let host = reader.text("host").unwrap_or("127.0.0.1").trim().trim_matches(['[', ']']);
    let is_name = host.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign));
    if !is_name && host.parse::<std::net::IpAddr>().is_err() {
        let message = "`host` is not a name or an address".to_owned();
        reader.refuse("host", message, "write it without a scheme and a port");
    }

    let port = reader.number("port", 1..=65_535, "")?.try_into().ok()?;
    Some(Target::Port { host: host.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::{Fields, Value};

    #[tokio::test]
    async fn silent_server_has_one_reason_whichever_timer_wins() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = Value::Str(format!("http://{}/", listener.local_addr().unwrap()));
        let target = Target::read(&mut Reader::new(&Fields::from([("url", url)]))).unwrap();
        let client = HttpClient::new();
        let limit = Duration::from_millis(50);

        // While the runtime is blocked, the timer of the request wins.
        for blocked in [Duration::ZERO, limit * 6] {
            let block = async { std::thread::sleep(blocked) };
            let (result, ()) = tokio::join!(target.reach(&client, limit), block);
            assert_eq!(result.unwrap_err().to_string(), "it does not answer");
        }
    }
}
