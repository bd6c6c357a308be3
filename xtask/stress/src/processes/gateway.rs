//! A client of etcd's JSON gateway. Each request has a deadline and uses a new connection.
//! With TLS, an agent turns the gateway off, so only the metrics remain; see [`super::member`].

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lab::http::{self, Response};
use serde_json::{Value, json};

/// An etcd member, reached through its JSON gateway.
#[derive(Clone)]
pub(crate) struct Gateway {
    address: Address,
}

#[derive(Clone)]
enum Address {
    Socket(PathBuf),
    Tcp(String),
}

impl Gateway {
    /// A client for a member's UNIX socket. The connection needs no certificates.
    pub(crate) fn socket(path: &Path) -> Gateway {
        Gateway { address: Address::Socket(path.to_owned()) }
    }

    /// A client for `ADDRESS:PORT`, without TLS.
    pub(crate) fn tcp(address: impl ToString) -> Gateway {
        Gateway { address: Address::Tcp(address.to_string()) }
    }

    /// Sends a request to `path` and returns the answer.
    ///
    /// # Errors
    /// Fails if the member rejects the request or does not answer in time.
    pub(crate) fn ask(&self, path: &str, body: &Value, within: Duration) -> anyhow::Result<Value> {
        let answer = self.text(&format!("POST {path}"), &body.to_string(), within)?;
        Ok(serde_json::from_str(&answer)?)
    }

    /// The member's metrics.
    pub(crate) fn metrics(&self, within: Duration) -> anyhow::Result<String> {
        self.text("GET /metrics", "", within)
    }

    /// Watches all keys that start with `prefix`. The returned reader delivers each change as a
    /// line that contains `"events"`.
    pub(crate) fn watch(&self, prefix: &str) -> anyhow::Result<impl BufRead + Send + use<>> {
        let body = json!({"create_request": range(prefix)}).to_string();
        let mut reader = self.send("POST /v3/watch", &body, None)?;
        // The first line confirms the watch.
        reader.read_line(&mut String::new())?;
        Ok(reader)
    }

    fn text(&self, request: &str, body: &str, within: Duration) -> anyhow::Result<String> {
        let mut text = String::new();
        self.send(request, body, Some(within))?.read_to_string(&mut text)?;
        Ok(text)
    }

    /// Sends a request. If it succeeds, returns a reader for the body of the response.
    fn send(
        &self,
        request: &str,
        body: &str,
        within: Option<Duration>,
    ) -> anyhow::Result<BufReader<Box<dyn Connection>>> {
        let mut connection = self.connect(within)?;
        let headers = ["Host: etcd", "Content-Type: application/json"];
        http::send(&mut connection, request, &headers, body)?;

        let response = Response::read(connection)?;
        if response.status() != Some(200) {
            bail!("etcd rejected {request}: {}", io::read_to_string(response.body)?);
        }
        Ok(response.body)
    }

    fn connect(&self, within: Option<Duration>) -> anyhow::Result<Box<dyn Connection>> {
        let until = within.map(|within| Instant::now() + within);
        match &self.address {
            Address::Socket(path) => {
                Ok(Box::new(Timed { stream: UnixStream::connect(path)?, until }))
            }
            Address::Tcp(address) => Ok(Box::new(Timed { stream: tcp(address, within)?, until })),
        }
    }
}

fn tcp(address: &str, within: Option<Duration>) -> anyhow::Result<TcpStream> {
    let resolved = address.to_socket_addrs()?.next().context("no address")?;
    let stream = match within {
        Some(within) => TcpStream::connect_timeout(&resolved, within)?,
        None => TcpStream::connect(resolved)?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// A connection to a UNIX socket or a TCP port.
trait Connection: Read + Write + Send {}

impl<T: Read + Write + Send> Connection for T {}

/// A stream with a deadline. After the deadline, every read fails, even if data is still trickling
/// in.
struct Timed<S> {
    stream: S,
    until: Option<Instant>,
}

trait ReadTimeout {
    fn limit(&self, timeout: Duration) -> io::Result<()>;
}

impl ReadTimeout for TcpStream {
    fn limit(&self, timeout: Duration) -> io::Result<()> {
        self.set_read_timeout(Some(timeout))
    }
}

impl ReadTimeout for UnixStream {
    fn limit(&self, timeout: Duration) -> io::Result<()> {
        self.set_read_timeout(Some(timeout))
    }
}

impl<S: Read + ReadTimeout> Read for Timed<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(until) = self.until {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            self.stream.limit(left)?;
        }
        self.stream.read(buffer)
    }
}

impl<S: Write> Write for Timed<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Encodes text or bytes in base64, as the gateway requires.
pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

/// The body of a range request. It selects all keys that start with `prefix`.
fn range(prefix: &str) -> Value {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    json!({"key": encode(prefix), "range_end": encode(end)})
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Starts a server that sends `parts` to one client. The server pauses before each part.
    fn server(parts: &'static [&'static str], pause: Duration) -> Gateway {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let gateway = Gateway::tcp(listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            assert!(client.read(&mut request).unwrap() > 0);
            for part in parts {
                std::thread::sleep(pause);
                if client.write_all(part.as_bytes()).is_err() {
                    return;
                }
            }
        });
        gateway
    }

    #[test]
    fn answers_and_rejections_are_told_apart() {
        let within = crate::processes::agent::PATIENCE;
        let good = server(&["HTTP/1.0 200 OK\r\nA: b\r\n\r\n{\"count\":\"3\"}"], Duration::ZERO);
        let answer = good.ask("/v3/kv/range", &range("/a/"), within).unwrap();
        assert_eq!(answer["count"], "3");
        let bad = server(&["HTTP/1.0 400 Bad Request\r\n\r\nno such member"], Duration::ZERO);
        let why = bad.ask("/v3/kv/put", &json!({}), within).unwrap_err().to_string();
        assert_eq!(why, "etcd rejected POST /v3/kv/put: no such member");
    }

    #[test]
    fn deadline_covers_the_whole_answer() {
        // The answer is valid, and each of its pieces arrives in time. Only their sum is too late.
        static PIECES: [&str; 52] = {
            let mut pieces = ["A: b\r\n"; 52];
            pieces[0] = "HTTP/1.0 200 OK\r\n";
            pieces[51] = "\r\n{}";
            pieces
        };
        let slow = server(&PIECES, Duration::from_millis(20));
        assert!(slow.ask("/v3/kv/put", &json!({}), Duration::from_millis(100)).is_err());
    }

    #[test]
    fn range_ends_behind_the_last_key_with_the_prefix() {
        assert_eq!(range("a/"), json!({"key": encode("a/"), "range_end": encode("a0")}));
    }
}
