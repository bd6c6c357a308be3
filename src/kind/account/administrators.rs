//! Finds out whether the end of one access would leave a host without an administrator.

use std::path::Path;

use super::database::Database;
use crate::kind::authorized_key::can_log_in;
use crate::kind::setting::disk;

/// Hold this from the question until the change, or two administrators could go at once.
pub(in crate::kind) static ONE_AT_A_TIME: tokio::sync::Mutex<()> =
    tokio::sync::Mutex::const_new(());

/// The users and the `%groups` that may use sudo: the usual groups, and the first word of each
/// line in sudoers.
pub(super) fn privileged() -> Vec<String> {
    let more = Path::new("/etc/sudoers.d").read_dir().into_iter().flatten().flatten();
    let mut names = ["%sudo", "%wheel", "%admin"].map(str::to_owned).to_vec();
    for file in more.map(|entry| entry.path()).chain(["/etc/sudoers".into()]) {
        let text = String::from_utf8_lossy(&disk::read(&file)).into_owned();
        let rules = text.lines().filter(|line| line.trim_end().ends_with("ALL"));
        names.extend(rules.filter_map(|line| line.split_whitespace().next()).map(str::to_owned));
    }
    names
}

/// Whether `user` is root, or the only administrator with a key. sshd may not let root in, so root
/// cannot take the place of an administrator.
pub(in crate::kind) fn is_indispensable(
    user: &str,
    cx: &crate::kind::Context,
) -> Result<bool, String> {
    let database = Database::read()?;
    let privileged = privileged();
    let administrators = database.users.iter().filter(|(name, found)| {
        let groups = privileged.iter().filter_map(|it| database.groups.get(it.strip_prefix('%')?));
        let is_member =
            groups.into_iter().any(|it| it.gid == found.gid || it.members.contains(*name));
        found.uid != 0
            && !database.closed.contains(*name)
            && (is_member || privileged.contains(name))
    });
    let names = administrators
        .map(|(name, _)| name)
        .filter(|name| *name == user || can_log_in(name, None, cx));
    Ok(user == "root" || names.eq([user]))
}
