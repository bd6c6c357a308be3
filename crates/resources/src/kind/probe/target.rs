//! What a probe waits for, and one attempt to reach it.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use thiserror::Error;
use tokio::net::TcpStream;
use ureq::Agent;
use ureq::http::Uri;

use crate::kind::atomic_write::reason;
use crate::kind::fields::Reader;
use crate::kind::file::download::{client, parse_url, request, server_of};
use quorate_base::task;

/// How much of an answer is searched for `contains`.
const BODY_BYTES_MAX: u64 = 1 << 20;

/// Why an attempt has failed. No message quotes a URL or an answer, which may be secret.
#[derive(Debug, Error)]
pub(super) enum Unready {
    #[error("it does not answer")]
    Silent,
    #[error("{}", reason(.0))]
    Unreachable(#[from] std::io::Error),
    #[error("{0}")]
    Request(String),
    #[error("its answer lacks the text in `contains`")]
    OtherText,
    #[error("it is still there")]
    StillThere,
}

/// The attempts of one wait share a client, because reading the certificates takes time.
pub(super) struct HttpClient(Arc<LazyLock<Agent>>);

impl HttpClient {
    pub(super) fn new() -> Self {
        HttpClient(Arc::new(LazyLock::new(client)))
    }
}

#[derive(Clone)]
pub(super) enum Target {
    Port { host: String, port: u16 },
    Page(Page),
    Path(PathBuf),
}

#[derive(Clone)]
pub(super) struct Page {
    url: Uri,
    /// Empty for any status of success.
    statuses: Vec<u16>,
    contains: Option<String>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Port { host, port } => write!(f, "port {port} of {host}"),
            Target::Page(page) => f.write_str(&server_of(&page.url)),
            Target::Path(path) => write!(f, "{}", path.display()),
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
        reader.need(&["status", "contains"], "url");
        match (reader.has("port"), reader.text("url"), reader.absolute("path")) {
            (true, None, None) => read_port(reader),
            (false, Some(url), None) => Page::read(url, reader).map(Target::Page),
            (false, None, Some(path)) => Some(Target::Path(path)),
            _ => {
                let message = "a `probe` needs exactly one of `port`, `url` and `path`".to_owned();
                reader.refuse("url", message, "name one thing to wait for");
                None
            }
        }
    }

    pub(super) async fn reach(&self, client: &HttpClient, limit: Duration) -> Result<(), Unready> {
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
                    let client = client.0.clone();
                    let fetched = task::spawn_blocking(move || page.fetch(&client, limit));
                    fetched.await.map_err(std::io::Error::other)??;
                }
            }
            Ok(())
        };
        tokio::time::timeout(limit, attempt).await.unwrap_or(Err(Unready::Silent))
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

impl Page {
    fn read(url: &str, reader: &mut Reader<'_>) -> Option<Page> {
        let words = reader.text("status").unwrap_or_default().split([',', ' ']);
        let status = |word: &str| word.parse().ok().filter(|status| (200..600).contains(status));
        let statuses: Option<Vec<u16>> =
            words.filter(|word| !word.is_empty()).map(status).collect();
        if statuses.is_none() {
            let message = "`status` is not a status of HTTP".to_owned();
            reader.refuse("status", message, "write `200`, or several such as `200 401`");
        }

        let url = parse_url(url);
        if url.is_none() {
            let message = "`url` is not an HTTP or HTTPS URL".to_owned();
            reader.refuse("url", message, "write `http://HOST:PORT/PATH`");
        }
        Some(Page { url: url?, statuses: statuses?, contains: reader.owned("contains") })
    }

    fn fetch(&self, client: &Agent, limit: Duration) -> Result<(), Unready> {
        let is_wanted =
            |status| self.statuses.contains(&status) || (self.statuses.is_empty() && status < 300);
        let response =
            request(client, &self.url, Some(limit), is_wanted).map_err(Unready::Request)?;
        let Some(text) = &self.contains else { return Ok(()) };

        // An answer may be a stream that never ends.
        let mut reader = response.into_body().into_reader().take(BODY_BYTES_MAX);
        let mut window = Vec::new();
        let mut piece = [0; 8192];
        while memchr::memmem::find(&window, text.as_bytes()).is_none() {
            window.drain(..window.len().saturating_sub(text.len()));
            match reader.read(&mut piece)? {
                0 => return Err(Unready::OtherText),
                count => window.extend_from_slice(&piece[..count]),
            }
        }
        Ok(())
    }
}
