//! Compares a wanted mount with the one that the kernel shows.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use nix::sys::statvfs::{FsFlags, statvfs};

use super::fstab::Entry;
use super::is_bind;
use super::table::Active;
use quorate_machine::process::find_tool;

/// The options that the kernel reports as they were given, each with its opposite. Each file system
/// has its own spelling for most other options.
const FLAGS: [(&str, &str); 5] =
    [("ro", "rw"), ("nosuid", "suid"), ("nodev", "dev"), ("noexec", "exec"), ("noatime", "atime")];

/// The types that can be mounted only read-only.
const READ_ONLY: [&str; 6] = ["iso9660", "udf", "squashfs", "erofs", "cramfs", "romfs"];

/// The options for a remount, or `None` if the mount needs none. `old` is its entry in the file.
pub(super) fn remount_options(
    entry: &Entry,
    old: Option<&Entry>,
    active: &Active,
) -> Option<Vec<String>> {
    let before = old.map_or(&[][..], |old| &old.options);
    if entry.has_options(before)
        && lacking_flag(entry, active).is_none()
        && !has_other_size(entry, active)
    {
        return None;
    }
    let dropped = FLAGS.iter().filter(|(flag, _)| has(before, flag) && !has(&entry.options, flag));
    let first = ["remount"].into_iter().chain(dropped.map(|(_, opposite)| *opposite));
    Some(first.map(str::to_owned).chain(entry.options.iter().cloned()).collect())
}

fn has(options: &[String], name: &str) -> bool {
    options.iter().any(|option| option == name)
}

pub(super) fn lacking_flag(entry: &Entry, active: &Active) -> Option<&'static str> {
    let lacking = |(flag, opposite)| if has(&active.flags, flag) { opposite } else { flag };
    // `atime` only asks for the kernel's default.
    FLAGS.into_iter().map(lacking).find(|option| *option != "atime" && has(&entry.options, option))
}

pub(super) fn is_same_source(entry: &Entry, source: &Path, fs_type: &str) -> bool {
    let device = Path::new(&entry.device);
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let same_inode = |other: &Path| inode(device).is_some_and(|found| Some(found) == inode(other));
    if is_bind(&entry.options) {
        return same_inode(Path::new(&entry.point));
    }
    // A FUSE driver may report any source, and a file system such as tmpfs ignores it.
    let is_virtual = !entry.device.contains(['/', ':']) && !source.starts_with("/dev");
    if device == source || is_virtual || fs_type.split('.').next() == Some("fuse") {
        return true;
    }
    let number = |path: &Path| {
        let found = path.metadata().ok().filter(|found| found.file_type().is_block_device());
        found.map(|found| found.rdev())
    };
    if let Some(wanted) = number(device) {
        // The kernel may call the root device `/dev/root`, which does not exist.
        let mounted = || Some(inode(Path::new(&entry.point))?.0);
        return number(source).or_else(mounted) == Some(wanted);
    }
    let loop_device = Path::new("/sys/block").join(source.file_name().unwrap_or_default());
    let image = fs::read_to_string(loop_device.join("loop/backing_file"));
    image.is_ok_and(|image| same_inode(Path::new(image.trim_end())))
}

/// Whether `mount` hands this type to another program.
pub(super) fn has_helper(fs_type: &str) -> bool {
    find_tool(&format!("mount.{}", fs_type.split('.').next().unwrap_or_default())).is_some()
}

/// Whether the type of the entry would mount this file system again.
pub(super) fn is_same_type(entry: &Entry, active: &Active) -> bool {
    match (entry.fs_type.as_str(), active.fs_type.as_str()) {
        (wanted, found) if wanted == found || is_bind(&entry.options) => true,
        ("auto", _)
        | ("nfs" | "nfs4", "nfs" | "nfs4")
        | ("cifs" | "smb3", "cifs" | "smb3")
        | ("ext4", "ext2" | "ext3") => true,
        (wanted, found) if wanted.starts_with("fuse.") => {
            matches!(found, "fuse" | "fuseblk")
                || (found.starts_with("fuse.") && find_tool(&wanted[5..]).is_some())
        }
        // A helper can mount any type, but it cannot change what a disk holds.
        (wanted, found) => {
            (wanted == "fuse" || has_helper(wanted))
                && (found.starts_with("fuse") || !Path::new(&active.source).starts_with("/dev"))
        }
    }
}

