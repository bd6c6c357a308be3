//! Runs `mount` and `umount`, and edits `/etc/fstab`.

use std::cell::Cell;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::compare::{
    has_become_read_only, has_helper, is_same_source, is_same_type, lacking_flag, remount_options,
};
use super::fstab::{self, Entry};
use super::table::{self, Active, MOUNTINFO};
use super::{FSTAB, Mount};
use crate::kind::{Context, Outcome, needs_root};
use crate::shared::edit;
use quorate_machine::blocking::blocking;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::missing;
use quorate_machine::os_error::reason;
use quorate_machine::{process, systemd};

pub(super) async fn converge(mount: &Mount, cx: &Context) -> Result<Outcome, String> {
    let (planned, old) = edit_fstab(mount, false).await?;
    let active = look(mount, cx).await?;
    let point = mount.point.to_string_lossy();
    let mut steps = Vec::new();
    let is_wrong = match (&mount.entry, &active) {
        (Some(entry), Some(active)) => remount_options(entry, old.as_ref(), active).is_some(),
        (entry, active) => entry.is_some() != active.is_some(),
    };
    if is_wrong && systemd::is_shutting_down().await {
        return Ok(Outcome::NotYet(systemd::SHUTS_DOWN.to_owned()));
    }
    if cx.apply && (is_wrong || planned != Outcome::Unchanged) {
        cx.prepare_change().await?;
    }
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
            check_active(entry, old.clone(), active.clone(), cx).await?;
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
pub(super) async fn edit_fstab(
    mount: &Mount,
    apply: bool,
) -> Result<(Outcome, Option<Entry>), String> {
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
pub(super) async fn look(mount: &Mount, cx: &Context) -> Result<Option<Active>, String> {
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

/// Fails if the mounted file system differs in a way that a remount must not hide.
async fn check_active(
    entry: &Entry,
    old: Option<Entry>,
    active: Active,
    cx: &Context,
) -> Result<(), String> {
    let tags = ["UUID=", "LABEL=", "PARTUUID=", "PARTLABEL="];
    let mut wanted = entry.clone();
    if tags.iter().any(|tag| entry.device.starts_with(tag)) {
        let advice = "`blkid` lists the devices";
        wanted.device = run("findfs", &[&entry.device], advice, cx).await?.trim().to_owned();
    }
    blocking(move || {
        let Active { source, fs_type, .. } = &active;
        let point = &wanted.point;
        let field = if !is_same_source(&wanted, Path::new(source), fs_type) {
            "device"
        } else if !is_same_type(&wanted, &active) {
            "type"
        } else if has_become_read_only(&wanted, old.as_ref(), &active) {
            return Err(format!(
                "{point} has become read-only, perhaps after a disk error; see `dmesg`, and then \
                 run `mount -o remount,rw {point}`, or add the option `ro`"
            ));
        } else {
            return Ok(());
        };
        Err(format!(
            "another file system ({}, type {fs_type}) is mounted at {point}; unmount it first, or \
             correct `{field}`",
            source.display()
        ))
    })
    .await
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
    // A helper may leave a daemon, which must not end with the agent's service.
    let may_leave_daemon =
        matches!(arguments, ["-t", name, ..] if *name == "auto" || has_helper(name));
    let scope =
        ["--scope", "--quiet", "--collect", "-pDefaultDependencies=no", "--", &line.program];
    let scoped = (may_leave_daemon && systemd::is_booted())
        .then(|| process::tool("systemd-run", scope.iter().chain(arguments).copied()));
    let ended = process::run_tool(scoped.as_ref().unwrap_or(&line), &cx.cancel).await?;
    if ended.code != Some(0) {
        return Err(format!("{}; {advice}", ended.describe(&line).trim_end_matches('.')));
    }
    Ok(ended.tail)
}
