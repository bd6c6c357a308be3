//! What must hold for the undos of a host:
//!
//! 1. Nothing that is still claimed is undone.
//! 2. No `undocmd` runs without the consent that it needs.
//! 3. Every departed resource ends undone, kept or visibly held.
//! 4. With equal inputs, the preview and the outcome agree.
//! 5. No state from before quorate returns unannounced.
//! 6. Several rollbacks in a row end in the same state as one rollback to that deploy.
//! 7. A plan that takes a short way has the result of the whole plan.

use std::collections::BTreeSet;

use quorate_engine::undo::{Effect, Plan, holds};
use quorate_kinds::ledger::{Basis, Entries, Entry, Fate, Revision};

use super::host::Host;
use super::kinds::{ORIGINAL, State};
use super::site::{COMMANDS, LOGIN_KEY, MEMBERSHIP, OBJECTS, Object, object_of};
use quorate_kinds::kind;

/// Where the entry of a command comes from.
#[derive(Clone, Copy)]
pub(super) struct Provenance {
    /// The last deploy that has declared it on this host.
    declared_by: u64,
    /// Whether its undo has been allowed since that declaration.
    is_allowed: bool,
}

/// Checks the seventh promise for a plan that has skipped the plain entries.
pub(super) fn check_same_plan(short: &Revision, whole: &Plan, seed: u64) {
    let Revision { changed, ended, basis } = &whole.revision;
    assert_eq!(
        (&short.changed, &short.ended, &short.basis),
        (changed, ended, basis),
        "QUORATE_SEED={seed}: the short plan is wrong"
    );
}

/// Checks the seventh promise for a ledger that stays unread.
pub(super) fn check_settled(whole: &Plan, entries: &Entries, basis: Option<&Basis>, seed: u64) {
    let Plan { revision, is_undecided, held, .. } = whole;
    let has_work = *is_undecided || !held.is_empty() || entries.values().any(Entry::is_waiting);
    let has_changes = !revision.changed.is_empty()
        || !revision.ended.is_empty()
        || revision.basis.as_ref().is_some_and(|new| Some(new) != basis);
    assert!(!has_work && !has_changes, "QUORATE_SEED={seed}: the ledger is not settled");
}

impl Host {
    #[track_caller]
    pub(super) fn demand(&self, holds: bool, object: Object, violation: &str) {
        assert!(holds, "QUORATE_SEED={}: object {object} {violation}", self.seed);
    }

    pub(super) fn update_provenance(&mut self) {
        for entry in self.ledger.entries.values().filter(|entry| entry.kind == "exec") {
            let id = entry.owner.id();
            let old = self.ledger.provenance.get(&entry.n).copied();
            if entry.fate == Fate::Managed && self.process.owners.graph.vertices.contains_key(&id) {
                let new = Provenance { declared_by: self.deploy.id, is_allowed: false };
                self.ledger.provenance.insert(entry.n, new);
            } else if let Some(old) =
                old.filter(|old| entry.is_due() && self.has_consent(object_of(&id), old))
            {
                self.ledger.provenance.insert(entry.n, Provenance { is_allowed: true, ..old });
            }
        }
    }

    pub(super) fn note_confirmation(&mut self, shown: &[u64]) {
        // `quorate undo` shows what each undo would do.
        let entries = shown.iter().map(|n| self.ledger.entries[n].clone());
        self.announced.extend(self.forecast(entries.collect()));
        for n in shown.iter().filter(|n| self.ledger.entries[*n].is_waiting()) {
            self.ledger.provenance.entry(*n).and_modify(|it| it.is_allowed = true);
        }
    }

    /// Whether a user has confirmed the command since its last declaration.
    fn has_consent(&self, command: Object, of: &Provenance) -> bool {
        self.known.iter().any(|deploy| {
            let showing = match &deploy.rollback {
                Some(rollback) if rollback.is_automatic => return false,
                Some(rollback) if rollback.highest >= of.declared_by => &rollback.showing,
                None if deploy.id > of.declared_by => &deploy.showing,
                _ => return false,
            };
            showing.commands.contains(&command) && showing.is_confirmed
        })
    }

    fn is_claimed(&self, entry: &Entry) -> bool {
        let object = object_of(&entry.owner.id());
        let resource = self.deploy.edition.resource(object);
        let undo = kind::find_undo(&entry.kind).expect("it has an undo");
        self.deploy.edition.declared(self.traits).contains(&object)
            && undo.claims(&resource.id, &resource.fields).contains(&entry.claim)
    }

