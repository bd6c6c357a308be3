//! The cluster-wide export policy, which decides what each host may export. A host checks the
//! policy both when it exports and when it collects. As long as the policy is unreadable, hosts
//! keep the exports that they have collected, but collect no new ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::exports::records::record::{To, of_wire, to_wire};
use crate::exports::{Address, Content};
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
pub use quorate_base::spec::rule::PolicyRule;
use quorate_base::store::PREFIX;
use quorate_template::matching::{Globs, Hosts};

/// The maximum number of rules in a policy. Each export is checked against all of them.
pub const RULES_MAX: usize = 256;
/// The format version of the policy in the store.
const VERSION: u64 = 1;

/// The cluster-wide policy that decides what each host may export.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum Policy {
    /// There is no policy. Every host may export everything except powerful kinds such as `exec`.
    #[default]
    Absent,
    /// The policy cannot be read or is not valid. The text gives the reason.
    Unreadable(String),
    /// The rules of the policy. The first rule that matches an export allows or denies it.
    Rules(Vec<PolicyRule>),
}

/// The decision of the policy about one export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The rule with this number, counted from 1, allows the export.
    Allowed(usize),
    /// The rule with this number denies the export.
    Denied(usize),
    /// No rule matches the export.
    Silent,
}

/// The key under which the store holds the export policy.
pub fn key() -> String {
    format!("{PREFIX}p/exports")
}

/// A compiled policy.
#[derive(Debug, Default)]
pub struct Judge(Vec<CompiledPolicyRule>);

#[derive(Debug)]
struct CompiledPolicyRule {
    allow: bool,
    hosts: Hosts,
    kinds: Globs,
    names: Globs,
    /// Whether `names` contains `*`, so that the rule matches every resource name.
    all_names: bool,
    channels: Globs,
}

impl Policy {
    /// Compiles the policy. If that fails, returns the reason.
    pub fn judge(&self) -> Result<Judge, String> {
        let rules = match self {
            Policy::Absent => &[][..],
            Policy::Unreadable(why) => return Err(why.clone()),
            Policy::Rules(rules) => rules,
        };
        let ready = |(at, rule): (usize, &PolicyRule)| {
            let wrong = |why: String| format!("rule {}: {why}", at + 1);
            Ok(CompiledPolicyRule {
                allow: rule.allow,
                hosts: Hosts::new(&rule.hosts).map_err(wrong)?,
                kinds: Globs::new(&rule.kinds).map_err(wrong)?,
                names: Globs::new(&rule.names).map_err(wrong)?,
                all_names: rule.names.iter().any(|one| one == "*"),
                channels: Globs::new(&rule.channels).map_err(wrong)?,
            })
        };
        rules.iter().enumerate().map(ready).collect::<Result<_, String>>().map(Judge)
    }

    /// Decodes the policy from the value that is stored under [`key`]. Returns
    /// [`Policy::Unreadable`] if the format is unknown or the policy is invalid.
    pub fn decode(bytes: &[u8]) -> Self {
        match read(bytes) {
            Ok(policy) => match policy.judge() {
                Ok(_) => policy,
                Err(why) => Policy::Unreadable(why),
            },
            Err(why) => Policy::Unreadable(why),
        }
    }
}

impl Judge {
    /// Decides whether the policy allows an export. The caller passes the labels of the exporting
    /// host.
    pub fn ruling(&self, address: &Address, labels: &BTreeMap<String, String>) -> Ruling {
        let applies = |rule: &&CompiledPolicyRule| {
            rule.kinds.matches(&address.kind)
                && rule.channels.matches(&address.channel)
                && rule.hosts.has(&address.from, labels)
                && rule.names.matches(&address.name)
        };
        match self.0.iter().enumerate().find(|(_, rule)| applies(rule)) {
            Some((at, rule)) if rule.allow => Ruling::Allowed(at + 1),
            Some((at, _)) => Ruling::Denied(at + 1),
            None => Ruling::Silent,
        }
    }

