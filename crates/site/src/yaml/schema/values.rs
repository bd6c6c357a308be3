//! The words that some fields of resources allow.

use quorate_resources::kind::Kind;

/// The values of a field, or none if it takes any text. A `pkg` also takes a version as its state.
pub(super) fn words(kind: &Kind, field: &str) -> Vec<&'static str> {
    let words = match (kind.name(), field) {
        ("file", "state") => "exists absent undefined",
        ("pkg", "state") => "installed uninstalled newest",
        ("svc", "state") => "running stopped",
        (_, "state") => "exists absent",
        (_, "startup") => "enabled disabled",
        ("svc", "refresh") => "reload restart none",
        ("user", "membership") => "minimum inclusive",
        ("tar", "format") => "gnu ustar",
        ("msg", "priority") => "Emerg Alert Crit Err Warning Notice Info Debug",
        ("cron", "trigger") => {
            "OnCalendar OnActiveSec OnBootSec OnStartupSec OnUnitActiveSec OnUnitInactiveSec"
        }
        ("setting", "format") => {
            "ini json toml sshd shell systemd postgresql mysql redis php postfix dnsmasq general"
        }
        _ => "",
    };
    words.split_whitespace().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use quorate_base::ident::ResourceId;
    use quorate_base::spec::{Fields, Value};
    use quorate_resources::kind;

    #[test]
    fn words_are_those_that_each_kind_offers() {
        for kind in kind::all() {
            for field in kind.fields() {
                let fields = Fields::from([(field.name, Value::Str("odd".to_owned()))]);
                // Some kinds read their fields only if the name is valid.
                let ids = ["a", "/a", "a.b"].map(|name| ResourceId::new(kind.name(), name));
                let errors = ids.iter().filter_map(|id| kind.build(id, &fields).err());
                let refusal = errors.flatten().find(|error| {
                    ["unknown value `odd`", "cannot be `odd`"]
                        .iter()
                        .any(|it| error.message.ends_with(it))
                });
                let help = refusal.and_then(|error| error.help).unwrap_or_default();
                let offered: BTreeSet<_> =
                    help.split('`').skip(1).step_by(2).filter(|it| !it.contains('*')).collect();
                assert_eq!(
                    BTreeSet::from_iter(words(kind, field.name)),
                    offered,
                    "{} {}",
                    kind.name(),
                    field.name
                );
            }
        }
    }
}
