//! Reaches a file of keys in a directory that its user controls.
//!
//! The user can rename even a link that belongs to root. So no link below the home directory is
//! followed, whoever owns it.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{Uid, User};

use crate::kind::DraftWriter;
use crate::kind::file_edit::Location;
use crate::shared::paths::entry::{DirEntry, EntryKind};
use quorate_machine::atomic_write::NewFile;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::{OpenDirectory, read_only_flags};
use quorate_machine::selinux;

/// The file with the keys of `user`.
pub(crate) struct KeyFile<'a> {
    pub(crate) at: ConfinedPath<'a>,
    pub(crate) user: &'a User,
    /// Whether missing directories below the home directory are created.
    pub(crate) mkdir: bool,
}

impl KeyFile<'_> {
    /// Creates a private directory for the user, unless the name exists.
    fn make_directory(&self, parent: &OwnedFd, name: &Path) -> io::Result<()> {
        match mkdirat(parent, name, Mode::S_IRWXU) {
            Err(Errno::EEXIST) => return Ok(()),
            made => made?,
        }
        // The user may have put something else in its place. Hand over only an empty directory.
        let made = File::from(openat(
            parent,
            name,
            read_only_flags() | OFlag::O_DIRECTORY,
            Mode::empty(),
        )?);
        if DirEntry::within(made.as_fd(), Path::new(".")).is_empty()? {
            selinux::label_file(parent.as_fd(), name, &made);
            fchown(&made, Some(self.user.uid.as_raw()), Some(self.user.gid.as_raw()))?;
            made.set_permissions(Permissions::from_mode(0o700))?;
        }
        Ok(())
    }
}

impl Location for KeyFile<'_> {
    fn path(&self) -> &Path {
        self.at.path
    }

    fn open_directory(&self, writing: bool) -> io::Result<OpenDirectory<'_>> {
        let home = &self.user.dir;
        let below = self.at.path.parent().and_then(|parent| parent.strip_prefix(home).ok());
        let Some(below) = below else { return OpenDirectory::to(self.at) };
        let mut here = match self.at.directory(home) {
            Err(error) if writing && error.kind() == ErrorKind::NotFound => {
                let home = home.display();
                let message = format!("the home directory {home} does not exist; create it first");
                return Err(io::Error::other(message));
            }
            opened => opened?,
        };
        let mut shown = home.clone();
        for name in below.iter().map(Path::new) {
            shown.push(name);
            if writing && self.mkdir {
                self.make_directory(&here, name)?;
            }
            let entry = DirEntry::within(here.as_fd(), name);
            if entry.look()?.is_some_and(|found| found.sort == EntryKind::Link) {
                let link = shown.display();
                let message = format!("{link} is a symbolic link; replace it with a directory");
                return Err(io::Error::other(message));
            }
            here = entry.enter()?;
        }
        Ok(OpenDirectory::within(here, self.at.path))
    }

    fn writer(&self) -> DraftWriter {
        let (path, within) = (self.at.path.to_owned(), self.at.within.map(Path::to_owned));
        let (user, mkdir) = (self.user.clone(), self.mkdir);
        Box::new(move |draft| {
            let at = ConfinedPath { path: &path, within: within.as_deref() };
            draft.write(&KeyFile { at, user: &user, mkdir })
        })
    }

    fn new_file(&self) -> NewFile {
        NewFile { mode: 0o600, owner: Some((self.user.uid.as_raw(), self.user.gid.as_raw())) }
    }

    fn check(&self, found: &Metadata) -> Result<(), String> {
        let path = self.at.path.display();
        let owner = Uid::from_raw(found.uid());
        if owner == self.user.uid {
            Ok(())
        } else if found.nlink() > 1 {
            Err(format!("{path} is a hard link to a file of user {owner}; remove it"))
        } else if owner.is_root() {
            Ok(())
        } else {
            let user = &self.user.name;
            Err(format!("{path} belongs to user {owner}; remove it, or give it to {user}"))
        }
    }
}
