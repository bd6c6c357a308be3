//! Formats messages for systemd's journal and for syslog, and sends them. Sending never blocks; it
//! fails if the socket is full.

use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use super::Message;
use quorate_machine::os_error::reason;

/// The socket of the journal.
pub(super) const JOURNAL: &str = "/run/systemd/journal/socket";

/// The socket of syslog.
pub(super) const SYSLOG: &str = "/dev/log";

/// The program name under which messages appear in syslog and in the journal.
const PROGRAM: &str = "quorate";

/// The syslog facility `daemon`.
const FACILITY: u8 = 3;

/// Sends one datagram. If nobody listens on the socket, returns an error that starts with the text
/// in the parameter `what`. Example: "`journal` needs systemd's journal, but nothing listens at …".
pub(super) fn send(socket: &Path, bytes: &[u8], what: &str) -> Result<(), String> {
    let to = || {
        let from = UnixDatagram::unbound()?;
        from.set_nonblocking(true)?;
        from.send_to(bytes, socket)
    };
    let shown = socket.display();
    match to() {
        Ok(_) => Ok(()),
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            Err(format!(
                "{what}, but nothing listens at {shown}; start the service, or remove the field"
            ))
        }
        Err(error) if error.raw_os_error() == Some(nix::errno::Errno::EMSGSIZE as i32) => {
            Err(format!("the message is too long for {shown}; shorten it"))
        }
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Err(format!("{shown} is too busy to accept the message; try again"))
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(format!("cannot write to {shown}: permission denied; give the agent's user access"))
        }
        Err(error) => Err(format!("cannot write to {shown}: {}; try again", reason(&error))),
    }
}

/// A journal entry with one line for each field. A value that contains line breaks is prefixed with
/// its length, as the journal protocol requires.
pub(super) fn journal_entry(message: &Message) -> Vec<u8> {
    let mut entry = Vec::new();
    let priority = message.priority.0.to_string();
    let fixed = [("MESSAGE", &*message.body), ("PRIORITY", &*priority)];
    let program = [("SYSLOG_IDENTIFIER", PROGRAM)];
    for (name, value) in fixed.into_iter().chain(program) {
        push(&mut entry, name, value);
    }
    for (name, value) in &message.more {
        push(&mut entry, &name.to_ascii_uppercase(), value);
    }
    entry
}

fn push(entry: &mut Vec<u8>, name: &str, value: &str) {
    entry.extend(name.as_bytes());
    if value.contains('\n') {
        entry.push(b'\n');
        entry.extend((value.len() as u64).to_le_bytes());
    } else {
        entry.push(b'=');
    }
    entry.extend(value.as_bytes());
    entry.push(b'\n');
}

/// Formats a message for the local syslog socket. The line has no timestamp and no host name.
pub(super) fn syslog_line(message: &Message) -> Vec<u8> {
    let number = FACILITY * 8 + message.priority.0;
    let line = message.line().replace(['\n', '\0'], " ");
    format!("<{number}>{PROGRAM}[{}]: {line}", std::process::id()).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::super::INFO;
    use super::*;

    fn message(body: &str) -> Message {
        let more = [("unit".to_owned(), "a".to_owned())].into();
        Message { body: body.to_owned(), priority: INFO, more }
    }

    #[test]
    fn message_arrives_in_the_format_of_its_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let log = UnixDatagram::bind(&path).unwrap();
        let mut buffer = [0; 256];
        send(&path, &journal_entry(&message("one line")), "x").unwrap();
        let read = log.recv(&mut buffer).unwrap();
        let text = "MESSAGE=one line\nPRIORITY=6\nSYSLOG_IDENTIFIER=quorate\nUNIT=a\n";
        assert_eq!(&buffer[..read], text.as_bytes());
        send(&path, &syslog_line(&message("two\nlines")), "x").unwrap();
        let read = log.recv(&mut buffer).unwrap();
        let text = format!("<30>quorate[{}]: two lines unit=a", std::process::id());
        assert_eq!(&buffer[..read], text.as_bytes());
    }

    #[test]
    fn several_lines_go_into_the_journal_with_their_length() {
        let entry = journal_entry(&message("a\nb"));
        assert!(entry.starts_with(b"MESSAGE\n\x03\0\0\0\0\0\0\0a\nb\nPRIORITY=6\n"));
    }

    #[test]
    fn missing_log_socket_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let error = send(&path, b"x", "`journal` needs systemd's journal").unwrap_err();
        let begin = "`journal` needs systemd's journal, but nothing listens at /";
        assert!(error.starts_with(begin) && error.ends_with("remove the field"), "{error}");
        drop(UnixDatagram::bind(&path).unwrap());
        assert!(send(&path, b"x", "it").unwrap_err().contains("nothing listens"));
    }
}
