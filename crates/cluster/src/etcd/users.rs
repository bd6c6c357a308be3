//! Users and roles of etcd: the keys that each host may write once authentication is enabled.
//!
//! Every host has an etcd user, whose name is the name in the host's certificate. Every host may
//! read all keys, and may write the values of `kv` resources. A host may also write its own records
//! and exports, but may export only the resource kinds and channels that it was granted. Voters act
//! as `root`, since they have etcd's data and the CA's key anyway.
//!
//! Each key prefix ends in a slash, so that a permission for `h1` does not cover `h10`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::records::keys::{PerHost, VERSION};
use quorate_base::ident::encode_segment;
use quorate_base::store::PREFIX;

/// The name of etcd's superuser, and also of that user's role.
pub const ROOT: &str = "root";
/// The role with the rights that every host has.
pub const SHARED: &str = "quorate";

/// The etcd role of deployers: people or programs that may run `quorate deploy` without an agent.
pub const DEPLOYER: &str = "quorate-deployer";

/// The etcd role of readers, which have no agent and may change nothing.
pub const READER: &str = "quorate-reader";

/// An export channel and a resource kind. The right to export is granted separately for each such
/// pair.
pub type Slot = (String, String);

/// The store key of the [`AuthRecord`].
pub fn key() -> String {
    format!("{PREFIX}auth")
}

/// The authentication settings of the cluster, stored under the key `auth`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthRecord {
    /// The format version of the record.
    pub v: u32,
    /// Authentication is enabled.
    pub on: bool,
    /// The host whose agent received the request to change these settings.
    pub by: String,
    /// The time when these settings were changed, in seconds since 1970. Used only for display.
    pub at: u64,
    /// Additional channels to which hosts may export (`--channel`). Channels that are in use or
    /// appear in the export policy are always allowed.
    #[serde(default)]
    pub channels: BTreeSet<String>,
}

crate::records::keys::decode_by_version!(AuthRecord);

impl AuthRecord {
    /// A new record.
    pub fn new(on: bool, by: &str, at: u64, channels: BTreeSet<String>) -> Self {
        AuthRecord { v: VERSION, on, by: by.to_owned(), at, channels }
    }
}

/// A role's permission to read a key or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Right {
    /// Whether the role may also write the keys.
    pub write: bool,
    /// The key that the permission covers, or the start of the range of keys.
    pub key: String,
    /// The exclusive end of the range; empty for a single key.
    pub end: String,
}

impl Right {
    fn one(key: String) -> Self {
        Right { write: true, key, end: String::new() }
    }

    /// A right for all keys with the prefix `key`. The prefix ends in a slash.
    fn below(write: bool, key: String) -> Self {
        // In ASCII, `0` is the next character after `/`. So the range from `a/` to `a0` covers
        // exactly the keys that start with `a/`.
        let end = key.strip_suffix('/').map(|start| format!("{start}0")).unwrap_or_default();
        Right { write, key, end }
    }
}

/// Returns the name of the etcd role for the rights that are specific to `host`.
pub fn role_of(host: &str) -> String {
    format!("{SHARED}-host-{host}")
}

/// The rights that every host has.
pub fn shared() -> BTreeSet<Right> {
    let all = Right::below(false, PREFIX.to_owned());
    [all, Right::below(true, format!("{PREFIX}kv/"))].into()
}

/// The rights of a reader.
pub fn reader() -> BTreeSet<Right> {
    [Right::below(false, PREFIX.to_owned())].into()
}

/// The rights of a deployer: a machine that runs `quorate deploy` without an agent.
pub fn deployer() -> BTreeSet<Right> {
    let all = Right::below(false, PREFIX.to_owned());
    let own = ["deploy/", "deploy-data/", "ask/", "ask-data/"]
        .map(|at| Right::below(true, format!("{PREFIX}{at}")));
    own.into_iter().chain([all, Right::one(format!("{PREFIX}deployer"))]).collect()
}

