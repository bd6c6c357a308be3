//! What an agent can do beyond its language, and the comparison with what a deploy needs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::FactsRecord;

/// Something that older agents cannot do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Ability {
    /// Validating and undoing changes.
    Undo,
    /// Running jobs, and creating tokens and labels for a deployer.
    Jobs,
    /// Running classes of Puppet.
    Puppet,
    /// Running roles in mcl.
    Mcl,
    /// Taking itself off its host, and installing an etcd.
    Removal,
    /// Loading defaults as they are, and the other additions to sites of that version.
    Defaults,
    /// Keeping the text of a `value` secret, on both ends of a sealed export.
    #[serde(rename = "secret-values")]
    SecretValues,
    /// Holding an `undocmd` that nobody has seen, and recognising an `exec` by its `creates`.
    Consent,
    /// Archives, package sources, probes, assertions, and the other additions of that version.
    Tasks,
    /// Letting the resources after a rule wait for its `min`.
    Block,
    /// Health checks, exports that follow them, restart locks and short lifetimes.
    Health,
    /// Running a command despite a pause or a full disk.
    Force,
    /// Draining for a command, and rebooting during a pause for maintenance.
    Drain,
    /// Reading a duration such as `5m` in place of a number, and a list in place of a text.
    Units,
    /// The key `confirm` of a site.
    Confirm,
    /// The field `headers` of a probe.
    Headers,
    /// Reading a quoted number, a duration such as `1h30m`, and a text in place of a list.
    Spellings,
    /// Reading one item without brackets in `hosts`, `to`, `allow` and other such keys.
    #[serde(rename = "single-items")]
    SingleItems,
    /// An ability that a kind names itself. See [`FactsRecord::named_abilities`].
    #[serde(skip)]
    Named(AbilityName),
}

/// The name of a new kind or field, as agents publish it and as a refusal shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbilityName(pub &'static str);

impl Ability {
    /// The abilities of this program, apart from those that its kinds name.
    pub const OWN: [Ability; 18] = [
        Ability::Undo,
        Ability::Jobs,
        Ability::Puppet,
        Ability::Mcl,
        Ability::Removal,
        Ability::Defaults,
        Ability::SecretValues,
        Ability::Consent,
        Ability::Tasks,
        Ability::Block,
        Ability::Health,
        Ability::Force,
        Ability::Drain,
        Ability::Units,
        Ability::Confirm,
        Ability::Headers,
        Ability::Spellings,
        Ability::SingleItems,
    ];

    /// The ability for a new kind such as `firewall`, or a new field such as `firewall.zone`.
    pub const fn named(name: &'static str) -> Ability {
        Ability::Named(AbilityName(name))
    }

    fn features(self) -> String {
        let features = match self {
            Ability::Named(AbilityName(name)) => return format!("`{name}`"),
            Ability::Block => "`expect.block`",
            Ability::Confirm => "the key `confirm` of a site",
            Ability::Consent => "the key `undocmd` of a site, so it cannot hold such an undo",
            Ability::Defaults => "the way in which this site uses defaults, lists of files or `*`",
            Ability::Drain => "`exec --drain`, or a reboot during maintenance",
            Ability::Force => "`exec --force`",
            Ability::Headers => "`headers` of a probe",
            Ability::Health => {
                "`every` and `certificate` of a probe, `export.while`, `lock`, a `lifetime` below \
                 10s, or `once`, `sha512`, bzip2 or zstd for an archive"
            }
            Ability::Jobs => "jobs",
            Ability::Mcl => "mcl",
            Ability::Puppet => "`puppet`",
            Ability::Removal => "`host remove` and `--etcd`",
            Ability::SecretValues => "a `value` that is sealed or has a secret",
            Ability::SingleItems => {
                "one item without brackets in a key such as `hosts`, `to`, `seal` or `allow`"
            }
            Ability::Spellings => {
                "a number or `true` in quotes, a duration such as `1h30m` or `5 min`, or a text \
                 in place of a list or of mount options"
            }
            Ability::Tasks => {
                "a kind, field or key of this deploy, such as `archive`, `regexp` or `assert`"
            }
            Ability::Undo => "`validate`, `undocmd`, `gone`, `rollback` and `forget`",
            Ability::Units => {
                "units such as `5m` in `timeout`, `interval`, `delay` and `poll`, or lists in \
                 `suites`, `components` and `status`"
            }
        };
        features.to_owned()
    }
}

/// What a deploy or a command needs from an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// The language of the site, or 0 if there is no site.
    pub language: u32,
    /// The abilities.
    pub abilities: BTreeSet<Ability>,
}

/// What an agent lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Lack {
    /// It knows only older languages.
    #[error("does not know language {0}")]
    Language(u32),
    /// It has not published this ability.
    #[error("does not know {}", .0.features())]
    Ability(Ability),
}

impl Needs {
    /// The first thing that an agent lacks. The oldest agents have no record.
    pub fn lack(&self, agent: Option<&FactsRecord>) -> Option<Lack> {
        if agent.map_or(0, |agent| agent.language) < self.language {
            return Some(Lack::Language(self.language));
        }
        let lacks = |ability: &Ability| !agent.is_some_and(|agent| agent.has(*ability));
        self.abilities.iter().copied().find(lacks).map(Lack::Ability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_lacks_what_it_has_not_published() {
        let needs = Needs { language: 2, abilities: [Ability::Undo].into() };
        let lack = |text: &str| needs.lack(FactsRecord::decode(text.as_bytes()).as_ref());
        assert_eq!(lack(""), Some(Lack::Language(2)));
        assert_eq!(lack(r#"{"language":2,"v":1}"#), Some(Lack::Ability(Ability::Undo)));
        assert_eq!(lack(r#"{"abilities":["later",7,"undo"],"language":2,"v":1}"#), None);
        assert_eq!(Needs::default().lack(None), None);
    }
}
