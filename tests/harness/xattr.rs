//! Reads and sets the extended attributes of files.

use std::path::Path;

use rustix::fs as sys;

/// The ACL `u::rw-,u:1000:r--,g::---,m::r--,o::---` in the kernel's format.
pub fn list() -> Vec<u8> {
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
pub fn set(path: &Path, name: &str, value: &[u8]) -> bool {
    sys::setxattr(path, name, value, sys::XattrFlags::empty()).is_ok()
}

/// The value of an extended attribute, if the file has it.
pub fn get(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = vec![0; 64 << 10];
    let length = sys::getxattr(path, name, &mut value).ok()?;
    value.truncate(length);
    Some(value)
}
