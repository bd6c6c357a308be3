//! Finds out why the system rejected a change of a file, and suggests the next step.

use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

/// Advice for a file that another program keeps changing.
pub const OTHER_WRITER: &str =
    "another program also writes to this file; `auditctl -w PATH -p wa` shows which program";

/// Advice to append to the system's error text. Empty if there is no advice for this error.
pub fn remedy(path: &Path, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::PermissionDenied => {
            let fixed = [Some(path), path.parent()].into_iter().flatten().find_map(fixed);
            fixed.unwrap_or_else(|| "; run the agent as a user who has access".to_owned())
        }
        ErrorKind::ResourceBusy if has(path, StatxAttributes::MOUNT_ROOT) => {
            ". It is a mount point; unmount it, or remove the resource".to_owned()
        }
        ErrorKind::ReadOnlyFilesystem => "; remount the file system read-write".to_owned(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "; free some disk space".to_owned(),
        _ => String::new(),
    }
}

/// Advice for an immutable or append-only file, which even root cannot replace.
fn fixed(path: &Path) -> Option<String> {
    let shown = path.display();
    if has(path, StatxAttributes::IMMUTABLE) {
        return Some(format!("; remove the immutable flag with `chattr -i {shown}`"));
    }
    let grows = has(path, StatxAttributes::APPEND);
    grows.then(|| format!("; remove the append-only flag with `chattr -a {shown}`"))
}

fn has(path: &Path, attribute: StatxAttributes) -> bool {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(attribute))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_obstacle_is_not_reported() {
        let dir = tempfile::tempdir().unwrap();
        let remedy = |kind| remedy(&dir.path().join("f"), &io::Error::from(kind));
        assert_eq!(remedy(ErrorKind::PermissionDenied), "; run the agent as a user who has access");
        assert_eq!(remedy(ErrorKind::ResourceBusy), "");
        let busy = super::remedy(Path::new("/proc"), &ErrorKind::ResourceBusy.into());
        assert!(busy.contains("mount point"), "{busy}");
    }
}
