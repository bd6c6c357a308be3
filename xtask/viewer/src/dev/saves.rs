//! Notices changes below the directory of a site. Whether one matters shows only when the site is
//! packed, which leaves out ignored files and those of editors.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use lab::inotify::{SAVE_EVENTS, wait_for_events};
use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags as Flags, InitFlags, Inotify, WatchDescriptor};

use super::inbox::Inbox;

/// An editor saves in several steps. It is done when nothing has happened for this long.
const QUIET_TIME: Duration = Duration::from_millis(80);
/// A program that keeps writing delays a deploy by at most this time.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Editors and prompts keep changing these directories.
const REPOSITORIES: [&str; 5] = [".git", ".hg", ".svn", ".bzr", ".jj"];

/// Reports each save from now on.
pub(super) fn watch(site: &Path, inbox: Arc<Inbox>) -> anyhow::Result<()> {
    let context = format!("cannot watch {}", site.display());
    let watcher = Watcher::new(site).context(context.clone())?;
    std::thread::spawn(move || {
        loop {
            match watcher.next_save() {
                Ok(names) => inbox.note_save(names),
                Err(why) => return inbox.fail(why.context(context)),
            }
        }
    });
    Ok(())
}

struct Watcher {
    inotify: Inotify,
    root: PathBuf,
    /// The directory above shows when the site itself is replaced.
    parent: Option<WatchDescriptor>,
}

impl Watcher {
    fn new(site: &Path) -> anyhow::Result<Watcher> {
        let root = site.canonicalize()?;
        let inotify = Inotify::init(InitFlags::IN_CLOEXEC)?;
        let parent = root.parent().and_then(|parent| inotify.add_watch(parent, SAVE_EVENTS).ok());
        let watcher = Watcher { inotify, root, parent };
        watcher.add_directories()?;
        Ok(watcher)
    }

    /// Watches each directory before listing it, so that no new one is missed.
    fn add_directories(&self) -> anyhow::Result<()> {
        let mut open = vec![self.root.clone()];
        while let Some(directory) = open.pop() {
            // The check of the site reports a directory that is missing or unreadable.
            if self.inotify.add_watch(&directory, SAVE_EVENTS) == Err(Errno::ENOSPC) {
                bail!("there are too many directories; raise fs.inotify.max_user_watches");
            }
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let is_repository = REPOSITORIES.iter().any(|name| entry.file_name() == *name);
                if !is_repository && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    open.push(entry.path());
                }
            }
        }
        Ok(())
    }

    /// Waits for a save, and returns the names of the changed files, without their directories.
    fn next_save(&self) -> anyhow::Result<BTreeSet<OsString>> {
        let mut names = BTreeSet::new();
        while !self.has_changed(Duration::MAX, &mut names)? {}

        let start = Instant::now();
        while start.elapsed() < DELAY_MAX && self.has_changed(QUIET_TIME, &mut names)? {}
        Ok(names)
    }

    /// Waits for events, and returns whether one concerns the site. Adds their files to `names`.
    fn has_changed(&self, limit: Duration, names: &mut BTreeSet<OsString>) -> anyhow::Result<bool> {
        let mut events = wait_for_events(&self.inotify, limit)?;
        events
            .retain(|it| Some(it.wd) != self.parent || it.name.as_deref() == self.root.file_name());

        if events.iter().any(|it| it.mask.intersects(Flags::IN_ISDIR | Flags::IN_Q_OVERFLOW)) {
            self.add_directories()?;
        }
        names.extend(events.iter().filter_map(|event| event.name.clone()));
        Ok(!events.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_seen_in_new_and_replaced_directories() {
        let home = std::env::temp_dir().join(format!("quorate-saves-{}", std::process::id()));
        std::fs::create_dir_all(home.join("site/.git")).unwrap();
        let watcher = Watcher::new(&home.join("site")).unwrap();

        for (script, is_seen) in [
            ("echo >site/a", true),
            ("echo >beside; echo >site/.git/index; cat site/a >/dev/null", false),
            ("mv beside site/a", true),
            ("chmod +x site/a", true),
            ("mkdir -p site/roles/web", true),
            ("echo >site/roles/web/b", true),
            ("rm -r site", true),
            ("mkdir -p new/roles; mv new site", true),
            ("echo >site/roles/c", true),
        ] {
            let mut shell = std::process::Command::new("sh");
            assert!(shell.args(["-ec", script]).current_dir(&home).status().unwrap().success());
            let has_changed = watcher.has_changed(Duration::ZERO, &mut BTreeSet::new());
            assert_eq!(has_changed.unwrap(), is_seen, "{script}");
        }
        std::fs::remove_dir_all(home).unwrap();
    }
}