    /// Checks the first two promises, just before an undo.
    pub(super) fn check_undo(&self, entry: &Entry) {
        let object = object_of(&entry.owner.id());
        self.demand(!self.is_claimed(entry), object, "is undone although the site declares it");

        let faults = self.faults;
        let is_uncertain = faults.is_paused
            || faults.undeclared.is_some()
            || (faults.lacks_exports && !entry.is_rollback());
        self.demand(!is_uncertain, object, "is undone although it may be claimed");

        let file = self.outdated_file.as_ref().unwrap_or(&self.ledger);
        self.demand(file.entries[&entry.n].is_due(), object, "is undone before that is saved");
        if COMMANDS.contains(&object) {
            self.demand(
                self.ledger.provenance[&entry.n].is_allowed,
                object,
                "is dropped without consent",
            );
        }
    }

    /// Checks the third promise, on a host that is at rest and has no faults.
    pub(super) fn check_departed(&self) {
        let declared = self.deploy.edition.declared(self.traits);
        let mut explained = &declared | &self.kept;
        for entry in self.ledger.entries.values() {
            let object = object_of(&entry.owner.id());
            let is_final = match entry.fate {
                Fate::Managed => self.is_claimed(entry),
                Fate::Left => entry.deploy.iter().all(|it| !self.history.rolled_back.contains(it)),
                Fate::Held(_) => {
                    explained.insert(object);
                    !self.is_claimed(entry)
                }
                Fate::Due(_) | Fate::Done { .. } => false,
            };
            self.demand(is_final, object, &format!("stays {:?}", entry.fate));
        }

        for object in OBJECTS.filter(|object| self.objects[*object] != self.past[*object]) {
            // Removing a resource never gives an access back.
            let is_revoked =
                [LOGIN_KEY, MEMBERSHIP].contains(&object) && self.objects[object].is_none();
            let is_explained = is_revoked || explained.contains(&object);
            self.demand(is_explained, object, "is left behind without a word");
        }
        for object in declared {
            let is_as_declared = self.objects[object] == self.deploy.edition.wanted(object);
            self.demand(is_as_declared, object, "is not as declared");
        }
        let undoer = &self.process.undoer;
        assert_eq!(
            (undoer.held(), undoer.has_steps(), undoer.is_undecided()),
            (holds(self.ledger.entries.values()).len(), false, false),
            "QUORATE_SEED={}: the status is wrong",
            self.seed
        );
    }

    /// Checks the fourth promise, if these effects follow a dry run.
    pub(super) fn check_preview(&mut self, effects: &[Effect]) {
        let Some(preview) = self.preview.take() else { return };
        let Some(Effect::Save(outcome)) = effects.last() else { panic!("a plan ends in a save") };
        let undos = |revision: &Revision| {
            let waiting = revision.changed.iter().filter(|entry| entry.is_waiting());
            (Vec::from_iter(waiting.map(|entry| (entry.n, entry.fate))), revision.ended.clone())
        };
        assert_eq!(undos(&preview), undos(outcome), "QUORATE_SEED={}: wrong preview", self.seed);
    }

    /// Checks the fifth promise, just before an undo gives its object the state `next`.
    pub(super) fn check_return(&self, entry: &Entry, next: State) {
        let object = object_of(&entry.owner.id());
        if next != ORIGINAL || self.past[object] != ORIGINAL {
            return;
        }

        // Whoever rolls back the deploy that has replaced a state asks for that state.
        let replacer = self.known.iter().find(|it| Some(&it.id) == self.replaced_by.get(&object));
        let is_taken_back =
            entry.is_rollback() && replacer.is_none_or(|deploy| deploy.rollback.is_some());
        let is_expected = is_taken_back || self.announced.contains(&object);
        self.demand(is_expected, object, "gets its past back unannounced");
    }

    /// Checks the sixth promise against a twin that has had the same deploys.
    pub(super) fn check_same_state(&self, twin: &Host, forgotten: &BTreeSet<Object>) {
        // `forget` leaves an object as it is, also when a rollback passes that deploy.
        for object in OBJECTS.filter(|object| !forgotten.contains(object)) {
            let [own, other] = [self, twin].map(|host| host.objects[object]);
            let violation = format!("is {own:?} after one rollback, but {other:?} after several");
            self.demand(own == other, object, &violation);
        }
    }
}
