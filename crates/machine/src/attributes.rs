//! Keeps the extended attributes of a file, such as its access control list (ACL), its SELinux
//! label and its capabilities.
//!
//! When the agent replaces a file, it copies these attributes to the new file. Without them, the
//! new file could be readable by more users than the old one. So if the attributes cannot be
//! copied, the replacement fails.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use rustix::fs as sys;
use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The attribute that holds the ACL.
const ACCESS: &[u8] = b"system.posix_acl_access";

/// The attributes that a new path may inherit from its directory.
const INHERITED: [&[u8]; 2] = [ACCESS, b"system.posix_acl_default"];

const CAPABILITIES: &[u8] = b"security.capability";

/// These sign the content and the inode, so they would be false for another file.
const SIGNATURES: [&[u8]; 2] = [b"security.ima", b"security.evm"];

/// The extended attributes of a file or a directory, without its signatures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExtendedAttributes(Vec<Attribute>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Attribute {
    name: Bytes,
    value: Bytes,
}

/// Calls such as `fgetxattr` fail on an `O_PATH` handle. The handle's path in `/proc` works, and
/// refers to exactly the opened inode.
fn inode_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

impl ExtendedAttributes {
    /// `file` may be an `O_PATH` handle.
    pub fn of(file: &File) -> io::Result<ExtendedAttributes> {
        let inode = inode_of(file);
        let mut names = names(&inode)?;
        names.retain(|name| !SIGNATURES.contains(&name.as_slice()));
        names.sort();

        let mut all = Vec::new();
        for name in names {
            match value(&inode, OsStr::from_bytes(&name)) {
                Ok(value) => all.push(Attribute { name: Bytes(name), value: Bytes(value) }),
                // Another program has just removed it.
                Err(rustix::io::Errno::NODATA) => {}
                Err(error) => return Err(refusal(OsStr::from_bytes(&name), error.into())),
            }
        }
        Ok(ExtendedAttributes(all))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn has(&self, name: &[u8]) -> bool {
        self.0.iter().any(|attribute| attribute.name.0 == name)
    }

    /// Takes the ACL of `other`, if that has one.
    pub fn take_access_list(&mut self, other: &ExtendedAttributes) {
        if let Some(list) = other.0.iter().find(|attribute| attribute.name.0 == ACCESS) {
            self.0.retain(|attribute| attribute.name.0 != ACCESS);
            self.0.push(list.clone());
        }
    }

    /// Gives a new path these attributes, and no inherited ACL. An ACL also changes the mode.
    pub fn put_on(&self, new: &File) -> io::Result<()> {
        let inode = inode_of(new);
        for name in names(&inode)? {
            if INHERITED.contains(&name.as_slice()) && !self.has(&name) {
                sys::removexattr(&inode, OsStr::from_bytes(&name))?;
            }
        }
        // An ACL may take the right to write from the owner, who needs it for `user.*`.
        let mut ordered = Vec::from_iter(&self.0);
        ordered.sort_by_key(|attribute| attribute.name.0 == ACCESS);
        ordered.into_iter().try_for_each(|attribute| attribute.put_on(&inode))
    }
}

impl Attribute {
    fn put_on(&self, inode: &str) -> io::Result<()> {
        let name = OsStr::from_bytes(&self.name.0);
        // Only root may set some attributes, even to the value that they have.
        if value(inode, name).is_ok_and(|found| found == self.value.0) {
            return Ok(());
        }
        let set = sys::setxattr(inode, name, &self.value.0, sys::XattrFlags::empty());
        set.map_err(|error| refusal(name, error.into()))
    }
}

/// The capabilities of a replaced file. A write and `chown` both clear them, so they come last.
#[derive(Default)]
#[must_use]
pub struct Capabilities {
    attribute: Option<Attribute>,
    /// The user and the group of the replaced file.
    owner: (u32, u32),
}

impl Capabilities {
    /// `old` may be an `O_PATH` handle of any type.
    pub fn of(old: &File) -> io::Result<Capabilities> {
        if !old.metadata()?.is_file() {
            return Ok(Capabilities::default());
        }
        Capabilities::take(&mut ExtendedAttributes::of(old)?, old)
    }

    fn take(all: &mut ExtendedAttributes, old: &File) -> io::Result<Capabilities> {
        let Some(at) = all.0.iter().position(|attribute| attribute.name.0 == CAPABILITIES) else {
            return Ok(Capabilities::default());
        };
        let found = old.metadata()?;
        Ok(Capabilities { attribute: Some(all.0.remove(at)), owner: (found.uid(), found.gid()) })
    }

    /// Call this when `new` is complete. As with setuid, a new owner or group gets none.
    pub fn put_on(self, new: &File) -> io::Result<()> {
        let Some(attribute) = self.attribute else { return Ok(()) };
        let found = new.metadata()?;
        if (found.uid(), found.gid()) != self.owner {
            return Ok(());
        }
        attribute.put_on(&inode_of(new))
    }
}

/// Copies the extended attributes from the file `name` in `dir` to the open file `new`. If `name`
/// is not a regular file, `new` is labelled like any new file. Only the owner can access `new`
/// until the caller sets the final mode.
pub fn carry_from(dir: BorrowedFd<'_>, name: &Path, new: &File) -> io::Result<Capabilities> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    match openat(dir, name, flags, Mode::empty()).map(File::from) {
        Ok(old) if old.metadata()?.is_file() => copy_extended(&old, new),
        Ok(_) | Err(Errno::ENOENT) => {
            super::selinux::label_file(dir, name, new);
            Ok(Capabilities::default())
        }
        Err(error) => Err(error.into()),
    }
}

/// Like [`carry_from`], but copies from an open regular file, which may be an `O_PATH` handle.
pub(crate) fn copy_extended(old: &File, new: &File) -> io::Result<Capabilities> {
    let mut all = ExtendedAttributes::of(old)?;
    let capabilities = Capabilities::take(&mut all, old)?;
    all.put_on(new)?;
    if all.has(ACCESS) {
        new.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(capabilities)
}

fn refusal(name: &OsStr, error: io::Error) -> io::Error {
    let name = name.display();
    io::Error::other(format!(
        "its extended attribute {name} cannot be copied ({}); run the agent as root, or remove \
         the attribute with `setfattr -x {name} FILE`",
        super::os_error::reason(&error)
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
mod tests {
    use std::fs;

    use harness::xattr::{get, list, set};

    use super::*;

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
        drop(copy_extended(&old_file, &new_file).unwrap());
        assert_eq!(get(&new, access), None);
        assert!(set(&old, access, &list()) && set(&old, "user.note", b""));
        drop(copy_extended(&old_file, &new_file).unwrap());
        assert_eq!(get(&new, "user.note").as_deref(), Some(&b""[..]));
        assert!(get(&new, access).is_some());
        assert_eq!(fs::metadata(&new).unwrap().mode() & 0o7777, 0o600, "the file is still private");
        let refused = refusal(OsStr::new("user.x"), Errno::EPERM.into()).to_string();
        assert!(refused.starts_with("its extended attribute user.x cannot be copied"), "{refused}");
    }
}
