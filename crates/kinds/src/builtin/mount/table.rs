//! Reads the kernel's list of mounts, in the format of proc_pid_mountinfo(5).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// The file in which the kernel lists the mounts of this process.
pub const MOUNTINFO: &str = "/proc/self/mountinfo";

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Active {
    pub(super) source: OsString,
    pub(super) fs_type: String,
    /// The options of the mount, and then those of its file system. Each part has `ro` or `rw`.
    pub(super) flags: Vec<String>,
}

/// The visible mount at `point`. An automounter that waits there does not count.
pub(super) fn find(list: &[u8], point: &Path) -> Option<Active> {
    let text = |field: &[u8]| String::from_utf8_lossy(field).into_owned();
    let found = list.rsplit(|byte| *byte == b'\n').find_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        fields.nth(4).filter(|field| unescape(field) == point)?;
        let mut flags: Vec<_> = fields.next()?.split(|byte| *byte == b',').map(text).collect();
        fields.find(|field| *field == b"-")?;
        let fs_type = text(fields.next()?);
        let source = unescape(fields.next()?);
        flags.extend(fields.flat_map(|field| field.split(|byte| *byte == b',')).map(text));
        Some(Active { source, fs_type, flags })
    });
    found.filter(|found| found.fs_type != "autofs")
}

/// Decodes the octal escapes for white space and `\`.
pub fn unescape(field: &[u8]) -> OsString {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, after)) = rest.split_first() {
        let digits = after.get(..3).filter(|_| *first == b'\\');
        let code = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        match code.and_then(|code| u8::from_str_radix(code, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[3..];
            }
            None => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    OsString::from_vec(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topmost_mount_of_a_point_is_found() {
        let list = b"1 0 8:1 / /a\\040b rw - ext4 /dev/a rw\nnonsense\n\
            2 1 0:9 / /a\\040b ro,nodev shared:1 - tmpfs my\\040disk rw,size=4k\n\
            3 0 0:8 / /auto rw - autofs systemd-1 rw\n";
        let flags = ["ro", "nodev", "rw", "size=4k"].map(str::to_owned).into();
        let top = Active { source: "my disk".into(), fs_type: "tmpfs".to_owned(), flags };
        assert_eq!(find(list, Path::new("/a b")), Some(top));
        assert_eq!(find(list, Path::new("/a")), None);
        assert_eq!(find(list, Path::new("/auto")), None);
        assert_eq!(unescape(b"\\04"), "\\04");
    }
}
