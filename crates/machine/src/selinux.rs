//! Gives a new file the SELinux type that the policy names for its path.
//!
//! The kernel labels a file after its directory and its first name, which is a temporary one here.
//! The policy's own tool, `matchpathcon`, knows the label for the final path.

use std::fs::{self, File, FileType};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{LazyLock, Once};

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use rustix::fs::{XattrFlags, setxattr};
use rustix::io::Errno;

use super::attributes;

const ATTRIBUTE: &str = "security.selinux";

/// Containers and hosts without SELinux lack this file.
static IS_ENABLED: LazyLock<bool> = LazyLock::new(|| Path::new("/sys/fs/selinux/enforce").exists());

/// Labels `file`, which is new, and is or will be the entry `name` of `dir`. If that fails, the
/// file keeps the kernel's label, and the log says so.
pub fn label_file(dir: BorrowedFd<'_>, name: &Path, file: &File) {
    if *IS_ENABLED && let Err(error) = relabel(dir, name, file) {
        tracing::warn!(file = ?name, %error, "cannot set the SELinux label; run `restorecon`");
    }
}

/// Like [`label_file`], for a directory or a link that is called `present_name` now.
pub fn label_entry(dir: BorrowedFd<'_>, name: &Path, present_name: &Path) -> io::Result<()> {
    if !*IS_ENABLED {
        return Ok(());
    }

    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let entry = File::from(openat(dir, present_name, flags, Mode::empty())?);
    // Another user may have put a hard link to a foreign file in its place.
    if !entry.metadata()?.is_file() {
        label_file(dir, name, &entry);
    }
    Ok(())
}

fn relabel(dir: BorrowedFd<'_>, name: &Path, file: &File) -> io::Result<()> {
    // `dir` can stand for the working directory, and `name` for a whole path.
    let parent = Path::new(".").join(name.parent().unwrap_or(name));
    let parent = File::from(openat(dir, &parent, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?);
    let directory = fs::read_link(inode(&parent))?;
    let path = directory.join(name.file_name().unwrap_or_default());

    let Some(own) = Labels::read(file, &path)? else { return Ok(()) };
    if own.follows_policy() {
        return Ok(());
    }
    let Some(label) = own.corrected(Labels::read(&parent, &directory)?.as_ref()) else {
        return Ok(());
    };

    match setxattr(inode(file), ATTRIBUTE, format!("{label}\0").as_bytes(), XattrFlags::empty()) {
        // Some file systems, such as NFS, have one label for all files.
        Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// A path to exactly this open file. It also works for an `O_PATH` handle.
fn inode(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_fd().as_raw_fd())
}

/// Two labels of one file, each in the form `user:role:type:level`.
struct Labels {
    present: String,
    of_policy: String,
}

impl Labels {
    /// `None` if the policy names no label for `path`.
    fn read(file: &File, path: &Path) -> io::Result<Option<Labels>> {
        let Some(of_policy) = ask_policy(path, file.metadata()?.file_type())? else {
            return Ok(None);
        };
        let present = attributes::value(&inode(file), ATTRIBUTE.as_ref())?;
        let present = String::from_utf8_lossy(&present).trim_end_matches('\0').to_owned();
        Ok(Some(Labels { present, of_policy }))
    }

    fn follows_policy(&self) -> bool {
        type_of(&self.present) == type_of(&self.of_policy)
    }

    /// The present label with the policy's type, as `restorecon` would set it. A directory that
    /// was labelled by hand passes its label on, unless the policy treats this file differently.
    fn corrected(&self, directory: Option<&Labels>) -> Option<String> {
        let wanted = type_of(&self.of_policy)?;
        if let Some(directory) = directory
            && !directory.follows_policy()
            && type_of(&directory.of_policy) == Some(wanted)
        {
            return None;
        }

        let mut parts: Vec<&str> = self.present.split(':').collect();
        *parts.get_mut(2)? = wanted;
        Some(parts.join(":"))
    }
}

fn type_of(label: &str) -> Option<&str> {
    label.split(':').nth(2)
}

fn ask_policy(path: &Path, file_type: FileType) -> io::Result<Option<String>> {
    let class = if file_type.is_dir() {
        "dir"
    } else if file_type.is_symlink() {
        "lnk_file"
    } else {
        "file"
    };
    let mut command = Command::new("matchpathcon");
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(Stdio::null());
    let output = match command.args(["-n", "-N", "-m", class]).arg(path).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!("cannot look up SELinux labels; install the program `matchpathcon`");
            });
            return Ok(None);
        }
        output => output?,
    };
    if !output.status.success() {
        return Err(io::Error::other(format!("`matchpathcon` failed with {}", output.status)));
    }

    // For a path without a label, the answer is `<<none>>`.
    let label = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Ok(type_of(&label).is_some().then_some(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(present: &str, of_policy: &str) -> Labels {
        Labels {
            present: format!("unconfined_u:object_r:{present}:s0:c1,c2"),
            of_policy: format!("system_u:object_r:{of_policy}:s0"),
        }
    }

    #[test]
    fn only_the_type_of_a_label_changes() {
        let label = labels("etc_t", "sshd_key_t").corrected(Some(&labels("etc_t", "etc_t")));
        assert_eq!(label.as_deref(), Some("unconfined_u:object_r:sshd_key_t:s0:c1,c2"));
    }

    #[test]
    fn directory_with_its_own_label_passes_it_on() {
        let directory = labels("container_file_t", "var_t");
        assert_eq!(labels("container_file_t", "var_t").corrected(Some(&directory)), None);
        assert!(labels("container_file_t", "cert_t").corrected(Some(&directory)).is_some());
    }
}
