//! The guard against a lockout: finds out whether a change closes the last way into the host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::database::{Database, User};
use super::key_search::has_key;
use super::rules;
use crate::kind::{Context, KeyEntry, UndoJob, Vertex};
use crate::names::PUPPET;
use quorate_machine::small_file;

/// Hold this from the question until the change, or two administrators could go at once.
pub static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(super) const SUDOERS: &str = "/etc/sudoers";
pub(crate) const MORE_SUDOERS: &str = "/etc/sudoers.d";
/// The names of ssh servers.
pub(crate) const SERVERS: [&str; 3] = ["ssh", "sshd", "dropbear"];
/// The groups of administrators on a host whose sudoers the agent cannot read.
const USUAL_GROUPS: [&str; 3] = ["%sudo", "%wheel", "%admin"];

/// What a change takes away.
#[derive(Clone, Copy)]
pub(crate) enum Loss<'a> {
    Key(&'a KeyEntry),
    /// The user can no longer log in.
    Account(&'a str),
    Membership {
        user: &'a str,
        group: &'a str,
    },
    /// The user leaves all groups but these.
    OtherGroups {
        user: &'a str,
        kept: &'a [String],
    },
    /// The files below a directory go, apart from some.
    Below {
        directory: &'a Path,
        spared: &'a BTreeSet<PathBuf>,
    },
    /// The file gets this content.
    Content(&'a Path, &'a [u8]),
    /// The program sudo.
    Sudo,
    /// The ssh server.
    Server,
}

/// The content that a file has after these losses, if they change it.
pub(crate) fn content_after<'a>(path: &Path, losses: &[Loss<'a>]) -> Option<&'a [u8]> {
    losses.iter().find_map(|loss| match *loss {
        Loss::Content(changed, new) if changed == path => Some(new),
        Loss::Below { directory, spared } => {
            (path.starts_with(directory) && !spared.contains(path)).then_some(&[][..])
        }
        _ => None,
    })
}

/// Whether the file holds keys or the rules of sudo.
pub(crate) fn depends_on(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    path == Path::new(SUDOERS)
        || path.parent() == Some(Path::new(MORE_SUDOERS))
        || name.starts_with(b"authorized_keys")
}

/// Whether a new version of this resource could lift the hold of an undo that locks out.
pub(crate) fn may_open_a_way(vertex: &Vertex) -> bool {
    match vertex.id.kind() {
        "user" | "group" | "ssh:authorized_key" | "exec" | PUPPET => true,
        "pkg" => gives_a_way_in(vertex.id.name()),
        "svc" => is_server(vertex.id.name()),
        _ => {
            let copies = vertex.resource.copies_directory();
            copies || vertex.resource.hints().path.is_some_and(|path| depends_on(&path))
        }
    }
}

/// Whether the unit, with or without its suffix, is an ssh server.
pub(crate) fn is_server(unit: &str) -> bool {
    let program = unit.split(['.', '@']).next().unwrap_or_default();
    SERVERS.contains(&program)
}

/// How root, or an administrator with sudo, can log in at best. sshd may reject passwords, so a
/// password does not make up for the last key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WayIn {
    None,
    Password,
    Key,
}

