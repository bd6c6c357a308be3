//! Checks that sshd accepts a file of keys. It reads the file as its user. With `StrictModes`, only
//! that user and root may be able to change the file and its directories.

use std::fs::{Metadata, Permissions};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use nix::unistd::{Gid, Group, User};

use crate::kind::Context;
use crate::kind::file_edit::Location;
use crate::shared::access::key::KeyLine;
use crate::shared::access::key_file::KeyFile;
use quorate_machine::atomic_write::open_in;
use quorate_machine::os_error::reason;

const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

/// The bit of the mode that gives the user this access.
fn bit(access: u32, found: &Metadata, user: &User) -> u32 {
    let gid = Gid::from_raw(found.gid());
    let is_member = || matches!(Group::from_gid(gid), Ok(Some(it)) if it.mem.contains(&user.name));
    if found.uid() == user.uid.as_raw() {
        access << 6
    } else if gid == user.gid || is_member() {
        access << 3
    } else {
        access
    }
}

/// The nearest mode that sshd accepts.
fn accepted(access: u32, found: &Metadata, user: &User) -> u32 {
    // Debian's sshd lets the user's own group write.
    let is_own_group = || {
        found.gid() == user.gid.as_raw()
            && Path::new("/etc/debian_version").exists()
            && Group::from_gid(user.gid)
                .ok()
                .flatten()
                .is_some_and(|it| it.name == user.name && it.mem.is_empty())
    };
    let forbidden = if found.mode() & 0o020 != 0 && is_own_group() { 0o002 } else { 0o022 };
    found.mode() & !forbidden | if user.uid.is_root() { 0 } else { bit(access, found, user) }
}

impl KeyFile<'_> {
    /// Corrects the mode of the file, and returns that step. Only warns about the directories,
    /// because other programs may rely on their modes.
    pub(super) fn check_modes(&self, cx: &Context) -> Result<Option<String>, String> {
        let KeyFile { at, user, .. } = self;
        let shown = at.path.display();
        for directory in at.path.ancestors().skip(1) {
            let Ok(found) = directory.metadata() else { continue };
            let mode = accepted(SEARCH, &found, user);
            let ignores = format!("sshd may ignore {shown} because of {}", directory.display());
            if ![0, user.uid.as_raw()].contains(&found.uid()) {
                cx.in_graph.warn(&format!("{ignores}; give it to {} or to root", user.name));
            } else if mode != found.mode() {
                cx.in_graph.warn(&format!("{ignores}; set its mode to {:04o}", mode & 0o7777));
            }
            if directory == user.dir {
                break;
            }
        }
        let Some(file) = open_in(self.open_directory(false), at.path)? else { return Ok(None) };
        let cannot = |error| format!("cannot set the mode of {shown}: {}", reason(&error));
        let found = file.metadata().map_err(cannot)?;
        self.check(&found)?;
        let mode = accepted(READ, &found, user) & 0o7777;
        if mode == found.mode() & 0o7777 {
            return Ok(None);
        }
        // A user can move any file of root that is in the home directory to this place.
        let has_only_keys = || {
            let mut text = String::new();
            (&file).take(1 << 20).read_to_string(&mut text).is_ok_and(|n| n as u64 == found.len())
                && text.lines().all(|line| line.is_empty() || KeyLine::parse(line).is_some())
        };
        let reveals = found.uid() != user.uid.as_raw() && mode & !found.mode() != 0;
        if cx.in_graph.mode_of(at.path).is_some() || (reveals && !has_only_keys()) {
            let name = &user.name;
            return Err(format!("sshd ignores {shown}; give it to {name}, with the mode 0600"));
        }
        if cx.apply {
            file.set_permissions(Permissions::from_mode(mode)).map_err(cannot)?;
        }
        Ok(Some(format!("mode set to {mode:04o}")))
    }
}
