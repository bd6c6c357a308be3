//! HTTP/1.0 on a connection that the caller has opened.
//!
//! Use ureq where it fits. It cannot reach the UNIX sockets of etcd and of the container engine,
//! and cannot leave out the header `Host`. With a timeout, it also starts a thread to resolve the
//! address of each request, which benchmarks would measure.

use std::io::{self, BufRead, BufReader, Read, Write};

/// Sends a request such as `GET /version`, with these header lines and `Content-Length`.
///
/// # Errors
/// Fails if the connection does.
pub fn send(
    connection: &mut impl Write,
    request: &str,
    headers: &[&str],
    body: &str,
) -> io::Result<()> {
    let mut text = format!("{request} HTTP/1.0\r\n");
    for header in headers {
        text.extend([header, "\r\n"]);
    }
    text += &format!("Content-Length: {}\r\n\r\n{body}", body.len());

    connection.write_all(text.as_bytes())?;
    connection.flush()
}

/// A response whose body has not been read yet.
pub struct Response<C> {
    /// The status line, the headers, and the empty line after them.
    pub head: String,
    /// The body. It ends when the server closes the connection.
    pub body: BufReader<C>,
}

impl<C: Read> Response<C> {
    /// Waits for the head of the response.
    ///
    /// # Errors
    /// Fails if the connection does.
    pub fn read(connection: C) -> io::Result<Response<C>> {
        let mut reader = BufReader::new(connection);
        let mut head = String::new();
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            head += &line;
            if line.trim().is_empty() {
                return Ok(Response { head, body: reader });
            }
        }
    }

    /// The status code, or `None` if the server sent none.
    pub fn status(&self) -> Option<u16> {
        self.head.split(' ').nth(1)?.parse().ok()
    }
}
