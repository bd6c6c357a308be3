//! Format of `identity.json`. This file says which host a state directory belongs to. It also
//! stores the phase of that host's etcd membership. The agent saves each phase before it begins
//! that phase. So after a crash, the next start knows which step was interrupted.

use serde::{Deserialize, Serialize};

use super::member_id;
use super::records::timers::Timers;

/// The format version of `identity.json`.
pub const VERSION: u32 = 1;

/// The phase of this host's etcd membership, as saved in the state directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The host is not a member and has not begun to join.
    #[default]
    None,
    /// The host is about to create a cluster.
    Bootstrapping,
    /// The host is about to start as a new member of an existing cluster.
    Joining,
    /// The host is a member: a voter or a learner.
    Member,
    /// The host is about to leave the cluster.
    Leaving,
}

/// The content of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateIdentity {
    /// The format version of this record.
    pub v: u32,
    /// A random ID of this state directory.
    ///
    /// A starting agent may find that its host name is already registered in the store. The agent
    /// then compares this ID with the ID in the registration. Equal IDs mean that the agent was
    /// restarted, or that its directory was copied. Different IDs mean that another agent uses the
    /// name.
    pub instance: String,
    /// The host that the directory belongs to.
    pub hostname: String,
    /// Whether an agent with another host name may take the directory. This holds from
    /// `quorate state reset --new-identity` until an agent does so, or registers the old name.
    #[serde(default, skip_serializing_if = "is_false")]
    pub renamable: bool,
    /// A hash of the machine ID, to detect a cloned machine; empty if the machine has no ID.
    pub machine: String,
    /// The UUID of the cluster, once known.
    pub cluster_uuid: Option<String>,
    /// The ID that etcd assigned to the cluster; `None` until this host has learned it.
    #[serde(default, with = "member_id::optional_hex")]
    pub cluster_id: Option<u64>,
    /// etcd's `--initial-cluster-token`, generated when the cluster was created.
    pub token: Option<String>,
    /// The ID of the etcd member that this host runs.
    #[serde(default, with = "member_id::optional_hex")]
    pub member: Option<u64>,
    /// How far this host has got in joining or leaving the cluster.
    pub phase: Phase,
    /// The member list at the time when this host joined. Each entry has the form `name=url`.
    #[serde(default)]
    pub initial_cluster: Vec<String>,
    /// The last advertised peer URLs.
    #[serde(default)]
    pub peer: Vec<String>,
    /// The last advertised client URLs.
    #[serde(default)]
    pub client: Vec<String>,
    /// The cluster's heartbeat interval and election timeout, as stored in the cluster record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<Timers>,
    /// Whether the host name was set explicitly, instead of taken from the machine. Earlier
    /// versions of quorate did not store this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<bool>,
    /// The version of the etcd that last wrote the data. Earlier versions of quorate did not store
    /// this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<String>,
    /// Whether this host's etcd requires a member certificate from its peers. Such a certificate
    /// marks its owner as a cluster member. The flag is set only after every member has such a
    /// certificate.
    #[serde(default, skip_serializing_if = "is_false")]
    pub members_only: bool,
    /// The cluster flags with which the agent was last started, without secrets. Earlier versions
    /// of quorate did not store them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
}

impl StateIdentity {
    /// Whether this host is a member, and its saved peer URLs use plain HTTP.
    pub fn is_member_without_tls(&self) -> bool {
        self.phase == Phase::Member && self.peer.iter().any(|url| url.starts_with("http://"))
    }

    /// The host name that an agent must have to use the directory; `None` if any name will do.
    pub fn required_name(&self) -> Option<&str> {
        let is_free = self.renamable && self.phase == Phase::None;
        (!is_free).then_some(&self.hostname)
    }

