//! Remembers the declarations that have given somebody an access, and have left the graph.
//!
//! A rollback returns to a site that still has them. Without this record, the host could not tell
//! such a return from the repair of a key that somebody has deleted by hand.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::graph::Graph;
use quorate_kinds::kind::{self, Passage, Vertex};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{self, Deploy, Owner};
use quorate_kinds::risk::Trigger;

const VERSION: u32 = 1;
/// How many withdrawn declarations a host remembers. Exports can come and go for months.
const WITHDRAWN_MAX: usize = 10_000;

/// The content of `undo/grants.json`. Each declaration is known only by its digest.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Grants {
    v: u32,
    /// The declarations of the running graph, by resource.
    declared: BTreeMap<String, String>,
    withdrawn: BTreeMap<String, Withdrawal>,
}

/// When a declaration has left.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Withdrawal {
    /// The deploy that the host has run then.
    deploy: Deploy,
    /// The number of the newest deploy that had been rolled back by then, or 0.
    rolled_back: u64,
}

/// The rollback that has brought a declaration back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GrantReturn {
    pub(super) trigger: Trigger,
    /// Whether the operator has confirmed that for this resource.
    pub(super) is_confirmed: bool,
}

impl Default for Grants {
    fn default() -> Grants {
        Grants { v: VERSION, declared: BTreeMap::new(), withdrawn: BTreeMap::new() }
    }
}

/// The digest of a resource that may give an access.
fn digest_of_grant(vertex: &Vertex) -> Option<String> {
    let Vertex { id, fields, .. } = vertex;
    kind::find_undo(id.kind())?.may_restore(id, fields, Passage::Returns)?;

    let names = Vec::from_iter(fields.keys());
    let declaration = serde_json::json!([id.to_string(), ledger::stored(fields, &names)]);
    Some(format!("{:.16}", ledger::digest(declaration.to_string())))
}

impl Withdrawal {
    /// The deploy whose rollback has come after this withdrawal, and has not been deployed over.
    fn taken_back<'a>(&'a self, history: &'a History) -> Option<&'a Deploy> {
        let running = history.running.as_ref().map_or(0, |running| running.id);
        if self.deploy.id > running && history.is_rolled_back(Some(&self.deploy)) {
            return Some(&self.deploy);
        }
        // A deploy for another host can withdraw an export, and its rollback publishes it again.
        history.rolled_back.last().filter(|newest| newest.id > running.max(self.rolled_back))
    }
}

