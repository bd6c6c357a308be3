//! A file system on a loop device, which can lose its power.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Site, skip, skip_even_in_ci};

/// A mounted image. It has only what the kernel has sent to it.
pub(super) struct Disk {
    pub(super) point: PathBuf,
    kind: &'static str,
}

/// Runs a script that has the mount point as `$1`, and the type as `$2`.
fn script(text: &str, point: &Path, kind: &str) -> Result<(), String> {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin; {text}"), "sh"]);
    let output = command.arg(point).arg(kind).output().expect("a shell");
    let error = || format!("{text}: {}", String::from_utf8_lossy(&output.stderr));
    output.status.success().then_some(()).ok_or_else(error)
}

impl Disk {
    /// Skips the test and returns `None` if this machine cannot have such a disk.
    pub(super) fn new(site: &Site, name: &str, kind: &'static str) -> Option<Disk> {
        let point = site.path(name);
        let make =
            r#"command -v xfs_io; mkdir "$1"; truncate -s 320M "$1.img"; "mkfs.$2" -q "$1.img""#;
        if script(make, &point, kind).is_err() {
            skip("the tests of a power loss need e2fsprogs and xfsprogs");
            return None;
        }
        let disk = Disk { point, kind };
        if disk.mount().is_err() {
            skip_even_in_ci("the tests of a power loss need root and a loop device");
            return None;
        }
        Some(disk)
    }

    /// A FUSE file system, as container engines use. It cannot lose its power.
    pub(super) fn in_user_space(site: &Site, name: &str) -> Option<Disk> {
        let disk = Disk { point: site.path(name), kind: "fuse-overlayfs" };
        let mount = r#"mkdir "$1" "$1.lower" "$1.upper" "$1.work"
            "$2" -o "lowerdir=$1.lower,upperdir=$1.upper,workdir=$1.work" "$1" >/dev/null 2>&1"#;
        if script(mount, &disk.point, disk.kind).is_err() {
            skip_even_in_ci("this test needs root and fuse-overlayfs");
            return None;
        }
        Some(disk)
    }

    fn mount(&self) -> Result<(), String> {
        // A container of another test may still have the last image of this file system.
        let options = if self.kind == "xfs" { "loop,nouuid" } else { "loop" };
        script(&format!(r#"mount -t "$2" -o {options} "$1.img" "$1""#), &self.point, self.kind)
    }

    #[track_caller]
    fn run(&self, text: &str) {
        script(text, &self.point, self.kind).expect("a command on the disk");
    }

    pub(super) fn sync(&self) {
        self.run(r#"sync -f "$1""#);
    }

    /// Syncs a file, as other programs do all the time. That commits the journal, and so brings
    /// new names to the disk before their content.
    pub(super) fn commit_journal(&self) {
        self.run(r#"echo x >>"$1/other"; sync "$1/other""#);
    }

    /// Drops all that is not on the disk, and mounts what is left.
    pub(super) fn lose_power(&self) {
        self.run(
            r#"xfs_io -x -c shutdown "$1"
            cp --sparse=always "$1.img" "$1.copy"; umount -l "$1"; mv "$1.copy" "$1.img""#,
        );
        self.mount().expect("the image");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(script(r#"umount -l "$1""#, &self.point, self.kind));
    }
}
