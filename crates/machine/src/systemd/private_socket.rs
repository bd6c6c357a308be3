//! Adapts systemd's private socket to `zbus`.
//!
//! On this socket, systemd calls itself `org.freedesktop.systemd1`. D-Bus allows only senders that
//! start with a colon, and `zbus` ends the connection on any other. So the reader puts a colon into
//! the name before `zbus` parses a message. Nothing uses the sender.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use async_trait::async_trait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use zbus::Message;
use zbus::connection::socket::{ReadHalf, Socket, Split, WriteHalf};
use zbus::message::PrimaryHeader;

/// The bytes of a message before its header fields.
const FIXED_HEADER: usize = 16;
/// The start of the header field `SENDER`: its code and its signature. The length follows.
const SENDER_FIELD: &[u8] = b"\x07\x01s\0";
const SENDER: &[u8] = b"org.freedesktop.systemd1\0";
/// Most messages arrive with one read of this size.
const READ_BYTES: usize = 16 << 10;

pub(super) struct PrivateSocket(pub(super) UnixStream);

impl Socket for PrivateSocket {
    type ReadHalf = RenamingReader;
    type WriteHalf = Writer;

    fn split(self) -> Split<RenamingReader, Writer> {
        let (read, write) = self.0.into_split();
        Split::new(RenamingReader(Reader(read)), Writer(write))
    }
}

/// Turns the sender into `:rg.freedesktop.systemd1`. Header fields start at multiples of 8 bytes.
fn rename_sender(message: &mut [u8]) {
    let is_sender = |start: &usize| {
        let field = &message[*start..];
        field.starts_with(SENDER_FIELD)
            && field.get(8..).is_some_and(|name| name.starts_with(SENDER))
    };
    if let Some(start) = (FIXED_HEADER..message.len()).step_by(8).find(is_sender) {
        message[start + 8] = b':';
    }
}

#[derive(Debug)]
pub(super) struct RenamingReader(Reader);

#[async_trait]
impl ReadHalf for RenamingReader {
    async fn receive_message(
        &mut self,
        position: u64,
        bytes: &mut Vec<u8>,
        descriptors: &mut Vec<OwnedFd>,
    ) -> zbus::Result<Message> {
        self.0.fill(bytes, FIXED_HEADER).await?;
        let (_, length) = PrimaryHeader::parse_with_len(bytes)?;
        self.0.fill(bytes, length).await?;
        rename_sender(&mut bytes[..length]);
        self.0.receive_message(position, bytes, descriptors).await
    }

    async fn recvmsg(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        self.0.recvmsg(buffer).await
    }
}

/// Gives access to the parser of `zbus`, which is the default of [`ReadHalf::receive_message`].
#[derive(Debug)]
struct Reader(OwnedReadHalf);

impl Reader {
    /// Reads until `bytes` has at least this length.
    async fn fill(&mut self, bytes: &mut Vec<u8>, length: usize) -> io::Result<()> {
        while bytes.len() < length {
            bytes.reserve(READ_BYTES);
            if self.0.read_buf(bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

#[async_trait]
impl ReadHalf for Reader {
    async fn recvmsg(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
        Ok((self.0.read(buffer).await?, Vec::new()))
    }
}

#[derive(Debug)]
pub(super) struct Writer(OwnedWriteHalf);

#[async_trait]
impl WriteHalf for Writer {
    async fn sendmsg(&mut self, buffer: &[u8], _: &[BorrowedFd<'_>]) -> io::Result<usize> {
        self.0.write(buffer).await
    }

    async fn close(&mut self) -> io::Result<()> {
        self.0.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_from_systemd_parses_only_after_the_renaming() {
        let signal = Message::signal("/a", "a.b", "C").sender(":rg.freedesktop.systemd1");
        let valid = signal.build(&"org.freedesktop.systemd1").unwrap().data().to_vec();
        let mut bytes = valid.clone();
        let colon = bytes.windows(3).position(|part| part == b":rg").unwrap();
        bytes[colon] = b'o';
        let parsed = Message::from_parts(bytes.clone(), &mut Vec::new());
        assert!(parsed.is_err(), "zbus accepts the sender now, so this module can go");
        rename_sender(&mut bytes);
        assert_eq!(bytes, valid);
    }
}