    /// Whether the policy lets a host publish at least one export of this kind on this channel.
    /// Returns `None` if no policy rule decides the question.
    ///
    /// A rule that denies only certain resource names is skipped, because the host may still export
    /// other names. [`Judge::ruling`] applies such a rule to each individual export.
    pub fn permits(
        &self,
        (channel, kind): (&str, &str),
        host: &HostName,
        labels: &BTreeMap<String, String>,
    ) -> Option<bool> {
        let about = |rule: &&CompiledPolicyRule| {
            rule.kinds.matches(kind)
                && rule.channels.matches(channel)
                && rule.hosts.has(host, labels)
        };
        for rule in self.0.iter().filter(about) {
            if rule.allow {
                return Some(true);
            }
            if rule.all_names {
                return Some(false);
            }
        }
        None
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wire {
    v: u64,
    rules: Vec<WireRule>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WireRule {
    allow: bool,
    hosts: To,
    kinds: Vec<String>,
    names: Vec<String>,
    channels: Vec<String>,
}

fn read(bytes: &[u8]) -> Result<Policy, String> {
    let wire: Wire = serde_json::from_slice(bytes).map_err(|why| why.to_string())?;
    if wire.v != VERSION {
        return Err(format!("version {} is not supported", wire.v));
    }
    if wire.rules.len() > RULES_MAX {
        return Err(format!("the policy has {} rules; the limit is {RULES_MAX}", wire.rules.len()));
    }
    let rule = |one: WireRule| {
        let hosts: HostSelector = of_wire(one.hosts).map_err(|why| match why {
            Content::Broken(why) | Content::Unknown(why) => why,
            Content::Fields(_) | Content::Sealed(_) => String::new(),
        })?;
        let WireRule { allow, kinds, names, channels, .. } = one;
        Ok(PolicyRule { allow, hosts, kinds, names, channels })
    };
    wire.rules.into_iter().map(rule).collect::<Result<_, String>>().map(Policy::Rules)
}

/// Encodes a policy with these rules.
pub fn encode(rules: &[PolicyRule]) -> Vec<u8> {
    let rule = |one: &PolicyRule| WireRule {
        allow: one.allow,
        hosts: to_wire(&one.hosts),
        kinds: one.kinds.clone(),
        names: one.names.clone(),
        channels: one.channels.clone(),
    };
    let wire = Wire { v: VERSION, rules: rules.iter().map(rule).collect() };
    serde_json::to_vec(&wire).expect("maps have text keys and writing to memory cannot fail")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(allow: bool, hosts: &[&str], kinds: &[&str], names: &[&str]) -> PolicyRule {
        let all = |list: &[&str]| list.iter().map(|one| (*one).to_owned()).collect::<Vec<_>>();
        PolicyRule {
            allow,
            hosts: HostSelector::Names(all(hosts)),
            kinds: all(kinds),
            names: all(names),
            channels: all(&["*"]),
        }
    }

    fn address(kind: &str, from: &str, name: &str) -> Address {
        let from = HostName::parse(from).unwrap();
        Address { channel: "default".into(), kind: kind.into(), from, name: name.into() }
    }

    #[test]
    fn first_matching_policy_rule_decides() {
        let rules = vec![
            rule(false, &["db*"], &["file"], &["secret-*"]),
            rule(true, &["db*", "web*"], &["file", "kv"], &["*"]),
            rule(false, &["*"], &["*"], &["*"]),
        ];
        let policy = Policy::decode(&encode(&rules));
        assert_eq!(policy, Policy::Rules(rules));
        let judge = policy.judge().unwrap();
        let none = BTreeMap::new();
        for (kind, from, name, wanted) in [
            ("file", "db1", "secret-a", Ruling::Denied(1)),
            ("file", "db1", "a", Ruling::Allowed(2)),
            ("kv", "web1", "secret-a", Ruling::Allowed(2)),
            ("exec", "web1", "a", Ruling::Denied(3)),
        ] {
            assert_eq!(judge.ruling(&address(kind, from, name), &none), wanted, "{kind} {from}");
        }
        let permits =
            |kind, host| judge.permits(("default", kind), &HostName::parse(host).unwrap(), &none);
        assert_eq!(permits("file", "db1"), Some(true), "some of its names");
        assert_eq!(permits("exec", "db1"), Some(false));
        assert_eq!(
            Policy::Absent.judge().unwrap().permits(
                ("a", "file"),
                &address("k", "h", "n").from,
                &none
            ),
            None
        );
    }

    #[test]
    fn invalid_policy_is_unreadable_and_says_why() {
        let globs = encode(&[rule(true, &["["], &["*"], &["*"])]);
        let many = encode(&vec![rule(true, &["*"], &["*"], &["*"]); RULES_MAX + 1]);
        for (bytes, wanted) in [
            (&b"{"[..], "EOF"),
            (b"{\"v\":2,\"rules\":[]}", "version 2"),
            (b"{\"v\":1,\"rules\":[],\"more\":1}", "unknown field `more`"),
            (&globs, "rule 1: "),
            (&many, "257 rules"),
        ] {
            let Policy::Unreadable(why) = Policy::decode(bytes) else { panic!("{wanted}") };
            assert!(why.contains(wanted), "{why}");
        }
    }
}
