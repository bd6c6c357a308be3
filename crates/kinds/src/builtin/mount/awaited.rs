//! Knows the mounts that `/etc/fstab` promises and the kernel does not have.

use std::fs;
use std::path::{Path, PathBuf};

use super::table::{MOUNTINFO, unescape};
use super::{FSTAB, fstab};
use crate::kind::file_edit::{Stamp, stamp};

/// A cache, so that a run needs no system call for the answer.
#[derive(Default)]
pub struct AwaitedMounts {
    is_fresh: bool,
    stamp: Option<Stamp>,
    /// The mount points of a boot, without `/`.
    listed: Vec<PathBuf>,
    /// Those of them that have no mount. `None` until a path below one of them was asked for.
    missing: Option<Vec<PathBuf>>,
}

impl AwaitedMounts {
    /// Notes that the mounts or the file may have changed.
    pub fn invalidate(&mut self) {
        self.is_fresh = false;
    }

    /// Says which missing mount would hide the path. Calls `path` only if the file lists a mount.
    pub fn above(&mut self, path: impl FnOnce() -> Option<PathBuf>) -> Option<String> {
        if self.is_fresh && self.listed.is_empty() {
            return None;
        }
        let path = path()?;
        self.find(&path)?;
        // A command may have mounted it since the last look.
        self.invalidate();
        Some(format!(
            "{} is in /etc/fstab, but is not mounted; mount it, or give it the option `noauto`",
            self.find(&path)?.display()
        ))
    }

    fn find(&mut self, path: &Path) -> Option<PathBuf> {
        if !std::mem::replace(&mut self.is_fresh, true) {
            self.missing = None;
            let now = fs::metadata(FSTAB).ok().as_ref().map(stamp);
            if std::mem::replace(&mut self.stamp, now) != now {
                self.listed = fstab::boot_points(&fs::read(FSTAB).unwrap_or_default());
            }
        }
        let is_above = |point: &&PathBuf| {
            let point = point.as_os_str().as_encoded_bytes();
            matches!(path.as_os_str().as_encoded_bytes().strip_prefix(point), Some([b'/', ..]))
        };
        self.listed.iter().find(is_above)?;
        self.missing.get_or_insert_with(|| missing(&self.listed)).iter().find(is_above).cloned()
    }
}

/// An automounter counts as a mount, because a write makes it mount.
fn missing(points: &[PathBuf]) -> Vec<PathBuf> {
    let Ok(list) = fs::read(MOUNTINFO) else { return Vec::new() };
    let point = |line: &[u8]| Some(unescape(line.split(|byte| *byte == b' ').nth(4)?).into());
    let mounted: Vec<PathBuf> = list.split(|byte| *byte == b'\n').filter_map(point).collect();
    let is_mounted = |point: &PathBuf| {
        mounted.contains(point) || point.canonicalize().is_ok_and(|real| mounted.contains(&real))
    };
    points.iter().filter(|point| !is_mounted(point)).cloned().collect()
}
