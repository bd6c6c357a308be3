//! The standard input of `cluster exec`.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt as _;

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::paths::Exit;

/// The input is kept in memory, so that each node can read all of it.
const INPUT_MAX_MIB: u64 = 64;

/// Reads the input to its end.
pub(super) async fn read() -> anyhow::Result<Vec<u8>> {
    let limit = INPUT_MAX_MIB << 20;
    let (sender, result) = tokio::sync::oneshot::channel();
    // The thread is never joined, because Ctrl-C cannot cancel its reading.
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let count = std::io::stdin().take(limit + 1).read_to_end(&mut bytes);
        drop(sender.send(count.map(|_| bytes)));
    });

    let bytes = result.await?.context("cannot read standard input")?;
    if bytes.len() as u64 > limit {
        let text = format!("the input exceeds {INPUT_MAX_MIB} MiB; use `cargo xtask cluster cp`");
        return Err(Exit::error(Exit::USAGE, text));
    }
    Ok(bytes)
}

/// Whether a file or a pipe has unread bytes. They stay there, for a loop that calls the toolkit.
pub(super) fn is_waiting(input: impl AsFd) -> bool {
    let Ok(mut file) = input.as_fd().try_clone_to_owned().map(File::from) else { return false };
    let Ok(metadata) = file.metadata() else { return false };
    if metadata.is_file() {
        return file.stream_position().is_ok_and(|position| position < metadata.len());
    }

    let mut pipe = [PollFd::new(file.as_fd(), PollFlags::POLLIN)];
    metadata.file_type().is_fifo()
        && poll(&mut pipe, PollTimeout::ZERO).is_ok()
        && pipe[0].revents().is_some_and(|events| events.contains(PollFlags::POLLIN))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn only_unread_bytes_count_as_waiting_input() {
        assert!(!is_waiting(File::open("/dev/null").unwrap()));

        let (mut reader, mut writer) = std::io::pipe().unwrap();
        assert!(!is_waiting(&reader));
        writer.write_all(b"a").unwrap();
        drop(writer);
        assert!(is_waiting(&reader));
        reader.read_exact(&mut [0]).unwrap();
        assert!(!is_waiting(&reader));

        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"a").unwrap();
        assert!(!is_waiting(&file));
        file.rewind().unwrap();
        assert!(is_waiting(&file));
    }
}
