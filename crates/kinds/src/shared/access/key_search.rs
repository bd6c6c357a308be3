//! Finds out whether a user can log in with a key.

use nix::unistd::User;

use super::key::{self, KeyLine};
use super::key_file::KeyFile;
use super::lockout::{Loss, content_after};
use crate::kind::{Context, KeyEntry, Name};
use crate::shared::edit;

/// The usual place of the keys in a home directory.
pub(crate) const KEYS: &str = ".ssh/authorized_keys";

/// By default, sshd reads this file too.
pub(crate) const OLD_KEYS: &str = ".ssh/authorized_keys2";

pub(crate) fn look_up(name: &str) -> Result<Option<User>, String> {
    User::from_name(name)
        .map_err(|error| format!("cannot look up the user `{name}`: {error}; try again"))
}

/// Whether one of the files of `place` has a key after these losses. A key with a fixed command
/// gives no shell.
fn has_key_at(place: &KeyEntry, user: &User, losses: &[Loss<'_>]) -> bool {
    place.files(Some(user)).iter().any(|path| {
        let is_lost = |key: &str| {
            losses.iter().any(|loss| {
                matches!(loss, Loss::Key(lost) if lost.user == user.name
                    && lost.files(Some(user)).contains(path)
                    && lost.fingerprint == key::fingerprint(key))
            })
        };
        let bytes = match content_after(path, losses) {
            Some(new) => new.to_vec(),
            None => edit::content(&KeyFile { at: path.into(), user, mkdir: false }),
        };
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines().filter_map(KeyLine::parse);
        lines.any(|line| !has_fixed_command(&line) && !is_lost(line.key))
    })
}

pub(crate) fn has_fixed_command(line: &KeyLine<'_>) -> bool {
    line.options.contains("command=\"")
}

/// Whether a user has a key after these losses. The file of `also` counts besides the usual and the
/// declared ones.
pub(crate) fn has_key(
    name: &str,
    losses: &[Loss<'_>],
    also: Option<&KeyEntry>,
    cx: &Context,
) -> bool {
    let Ok(Some(user)) = look_up(name) else { return false };
    let mut places =
        vec![KeyEntry { user: name.to_owned(), file: None, fingerprint: String::new() }];
    places.extend(also.filter(|entry| entry.user == name).cloned());
    places.extend(cx.in_graph.provided().into_iter().filter_map(|provided| match provided {
        Name::Key(entry) if entry.user == name && entry.file.is_some() => Some(*entry),
        _ => None,
    }));
    places.iter().any(|place| has_key_at(place, &user, losses))
}
