//! Downloads the content of a file from `url`, and checks it against `sha256`.
//!
//! A URL can hold secrets in its user name, path and query. So messages show only its server.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use ureq::http::{Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body, Error};

use super::job::os_reason;
use super::root::go_on;
use super::route;
use crate::kind::FieldError;
use crate::kind::fields::{mistake, text};
use quorate_base::spec::Fields;

/// The number of bytes that are read at a time.
const CHUNK: usize = 64 << 10;

/// The number of chunks that may wait for the disk.
const QUEUE: usize = 4;

/// The limit of curl.
const REDIRECTS_MAX: usize = 50;

/// How long a server may stay silent.
const PATIENCE: Option<Duration> = Some(Duration::from_secs(60));

/// The values of `url` and `sha256`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Download {
    url: Uri,
    /// The digest in lower-case hexadecimal digits.
    pub(super) sha256: String,
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Download({})", server_of(&self.url))
    }
}

impl Download {
    /// Reads both fields, and records their mistakes.
    pub(super) fn read(fields: &Fields, errors: &mut Vec<FieldError>) -> Option<Self> {
        let url = read_url(fields, errors);
        let sha256 = text(fields, "sha256").and_then(parse_digest);
        if sha256.is_none() {
            let message = "a download needs a `sha256` of 64 hexadecimal digits".to_owned();
            errors.push(mistake("sha256", message, "use the output of `sha256sum FILE`"));
        }
        Some(Download { url: url?, sha256: sha256? })
    }

    /// Whether the file has the wanted digest.
    pub(super) fn is_in(&self, mut file: File, cancel: &CancellationToken) -> io::Result<bool> {
        let mut hasher = Sha256::new();
        let mut buffer = vec![0; CHUNK];
        loop {
            go_on(cancel)?;
            match file.read(&mut buffer)? {
                0 => return Ok(hex::encode(hasher.finalize()) == self.sha256),
                length => hasher.update(&buffer[..length]),
            }
        }
    }

    /// Writes the download to `file`, and fails unless it has the wanted digest. Call this on the
    /// runtime's pool for blocking work.
    pub(super) fn write_to(
        &self,
        file: &mut impl Write,
        cancel: &CancellationToken,
    ) -> io::Result<()> {
        let found = receive(&self.url, file, cancel)?;
        if found != self.sha256 {
            let server = server_of(&self.url);
            return Err(io::Error::other(format!(
                "the download from {server} has the digest {found}; check `url` and `sha256`"
            )));
        }
        Ok(())
    }
}

/// Reads the field `url`, and records its mistake.
pub(super) fn read_url(fields: &Fields, errors: &mut Vec<FieldError>) -> Option<Uri> {
    let url = text(fields, "url").and_then(parse_url);
    if url.is_none() {
        let message = "`url` is missing or is not an HTTP or HTTPS URL".to_owned();
        let help = "write `https://HOST/PATH`, and encode special characters, as in `%20`";
        errors.push(mistake("url", message, help));
    }
    url
}

/// The host and the port of a URL.
pub(crate) fn server_of(url: &Uri) -> String {
    let port = url.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}{port}", url.host().unwrap_or_default())
}

/// Writes a download to `file`, and returns its digest. This blocks.
pub(crate) fn receive(
    url: &Uri,
    file: &mut impl Write,
    cancel: &CancellationToken,
) -> io::Result<String> {
    let server = server_of(url);
    // A read from the network cannot be interrupted. So it has its own thread, which ends when
    // it finds the queue closed.
    let (queue, mut chunks) = mpsc::channel(QUEUE);
    let url = url.clone();
    let reader = std::thread::Builder::new().name("download".to_owned());
    reader.spawn(move || {
        if let Err(error) = fetch(&url, |chunk| queue.blocking_send(Ok(chunk)).is_ok()) {
            drop(queue.blocking_send(Err(error)));
        }
    })?;

    let mut hasher = Sha256::new();
    while let Some(Some(chunk)) =
        Handle::current().block_on(cancel.run_until_cancelled(chunks.recv()))
    {
        let chunk = chunk.map_err(|error| {
            io::Error::other(format!("the download from {server} failed: {error}"))
        })?;
        hasher.update(&chunk);
        file.write_all(&chunk)?;
    }
    go_on(cancel)?;
    Ok(hex::encode(hasher.finalize()))
}

/// A writer that refuses a download above a size, because its digest is known only at the end.
pub(crate) struct Capped<W> {
    pub(crate) to: W,
    /// How many more bytes it takes.
    pub(crate) room: u64,
    /// The error for more.
    pub(crate) refusal: &'static str,
}

impl<W: Write> Write for Capped<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.room.checked_sub(bytes.len() as u64);
        self.room = room.ok_or_else(|| io::Error::other(self.refusal))?;
        self.to.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

pub(crate) fn parse_url(text: &str) -> Option<Uri> {
    let url: Uri = text.trim().parse().ok()?;
    let host = url.host().filter(|host| !host.is_empty())?;
    // A password with a slash ends the authority early, and then looks like a port.
    let has_bad_port = url.port_u16().is_none() && !url.authority()?.as_str().ends_with(host);
    (matches!(url.scheme_str(), Some("http" | "https")) && !has_bad_port).then_some(url)
}