/// Whether these losses together lock the administrators out. This blocks.
pub(crate) fn closes_last_way(losses: &[Loss<'_>], cx: &Context) -> Result<bool, String> {
    if losses.iter().all(|loss| matches!(loss, Loss::Content(path, _) if !depends_on(path))) {
        return Ok(false);
    }
    let database = Database::read()?;
    // The file of a lost key counts besides the usual ones.
    let also = losses.iter().find_map(|loss| match loss {
        Loss::Key(key) => Some(*key),
        _ => None,
    });
    let later = way_in(&database, losses, also, cx);
    Ok(later != WayIn::Key && later < way_in(&database, &[], also, cx))
}

/// The best way after these losses.
fn way_in(
    database: &Database,
    losses: &[Loss<'_>],
    also: Option<&KeyEntry>,
    cx: &Context,
) -> WayIn {
    if losses.iter().any(|loss| matches!(loss, Loss::Server)) {
        return WayIn::None;
    }
    let has_sudo = !losses.iter().any(|loss| matches!(loss, Loss::Sudo));
    let privileged = if has_sudo { privileged(losses) } else { BTreeSet::new() };

    let mut best = WayIn::None;
    for (name, user) in &database.users {
        let is_closed = database.closed.contains(name)
            || gives_no_login(&user.shell)
            || losses.iter().any(|loss| matches!(loss, Loss::Account(lost) if lost == name));
        let is_administrator = match user.uid {
            0 => rules::sshd_admits_root(),
            _ => may_sudo((name, user), &privileged, database, losses),
        };
        if is_closed || !is_administrator {
            continue;
        }

        if has_key(name, losses, also, cx) {
            return WayIn::Key;
        }
        let password = database.passwords.as_ref().and_then(|all| all.get(name));
        if password.is_some_and(|hash| hash.starts_with('$')) {
            best = WayIn::Password;
        }
    }
    best
}

pub(crate) fn gives_no_login(shell: &str) -> bool {
    shell.ends_with("/nologin") || shell.ends_with("/false")
}

/// Whether the shell allows less than an ordinary login does.
pub(crate) fn limits_login(shell: &str) -> bool {
    let program = shell.rsplit('/').next().unwrap_or_default();
    gives_no_login(shell)
        || ["true", "rbash", "git-shell", "sftp-server", "scponly", "rssh"].contains(&program)
}

/// Whether the members of a group can become root, or read what only root should. This blocks.
pub(crate) fn is_powerful_group(group: &str) -> bool {
    ["root", "sudo", "wheel", "admin", "adm", "disk", "docker", "lxd", "shadow"].contains(&group)
        || privileged(&[]).contains(&format!("%{group}"))
}

/// Whether a user can log in, or has rights that only wait for a login. This blocks.
pub(crate) fn has_access(name: &str, database: &Database, cx: &Context) -> bool {
    let Some(user) = database.users.get(name) else { return false };
    let password = database.passwords.as_ref().and_then(|all| all.get(name));
    !database.closed.contains(name)
        && !gives_no_login(&user.shell)
        && (password.is_some_and(|hash| !is_locked(hash))
            || has_key(name, &[], None, cx)
            || may_sudo((name, user), &privileged(&[]), database, &[]))
}

/// Whether no password matches this hash.
pub(crate) fn is_locked(hash: &str) -> bool {
    hash.starts_with(['!', '*'])
}

fn may_sudo(
    (name, user): (&str, &User),
    privileged: &BTreeSet<String>,
    database: &Database,
    losses: &[Loss<'_>],
) -> bool {
    let is_member = |group: &str| {
        let Some(found) = database.groups.get(group) else { return false };
        let leaves = losses.iter().any(|loss| match *loss {
            Loss::Membership { user, group: left } => (user, left) == (name, group),
            Loss::OtherGroups { user, kept } => {
                user == name && !kept.iter().any(|own| own == group)
            }
            _ => false,
        });
        found.gid == user.gid || (found.members.contains(name) && !leaves)
    };
    privileged.iter().any(|word| word.strip_prefix('%').map_or(word == name, is_member))
}

/// The users and the `%groups` that may use sudo after these losses.
fn privileged(losses: &[Loss<'_>]) -> BTreeSet<String> {
    let more = Path::new(MORE_SUDOERS).read_dir().into_iter().flatten().flatten();
    // sudo skips such names.
    let more = more.filter(|entry| {
        let name = entry.file_name();
        !name.as_encoded_bytes().contains(&b'.') && !name.as_encoded_bytes().ends_with(b"~")
    });
    let mut text = String::new();
    for file in more.map(|entry| entry.path()).chain([PathBuf::from(SUDOERS)]) {
        match content_after(&file, losses) {
            Some(new) => text += &String::from_utf8_lossy(new),
            None => text += &String::from_utf8_lossy(&small_file::read(&file)),
        }
        text.push('\n');
    }
    let mut names = named_in(&text);
    if small_file::read(Path::new(SUDOERS)).is_empty() {
        names.extend(USUAL_GROUPS.map(str::to_owned));
    }
    names
}

/// The users and the `%groups` whom these rules allow all commands.
fn named_in(sudoers: &str) -> BTreeSet<String> {
    let joined = sudoers.replace("\\\n", " ");
    let mut aliases: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut open = Vec::new();
    for line in joined.lines().map(|line| line.split('#').next().unwrap_or_default().trim()) {
        if let Some((alias, users)) =
            line.strip_prefix("User_Alias").and_then(|it| it.split_once('='))
        {
            aliases.insert(alias.trim().to_owned(), list_at_start(users));
        } else if line.ends_with("ALL") && !line.starts_with("Defaults") {
            open.extend(list_at_start(line));
        }
    }
    let mut names = BTreeSet::new();
    while let Some(name) = open.pop() {
        match aliases.remove(&name) {
            Some(users) => open.extend(users),
            None => drop(names.insert(name)),
        }
    }
    names
}

/// The words at the start of a text that commas join.
fn list_at_start(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    for item in text.split(',') {
        let mut words = item.split_whitespace();
        names.extend(words.next().map(str::to_owned));
        if words.next().is_some() {
            break;
        }
    }
    names
}

/// Whether the package is an ssh server, or sudo.
pub(crate) fn gives_a_way_in(name: &str) -> bool {
    SSH_SERVERS.contains(&name) || is_sudo(name)
}

pub(crate) fn is_sudo(name: &str) -> bool {
    SUDO.contains(&name)
}

impl UndoJob {
    /// Whether the undo must be held, because this loss would close the last way into the host. No
    /// trigger counts as a confirmation of that.
    pub(crate) fn locks_out(&self, loss: Loss<'_>) -> Result<bool, String> {
        Ok(!self.entry.may_lock_out && closes_last_way(&[loss], &self.cx)?)
    }
}

pub(crate) const SSH_SERVERS: [&str; 3] = ["openssh-server", "dropbear", "dropbear-bin"];

pub(crate) const SUDO: [&str; 3] = ["sudo", "sudo-ldap", "sudo-rs"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_for_all_commands_makes_an_administrator() {
        for (rules, names) in [
            ("%sudo\tALL=(ALL:ALL) ALL\r\n", "%sudo"),
            ("ann, bob ALL=(ALL) NOPASSWD:ALL # both", "ann bob"),
            ("User_Alias OPS = ann,\\\n %ops\nOPS ALL=(root, www) ALL", "%ops ann"),
            ("#ann ALL=(ALL) ALL\nbob ALL=/bin/ls\nDefaults env_keep += LC_ALL", ""),
        ] {
            assert_eq!(Vec::from_iter(named_in(rules)).join(" "), names, "{rules}");
        }
    }
}
