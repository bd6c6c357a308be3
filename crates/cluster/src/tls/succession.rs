//! The stages in which a new certificate authority (CA) replaces the old one while the cluster
//! runs. First, all hosts trust both CAs. Then the new CA issues all certificates. Finally, the
//! hosts stop trusting the old CA.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_base::store::PREFIX;

/// When a CA is replaced, the old CA approves the new CA by issuing a certificate for the new key.
/// This constant is the DNS name in that certificate. No host can request a certificate with this
/// name.
pub const CONFIRMED: &str = "_authority.host.quorate";

/// The store key of the [`AuthorityRecord`].
pub fn key() -> String {
    format!("{PREFIX}authority")
}

/// The stage of a CA replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// All hosts trust both CAs.
    Trust,
    /// The new CA issues all certificates.
    Issue,
    /// The old CA is no longer trusted.
    Done,
}

/// The record under the key `authority`: the state of a CA replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRecord {
    /// The format version of the record.
    pub v: u32,
    /// The stage that the CA replacement has reached.
    pub stage: Stage,
    /// The certificate of the new CA, in PEM form.
    pub certificate: String,
    /// Proof that the old CA approves the new CA. The proof is a certificate for the new public
    /// key, signed by the old CA. Hosts check this proof before they trust the new CA. Without the
    /// check, anybody with write access to the store could make the hosts trust another CA.
    pub confirmed: String,
    /// The host on which an operator started the replacement.
    pub by: String,
    /// The time when the CA replacement began, in seconds since 1970; for display only.
    pub at: u64,
}

crate::records::keys::decode_by_version!(AuthorityRecord);

/// A host's report of the CAs that it trusts, and of the CA that issued its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The SHA-256 of each trusted CA.
    pub trusted: Vec<String>,
    /// The SHA-256 of the CA that issued the host's certificate.
    pub issuer: String,
    /// Whether the host's etcd was started with other CAs than those in `trusted`. etcd reads the
    /// CAs only at its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_restart: bool,
}

/// Returns the hosts that have not yet completed the given `stage`. `new` is the SHA-256 of the new
/// CA. The result always includes hosts with an older quorate version, because they do not report
/// which CAs they trust.
pub fn waiting(stage: Stage, new: &str, hosts: &BTreeMap<String, Option<Trust>>) -> Vec<String> {
    let done = |trust: &Trust| match stage {
        Stage::Trust => trust.trusted.iter().any(|one| one == new),
        Stage::Issue => trust.issuer == new,
        Stage::Done => trust.trusted == [new],
    };
    let open = hosts.iter().filter(|(_, trust)| !trust.as_ref().is_some_and(done));
    open.map(|(host, _)| host.clone()).collect()
}

/// The progress of a CA replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The stage that the CA replacement has reached; `None` if the CA was never replaced.
    pub stage: Option<Stage>,
    /// The hosts that have not yet completed the current stage of the CA replacement.
    pub waiting: Vec<String>,
    /// The members that have to restart, because their etcd still uses an earlier list of CAs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts: Vec<String>,
}

impl View {
    /// Describes the progress in one line.
    pub fn describe(&self) -> String {
        let is_finished = self.waiting.is_empty() && self.restarts.is_empty();
        let mut line = String::from(match self.stage {
            None => "the cluster uses its original CA",
            Some(Stage::Trust) => "replacing the CA: making all hosts trust the new CA",
            Some(Stage::Issue) => "replacing the CA: each host gets a certificate from the new CA",
            Some(Stage::Done) if is_finished => "the CA was replaced",
            Some(Stage::Done) => "replacing the CA: the old CA is still trusted",
        });
        if !self.waiting.is_empty() {
            line += &format!("; waiting for {}", self.waiting.join(", "));
        }
        if !self.restarts.is_empty() {
            let command = if self.stage == Some(Stage::Done) { "roll" } else { "authority change" };
            let hosts = self.restarts.join(", ");
            line += &format!("; {hosts} must restart: run `quorate cluster {command}`");
        }
        line
    }
}

/// A request about a CA replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Report how far the CA replacement has got, and change nothing.
    Show,
    /// Start a replacement, or resume an unfinished one.
    Begin,
    /// Advance the CA replacement to the given stage.
    Go(Stage),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_waits_for_every_host() {
        let trust = |trusted: &[&str], issuer: &str| {
            let trusted = trusted.iter().map(|one| (*one).to_owned()).collect();
            Some(Trust { trusted, issuer: issuer.into(), needs_restart: false })
        };
        let hosts = BTreeMap::from([
            ("h1".to_owned(), trust(&["new"], "new")),
            ("h2".to_owned(), trust(&["new", "old"], "new")),
            ("h3".to_owned(), trust(&["old", "new"], "old")),
            ("h4".to_owned(), None),
        ]);
        let open = |stage| waiting(stage, "new", &hosts).join(" ");
        assert_eq!(open(Stage::Trust), "h4");
        assert_eq!(open(Stage::Issue), "h3 h4");
        assert_eq!(open(Stage::Done), "h2 h3 h4");
    }

    #[test]
    fn replacement_is_finished_only_after_the_restarts() {
        let done = View { stage: Some(Stage::Done), ..View::default() };
        assert_eq!(done.describe(), "the CA was replaced");
        assert_eq!(
            View { restarts: vec!["h1".into(), "h3".into()], ..done }.describe(),
            "replacing the CA: the old CA is still trusted; h1, h3 must restart: run `quorate \
             cluster roll`"
        );
    }
}