/// Accepts upper case, the prefix `sha256:`, and a whole line of `sha256sum`.
pub(crate) fn parse_digest(text: &str) -> Option<String> {
    parse_digest_of("sha256", 64, text)
}

/// Like [`parse_digest`], for an algorithm whose digests have this many digits.
pub(super) fn parse_digest_of(algorithm: &str, length: usize, text: &str) -> Option<String> {
    let word = text.split_whitespace().next()?.to_ascii_lowercase();
    let digits = word.strip_prefix(&format!("{algorithm}:")).unwrap_or(&word);
    (digits.len() == length && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then(|| digits.to_owned())
}

/// Passes the body to `take` in chunks, until `take` returns false.
fn fetch(url: &Uri, take: impl Fn(Vec<u8>) -> bool) -> Result<(), String> {
    let response = request(&client(), url, None, |status| status < 300);
    let mut body = response.map_err(|error| error.text)?.into_body().into_reader();
    loop {
        let mut chunk = vec![0; CHUNK];
        let length = body.read(&mut chunk).map_err(|error| explain(&error.into()))?;
        chunk.truncate(length);
        if length == 0 || !take(chunk) {
            return Ok(());
        }
    }
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct RequestError {
    text: String,
    /// A server has answered, but TLS has failed.
    pub(crate) is_tls: bool,
}

fn is_tls(error: &Error) -> bool {
    match error {
        Error::Rustls(_) => true,
        Error::Io(error) => {
            error.get_ref().is_some_and(|inner| inner.is::<tokio_rustls::rustls::Error>())
        }
        _ => false,
    }
}

/// Follows the redirects until a status `is_wanted`. Each URL has its own choice of a proxy, and
/// may take as long as `limit`.
pub(crate) fn request(
    client: &Agent,
    first: &Uri,
    limit: Option<Duration>,
    is_wanted: impl Fn(u16) -> bool,
) -> Result<Response<Body>, RequestError> {
    let mut url = first.clone();
    for _ in 0..=REDIRECTS_MAX {
        let (variable, proxy) = route::proxy(&url, |name| std::env::var(name).ok()).unzip();
        let response = client.get(&url).config().proxy(proxy).timeout_global(limit).build().call();
        let response = response.and_then(|response| {
            let status = response.status();
            let is_usable = is_wanted(status.as_u16()) || status.is_redirection();
            if is_usable { Ok(response) } else { Err(Error::StatusCode(status.as_u16())) }
        });
        let response = response.map_err(|error| {
            let mut text = explain(&error);
            if let Some(name) = variable {
                text = format!("through the proxy in `{name}`, {text}, or `no_proxy`");
            }
            RequestError { text, is_tls: is_tls(&error) }
        })?;
        if is_wanted(response.status().as_u16()) {
            return Ok(response);
        }
        let location = response.headers().get("location");
        match location.and_then(|it| route::redirected(first, &url, it.as_bytes())) {
            Some(next) => url = next,
            None => break,
        }
    }
    Err(RequestError { text: explain(&Error::RedirectFailed), is_tls: false })
}

/// A client that trusts the machine's certificate authorities.
pub(crate) fn client() -> Agent {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<_> = roots.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    client_config(&roots).new_agent()
}

#[expect(deprecated, reason = "the other provider, AWS-LC, is much larger and slower to build")]
pub(crate) fn crypto_provider() -> Arc<tokio_rustls::rustls::crypto::CryptoProvider> {
    Arc::new(tokio_rustls::rustls::crypto::ring::default_provider())
}

/// The variable that names the proxy for this URL, if there is one.
pub(crate) fn proxy_variable(url: &Uri) -> Option<String> {
    route::proxy(url, |name| std::env::var(name).ok()).map(|(variable, _)| variable)
}

pub(crate) fn client_config(roots: &[Certificate<'static>]) -> ureq::config::Config {
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(roots))
        .unversioned_rustls_crypto_provider(crypto_provider());
    Agent::config_builder()
        .tls_config(tls.build())
        .max_redirects(0)
        // Over an old connection, a probe would not notice that the port has closed.
        .max_idle_connections(0)
        .http_status_as_error(false)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .timeout_connect(PATIENCE)
        .timeout_per_read(PATIENCE)
        .timeout_per_write(PATIENCE)
        .build()
}

/// The cause and the next step. The library's own texts may quote the URL.
fn explain(error: &Error) -> String {
    let certificate = |error: &dyn fmt::Display| {
        format!("{error}; check the server's certificate and the package ca-certificates")
    };
    match error {
        Error::StatusCode(code @ 500..) => {
            format!("the server answered with status {code}; see its log, or try again")
        }
        Error::StatusCode(code) => format!("the server answered with status {code}; check `url`"),
        Error::HostNotFound => "the name of the server is unknown; check `url`".to_owned(),
        Error::Timeout(_) => "the server does not answer; try again".to_owned(),
        Error::Rustls(error) => certificate(error),
        Error::Io(cause) if is_tls(error) => certificate(cause),
        Error::Io(error) => format!("{}; check `url` and the network", os_reason(error)),
        Error::ConnectionFailed => "cannot connect; check `url` and the network".to_owned(),
        Error::TooManyRedirects | Error::RedirectFailed | Error::BadUri(_) => {
            "the server's redirects lead nowhere; check `url`".to_owned()
        }
        Error::InvalidProxyUrl | Error::ConnectProxyFailed(_) => {
            "the connection is refused; check the proxy".to_owned()
        }
        _ => "the answer is not valid HTTP; check `url`".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::{BufRead, BufReader};
    use std::net::{TcpListener, TcpStream};
    use std::path::Path;

    use super::*;
    use crate::kind::test_run::{build, changed, context, would_change};
    use crate::kind::{Context, Outcome, Resource};

    /// The digest of `hello`.
    const HELLO: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";

    /// Starts a server that gives these answers, one for each connection. Returns its address and
    /// the answered connections, which stay open.
    fn server(answers: &'static [&str]) -> (String, mpsc::UnboundedReceiver<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (answered, connections) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for (answer, stream) in answers.iter().zip(listener.incoming()) {
                let mut stream = stream.unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                answered.send(stream.try_clone().unwrap()).unwrap();
                stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).unwrap();
            }
        });
        (address, connections)
    }

    fn file(path: &Path, address: &str) -> Arc<dyn Resource> {
        let url = format!("http://ann:secret@{address}/secret?token=secret");
        let digest = format!("{}  hello.txt\n", HELLO.to_uppercase());
        build("file", path.to_str().unwrap(), &[("url", &url), ("sha256", &digest)]).unwrap()
    }

    #[tokio::test]
    async fn file_with_the_right_digest_is_not_downloaded() {
        const OK: &str = "200 OK\r\nContent-Length: 5\r\n\r\nhello";
        const MOVED: &str = "302 Found\r\nLocation: /b\r\nConnection: close\r\n\
            Content-Length: 0\r\n\r\n";
        let (address, requests) = server(&[OK, MOVED, OK]);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let dry = Context { apply: false, ..context() };
        assert_eq!(would_change(file(&path, &address).run(&dry).await), "created");
        assert_eq!(requests.len(), 0);
        assert_eq!(changed(file(&path, &address).run(&context()).await), "created");
        assert_eq!(file(&path, &address).run(&context()).await, Ok(Outcome::Unchanged));
        assert_eq!(requests.len(), 1);
        fs::write(&path, "jello").unwrap();
        assert_eq!(changed(file(&path, &address).run(&context()).await), "content written");
        assert_eq!(fs::read_to_string(&path).unwrap(), "hello");
    }

    #[tokio::test]
    async fn failed_download_keeps_the_file_and_hides_the_url() {
        let (address, _requests) = server(&[
            "200 OK\r\nContent-Length: 5\r\n\r\njello",
            "404 Not Found\r\nContent-Length: 5\r\n\r\nhello",
            "secret\r\n\r\n",
        ]);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "old").unwrap();
        for cause in ["has the digest 187c9bce", "with status 404", "is not valid HTTP"] {
            let error = file(&path, &address).run(&context()).await.unwrap_err();
            assert!(error.contains(cause) && !error.contains("secret"), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), "old");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    #[tokio::test]
    async fn stalled_download_ends_when_it_is_cancelled() {
        let (address, mut requests) = server(&["200 OK\r\nContent-Length: 5\r\n\r\nhe"]);
        let dir = tempfile::tempdir().unwrap();
        let file = file(&dir.path().join("f"), &address);
        let cx = context();
        let cancel = async {
            let connection = requests.recv().await;
            cx.cancel.cancel();
            connection
        };
        let (result, _connection) = tokio::join!(file.run(&cx), cancel);
        assert!(result.as_ref().is_err_and(|error| error.contains("cancelled")), "{result:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn every_mistake_is_reported_without_the_url() {
        let url = ("url", "https://example.org/secret");
        for (name, fields, wrong) in [
            ("/f", &[url][..], "sha256"),
            ("/f", &[url, ("sha256", "abc")], "sha256"),
            ("/f", &[("sha256", HELLO)], "url"),
            ("/f", &[("url", "ftp://secret/f"), ("sha256", HELLO)], "url"),
            ("/f", &[("url", "http://ann:secret/x@host/"), ("sha256", HELLO)], "url"),
            ("/f", &[url, ("sha256", HELLO), ("content", "")], "url"),
            ("/f", &[url, ("sha256", HELLO), ("state", "absent")], "url"),
            ("/f/", &[url, ("sha256", HELLO)], "url"),
        ] {
            let errors = build("file", name, fields).unwrap_err();
            assert_eq!(errors.iter().filter_map(|error| error.field).collect::<Vec<_>>(), [wrong]);
            assert!(!format!("{errors:?}").contains("secret"), "{errors:?}");
        }
    }
}
