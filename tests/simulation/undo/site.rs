//! The objects of the simulated host, and the editions of the site that declare them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use dice::Dice;
use quorate::graph::{Edge, EdgeOrigin, Graph, compile};
use quorate::ident::ResourceId;
use quorate_base::spec::{UndoPolicy, UndoTerms, UndoWhen};
use quorate_engine::undo::{InSource, LIMIT, Owners, SiteQueries};
use quorate_kinds::kind::Vertex;
use quorate_kinds::ledger::Basis;

use super::kinds::{self, State};

/// A file, the data that a command creates, or one of the objects below.
pub(super) type Object = usize;

/// The lockout guard holds the undo of this file unless the host has [`SPARE_KEY`].
pub(super) const KEY: Object = 0;
pub(super) const SPARE_KEY: Object = 1;
/// This file is declared only while a fact holds. The commands run after it.
const BY_FACT: Object = 2;
pub(super) const COMMANDS: Range<Object> = 3..5;
/// This command is declared only while the host has a label.
const BY_LABEL: Object = 4;
pub(super) const PACKAGE: Object = 5;
pub(super) const SERVICE: Object = 6;
pub(super) const LOGIN_KEY: Object = 7;
/// Whether a user is in the group `sudo`. Two parts decide that, and a variant claims one or both.
pub(super) const MEMBERSHIP: Object = 8;
/// Files that come and go together.
const MANY: Range<Object> = 9..10 + LIMIT;
pub(super) const OBJECTS: Range<Object> = 0..MANY.end;
/// How many variants a resource has. They ask for different states.
const VARIANTS: usize = 3;
const PUBLIC_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g";
/// The role of all resources.
const ROLE: &str = "role:app";

/// Each object in each variant, under two names.
static RESOURCES: LazyLock<Vec<[[Arc<Vertex>; 2]; VARIANTS]>> = LazyLock::new(|| {
    let named = |object, variant| ["a", "b"].map(|name| resource(object, variant, name));
    OBJECTS.map(|object| std::array::from_fn(|variant| named(object, variant))).collect()
});

fn resource(object: Object, variant: usize, name: &str) -> Arc<Vertex> {
    let value = variant + 1;
    let (kind, fields) = match object {
        KEY | SPARE_KEY => ("file", format!("path: /authorized_keys{object}, content: v{value}")),
        _ if COMMANDS.contains(&object) => {
            ("exec", format!("cmd: make {object}, undocmd: drop {object}"))
        }
        PACKAGE => ("pkg", format!("state: 1.{value}-1")),
        SERVICE => ("svc", format!("state: {}", ["stopped", "running", "running"][variant])),
        LOGIN_KEY => ("ssh:authorized_key", format!("user: ann, content: {PUBLIC_KEY}")),
        MEMBERSHIP => {
            let groups = ["[], membership: inclusive", "[sudo], membership: inclusive", "[sudo]"];
            ("user", format!("groups: {}", groups[variant]))
        }
        _ => ("file", format!("path: /{object}, content: v{value}")),
    };

    // The name of these resources is that of their object.
    let name = if [PACKAGE, SERVICE, MEMBERSHIP].contains(&object) { "a" } else { name };
    let text = format!("graph: g\nresources: {{'{kind}': [{{name: {name}{object}, {fields}}}]}}");
    let (program, findings) = quorate::yaml::parse(&text);
    let program = program.unwrap_or_else(|| panic!("{text}: {findings:?}"));
    let graph = compile(&program, &[]).expect("no cycle").graph;
    graph.vertices.into_values().next().expect("one resource")
}

pub(super) fn object_of(id: &ResourceId) -> Object {
    id.name()[1..].parse().expect("a name ends in the number of its object")
}

/// The label and the fact of the host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traits {
    pub(super) has_label: bool,
    pub(super) has_fact: bool,
}

impl Traits {
    pub(super) fn labels(self) -> BTreeMap<String, String> {
        BTreeMap::from_iter(self.has_label.then(|| ("db".to_owned(), "yes".to_owned())))
    }

    pub(super) fn facts(self) -> serde_json::Value {
        serde_json::json!({ "arch": if self.has_fact { "old" } else { "new" } })
    }

    fn of(basis: &Basis) -> Traits {
        Traits { has_label: !basis.labels.is_empty(), has_fact: basis.facts["arch"] == "old" }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Edition {
    objects: BTreeSet<Object>,
    pub(super) graph: &'static str,
    /// Which of their two names the resources have.
    naming: usize,
    variant: usize,
    has_empty_role: bool,
    pub(super) forgets: Option<Object>,
    pub(super) when: UndoWhen,
}

impl Edition {
    pub(super) fn random(dice: &mut Dice) -> Edition {
        let mut objects: BTreeSet<_> = (0..MANY.start).filter(|_| dice.one_in(2)).collect();
        if dice.one_in(25) {
            objects.extend(MANY);
        }
        Edition {
            objects,
            graph: if dice.one_in(20) { "other" } else { "g" },
            naming: dice.index(2),
            variant: dice.index(VARIANTS),
            has_empty_role: dice.one_in(20),
            forgets: dice.one_in(10).then(|| dice.index(MANY.start)),
            when: if dice.one_in(8) { UndoWhen::RolledBack } else { UndoWhen::Gone },
        }
    }

    pub(super) fn declared(&self, traits: Traits) -> BTreeSet<Object> {
        let is_selected = |object: &Object| match *object {
            _ if self.has_empty_role => false,
            BY_LABEL => traits.has_label,
            BY_FACT => traits.has_fact,
            _ => true,
        };
        self.objects.iter().copied().filter(is_selected).collect()
    }

    pub(super) fn resource(&self, object: Object) -> &'static Arc<Vertex> {
        &RESOURCES[object][self.variant][self.naming]
    }

    pub(super) fn wanted(&self, object: Object) -> State {
        kinds::wanted(object, self.variant)
    }

    pub(super) fn owners(&self, objects: &BTreeSet<Object>) -> Arc<Owners> {
        let mut graph = Graph { name: self.graph.to_owned(), ..Graph::default() };
        let mut policy = UndoPolicy::default();
        policy.empty_roles.extend(self.has_empty_role.then(|| ROLE.to_owned()));
        policy.forget.extend(self.forgets.map(|object| self.resource(object).id.to_string()));

        let terms = UndoTerms { when: self.when, roles: [ROLE.to_owned()].into() };
        for object in objects {
            let vertex = self.resource(*object);
            graph.vertices.insert(vertex.id.clone(), vertex.clone());
            policy.resources.insert(vertex.id.clone(), terms.clone());
            if COMMANDS.contains(object) && objects.contains(&BY_FACT) {
                let edge = Edge { notify: false, origin: EdgeOrigin::Declared, name: None };
                graph.edges.insert((self.resource(BY_FACT).id.clone(), vertex.id.clone()), edge);
            }
        }
        Arc::new(Owners::new(Arc::new(graph), Arc::new(policy), BTreeSet::new()))
    }
}

impl SiteQueries for Edition {
    fn deselected(&self, last: &Basis, now: &Basis) -> Option<BTreeSet<String>> {
        let left = &self.declared(Traits::of(last)) - &self.declared(Traits::of(now));
        Some(left.into_iter().map(|object| self.resource(object).id.to_string()).collect())
    }

    fn in_source(&self, _: &Path, _: &Path) -> InSource {
        InSource::Unknown
    }
}
