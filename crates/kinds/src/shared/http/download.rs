//! Downloads the content of a file from `url`, and checks it against `sha256`.
//!
//! A URL can hold secrets in its user name, path and query. So messages show only its server.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::{Arc, OnceLock};

use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use ureq::http::Uri;

use super::request;
use super::tls_failure::Trust;
use crate::kind::FieldError;
use crate::kind::default_retry::WrongChecksum;
use crate::kind::fields::{mistake, text};
use quorate_base::spec::Fields;
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::free_space::DiskFull;

/// The number of bytes that are read at a time.
const CHUNK: usize = 64 << 10;

/// The number of chunks that may wait for the disk.
const QUEUE: usize = 4;

/// The values of `url` and `sha256`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Download {
    url: Uri,
    /// The digest in lower-case hexadecimal digits.
    pub(crate) sha256: String,
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Download({})", server_of(&self.url))
    }
}

impl Download {
    /// Reads both fields, and records their mistakes.
    pub(crate) fn read(fields: &Fields, errors: &mut Vec<FieldError>) -> Option<Self> {
        let url = read_url(fields, errors);
        let sha256 = text(fields, "sha256").and_then(parse_digest);
        if sha256.is_none() {
            let message = "a download needs a `sha256` of 64 hexadecimal digits".to_owned();
            errors.push(mistake("sha256", message, "use the output of `sha256sum FILE`"));
        }
        Some(Download { url: url?, sha256: sha256? })
    }

    /// Whether the file has the wanted digest.
    pub(crate) fn is_in(&self, mut file: File, cancel: &CancellationToken) -> io::Result<bool> {
        let mut hasher = Sha256::new();
        let mut buffer = vec![0; CHUNK];
        loop {
            fail_if_cancelled(cancel)?;
            match file.read(&mut buffer)? {
                0 => return Ok(hex::encode(hasher.finalize()) == self.sha256),
                length => hasher.update(&buffer[..length]),
            }
        }
    }

    /// Writes the download to `file`, and fails unless it has the wanted digest. Call this on the
    /// runtime's pool for blocking work.
    pub(crate) fn write_to(
        &self,
        file: &mut impl Write,
        cancel: &CancellationToken,
    ) -> io::Result<()> {
        let found = receive(&self.url, file, cancel)?;
        if found != self.sha256 {
            let server = server_of(&self.url);
            return Err(io::Error::other(WrongChecksum(format!(
                "the download from {server} has the digest {found}; check `url` and `sha256`"
            ))));
        }
        Ok(())
    }
}

/// Reads the field `url`, and records its mistake.
pub(crate) fn read_url(fields: &Fields, errors: &mut Vec<FieldError>) -> Option<Uri> {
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
    let length = Arc::new(OnceLock::new());
    let announced = length.clone();
    let reader = std::thread::Builder::new().name("download".to_owned());
    reader.spawn(move || {
        if let Err(error) = fetch(&url, &announced, |chunk| queue.blocking_send(Ok(chunk)).is_ok())
        {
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
        let whole = length.get().copied().unwrap_or(0);
        file.write_all(&chunk).map_err(|error| DiskFull::needing(whole, error))?;
    }
    fail_if_cancelled(cancel)?;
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
pub(crate) fn parse_digest_of(algorithm: &str, length: usize, text: &str) -> Option<String> {
    let word = text.split_whitespace().next()?.to_ascii_lowercase();
    let digits = word.strip_prefix(&format!("{algorithm}:")).unwrap_or(&word);
    (digits.len() == length && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then(|| digits.to_owned())
}

/// Passes the body to `take` in chunks, until `take` returns false. `announced` gets the length
/// that the server has stated.
fn fetch(
    url: &Uri,
    announced: &OnceLock<u64>,
    take: impl Fn(Vec<u8>) -> bool,
) -> Result<(), String> {
    let (response, hop) = request::download(url)?;
    announced.get_or_init(|| response.body().content_length().unwrap_or(0));
    let mut body = response.into_body().into_reader();
    let broken = |error: io::Error| hop.locate(&request::explain(&error.into(), Trust::Download));
    loop {
        let mut chunk = vec![0; CHUNK];
        let length = body.read(&mut chunk).map_err(broken)?;
        chunk.truncate(length);
        if length == 0 || !take(chunk) {
            return Ok(());
        }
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
    async fn failed_download_names_the_server_after_a_redirect() {
        let (mirror, _requests) = server(&["404 Not Found\r\nContent-Length: 0\r\n\r\n"]);
        let moved = format!("302 Found\r\nLocation: http://{mirror}/secret\r\n\r\n");
        let (address, _requests) = server(vec![&*moved.leak()].leak());
        let dir = tempfile::tempdir().unwrap();

        let error = file(&dir.path().join("f"), &address).run(&context()).await.unwrap_err();
        let cause = format!("after a redirect to {mirror}: the server answered with status 404");
        assert!(error.contains(&cause) && !error.contains("secret"), "{error}");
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
