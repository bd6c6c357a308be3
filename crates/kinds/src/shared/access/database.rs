//! Reads the local accounts from `/etc/passwd`, `/etc/group` and `/etc/shadow`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

pub(crate) const PASSWD: &str = "/etc/passwd";
pub(crate) const GROUP: &str = "/etc/group";
pub(crate) const SHADOW: &str = "/etc/shadow";

/// The day of expiry, counted from 1970, for an account that the agent could not remove.
/// Administrators use 0 and 1, so the agent can tell its own mark from theirs.
pub(crate) const CLOSED: &str = "2";

/// A line of `/etc/passwd`.
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) comment: String,
    pub(crate) home: String,
    pub(crate) shell: String,
}

/// A line of `/etc/group`.
pub(crate) struct Group {
    pub(crate) gid: u32,
    pub(crate) members: BTreeSet<String>,
}

/// The local accounts, by name.
pub(crate) struct Database {
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) groups: BTreeMap<String, Group>,
    /// The password hashes. `None` if the agent may not read them.
    pub(crate) passwords: Option<BTreeMap<String, String>>,
    /// The users whose account has expired on [`CLOSED`].
    pub(crate) closed: BTreeSet<String>,
    /// A digest of the three files.
    pub(crate) digest: u64,
}

impl Database {
    /// Reads the files. All accounts check them after each change, so they share the parsed form.
    pub(crate) fn read() -> Result<Arc<Database>, String> {
        static LAST: Mutex<Option<Arc<Database>>> = Mutex::new(None);
        let read = |path: &str| match std::fs::read(path) {
            Ok(bytes) => Ok(String::from_utf8_lossy_owned(bytes)),
            Err(error) => Err(format!("cannot read {path}: {error}; repair that file")),
        };
        let passwd = read(PASSWD)?;
        let group = read(GROUP)?;
        let shadow = read(SHADOW).ok();
        let digest = digest(&passwd, &group, shadow.as_deref());
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|last| last.digest != digest);
        let parse = || Arc::new(Database::parse(&passwd, &group, shadow.as_deref()));
        Ok(Arc::clone(last.get_or_insert_with(parse)))
    }

    /// Like the C library, skips malformed lines, and takes the first line of each name.
    pub(crate) fn parse(passwd: &str, group: &str, shadow: Option<&str>) -> Database {
        let users = table(passwd, |columns| {
            let [_, uid, gid, comment, home, shell] = *columns else { return None };
            Some(User {
                uid: uid.parse().ok()?,
                gid: gid.parse().ok()?,
                comment: comment.to_owned(),
                home: home.to_owned(),
                shell: shell.to_owned(),
            })
        });
        let groups = table(group, |columns| {
            let [_, gid, members] = *columns else { return None };
            let members = members.split(',').map(str::trim).filter(|name| !name.is_empty());
            Some(Group { gid: gid.parse().ok()?, members: members.map(str::to_owned).collect() })
        });
        let passwords = shadow.map(|text| table(text, |columns| Some((*columns.first()?).into())));
        let is_closed = |columns: &[&str]| (*columns.get(6)? == CLOSED).then_some(());
        let closed = table(shadow.unwrap_or_default(), is_closed).into_keys().collect();
        Database { users, groups, passwords, closed, digest: digest(passwd, group, shadow) }
    }

    /// The name of a group with this gid.
    pub(crate) fn group_with(&self, gid: u32) -> Option<&str> {
        self.groups.iter().find(|(_, group)| group.gid == gid).map(|(name, _)| &**name)
    }
}

fn digest(passwd: &str, group: &str, shadow: Option<&str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (passwd, group, shadow).hash(&mut hasher);
    hasher.finish()
}

/// Maps the first column of each line to the value that `row` makes of the other columns.
fn table<T>(text: &str, row: impl Fn(&[&str]) -> Option<T>) -> BTreeMap<String, T> {
    let entry = |line: &str| {
        let columns: Vec<&str> = line.split(':').collect();
        let (name, rest) = columns.split_first()?;
        Some(((*name).to_owned(), row(rest)?))
    };
    // A later entry replaces an earlier one, so read the lines backwards.
    text.lines().rev().filter(|line| !line.starts_with('#')).filter_map(entry).collect()
}
