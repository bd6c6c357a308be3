//! Format of `members.json`: the last known members of the cluster. A recovery needs the file,
//! because etcd 3.6 cannot return its member list while it has no leader.

use serde::{Deserialize, Serialize};

use crate::member_id::{hex, parse_id};
use crate::topology::status::{ClusterView, Role};

/// The format version of the file.
const VERSION: u32 = 1;

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMember {
    /// The member's ID.
    #[serde(with = "hex")]
    pub id: u64,
    /// The host that the member runs on.
    pub host: String,
    /// The member is a voter.
    pub votes: bool,
    /// The member's client URLs.
    pub client: Vec<String>,
    /// The member's peer URLs.
    pub peer: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    v: u32,
    members: Vec<KnownMember>,
}

/// Converts the members in `view` to entries for `members.json`.
pub fn of(view: &ClusterView) -> Vec<KnownMember> {
    let member = |one: &crate::MemberView| {
        Some(KnownMember {
            id: parse_id(&one.id)?,
            host: one.host.clone(),
            votes: one.role == Role::Voter,
            client: one.client.clone(),
            peer: one.peer.clone(),
        })
    };
    view.members.iter().filter_map(member).collect()
}

/// Serializes the members for `members.json`.
pub fn render(members: &[KnownMember]) -> Vec<u8> {
    let record = Record { v: VERSION, members: members.to_vec() };
    serde_json::to_vec_pretty(&record).unwrap_or_default()
}

/// Parses the file; `None` if it is missing or has another version.
pub fn parse(text: &[u8]) -> Option<Vec<KnownMember>> {
    let record: Record = serde_json::from_slice(text).ok()?;
    (record.v == VERSION).then_some(record.members)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The content of a `members.json` file in format version 1.
    const STORED: &str = r#"{"v":1,"members":[{"id":"8e9e05c52164694d","host":"h1","votes":true,
        "client":["http://10.0.0.1:2379"],"peer":["http://10.0.0.1:2380"]}]}"#;

    #[test]
    fn stored_members_are_read_only_in_the_known_format() {
        let members = parse(STORED.as_bytes()).unwrap();
        let one = &members[0];
        assert_eq!((one.id, one.host.as_str(), one.votes), (0x8e9e_05c5_2164_694d, "h1", true));
        assert_eq!(parse(&render(&members)), Some(members));
        assert_eq!(parse(STORED.replace("\"v\":1", "\"v\":2").as_bytes()), None);
        assert_eq!(parse(b""), None);
    }
}
