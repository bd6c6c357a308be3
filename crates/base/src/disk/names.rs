//! Names temporary files after their process, and removes those of a process that has ended.
//!
//! A name is [`TEMPORARY`] and 16 hexadecimal digits: 6 for the ID of the process, 4 that tell it
//! from an earlier process with that ID, and 6 random ones.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError};

use nix::dir::Dir;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

/// The start of every temporary name.
pub const TEMPORARY: &str = ".quorate-";

/// The digits that stand for this process.
static OWN: LazyLock<String> =
    LazyLock::new(|| format!("{:06x}{:04x}", std::process::id(), random() & 0xffff));

fn random() -> u64 {
    RandomState::new().hash_one(TEMPORARY)
}

pub(super) fn fresh() -> PathBuf {
    format!("{TEMPORARY}{}{:06x}", *OWN, random() & 0xff_ffff).into()
}

/// Whether this is the name of a temporary file whose process has ended.
pub fn is_leftover(name: &OsStr) -> bool {
    let Some(rest) = name.as_bytes().strip_prefix(TEMPORARY.as_bytes()) else { return false };
    // While `validate` judges a file, the name of its target follows.
    let digits = rest.split(|byte| *byte == b'-').next().unwrap_or_default();
    if digits.len() != 16 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return false;
    }
    let digits = String::from_utf8_lossy(digits);
    match u32::from_str_radix(&digits[..6], 16) {
        Ok(pid) if pid == std::process::id() => !digits.starts_with(&*OWN),
        Ok(pid) => !runs_this_program(pid),
        Err(_) => false,
    }
}

/// Whether another agent or command of quorate has this ID. A thread does not count.
fn runs_this_program(pid: u32) -> bool {
    let status_of = |process: &str| {
        std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default()
    };
    let (own, other) = (status_of("self"), status_of(&pid.to_string()));
    own.lines().next() == other.lines().next()
        && other.contains(&format!("\nTgid:\t{pid}\n"))
        && !other.contains("\nState:\tZ")
}

/// Removes the leftovers in the open directory `path`, unless this process has done that before.
pub fn remove_leftovers(dir: BorrowedFd<'_>, path: &Path) {
    static SEEN: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
    let mut hasher = DefaultHasher::new();
    path.as_os_str().hash(&mut hasher);
    if !SEEN.lock().unwrap_or_else(PoisonError::into_inner).insert(hasher.finish()) {
        return;
    }

    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let Ok(mut entries) = Dir::openat(dir, ".", flags, Mode::empty()) else { return };
    for entry in entries.iter().map_while(Result::ok) {
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if is_leftover(name) && unlinkat(dir, name, UnlinkatFlags::NoRemoveDir).is_ok() {
            tracing::debug!("removed the temporary file {}", path.join(name).display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_of_an_ended_process_is_a_leftover() {
        let own = fresh().display().to_string();
        let tag = if OWN.ends_with("0000") { "0001" } else { "0000" };
        let earlier = format!("{TEMPORARY}{}{tag}abcdef", &OWN[..6]);
        for (name, expected) in [
            (&*own, false),
            (&earlier, true),
            (".quorate-ffffff0000abcdef", true),
            (".quorate-ffffff0000abcdef-a.service", true),
            // Process 1 is another program.
            (".quorate-0000010000abcdef", true),
            (".quorate-notes", false),
            (".quorate-ffffff0000abcdef.txt", false),
            ("ffffff0000abcdef", false),
        ] {
            assert_eq!(is_leftover(OsStr::new(name)), expected, "{name}");
        }
    }
}
