//! Says what a declaration needs of an agent, from what its kind and its fields state.

use std::collections::BTreeSet;

use super::Kind;
use quorate_base::facts::Ability;
use quorate_base::spec::Fields;

/// Values of old fields that only newer agents understand.
#[derive(Clone, Copy, Debug)]
pub struct NewValue {
    pub ability: Ability,
    pub is_in: fn(&Fields) -> bool,
    /// Whether an older agent rejects the whole site, even if the resource is for other hosts.
    pub spoils_site: bool,
}

/// How much is known about a declaration.
#[derive(Clone, Copy)]
pub enum KnownFields<'a> {
    /// Only whether it sets a field, because the values may be templates.
    Names(&'a dyn Fn(&str) -> bool),
    /// The values, as every agent reads them in a site.
    Read(&'a Fields),
    /// The values, on a host that applies or exports them.
    Used(&'a Fields),
}

impl Kind {
    /// Adds the abilities that an agent needs for a declaration of this kind.
    pub fn add_needs(&self, known: KnownFields<'_>, needs: &mut BTreeSet<Ability>) {
        needs.extend(self.conduct.ability);

        for field in self.fields {
            let Some(ability) = field.since else { continue };
            let is_set = match known {
                KnownFields::Names(is_set) => is_set(field.name),
                KnownFields::Read(fields) | KnownFields::Used(fields) => {
                    fields.contains_key(field.name)
                }
            };
            needs.extend(is_set.then_some(ability));
        }

        for value in self.new_values {
            let is_used = match known {
                KnownFields::Names(_) => false,
                KnownFields::Read(fields) => value.spoils_site && (value.is_in)(fields),
                KnownFields::Used(fields) => (value.is_in)(fields),
            };
            needs.extend(is_used.then_some(value.ability));
        }
    }
}

/// The abilities that these kinds name themselves. An agent publishes them with its facts.
pub fn named_abilities(kinds: &[&Kind]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for kind in kinds {
        let of_fields = kind.fields.iter().filter_map(|field| field.since);
        let of_values = kind.new_values.iter().map(|value| value.ability);
        for ability in kind.conduct.ability.into_iter().chain(of_fields).chain(of_values) {
            if let Ability::Named(name) = ability {
                names.insert(name.0.to_owned());
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::{Conduct, FieldDef, find, idle};
    use quorate_base::facts::{FactsRecord, Needs};
    use quorate_base::spec::Value;

    fn needs(kind: &Kind, known: KnownFields<'_>) -> BTreeSet<Ability> {
        let mut needs = BTreeSet::new();
        kind.add_needs(known, &mut needs);
        needs
    }

    #[test]
    fn older_agent_is_refused_for_a_new_kind_or_field() {
        const FIELDS: &[FieldDef] =
            &[FieldDef::text("zone", "").since(Ability::named("firewall.zone"))];
        let conduct = Conduct { ability: Some(Ability::named("firewall")), ..Conduct::IDLE };
        let new = Kind::new("firewall", conduct, FIELDS, |id, _| Ok(idle(id)));
        let without_field = Kind { fields: &[], ..new };

        let abilities = needs(&new, KnownFields::Names(&|name| name == "zone"));
        let needs = Needs { abilities, ..Needs::default() };
        let lack_of_agent_with = |kinds: &[&Kind]| {
            let named_abilities = named_abilities(kinds);
            let abilities = Ability::OWN.into();
            let stored = FactsRecord { abilities, named_abilities, ..Default::default() }.encode();
            needs.lack(FactsRecord::decode(&stored).as_ref()).map(|lack| lack.to_string())
        };
        assert_eq!(lack_of_agent_with(&[]).unwrap(), "does not know `firewall`");
        assert_eq!(lack_of_agent_with(&[&without_field]).unwrap(), "does not know `firewall.zone`");
        assert_eq!(lack_of_agent_with(&[&new]), None);
    }

    #[test]
    fn compression_concerns_only_the_host_that_unpacks() {
        let archive = find("archive").unwrap();
        let fields = Fields::from([("source", Value::Str("/a.tar.zst".to_owned()))]);
        assert_eq!(needs(archive, KnownFields::Read(&fields)), [Ability::Tasks].into());
        let on_host = needs(archive, KnownFields::Used(&fields));
        assert_eq!(on_host, [Ability::Tasks, Ability::Health].into());
    }
}
