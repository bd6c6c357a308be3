//! What a probe waits for, and one attempt to reach it.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::{Duration, Instant};

use thiserror::Error;
use tokio::net::TcpStream;
use ureq::Agent;
use ureq::http::Uri;

use super::trust;
use crate::kind::fields::Reader;
use crate::kinds::file::download::{
    RequestError, client, parse_url, proxy_variable, request, server_of,
};
use crate::machine::atomic_write::reason;
use quorate_base::ident::shown_up_to;
use quorate_base::{secrets, task};

/// How much of an answer is read.
const BODY_BYTES_MAX: u64 = 1 << 20;
/// How many characters of an answer an error shows.
const EXCERPT_MAX: usize = 200;
/// How much is read for that. A secret must be whole to be recognised.
const START_BYTES_MAX: usize = 8192;
/// A shorter value in a query is no secret, and to hide it would garble the answer.
const TOKEN_BYTES_MIN: usize = 6;
/// The time limit of a request only frees its thread, and expires after that of the attempt.
const FETCH_MARGIN: Duration = Duration::from_millis(20);

/// Why an attempt has failed. No message quotes a URL, which may be secret.
#[derive(Debug, Error)]
pub(super) enum Unready {
    #[error("it does not answer")]
    Silent,
    #[error("it does not answer through the proxy in `{0}`; check the proxy, or `no_proxy`")]
    SilentProxy(String),
    #[error("{}", reason(.0))]
    Unreachable(#[from] std::io::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{0}")]
    UnusableCertificate(String),
    #[error("its answer stalls or breaks off; for an endless answer, set `contains`")]
    IncompleteAnswer,
    #[error("the first MiB of its answer lacks the text in `contains`; use a shorter page")]
    TextNotInStart,
    #[error("its answer lacks the text in `contains`{excerpt}")]
    OtherText { excerpt: String },
    #[error("{server} answered with status {status}{excerpt}")]
    OtherStatus { server: String, status: u16, excerpt: String },
    #[error("it is still there")]
    StillThere,
}

impl Unready {
    /// Whether a probe with `state: absent` passes. A server with a bad certificate still runs.
    pub(super) fn shows_absence(&self) -> bool {
        match self {
            Unready::Request(error) => !error.is_tls,
            Unready::UnusableCertificate(_) | Unready::IncompleteAnswer => false,
            _ => true,
        }
    }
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
    certificate: Option<PathBuf>,
    /// A backend that sends its headers and then hangs is not healthy.
    needs_whole_answer: bool,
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
        reader.need(&["status", "contains", "certificate"], "url");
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
                    let client = client.0.clone();
                    let fetched = task::spawn_blocking(move || {
                        page.fetch(&client, limit + FETCH_MARGIN, &if_stalled)
                    });
                    fetched.await.map_err(std::io::Error::other)??;
                }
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
        let certificate = reader.absolute("certificate");
        let contains = reader.owned("contains");
        let needs_whole_answer = reader.has("every");
        Some(Page { url: url?, statuses: statuses?, contains, certificate, needs_whole_answer })
    }

    /// Before each step that can hang, `if_stalled` gets the reason to report if time runs out.
    fn fetch(
        &self,
        usual: &LazyLock<Agent>,
        limit: Duration,
        if_stalled: &mpsc::Sender<Unready>,
    ) -> Result<(), Unready> {
        if let Some(variable) = proxy_variable(&self.url) {
            drop(if_stalled.send(Unready::SilentProxy(variable)));
        }
        let client = match &self.certificate {
            // The file is read each time, because it may have been renewed.
            Some(path) => trust::client(path).map_err(Unready::UnusableCertificate)?,
            None => Agent::clone(usual),
        };
        let is_wanted =
            |status| self.statuses.contains(&status) || (self.statuses.is_empty() && status < 300);
        let is_final = |status| is_wanted(status) || !(300..400).contains(&status);
        let response = request(&client, &self.url, Some(limit), is_final)?;
        let status = response.status().as_u16();
        // An answer may be a stream that never ends.
        let mut reader = response.into_body().into_reader().take(BODY_BYTES_MAX);
        let mut start = Vec::new();

        if !is_wanted(status) {
            let server = match proxy_variable(&self.url) {
                Some(variable) => format!("the server or the proxy in `{variable}`"),
                None => "the server".to_owned(),
            };
            // The status is the failure, even if the rest of the answer breaks off.
            let failure =
                |excerpt| Unready::OtherStatus { server: server.clone(), status, excerpt };
            drop(if_stalled.send(failure(String::new())));
            drop(reader.take(START_BYTES_MAX as u64).read_to_end(&mut start));
            return Err(failure(self.excerpt(&start)));
        }
        let Some(text) = &self.contains else {
            drop(if_stalled.send(Unready::IncompleteAnswer));
            if self.needs_whole_answer && std::io::copy(&mut reader, &mut std::io::sink()).is_err()
            {
                return Err(Unready::IncompleteAnswer);
            }
            return Ok(());
        };

        drop(if_stalled.send(Unready::OtherText { excerpt: String::new() }));
        let mut window = Vec::new();
        let mut piece = [0; 8192];
        while memchr::memmem::find(&window, text.as_bytes()).is_none() {
            window.drain(..window.len().saturating_sub(text.len()));
            if reader.limit() == 0 {
                return Err(Unready::TextNotInStart);
            }
            let count = reader.read(&mut piece)?;
            if count == 0 {
                return Err(Unready::OtherText { excerpt: self.excerpt(&start) });
            }
            window.extend_from_slice(&piece[..count]);
            if start.len() < START_BYTES_MAX {
                start.extend_from_slice(&piece[..count]);
            }
        }
        Ok(())
    }

    /// The start of an answer on one line, after a colon. Error pages often repeat the URL.
    fn excerpt(&self, answer: &[u8]) -> String {
        let mut text = secrets::hide(&String::from_utf8_lossy(answer)).into_owned();
        let pairs = self.url.query().unwrap_or_default().split('&');
        let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        for part in values.chain([self.url.path()]).filter(|it| it.len() >= TOKEN_BYTES_MIN) {
            let decoded = percent_encoding::percent_decode_str(part).decode_utf8_lossy();
            text = text.replace(part, "…").replace(&*decoded, "…");
        }

        let line = Vec::from_iter(text.split_whitespace()).join(" ");
        if line.is_empty() { line } else { format!(": {}", shown_up_to(&line, EXCERPT_MAX)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silent_server_has_one_reason_whichever_timer_wins() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let target = Target::Page(Page {
            url: parse_url(&format!("http://{}/", listener.local_addr().unwrap())).unwrap(),
            statuses: Vec::new(),
            contains: None,
            certificate: None,
            needs_whole_answer: true,
        });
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