/// The rights that one host has in addition to the common rights from [`shared`].
pub fn rights(host: &str, slots: &BTreeSet<Slot>) -> BTreeSet<Right> {
    let segment = encode_segment(host);
    let of_cluster = [
        PerHost::Host,
        PerHost::Volunteer,
        PerHost::Nominate,
        PerHost::Leave,
        PerHost::Away,
        PerHost::Order,
    ];
    let own = of_cluster.map(|one| Right::one(one.of(host)));
    let exchange =
        ["s", "xo", "conv", "sk", "f"].map(|at| Right::one(format!("{PREFIX}{at}/{segment}")));
    let below =
        ["s", "xb", "answer"].map(|at| Right::below(true, format!("{PREFIX}{at}/{segment}/")));
    let exports = slots.iter().map(|(channel, kind)| {
        let [channel, kind] = [channel, kind].map(|part| encode_segment(part));
        Right::below(true, format!("{PREFIX}x/{channel}/{kind}/{segment}/"))
    });
    own.into_iter().chain(exchange).chain(below).chain(exports).collect()
}

/// Compares a role's current rights (`has`) with its desired rights (`wanted`). Returns two lists:
/// the rights to grant, and the rights to revoke.
pub fn change<'a>(
    has: &'a BTreeSet<Right>,
    wanted: &'a BTreeSet<Right>,
) -> (Vec<&'a Right>, Vec<&'a Right>) {
    (wanted.difference(has).collect(), has.difference(wanted).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether these rights allow writing a key, by etcd's rules.
    fn permits(rights: &BTreeSet<Right>, key: &str) -> bool {
        rights.iter().any(|one| match one.end.as_str() {
            "" => one.write && one.key == key,
            end => one.write && key >= one.key.as_str() && key < end,
        })
    }

    #[test]
    fn host_may_write_only_its_own_and_granted_keys() {
        let slots = BTreeSet::from([("default".to_owned(), "file".to_owned())]);
        let rights: BTreeSet<Right> = rights("h1", &slots).union(&shared()).cloned().collect();
        for (key, wanted) in [
            ("x/default/file/h1/a", true),
            ("x/default/file/h10/a", false),
            ("x/default/file/h2/a", false),
            ("x/default/exec/h1/a", false),
            ("x/other/file/h1/a", false),
            ("xo/h1", true),
            ("xo/h10", false),
            ("xb/h1/00ff/0001", true),
            ("xb/h10/00ff/0001", false),
            ("s/h1", true),
            ("s/h1/10m", true),
            ("s/h2", false),
            ("conv/h1", true),
            ("sk/h1", true),
            ("f/h1", true),
            ("f/h10", false),
            ("f/h2", false),
            ("host/h1", true),
            ("host/h10", false),
            ("volunteer/h1", true),
            ("kv/anything", true),
            ("h/h1", false),
            ("p/exports", false),
            ("auth", false),
            ("controller", false),
            ("change", false),
            ("nominate/h2", false),
            ("token/x", false),
            ("size", false),
        ] {
            assert_eq!(permits(&rights, &format!("{PREFIX}{key}")), wanted, "{key}");
        }
        assert!(!permits(&rights, "/other"));
    }

    #[test]
    fn deployer_may_write_deploys_alone() {
        let rights = deployer();
        let permits = |key: &str| permits(&rights, &format!("{PREFIX}{key}"));
        assert!(["deploy/01", "deploy-data/01/0001", "deployer"].into_iter().all(permits));
        assert!(
            !["conv/h1", "f/h1", "kv/a", "h/h1", "auth", "deployers", "x/a"]
                .into_iter()
                .any(permits)
        );
    }

    #[test]
    fn only_changed_rights_are_granted_and_revoked() {
        let slot = |kind: &str| ("default".to_owned(), kind.to_owned());
        let before = rights("h1", &[slot("file"), slot("exec")].into());
        let after = rights("h1", &[slot("file"), slot("kv")].into());
        let (grant, revoke) = change(&before, &after);
        let keys =
            |list: Vec<&Right>| list.into_iter().map(|one| one.key.clone()).collect::<Vec<_>>();
        assert_eq!(keys(grant), [format!("{PREFIX}x/default/kv/h1/")]);
        assert_eq!(keys(revoke), [format!("{PREFIX}x/default/exec/h1/")]);
        assert_eq!(change(&after, &after), (Vec::new(), Vec::new()));
    }
}
