//! Compares a mount with the machine, and runs `mount` and `umount`.

use std::cell::Cell;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::fstab::{self, Entry};
use super::table::{self, Active, MOUNTINFO};
use super::{FSTAB, Mount, is_bind};
use crate::kind::atomic_write::{blocking, reason};
use crate::kind::confine::ConfinedPath;
use crate::kind::directory::missing;
use crate::kind::{Context, Outcome, edit, needs_root, process};

/// The options that the kernel reports as they were given, each with its opposite. Other options
/// cannot be compared: the kernel reports `size=1M` as `size=1024k`.
const FLAGS: [(&str, &str); 5] =
    [("ro", "rw"), ("nosuid", "suid"), ("nodev", "dev"), ("noexec", "exec"), ("noatime", "atime")];

pub(super) async fn converge(mount: &Mount, cx: &Context) -> Result<Outcome, String> {
    let (planned, old) = edit_fstab(mount, false).await?;
    let active = look(mount, cx).await?;
    let point = mount.point.to_string_lossy();
    let mut steps = Vec::new();
    match (&mount.entry, active) {
        (None, None) => {}
        (None, Some(_)) => {
            if cx.apply {
                needs_root("unmount file systems")?;
                let advice = format!("`fuser -vm {point}` shows the processes that use it");
                run("umount", &["--", &point], &advice, cx).await?;
            }
            steps.push("unmounted".to_owned());
        }
        (Some(entry), None) => {
            if cx.apply {
                needs_root("mount file systems")?;
                mount_new(mount, entry, cx).await?;
            }
            steps.push("mounted".to_owned());
        }
        (Some(entry), Some(active)) => {
            check_source(entry, &active, cx).await?;
            if let Some(options) = remount_options(entry, old.as_ref(), &active) {
                if cx.apply {
                    needs_root("mount file systems")?;
                    call_mount(mount, entry, &options, cx).await?;
                }
                steps.push("remounted".to_owned());
            }
        }
    }
    let needs_edit = cx.apply && planned != Outcome::Unchanged;
    let edited = if needs_edit { edit_fstab(mount, true).await?.0 } else { planned };
    steps.extend(edited.status_text());
    Ok(Outcome::of_steps(&steps, cx.apply))
}

/// Also returns the entry that the file had before.
async fn edit_fstab(mount: &Mount, apply: bool) -> Result<(Outcome, Option<Entry>), String> {
    let Mount { point, entry } = mount.clone();
    blocking(move || {
        let found = Cell::new(None);
        let outcome = edit::file(&ConfinedPath::from(Path::new(FSTAB)), apply, |old| {
            found.set(fstab::find(old, &point));
            Ok(fstab::plan(old, &point, entry.as_ref()))
        })?;
        Ok((outcome, found.take()))
    })
    .await
}

/// The file system at the mount point. Fails if an untrusted link leads there.
async fn look(mount: &Mount, cx: &Context) -> Result<Option<Active>, String> {
    let point = mount.point.clone();
    let within = cx.within.clone();
    blocking(move || {
        let list = fs::read(MOUNTINFO)
            .map_err(|error| format!("cannot read {MOUNTINFO}: {}; mount /proc", reason(&error)))?;
        // The list comes first, because an access hangs if the server of a file system is down.
        let is_allowed = within.as_ref().is_none_or(|within| point.starts_with(within));
        if let Some(active) = table::find(&list, &point).filter(|_| is_allowed) {
            return Ok(Some(active));
        }
        match (ConfinedPath { path: &point, within: within.as_deref() }).directory(&point) {
            Err(error) if !missing(&error) => {
                Err(format!("cannot access {}: {}", point.display(), reason(&error)))
            }
            _ => Ok(point.canonicalize().ok().and_then(|real| table::find(&list, &real))),
        }
    })
    .await
}

/// The options for a remount, or `None` if the mount needs none. `old` is its entry in the file.
fn remount_options(entry: &Entry, old: Option<&Entry>, active: &Active) -> Option<Vec<String>> {
    let before = old.map_or(&[][..], |old| &old.options);
    if entry.has_options(before) && lacking_flag(entry, active).is_none() {
        return None;
    }
    let dropped = FLAGS.iter().filter(|(flag, _)| has(before, flag) && !has(&entry.options, flag));
    let first = ["remount"].into_iter().chain(dropped.map(|(_, opposite)| *opposite));
    Some(first.map(str::to_owned).chain(entry.options.iter().cloned()).collect())
}

fn has(options: &[String], name: &str) -> bool {
    options.iter().any(|option| option == name)
}