impl Grants {
    /// `None` if the text is damaged, or from a later version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Grants> {
        serde_json::from_slice(bytes).ok().filter(|grants: &Grants| grants.v == VERSION)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are text")
    }

    /// Notes that the host runs `new` in the place of `old`. Returns whether that changes anything.
    pub(super) fn take_graph(&mut self, old: &Graph, new: &Graph, history: &History) -> bool {
        let has_left =
            |resource: &String, _: &mut String| !new.vertices.contains_key(&Owner::parse(resource));
        let left = self.declared.extract_if(.., has_left);
        let mut ended = Vec::from_iter(left.map(|(_, digest)| digest));
        let mut has_changed = !ended.is_empty();

        for id in new.differing_from(old) {
            let now = digest_of_grant(&new.vertices[id]);
            let before = match &now {
                Some(digest) => self.declared.insert(id.to_string(), digest.clone()),
                None if self.declared.is_empty() => None,
                None => self.declared.remove(&id.to_string()),
            };
            if before != now {
                ended.extend(before);
                has_changed = true;
            }
        }

        if let Some(deploy) = &history.running {
            let rolled_back = history.rolled_back.last().map_or(0, |newest| newest.id);
            for digest in ended {
                // A declaration whose return is held has never been in force again.
                let withdrawal = Withdrawal { deploy: deploy.clone(), rolled_back };
                self.withdrawn.entry(digest).or_insert(withdrawal);
            }
        }
        self.forget_outdated(history) || has_changed
    }

    /// Drops the withdrawals that no rollback can take back any more.
    fn forget_outdated(&mut self, history: &History) -> bool {
        let count = self.withdrawn.len();
        for digest in self.declared.values() {
            // The declaration is back without a rollback, so somebody has written it again.
            if self.withdrawn.get(digest).is_some_and(|own| own.taken_back(history).is_none()) {
                self.withdrawn.remove(digest);
            }
        }
        self.withdrawn.retain(|_, withdrawal| history.may_roll_back(Some(&withdrawal.deploy)));
        while self.withdrawn.len() > WITHDRAWN_MAX {
            self.withdrawn.pop_first();
        }
        self.withdrawn.len() != count
    }

    /// Says which rollback has brought back the declaration of a resource, if any has.
    pub(super) fn return_of(&self, vertex: &Vertex, history: &History) -> Option<GrantReturn> {
        if self.withdrawn.is_empty() {
            return None;
        }
        let resource = vertex.id.to_string();
        let deploy = self.withdrawn.get(self.declared.get(&resource)?)?.taken_back(history)?;
        Some(GrantReturn {
            trigger: history.trigger(Some(deploy), &resource),
            is_confirmed: history.has_confirmed_rollback(deploy, &resource),
        })
    }

    /// Notes that a declaration is in force, so that a later change of its object is only drift.
    pub(super) fn note_granted(&mut self, vertex: &Vertex) {
        if let Some(digest) = self.declared.get(&vertex.id.to_string()) {
            self.withdrawn.remove(digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::ident::ResourceId;
    use quorate_base::spec::{Fields, Value};
    use quorate_kinds::builtin::noop;
    use quorate_kinds::ledger::history::{Notice, fingerprint_by_name};

    fn bob() -> ResourceId {
        ResourceId::new("user", "bob")
    }

    fn graph(state: &str) -> Graph {
        let mut graph = Graph::default();
        let fields = Fields::from([("state", Value::Str(state.to_owned()))]);
        graph.add(bob(), fields, noop::idle(&bob()));
        graph
    }

    fn running(id: u64) -> History {
        History { running: Some(Deploy::new(id, "")), ..History::default() }
    }

    /// The host is back on deploy 1, because a step of deploy 2 has failed.
    fn after_failed_step() -> History {
        let failed = [Deploy::new(2, "")];
        History { rolled_back: failed.clone().into(), failed: failed.into(), ..running(1) }
    }

    /// Deploy 1 has declared bob, and deploy 2 has removed him.
    fn revoked() -> Grants {
        let mut grants = Grants::default();
        grants.take_graph(&Graph::default(), &graph("exists"), &running(1));
        grants.take_graph(&graph("exists"), &graph("absent"), &running(2));
        grants
    }

    fn return_of_bob(mut grants: Grants, history: &History) -> Option<GrantReturn> {
        let earlier = graph("exists");
        grants.take_graph(&Graph::default(), &earlier, history);
        grants.return_of(&earlier.vertices[&bob()], history)
    }

    #[test]
    fn revoked_user_returns_by_a_rollback_but_not_by_a_deploy() {
        let expected = GrantReturn { trigger: Trigger::FailedStep, is_confirmed: false };
        assert_eq!(return_of_bob(revoked(), &after_failed_step()), Some(expected));

        let later = History { running: Some(Deploy::new(3, "")), ..after_failed_step() };
        assert_eq!(return_of_bob(revoked(), &later), None);
    }

    #[test]
    fn host_that_has_revoked_nothing_sees_no_return() {
        assert_eq!(return_of_bob(Grants::default(), &after_failed_step()), None);
    }

    #[test]
    fn confirmation_of_an_earlier_rollback_does_not_count() {
        for (follows, expected) in [(2..=2, true), (1..=1, false), (0..=2, false)] {
            let confirmed = [fingerprint_by_name("user[bob]")].into();
            let notices = Some(vec![Notice { follows, confirmed }]);
            let history = History { notices, ..after_failed_step() };
            assert_eq!(return_of_bob(revoked(), &history).unwrap().is_confirmed, expected);
        }
    }

    #[test]
    fn stored_sample_of_version_1_opens() {
        let sample = include_bytes!("../../../../tests/compat/grants-1.json");
        let grants = Grants::decode(sample).unwrap();
        assert_eq!(grants, revoked());
        assert!(return_of_bob(grants, &after_failed_step()).is_some());
    }
}
