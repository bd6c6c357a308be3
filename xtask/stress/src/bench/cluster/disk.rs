//! Creates file systems that can be frozen, to simulate a disk that stalls. Each file system is a
//! loop-mounted image file, so this needs root privileges.
//!
//! A program that writes to a frozen file system cannot be killed. So when a `Disk` is dropped, the
//! file system is unfrozen before it is unmounted.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// The size of each [`Disk`], which is enough for etcd's log. The image is a sparse file, so unused
/// space takes no room on the real disk.
const BYTES: u64 = 512 << 20;

/// A mounted file system. Dropping this value unmounts the file system.
pub(super) struct Disk {
    at: PathBuf,
}

impl Disk {
    /// Creates a directory and mounts a new file system there.
    pub(super) fn mount(at: &Path) -> anyhow::Result<Disk> {
        fs::create_dir_all(at)?;
        let file = at.with_extension("img");
        File::create(&file)?.set_len(BYTES)?;
        run(Command::new("mkfs.ext4").arg("-q").arg(&file))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&file).arg(at))?;
        // Delete the file now. The kernel keeps its data until the file system is unmounted.
        fs::remove_file(&file)?;
        Ok(Disk { at: at.to_owned() })
    }

    /// Freezes the file system: programs that write to it have to wait.
    pub(super) fn freeze(&self) -> anyhow::Result<()> {
        run(Command::new("fsfreeze").arg("-f").arg(&self.at))
    }

    /// Unfreezes the file system, so that blocked writes to it continue.
    pub(super) fn thaw(&self) -> anyhow::Result<()> {
        run(Command::new("fsfreeze").arg("-u").arg(&self.at))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Ignore errors: `fsfreeze` fails if the file system is not frozen.
        drop(self.thaw());
        // With `-l`, the file system is unmounted as soon as no program uses it.
        drop(run(Command::new("umount").arg("-l").arg(&self.at)));
    }
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let done = command.stdin(Stdio::null()).output();
    let done = done.with_context(|| format!("cannot start {name}"))?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{name}: {}", said.trim());
    Ok(())
}