fn lacking_flag(entry: &Entry, active: &Active) -> Option<&'static str> {
    let mut flags = FLAGS.into_iter().map(|(flag, _)| flag);
    flags.find(|flag| has(&entry.options, flag) && !has(&active.flags, flag))
}

/// Fails if another file system than the wanted one is mounted.
async fn check_source(entry: &Entry, active: &Active, cx: &Context) -> Result<(), String> {
    let tags = ["UUID=", "LABEL=", "PARTUUID=", "PARTLABEL="];
    let mut wanted = entry.clone();
    if tags.iter().any(|tag| entry.device.starts_with(tag)) {
        let advice = "`blkid` lists the devices";
        wanted.device = run("findfs", &[&entry.device], advice, cx).await?.trim().to_owned();
    }
    let source = PathBuf::from(&active.source);
    let fs_type = active.fs_type.clone();
    blocking(move || {
        if is_same_source(&wanted, &source, &fs_type) {
            return Ok(());
        }
        Err(format!(
            "another file system ({}, type {fs_type}) is mounted at {}; unmount it first, or \
             correct `device`",
            source.display(),
            wanted.point
        ))
    })
    .await
}

fn is_same_source(entry: &Entry, source: &Path, fs_type: &str) -> bool {
    let device = Path::new(&entry.device);
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let same_inode = |other: &Path| inode(device).is_some_and(|found| Some(found) == inode(other));
    if is_bind(&entry.options) {
        return same_inode(Path::new(&entry.point));
    }
    // A FUSE driver may report any source, and a file system such as tmpfs ignores it.
    let is_virtual = !entry.device.contains(['/', ':']) && fs_type == entry.fs_type;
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

/// Creates the mount point and mounts. A failed mount leaves no new directory behind.
async fn mount_new(mount: &Mount, entry: &Entry, cx: &Context) -> Result<(), String> {
    let point = mount.point.clone();
    let created = blocking(move || {
        let is_missing = |path: &&Path| {
            path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        let created: Vec<_> =
            point.ancestors().take_while(is_missing).map(Path::to_owned).collect();
        if !created.is_empty() {
            let made = fs::DirBuilder::new().recursive(true).mode(0o755).create(&point);
            let cannot = |error: io::Error| {
                format!("cannot create {}: {}; create it by hand", point.display(), reason(&error))
            };
            made.map_err(cannot)?;
        }
        Ok(created)
    })
    .await?;
    let mounted = call_mount(mount, entry, &entry.options, cx).await;
    for directory in created.iter().filter(|_| mounted.is_err()) {
        if let Err(error) = tokio::fs::remove_dir(directory).await {
            tracing::debug!(%error, "cannot remove the new mount point");
        }
    }
    mounted
}

/// Runs `mount`, and checks the result. With `nofail`, `mount` succeeds without its device.
async fn call_mount(
    mount: &Mount,
    entry: &Entry,
    options: &[String],
    cx: &Context,
) -> Result<(), String> {
    let advice = "check `device`, `type` and `options`";
    let options = if options.is_empty() { "defaults".to_owned() } else { options.join(",") };
    // With both a source and a target, `mount` ignores the old entry in the file.
    let arguments = ["-t", &entry.fs_type, "-o", &options, "--", &entry.device, &entry.point];
    run("mount", &arguments, advice, cx).await?;
    let point = &entry.point;
    match look(mount, cx).await?.map(|active| lacking_flag(entry, &active)) {
        None => Err(format!("`mount` has mounted nothing at {point}; {advice}")),
        Some(Some(flag)) => {
            Err(format!("the mount at {point} ignores `{flag}`; remove the option"))
        }
        Some(None) => Ok(()),
    }
}

/// Runs a tool and returns its output.
async fn run(tool: &str, arguments: &[&str], advice: &str, cx: &Context) -> Result<String, String> {
    let line = process::tool(tool, arguments.iter().copied());
    let ended = process::run_tool(&line, &cx.cancel).await?;
    if ended.code != Some(0) {
        return Err(format!("{}; {advice}", ended.describe(&line).trim_end_matches('.')));
    }
    Ok(ended.tail)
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
            (entry("nas:/a/", "nfs", ""), "nas:/a", "nfs4", true),
            (entry("nas:/b", "nfs4", ""), "nas:/a", "nfs4", false),
            (entry("/proc/self/..", "none", "bind"), "proc", "proc", true),
            (entry("/", "none", "bind"), "proc", "proc", false),
        ] {
            assert_eq!(is_same_source(&wanted, Path::new(source), fs_type), same, "{wanted:?}");
        }
    }
}
