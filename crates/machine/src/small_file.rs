//! Reads a configuration file that may be missing, huge, or no regular file at all.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;

/// How many bytes of each file are read.
const READ_MAX: u64 = 1 << 20;

/// The start of a regular file. Anything else counts as empty.
pub fn read(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let open = || File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path);
    if let Some(Ok(file)) = path.is_file().then(open) {
        drop(file.take(READ_MAX).read_to_end(&mut bytes));
    }
    bytes
}