    /// The identity of a new state directory.
    pub fn new(instance: String, hostname: String, machine: String) -> Self {
        StateIdentity {
            v: VERSION,
            instance,
            hostname,
            renamable: false,
            machine,
            cluster_uuid: None,
            cluster_id: None,
            token: None,
            member: None,
            phase: Phase::None,
            initial_cluster: Vec::new(),
            peer: Vec::new(),
            client: Vec::new(),
            timers: None,
            named: None,
            etcd: None,
            members_only: false,
            options: Vec::new(),
        }
    }

    /// Parses the content of `identity.json`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let identity: StateIdentity = serde_json::from_str(text).map_err(|e| e.to_string())?;
        if identity.v != VERSION {
            return Err(format!(
                "unknown format {}; this version reads format {VERSION}",
                identity.v
            ));
        }
        Ok(identity)
    }

    /// Serializes the identity for `identity.json`.
    pub fn render(&self) -> String {
        let mut text = serde_json::to_string_pretty(self).unwrap_or_default();
        text.push('\n');
        text
    }

    /// Whether the directory belongs or belonged to a cluster.
    pub fn is_of_cluster(&self) -> bool {
        self.cluster_uuid.is_some() || self.phase != Phase::None
    }

    /// Returns the cluster options of the last start. An older quorate did not store the options.
    /// In that case, this function reconstructs them:
    /// - For a member, it returns `--client-urls` and `--server-urls` with the stored URLs.
    /// - For any other host, it returns `--seeds` with the URLs in the parameter `seeds`. The
    ///   caller passes the URLs of the last known voters.
    pub fn last_options(&self, seeds: &[String]) -> Vec<String> {
        if !self.options.is_empty() {
            return self.options.clone();
        }
        let option = |flag: &str, urls: &[String]| {
            (!urls.is_empty()).then(|| format!("{flag} {}", urls.join(",")))
        };
        if self.member.is_none() {
            return option("--seeds", seeds).into_iter().collect();
        }
        let own = [option("--client-urls", &self.client), option("--server-urls", &self.peer)];
        own.into_iter().flatten().collect()
    }

    /// The value of `--etcd-quota` at the last start, in bytes.
    pub fn quota(&self) -> Option<u64> {
        let mib = self.options.iter().find_map(|option| option.strip_prefix("--etcd-quota "))?;
        mib.parse::<u64>().ok()?.checked_mul(1 << 20)
    }

    /// The first eight characters of the instance ID, for use in human-readable names.
    pub fn short(&self) -> &str {
        self.instance.get(..8).unwrap_or(&self.instance)
    }

    /// Whether the etcd data on disk belongs to a different member or cluster. The parameters
    /// `member` and `cluster` are the IDs found in that data. The function compares each ID with
    /// its counterpart in `identity.json`, if that file has one.
    pub fn disowns(&self, member: u64, cluster: u64) -> bool {
        self.member.is_some_and(|own| own != member)
            || self.cluster_id.is_some_and(|own| own != cluster)
    }

    /// Forgets the membership but not the cluster, so the host can join the same cluster again.
    pub fn forget_membership(&mut self) {
        self.phase = Phase::None;
        self.member = None;
        self.etcd = None;
        self.initial_cluster.clear();
    }
}

fn is_false(flag: &bool) -> bool {
    !flag
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_identity_is_read_back_unchanged() {
        let mut identity = StateIdentity::new("9f3c0000-x".into(), "h1".into(), String::new());
        identity.cluster_id = Some(u64::MAX);
        identity.member = Some(0x8e9e_05c5_2164_694d);
        identity.phase = Phase::Joining;
        assert_eq!(StateIdentity::parse(&identity.render()), Ok(identity));
    }

    #[test]
    fn identity_in_a_newer_format_is_rejected() {
        let mut identity = StateIdentity::new("i".into(), "h1".into(), String::new());
        identity.v = 2;
        assert!(StateIdentity::parse(&identity.render()).is_err_and(|e| e.contains("format 2")));
        assert!(StateIdentity::parse("{").is_err());
    }
}