/// Whether the file system is read-only, although nobody has declared that and it need not be.
pub(super) fn has_become_read_only(entry: &Entry, old: Option<&Entry>, active: &Active) -> bool {
    let is_protected = || {
        if is_bind(&entry.options) {
            return statvfs(&*entry.device).is_ok_and(|it| it.flags().contains(FsFlags::ST_RDONLY));
        }
        let device = Path::new(&active.source).canonicalize().unwrap_or_default();
        let about = Path::new("/sys/class/block").join(device.file_name().unwrap_or_default());
        READ_ONLY.contains(&&*active.fs_type)
            || (active.fs_type == "overlay" && value(&entry.options, "upperdir=").is_none())
            || fs::read(about.join("ro")).is_ok_and(|flag| flag == b"1\n")
    };
    has(&active.flags, "ro")
        && !old.into_iter().chain([entry]).any(|entry| has(&entry.options, "ro"))
        && (has(&entry.options, "rw") || !is_protected())
}

fn value<'a>(options: &'a [String], start: &str) -> Option<&'a str> {
    options.iter().find_map(|option| option.strip_prefix(start))
}

/// Whether a tmpfs differs from its `size` by more than the rounding to pages.
fn has_other_size(entry: &Entry, active: &Active) -> bool {
    let bytes = |options| {
        let size = value(options, "size=")?.to_ascii_lowercase();
        let unit = "kmgt".find(|unit| size.ends_with(unit)).map_or(0, |at| at + 1);
        size[..size.len() - unit.min(1)].parse::<u64>().ok()?.checked_mul(1 << (10 * unit))
    };
    let sizes = bytes(&entry.options).zip(bytes(&active.flags));
    active.fs_type == "tmpfs"
        && sizes.is_some_and(|(wanted, found)| wanted.abs_diff(found) >= 64 << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(options: &str) -> Vec<String> {
        options.split_terminator(',').map(str::to_owned).collect()
    }

    fn entry(device: &str, fs_type: &str, options: &str) -> Entry {
        let [device, point, fs_type] = [device, "/proc", fs_type].map(str::to_owned);
        Entry { device, point, fs_type, options: list(options), freq: 0, passno: 0 }
    }

    #[test]
    fn changed_options_and_lost_flags_cause_a_remount() {
        for (wanted, old, flags, expected) in [
            ("", None, "rw", None),
            ("nodev,size=1M", Some("size=1M,nodev"), "rw,nodev", None),
            ("size=2M", Some("size=1M"), "rw", Some("remount,size=2M")),
            ("size=2M", None, "rw", Some("remount,size=2M")),
            ("ro", Some("ro"), "rw", Some("remount,ro")),
            ("", Some("ro,noexec"), "ro,noexec", Some("remount,rw,exec")),
            ("", Some(""), "ro", None),
            ("exec", Some("exec"), "rw,noexec", Some("remount,exec")),
            ("size=1M", Some("size=1M"), "rw,size=1024k", None),
            ("size=1M", Some("size=1M"), "rw,size=2048k", Some("remount,size=1M")),
        ] {
            let active = Active { source: "a".into(), fs_type: "tmpfs".into(), flags: list(flags) };
            let old = old.map(|options| entry("a", "tmpfs", options));
            let found = remount_options(&entry("a", "tmpfs", wanted), old.as_ref(), &active);
            assert_eq!(found, expected.map(list), "{wanted} {old:?}");
        }
    }

    #[test]
    fn source_is_recognized_in_other_spellings() {
        for (wanted, source, fs_type, same) in [
            (entry("none", "tmpfs", ""), "tmpfs", "tmpfs", true),
            (entry("tmpfs", "tmpfs", ""), "/dev/sda", "ext4", false),
            (entry("sda", "ext4", ""), "/dev/sda", "ext4", false),
            (entry("nas:/a/", "nfs", ""), "nas:/a", "nfs4", true),
            (entry("nas:/b", "nfs4", ""), "nas:/a", "nfs4", false),
            (entry("/proc/self/..", "none", "bind"), "proc", "proc", true),
            (entry("/", "none", "bind"), "proc", "proc", false),
        ] {
            assert_eq!(is_same_source(&wanted, Path::new(source), fs_type), same, "{wanted:?}");
        }
    }
}
