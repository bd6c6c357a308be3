//! Copies extended attributes: the access control list (ACL), the SELinux label and `user.*`.
//!
//! When the agent replaces a file, it copies these attributes to the new file. Without them, the
//! new file could be readable by more users than the old one. So if the attributes cannot be
//! copied, the replacement fails.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use rustix::fs as sys;

/// The attribute that holds the ACL. A new file may inherit an ACL from its directory.
const ACCESS: &[u8] = b"system.posix_acl_access";

/// The attribute that holds the SELinux label.
const LABEL: &[u8] = b"security.selinux";

/// The prefix of user-defined attributes.
const NOTES: &[u8] = b"user.";

/// Copies the extended attributes from the file `name` in `dir` to the open file `new`. If `name`
/// is not a regular file, `new` is labelled like any new file. Only the owner can access `new`
/// until the caller sets the final mode.
pub(crate) fn carry_from(dir: BorrowedFd<'_>, name: &Path, new: &File) -> io::Result<()> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    match openat(dir, name, flags, Mode::empty()).map(File::from) {
        Ok(old) if old.metadata()?.is_file() => carry(&old, new),
        Ok(_) | Err(Errno::ENOENT) => {
            super::selinux::label_file(dir, name, new);
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Like [`carry_from`], but copies from an open regular file, which may be an `O_PATH` handle.
pub(crate) fn carry(old: &File, new: &File) -> io::Result<()> {
    // Calls such as `fgetxattr` fail on an `O_PATH` handle. So use the handle's path in `/proc`,
    // which refers to exactly the opened inode.
    let [old, inode] = [old, new].map(|file| format!("/proc/self/fd/{}", file.as_raw_fd()));
    let (theirs, ours) = (names(&old)?, names(&inode)?);
    // The new file may have inherited an ACL from its directory. Remove that ACL if the old file
    // has no ACL.
    if ours.iter().any(|name| name == ACCESS) && !theirs.iter().any(|name| name == ACCESS) {
        sys::removexattr(&inode, OsStr::from_bytes(ACCESS))?;
    }
    for name in theirs.iter().filter(|name| is_carried(name)) {
        let shown = OsStr::from_bytes(name);
        let copied = value(&old, shown).and_then(|wanted| {
            let same = value(&inode, shown).is_ok_and(|found| found == wanted);
            if same {
                Ok(())
            } else {
                sys::setxattr(&inode, shown, &wanted, sys::XattrFlags::empty())
            }
        });
        copied.map_err(|error| refusal(shown, io::Error::from(error)))?;
        if name == ACCESS {
            // Setting an ACL also changes the file's mode. Reset the mode, so that only the owner
            // can access the file.
            new.set_permissions(Permissions::from_mode(0o600))?;
        }
    }
    Ok(())
}

fn is_carried(name: &[u8]) -> bool {
    name == ACCESS || name == LABEL || name.starts_with(NOTES)
}

fn refusal(name: &OsStr, error: io::Error) -> io::Error {
    let name = name.display();
    io::Error::other(format!(
        "its extended attribute {name} cannot be copied ({}); run the agent as root, or remove \
         the attribute with `setfattr -x {name} FILE`",
        super::atomic_write::reason(&error)
    ))
}

/// The names of the attributes. Empty if the file system does not support attributes.
fn names(path: &str) -> io::Result<Vec<Vec<u8>>> {
    let mut list = match sys::listxattr_query(path) {
        Ok(0) | Err(rustix::io::Errno::OPNOTSUPP) => return Ok(Vec::new()),
        length => vec![0; length?],
    };
    let length = sys::listxattr(path, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Ok(names.map(<[u8]>::to_vec).collect())
}

pub(crate) fn value(path: &str, name: &OsStr) -> rustix::io::Result<Vec<u8>> {
    let mut value = vec![0; sys::getxattr_query(path, name)?];
    let length = match value.is_empty() {
        true => 0,
        false => sys::getxattr(path, name, &mut value[..])?,
    };
    value.truncate(length);
    Ok(value)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// The ACL `u::rw-,u:1000:r--,g::---,m::r--,o::---` in the kernel's format.
    pub(crate) fn list() -> Vec<u8> {
        let none = u32::MAX;
        let entries =
            [(0x01, 6, none), (0x02, 4, 1000), (0x04, 0, none), (0x10, 4, none), (0x20, 0, none)];
        let mut bytes = 2_u32.to_le_bytes().to_vec();
        for (tag, permissions, id) in entries {
            bytes.extend(u16::to_le_bytes(tag));
            bytes.extend(u16::to_le_bytes(permissions));
            bytes.extend(u32::to_le_bytes(id));
        }
        bytes
    }

    /// Sets an extended attribute on a file. Returns false if the file system does not support the
    /// attribute.
    pub(crate) fn set(path: &Path, name: &str, value: &[u8]) -> bool {
        sys::setxattr(path, name, value, sys::XattrFlags::empty()).is_ok()
    }

    pub(crate) fn get(path: &Path, name: &str) -> Option<Vec<u8>> {
        value(path.to_str().unwrap(), OsStr::new(name)).ok()
    }

    #[test]
    fn default_access_list_does_not_widen_a_rewritten_file() {
        let dir = tempfile::tempdir().unwrap();
        if !set(dir.path(), "system.posix_acl_default", &list()) {
            return harness::skip("some tests need a file system with ACLs");
        }
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        let access = "system.posix_acl_access";
        let [old_file, new_file] = [&old, &new].map(|path| File::create(path).unwrap());
        assert!(get(&new, access).is_some(), "inherited from the directory");
        sys::removexattr(&old, access).unwrap();
        carry(&old_file, &new_file).unwrap();
        assert_eq!(get(&new, access), None);
        assert!(set(&old, access, &list()) && set(&old, "user.note", b""));
        carry(&old_file, &new_file).unwrap();
        assert_eq!(get(&new, "user.note").as_deref(), Some(&b""[..]));
        assert!(get(&new, access).is_some());
        assert_eq!(fs::metadata(&new).unwrap().mode() & 0o7777, 0o600, "the file is still private");
        let refused = refusal(OsStr::new("user.x"), Errno::EPERM.into()).to_string();
        assert!(refused.starts_with("its extended attribute user.x cannot be copied"), "{refused}");
    }
}
