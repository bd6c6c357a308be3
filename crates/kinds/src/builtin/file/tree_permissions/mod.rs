//! Gives everything in an existing directory an owner, a group and a mode.
//!
//! Its users may be hostile. So this follows no link, enters no mount, and leaves a file alone
//! that also has a name outside the directory.

pub(super) mod undo;

use std::collections::HashMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::fcntl::AtFlags;
use nix::unistd::{Gid, Uid, fchownat};
use tokio_util::sync::CancellationToken;

use super::overrides::Overrides;
use crate::kind::refreshes::await_records;
use crate::shared::paths::entry::{DirEntry, EntryInfo, EntryKind, ensure_stored};
use crate::shared::paths::job::{FileJob, Trouble};
use crate::shared::paths::mode::Mode;
use crate::shared::paths::root::{ENTRIES_MAX, Root};
use quorate_base::disk::CHANGES;
use quorate_base::ident::{counted, shown};
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::directory::missing;
use quorate_machine::os_error::reason;
use quorate_machine::permissions::{Ids, MODE_MASK, WantedPermissions, differences};

/// The modes for the entries of a tree. `None` leaves a mode as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TreeModes {
    pub(super) files: Option<Mode>,
    pub(super) directories: Option<Mode>,
}

/// An entry of a tree.
struct Member {
    /// The path in the tree.
    path: PathBuf,
    found: EntryInfo,
    wanted: WantedPermissions,
}

impl Member {
    fn differs(&self) -> bool {
        differences(self.found.attributes, self.wanted) != (None, None)
    }

    /// Changes the very inode that the listing has found, unless that has gone meanwhile.
    fn correct(&self, root: &mut Root) -> io::Result<()> {
        let Some(handle) = unless_gone(root.at(&self.path).and_then(|it| it.handle()))? else {
            return Ok(());
        };
        let now = handle.metadata()?;
        if (now.dev(), now.ino()) != self.found.identity {
            return Ok(());
        }

        let (ids, mode) = differences(self.found.attributes, self.wanted);
        if let Some(Ids { uid, gid }) = ids {
            let flags = AtFlags::AT_EMPTY_PATH | AtFlags::AT_SYMLINK_NOFOLLOW;
            fchownat(&handle, "", uid.map(Uid::from_raw), gid.map(Gid::from_raw), flags)?;
            let now = handle.metadata()?;
            ensure_stored("owner", uid.is_none_or(|uid| uid == now.uid()))?;
            ensure_stored("group", gid.is_none_or(|gid| gid == now.gid()))?;
        }
        if let Some(mode) = mode.filter(|_| !now.is_symlink()) {
            let inode = format!("/proc/self/fd/{}", handle.as_raw_fd());
            fs::set_permissions(inode, Permissions::from_mode(mode))?;
            ensure_stored("mode", handle.metadata()?.mode() & MODE_MASK == mode)?;
        }
        Ok(())
    }
}

/// Programs create and remove files while the agent works on their tree.
pub(crate) fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if missing(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// The entries of a tree.
struct Listing {
    members: Vec<Member>,
    /// The files with a hard link elsewhere.
    shared: Vec<Member>,
}

fn list(root: &mut Root, cancel: &CancellationToken) -> io::Result<Listing> {
    let mut members = Vec::new();
    let mut names_inside: HashMap<_, u64> = HashMap::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        fail_if_cancelled(cancel)?;
        for name in unless_gone(root.names(&directory))?.unwrap_or_default() {
            let path = directory.join(name);
            let Some(found) = unless_gone(root.at(&path).and_then(|it| it.look()))?.flatten()
            else {
                continue;
            };
            if found.sort == EntryKind::Directory {
                if unless_gone(root.is_mount(&path))? != Some(false) {
                    continue;
                }
                directories.push(path.clone());
            } else if found.has_other_names {
                *names_inside.entry(found.identity).or_default() += 1;
            }
            members.push(Member { path, found, wanted: WantedPermissions::default() });
        }
        if members.len() > ENTRIES_MAX {
            return Err(io::Error::other(format!("it has more than {ENTRIES_MAX} entries")));
        }
    }

    let (shared, members) = members.into_iter().partition(|member: &Member| {
        let Some(inside) = names_inside.get(&member.found.identity) else { return false };
        let now = root.at(&member.path).and_then(|it| it.handle()?.metadata());
        !now.is_ok_and(|now| {
            (now.dev(), now.ino()) == member.found.identity && now.nlink() == *inside
        })
    });
    Ok(Listing { members, shared })
}

impl TreeModes {
    fn rights_of(&self, found: EntryInfo, ids: Ids) -> WantedPermissions {
        let mode = match found.sort {
            EntryKind::File => &self.files,
            EntryKind::Directory => &self.directories,
            EntryKind::Link => &None,
            EntryKind::Special => return WantedPermissions::default(),
        };
        let is_directory = found.sort == EntryKind::Directory;
        WantedPermissions {
            ids,
            mode: mode.as_ref().map(|mode| mode.apply_to(found.attributes, ids, is_directory)),
        }
    }

    /// Corrects all that is below the directory `place`, and describes the change.
    pub(super) fn converge(
        &self,
        path: &Path,
        place: DirEntry<'_>,
        ids: Ids,
        job: &FileJob<'_>,
    ) -> Result<Option<String>, Trouble> {
        let whole = |below: &Path| shown(&path.join(below).to_string_lossy());
        let failed = |action: &str, below: &Path, error| {
            Trouble::Failed(format!("cannot {action} {}: {}", whole(below), reason(&error)))
        };
        let unreadable = |error| failed("list", Path::new(""), error);
        let mut root = place.enter().and_then(Root::of).map_err(unreadable)?;
        let Listing { mut members, mut shared } =
            list(&mut root, job.cancel).map_err(unreadable)?;

        let overrides = Overrides::below(job.in_graph, path, job.state_dir);
        for member in members.iter_mut().chain(&mut shared) {
            member.wanted =
                overrides.at(&path.join(&member.path)).rest_of(self.rights_of(member.found, ids));
        }
        if let Some(member) = shared.iter().find(|member| member.differs()) {
            let file = whole(&member.path);
            job.in_graph
                .warn(&format!("{file} stays as it is, because it has a hard link elsewhere"));
        }
        undo::record(path, &members, job).map_err(Trouble::Failed)?;

        members.retain(Member::differs);
        if members.is_empty() {
            return Ok(None);
        }
        if job.apply {
            if job.announce_change() {
                await_records().map_err(Trouble::Failed)?;
            }
            for member in members.iter().rev() {
                job.go_on()?;
                let corrected = member.correct(&mut root);
                corrected
                    .map_err(|error| failed("set the owner or mode of", &member.path, error))?;
            }
            CHANGES.places().add_tree(path);
        }
        Ok(Some(format!("owner or mode of {} set", counted(members.len(), "path"))))
    }
}
