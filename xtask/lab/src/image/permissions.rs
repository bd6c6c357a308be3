//! Keeps the permissions of this machine's directories out of an image.
//!
//! A directory passes its default ACL and its setgid bit on to all that is created below it. In a
//! codespace, `/tmp` and the clone have an ACL with which other users cannot enter new directories.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{getxattr, removexattr};
use rustix::io::Errno;

const DEFAULT_ACL: &str = "system.posix_acl_default";
const ACCESS_ACL: &str = "system.posix_acl_access";
const SETGID: u32 = 0o2000;

/// Gives a new directory this mode, in place of all that it has inherited.
pub(super) fn reset(directory: &Path, mode: u32) -> io::Result<()> {
    for name in [DEFAULT_ACL, ACCESS_ACL] {
        match removexattr(directory, name) {
            Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    fs::set_permissions(directory, Permissions::from_mode(mode))
}

/// Whether new files in a directory inherit permissions from it.
pub(super) fn are_inherited(directory: &Path) -> bool {
    getxattr(directory, DEFAULT_ACL, &mut [0_u8; 0]).is_ok()
        || directory.metadata().is_ok_and(|found| found.permissions().mode() & SETGID != 0)
}

/// A directory like a usual `/tmp`. Without root, `mmdebstrap` writes to it as another user.
pub(super) struct UsualTmp(PathBuf);

impl UsualTmp {
    pub(super) fn below(parent: &Path) -> io::Result<UsualTmp> {
        let directory = tempfile::tempdir_in(parent)?;
        reset(directory.path(), 0o1777)?;
        Ok(UsualTmp(directory.keep()))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for UsualTmp {
    fn drop(&mut self) {
        // After Ctrl-C, `mmdebstrap` may still have mounts in it, and removes its files itself.
        drop(fs::remove_dir(&self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_of_a_codespace_is_not_passed_on() {
        // The kernel's form of `u::rwx,g::r-x,o::rw-`.
        let mut acl = vec![2, 0, 0, 0];
        for (tag, rights) in [(0x01, 7), (0x04, 5), (0x20, 6)] {
            acl.extend([tag, 0, rights, 0, 0xff, 0xff, 0xff, 0xff]);
        }
        let parent = tempfile::tempdir().unwrap();
        let flags = rustix::fs::XattrFlags::empty();
        if rustix::fs::setxattr(parent.path(), DEFAULT_ACL, &acl, flags).is_err() {
            return crate::skip::unless_ci("one test needs a file system with ACLs");
        }
        assert!(are_inherited(parent.path()));
        fs::set_permissions(&parent, Permissions::from_mode(SETGID | 0o755)).unwrap();

        let usual = UsualTmp::below(parent.path()).unwrap();
        let root = usual.path().join("root");
        fs::create_dir(&root).unwrap();
        assert!(!are_inherited(&root));
        assert_ne!(root.metadata().unwrap().permissions().mode() & 0o777, 0o756);
    }
}
