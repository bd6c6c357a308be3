//! The user and group that a process runs as. The resource fails if the agent is not allowed to
//! switch to this user and group.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Group, Uid, User};

use quorate_base::task;

/// The user and group that a process runs as. If `uid` or `gid` is `None`, the process inherits
/// that ID from the agent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    /// The values of `HOME`, `USER` and `LOGNAME` for the user that the process runs as. Many
    /// programs prefer these variables to the user database.
    pub(super) variables: Vec<(&'static str, String)>,
}

impl Identity {
    /// Whether the mode of this directory allows the process's user to enter it.
    pub(super) fn may_enter(&self, folder: &Path) -> bool {
        let (Some(uid), Ok(found)) = (self.uid, std::fs::metadata(folder)) else { return true };
        let gid = self.gid.unwrap_or_else(|| Gid::effective().as_raw());
        enters(uid, gid, (found.uid(), found.gid(), found.mode()))
    }
}

/// Whether the user `uid` in the group `gid` may enter a directory. The last argument holds the
/// directory's owner, group and mode.
fn enters(uid: u32, gid: u32, (owner, group, mode): (u32, u32, u32)) -> bool {
    let shift = match (uid == owner, gid == group) {
        (true, _) => 6,
        (false, true) => 3,
        (false, false) => 0,
    };
    uid == 0 || mode >> shift & 1 == 1
}

/// The result of looking up a user on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Account {
    uid: u32,
    /// The user's name, primary group and home directory. `None` for a numeric ID that is not in
    /// the user database.
    entry: Option<(String, u32, PathBuf)>,
}

/// Looks up the user and the group. This runs on the blocking pool, because the lookup may query a
/// slow service such as LDAP.
pub(super) async fn of(user: Option<String>, group: Option<String>) -> Result<Identity, String> {
    let look = move || {
        let account = user.as_deref().map(account).transpose()?;
        let gid = group.as_deref().map(group_id).transpose()?;
        decide(account, gid, Uid::effective().as_raw(), Gid::effective().as_raw())
    };
    task::spawn_blocking(look)
        .await
        .map_err(|error| format!("internal error while looking up the user: {error}"))?
}

fn account(name: &str) -> Result<Account, String> {
    let failed = |error| format!("the user `{name}` cannot be looked up: {error}; try again");
    let number = name.parse().ok();
    let mut found = User::from_name(name).map_err(failed)?;
    if let (None, Some(uid)) = (&found, number) {
        found = User::from_uid(Uid::from_raw(uid)).map_err(failed)?;
    }
    match (found, number) {
        (Some(user), _) => Ok(Account {
            uid: user.uid.as_raw(),
            entry: Some((user.name, user.gid.as_raw(), user.dir)),
        }),
        (None, Some(uid)) => Ok(Account { uid, entry: None }),
        (None, None) => {
            Err(format!("the user `{name}` does not exist; create it, or name another `user`"))
        }
    }
}

fn group_id(name: &str) -> Result<u32, String> {
    match Group::from_name(name) {
        Ok(Some(group)) => Ok(group.gid.as_raw()),
        Ok(None) => name.parse().map_err(|_| {
            format!("the group `{name}` does not exist; create it, or name another `group`")
        }),
        Err(error) => Err(format!("the group `{name}` cannot be looked up: {error}; try again")),
    }
}

/// Chooses the user ID, group ID and environment variables of the child process. `our_uid` and
/// `our_gid` are the agent's own IDs.
fn decide(
    account: Option<Account>,
    gid: Option<u32>,
    our_uid: u32,
    our_gid: u32,
) -> Result<Identity, String> {
    let entry = account.as_ref().and_then(|one| one.entry.clone());
    let gid = match (gid, &account, &entry) {
        (Some(gid), ..) => gid,
        (None, _, Some((_, gid, _))) => *gid,
        (None, None, None) => our_gid,
        (None, Some(one), None) => {
            let uid = one.uid;
            return Err(format!("the user {uid} has no primary group; add `group`"));
        }
    };
    let uid = account.as_ref().map_or(our_uid, |one| one.uid);
    let other_uid = (uid != our_uid).then_some(uid);
    let other_gid = (gid != our_gid).then_some(gid);
    if our_uid != 0 && other_uid.is_some() {
        return Err(format!(
            "`user` needs root, but the agent runs as UID {our_uid}; run the agent as root"
        ));
    }
    if our_uid != 0 && other_gid.is_some() {
        return Err(format!(
            "`group` needs root, but the agent runs as UID {our_uid}; run the agent as root"
        ));
    }
    let variables = entry.into_iter().flat_map(|(name, _, home)| {
        let home = home.display().to_string();
        [("HOME", home), ("USER", name.clone()), ("LOGNAME", name)]
    });
    Ok(Identity { uid: other_uid, gid: other_gid, variables: variables.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_runs_as_another_user() {
        let ann =
            Account { uid: 7, entry: Some(("ann".to_owned(), 70, PathBuf::from("/home/ann"))) };
        let number = Account { uid: 8, entry: None };
        let set = |identity: Identity| (identity.uid, identity.gid);
        let cases = [
            (Some(ann.clone()), None, 0, 0, Ok((Some(7), Some(70)))),
            (Some(ann.clone()), Some(5), 0, 0, Ok((Some(7), Some(5)))),
            (None, Some(5), 0, 0, Ok((None, Some(5)))),
            (Some(number.clone()), Some(5), 0, 0, Ok((Some(8), Some(5)))),
            (Some(ann.clone()), None, 7, 70, Ok((None, None))),
            (Some(ann.clone()), Some(5), 7, 70, Err("`group` needs root")),
            (Some(ann), None, 9, 70, Err("`user` needs root")),
            (Some(number), None, 0, 0, Err("the user 8 has no primary group")),
        ];
        for (account, gid, our_uid, our_gid, expected) in cases {
            let shown = format!("{account:?} {gid:?} {our_uid}");
            match (decide(account, gid, our_uid, our_gid).map(set), expected) {
                (Ok(made), Ok(wanted)) => assert_eq!(made, wanted, "{shown}"),
                (Err(why), Err(begin)) => assert!(why.starts_with(begin), "{why}"),
                other => panic!("{other:?} {shown}"),
            }
        }
    }

    #[test]
    fn directory_access_follows_its_mode() {
        for (uid, gid, mode, wanted) in [
            (7, 7, 0o700, false),
            (1, 7, 0o700, true),
            (7, 2, 0o710, true),
            (7, 7, 0o711, true),
            (7, 2, 0o701, false),
            (0, 0, 0o000, true),
        ] {
            assert_eq!(enters(uid, gid, (1, 2, mode)), wanted, "{uid} {gid} {mode:o}");
        }
    }

    #[tokio::test]
    async fn missing_user_is_reported() {
        let nobody = "no-such-user-here".to_owned();
        let error = of(Some(nobody.clone()), None).await.unwrap_err();
        assert!(error.contains("the user `no-such-user-here` does not exist"), "{error}");
        let error = of(None, Some(nobody)).await.unwrap_err();
        assert!(error.contains("the group `no-such-user-here` does not exist"), "{error}");
    }
}
