//! Carries out the effects of the `Undoer`, and runs its graphs in any order that the edges allow.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::sync::Arc;

use dice::Dice;
use quorate::graph::Graph;
use quorate::ident::ResourceId;
use quorate_base::spec::{UndoWhen, Value};
use quorate_engine::undo::{
    Conditions, Effect, Event, Inputs, Owners, Plan, RunResults, Supply, Undoer,
};
use quorate_kinds::kind::{self, ObjectOrigin, Vertex};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{
    Basis, Entries, Entry, Fate, Hold, Ledger, Owner, Part, Revision, Settlement, UndoVerdict, View,
};
use quorate_kinds::names::UNDO;
use serde_json::json;

use super::kinds::{self, ORIGINAL, State};
use super::operator::StoredDeploy;
use super::promise::{Provenance, check_same_plan, check_settled};
use super::site::{COMMANDS, KEY, OBJECTS, Object, PACKAGE, SPARE_KEY, Traits, object_of};

/// A host that needs more runs than this after one change does not come to rest.
const RUNS_MAX: usize = 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Faults {
    pub(super) is_paused: bool,
    pub(super) lacks_exports: bool,
    /// The declaration of this object fails, so that the graph lacks it.
    pub(super) undeclared: Option<Object>,
    /// Each change of this object fails, and so does its undo.
    failing: Option<Object>,
    is_disk_full: bool,
}

impl Faults {
    pub(super) fn random(dice: &mut Dice) -> Faults {
        Faults {
            is_paused: dice.one_in(10),
            lacks_exports: dice.one_in(7),
            undeclared: dice.one_in(7).then(|| dice.index(COMMANDS.end)),
            failing: dice.one_in(2).then(|| dice.index(COMMANDS.end)),
            is_disk_full: dice.one_in(7),
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct SimulatedLedger {
    pub(super) entries: Entries,
    pub(super) basis: Option<Basis>,
    /// What the promise knows about each entry. The `Undoer` does not see this.
    pub(super) provenance: BTreeMap<u64, Provenance>,
    change_count: u64,
    /// What a stopping agent has noted, until the next write.
    settlement: Option<Settlement>,
}

impl SimulatedLedger {
    fn view<'a>(&'a self, handle: &'a Arc<Ledger>) -> View<'a> {
        static NO_RETURNS: BTreeMap<String, u32> = BTreeMap::new();
        View {
            entries: &self.entries,
            basis: self.basis.as_ref(),
            change_count: self.change_count,
            returns: &NO_RETURNS,
            for_steps: handle,
        }
    }
}

/// All that a crash loses, besides the unsaved part of the ledger.
#[derive(Default)]
pub(super) struct Process {
    pub(super) undoer: Undoer,
    pub(super) owners: Arc<Owners>,
    graph: Arc<Graph>,
    /// Whether the last run of each resource has succeeded.
    results: BTreeMap<ResourceId, bool>,
    /// Whether anything has happened since the last [`Event::Idle`].
    needs_review: bool,
    /// The settlement of the ledger, until something needs all entries.
    unread: Option<Settlement>,
}

struct Crash;

pub(super) struct Host {
    pub(super) seed: u64,
    dice: Dice,
    is_traced: bool,
    pub(super) may_crash: bool,
    pub(super) faults: Faults,
    pub(super) traits: Traits,
    pub(super) deploy: StoredDeploy,
    /// The store as the host has last read it.
    pub(super) known: Vec<StoredDeploy>,
    pub(super) history: Arc<History>,
    pub(super) process: Process,
    pub(super) ledger: SimulatedLedger,
    /// The ledger on the disk, while that differs from the one in memory.
    pub(super) outdated_file: Option<SimulatedLedger>,
    /// Steps need a handle, but the simulation runs them itself.
    handle: Arc<Ledger>,
    /// The state of each object before the first deploy.
    pub(super) past: Vec<State>,
    pub(super) objects: Vec<State>,
    /// The last deploy that has replaced the past state of each object.
    pub(super) replaced_by: BTreeMap<Object, u64>,
    /// The objects whose past may return, because the operator has been told, or has not asked.
    pub(super) announced: BTreeSet<Object>,
    /// The objects that may stay, because the site or an operator has said so.
    pub(super) kept: BTreeSet<Object>,
    /// What a dry run has predicted for the next plan.
    pub(super) preview: Option<Revision>,
    pub(super) holds: BTreeSet<String>,
}

impl Host {
    pub(super) fn new(seed: u64, deploy: StoredDeploy, is_traced: bool) -> Host {
        let mut dice = Dice::new(seed);
        let mut past = Vec::new();
        for object in OBJECTS {
            let is_there = !COMMANDS.contains(&object) && dice.one_in(2);
            past.push(ORIGINAL.filter(|_| is_there));
        }

        Host {
            seed,
            dice,
            is_traced,
            may_crash: true,
            faults: Faults::default(),
            traits: Traits { has_label: true, has_fact: true },
            deploy,
            known: Vec::new(),
            history: Arc::default(),
            process: Process::default(),
            ledger: SimulatedLedger::default(),
            outdated_file: None,
            handle: Arc::new(Ledger::empty("/nonexistent".as_ref())),
            objects: past.clone(),
            past,
            replaced_by: BTreeMap::new(),
            announced: BTreeSet::new(),
            kept: BTreeSet::new(),
            preview: None,
            holds: BTreeSet::new(),
        }
    }

    fn trace(&self, text: Arguments<'_>) {
        if self.is_traced {
            println!("{text}");
        }
    }

    pub(super) fn inputs(&self) -> Inputs {
        let conditions = Conditions {
            supply: Supply::Deploys,
            site: self.deploy.digest().into(),
            history: self.history.clone(),
            labels: self.traits.labels(),
            facts: Arc::new(self.traits.facts().as_object().cloned().unwrap_or_default()),
            lacks_declarations: self.faults.undeclared.is_some(),
            is_paused: self.faults.is_paused,
            is_graph_outdated: self.faults.lacks_exports,
            ..Conditions::default()
        };
        Inputs { owners: self.process.owners.clone(), conditions }
    }

    pub(super) fn load_graph(&mut self) {
        self.trace(format_args!("loads {:?} with {:?}", self.deploy, self.traits));
        let edition = &self.deploy.edition;
        let mut objects = edition.declared(self.traits);
        objects.retain(|object| self.faults.undeclared != Some(*object));
        self.announced.retain(|object| !objects.contains(object));
        self.kept.extend(edition.forgets);
        if edition.when != UndoWhen::Gone {
            self.kept.extend(&objects);
        }

        self.process.owners = edition.owners(&objects);
        self.feed(Event::Graph { inputs: self.inputs(), running: Vec::new() });
    }

    /// Also does what `quorate retry` does.
    pub(super) fn set_faults(&mut self, faults: Faults) {
        self.trace(format_args!("has {faults:?}"));
        self.process.results.retain(|_, has_succeeded| *has_succeeded);
        let old = std::mem::replace(&mut self.faults, faults);
        if old.undeclared != faults.undeclared {
            return self.load_graph();
        }

        if old.is_disk_full {
            self.process.undoer.plan_again();
        }
        let inputs = self.inputs();
        if self.process.undoer.needs_plan(&inputs.conditions) {
            self.feed(Event::Changed(inputs));
        }
    }

    /// Lets an operator decide about some of the entries. They need not all be waiting.
    pub(super) fn decide(&mut self, decision: fn(Vec<u64>) -> Event) {
        let numbers = self.ledger.entries.keys().copied();
        let event = decision(numbers.filter(|_| !self.dice.one_in(4)).collect());
        if let Event::Apply(shown) = &event {
            self.note_confirmation(shown);
        }
        self.feed(event);
    }

    pub(super) fn apply_held_undos(&mut self) {
        while self.process.undoer.held() > 0 {
            let shown = Vec::from_iter(self.ledger.entries.keys().copied());
            self.note_confirmation(&shown);
            self.feed(Event::Apply(shown));
            self.work(usize::MAX);
        }
    }

    /// The objects whose past a dry run of these entries announces.
    pub(super) fn forecast(&self, mut entries: Vec<Entry>) -> BTreeSet<Object> {
        entries.retain(Entry::is_waiting);
        let mut returning = BTreeSet::new();
        for mut entry in entries {
            if matches!(entry.fate, Fate::Held(_)) {
                entry = entry.confirmed();
            }
            let object = object_of(&entry.owner.id());
            let (effect, _) = kinds::undo(&entry, self.objects[object]);
            let origin = match self.open_entry(&entry.claim.object, &Part::Existence) {
                Some(existence) if existence.before == false => ObjectOrigin::CreatedAndLeaves,
                _ => ObjectOrigin::Found,
            };
            let is_harmful = matches!(effect, kind::UndoEffect::Harmful(..));
            if is_harmful || kind::returning(&entry, &effect, || origin).is_some() {
                returning.insert(object);
            }
        }
        returning
    }

    pub(super) fn restart(&mut self) {
        if self.process.undoer.has_steps() {
            self.feed(Event::Stopping(self.run_results()));
        }
        if self.process.unread.is_none() && self.outdated_file.is_none() {
            let view = self.ledger.view(&self.handle);
            let settlement = self.process.undoer.settlement(view, &self.deploy.edition);
            self.ledger.settlement = settlement.or(self.ledger.settlement.take());
        }
        self.start();
    }

    fn start(&mut self) {
        self.trace(format_args!("starts"));
        self.process = Process::default();
        if let Some(file) = self.outdated_file.take() {
            self.ledger = file;
        }
        self.process.unread.clone_from(&self.ledger.settlement);
        self.load_graph();
    }

    fn risk_crash(&mut self) -> Result<(), Crash> {
        if self.may_crash && self.dice.one_in(50) { Err(Crash) } else { Ok(()) }
    }

    fn feed(&mut self, event: Event) {
        if self.carry_out(event).is_err() {
            self.start();
        }
    }

    fn whole_plan(&self) -> Plan {
        let SimulatedLedger { entries, basis, .. } = &self.ledger;
        Undoer::preview(entries, basis.as_ref(), &self.inputs(), &self.deploy.edition)
    }

    fn carry_out(&mut self, event: Event) -> Result<(), Crash> {
        let whole = self.whole_plan();
        let Process { undoer, unread, .. } = &mut self.process;
        let effects = match unread.as_ref().and_then(|it| undoer.step_unread(it, &event)) {
            Some(effects) => {
                check_settled(&whole, &self.ledger.entries, self.ledger.basis.as_ref(), self.seed);
                effects
            }
            None => {
                *unread = None;
                let plans =
                    matches!(event, Event::Graph { .. } | Event::Changed(_) | Event::Saved(_));
                let view = self.ledger.view(&self.handle);
                let mut effects = undoer.step(view, &self.deploy.edition, event);
                // The operator has seen the dry run of each deploy that has reached the host.
                if let [Effect::Examine(_)] = effects[..] {
                    let no_surprise = Event::Examined(BTreeMap::new());
                    effects = undoer.step(view, &self.deploy.edition, no_surprise);
                }
                if plans && let Some(Effect::Save(revision)) = effects.last() {
                    check_same_plan(revision, &whole, self.seed);
                }
                effects
            }
        };
        self.check_preview(&effects);

        for effect in effects {
            self.risk_crash()?;
            match effect {
                Effect::Save(revision) => {
                    let result = self.save(revision);
                    self.carry_out(Event::Saved(result))?;
                }
                Effect::Run(Some(arrangement)) => self.run_graph(Arc::new(arrangement.graph)),
                Effect::Run(None) => self.run_graph(self.process.owners.graph.clone()),
                Effect::Record(ids) | Effect::Retry(ids) => {
                    self.process.results.retain(|id, _| !ids.contains(id));
                }
                Effect::Report(report) if report.verdict == UndoVerdict::Kept => {
                    self.kept.insert(object_of(&Owner::parse(&report.resource)));
                }
                Effect::Report(_) | Effect::Examine(_) => {}
            }
        }
        Ok(())
    }

    fn save(&mut self, Revision { changed, ended, basis }: Revision) -> Result<(), String> {
        if !self.faults.is_disk_full {
            self.outdated_file = None;
        } else if self.outdated_file.is_none() {
            self.outdated_file = Some(self.ledger.clone());
        }

        self.process.unread = None;
        let has_new_basis = basis.is_some() && basis != self.ledger.basis;
        if has_new_basis || !changed.is_empty() || !ended.is_empty() {
            self.ledger.settlement = None;
        }
        self.ledger.change_count += (changed.len() + ended.len()) as u64;
        for entry in changed {
            self.trace(format_args!(
                "  {} {} {:?}, once {}, of {:?}: {:?}",
                entry.n,
                entry.owner.resource,
                entry.claim.aspect,
                entry.before,
                entry.deploy,
                entry.fate
            ));
            if let Fate::Held(hold) = entry.fate {
                self.holds.insert(format!("{hold:?}"));
            }
            self.ledger.entries.insert(entry.n, entry);
        }
        for n in ended {
            self.trace(format_args!("  {n} ends"));
            self.ledger.entries.remove(&n);
        }
        self.ledger.basis = basis.or(self.ledger.basis.take());
        self.update_provenance();

        if self.faults.is_disk_full { Err("the disk is full".to_owned()) } else { Ok(()) }
    }

    fn save_entry(&mut self, entry: Entry) -> bool {
        self.save(Revision { changed: vec![entry], ..Revision::default() }).is_ok()
    }

    fn run_graph(&mut self, new: Arc<Graph>) {
        let Process { graph, results, needs_review, .. } = &mut self.process;
        results.retain(|id, _| graph.vertices.get(id) == new.vertices.get(id));
        *needs_review |= *graph != new;
        *graph = new;
    }

    fn run_results(&self) -> RunResults {
        let mut all = RunResults::default();
        for id in self.process.graph.vertices.keys() {
            match self.process.results.get(id) {
                None => all.blocked.insert(id.clone()),
                Some(false) => all.failed.insert(id.clone()),
                Some(true) if id.kind() == UNDO => all.finished.insert(id.clone()),
                Some(true) => continue,
            };
        }
        all
    }

    fn next_run(&mut self) -> Option<Arc<Vertex>> {
        let Process { graph, results, .. } = &self.process;
        let is_ready = |vertex: &&Arc<Vertex>| {
            let mut edges = graph.edges.keys().filter(|(_, to)| *to == vertex.id);
            !results.contains_key(&vertex.id)
                && edges.all(|(from, _)| results.get(from) == Some(&true))
        };
        let ready = Vec::from_iter(graph.vertices.values().filter(is_ready));
        self.dice.pick(&ready).copied().cloned()
    }

    /// Makes at most this many runs.
    pub(super) fn work(&mut self, runs: usize) {
        for count in 0..runs {
            assert!(count < RUNS_MAX, "QUORATE_SEED={}: the host does not come to rest", self.seed);
            if let Some(vertex) = self.next_run() {
                self.run(&vertex);
            } else if self.faults.is_paused {
                return;
            } else if std::mem::take(&mut self.process.needs_review) {
                self.feed(Event::Idle(self.run_results()));
            } else if self.process.undoer.awaits_rest() {
                self.feed(Event::AtRest);
            } else {
                return;
            }
        }
    }

    fn run(&mut self, vertex: &Vertex) {
        self.trace(format_args!("runs {}", vertex.id));
        let result =
            if vertex.id.kind() == UNDO { self.run_step(vertex) } else { self.apply(vertex) };
        let Ok(has_succeeded) = result else { return self.start() };
        self.process.results.insert(vertex.id.clone(), has_succeeded);
        self.process.needs_review = true;
    }

    /// Like a real resource, this changes nothing until its entries are saved.
    fn apply(&mut self, vertex: &Vertex) -> Result<bool, Crash> {
        let object = object_of(&vertex.id);
        let wanted = self.deploy.edition.wanted(object);
        if self.faults.is_paused || self.faults.is_disk_full {
            return Ok(false);
        }

        // A real file records nothing in this case.
        let is_settled = self.process.unread.is_some() && self.objects[object] == wanted;
        let entry = self.record(vertex, wanted);
        self.demand(!is_settled || self.process.unread.is_some(), object, "lacks an entry");

        let has_never_succeeded = entry.before["succeeded"] == false;
        if self.objects[object] == wanted && !has_never_succeeded {
            return Ok(true);
        }
        self.risk_crash()?;
        if self.faults.failing == Some(object) {
            return Ok(false);
        }

        if self.objects[object] == ORIGINAL {
            self.replaced_by.insert(object, self.deploy.id);
        }
        self.objects[object] = wanted;
        self.risk_crash()?;
        if has_never_succeeded {
            return Ok(self.save_entry(Entry { before: json!({ "succeeded": true }), ..entry }));
        }
        Ok(true)
    }

    fn open_entry(&self, object: &str, part: &Part) -> Option<&Entry> {
        let mut newest_first = self.ledger.entries.values().rev();
        newest_first.find(|entry| {
            kinds::is_open(entry) && entry.claim.object == object && entry.claim.aspect == *part
        })
    }

    /// Makes the entries that a resource lacks, and returns that of its first claim.
    fn record(&mut self, vertex: &Vertex, wanted: State) -> Entry {
        let kind = vertex.id.kind();
        let object = object_of(&vertex.id);
        let now = self.objects[object];
        let mut first = None;

        for claim in
            kind::find_undo(kind).expect("it has an undo").claims(&vertex.id, &vertex.fields)
        {
            let part = claim.aspect.clone();
            let old = self.open_entry(&claim.object, &part).cloned();
            let owner = self.process.owners.of(vertex, &part);
            let others = self.ledger.entries.values().filter(|it| it.claim.object == claim.object);
            let before = kinds::before(object, &part, now, others);
            let mut entry = old.clone().unwrap_or_else(|| Entry {
                n: self.ledger.change_count,
                deploy: self.history.running.clone(),
                ..Entry::new(kind, claim, before, owner.into())
            });

            let written_part = kinds::written_part(object, first.get_or_insert(entry.clone()));
            if part == Part::Content && written_part != Some(Part::Content) {
                continue;
            }
            if written_part == Some(part) && now != wanted {
                // The change may fail, so what the agent has written before goes on counting.
                let [now, wanted] = [now, wanted].map(|state| state.map(|it| it.to_string()));
                entry.written.retain(|token| Some(token) == now.as_ref());
                entry.written.extend(wanted);
            }
            if old.as_ref() != Some(&entry) {
                self.save_entry(entry);
            }
        }
        first.expect("it has a claim")
    }

    fn run_step(&mut self, step: &Vertex) -> Result<bool, Crash> {
        let Some(Value::List(numbers)) = step.fields.get("entries") else { return Ok(true) };
        let mut entries = Vec::new();
        for entry in self.ledger.entries.values().rev().filter(|entry| entry.is_due()) {
            if numbers.contains(&Value::Int(entry.n.cast_signed())) {
                entries.push(entry.clone());
            }
        }

        for entry in entries {
            self.check_undo(&entry);
            let object = object_of(&entry.owner.id());
            if self.faults.failing == Some(object) {
                return Ok(false);
            }
            let locks_out = object == KEY && self.objects[SPARE_KEY].is_none();
            let fate = if locks_out && !entry.may_lock_out {
                Fate::Held(Hold::Lockout)
            } else {
                self.undo(&entry)
            };
            self.risk_crash()?;
            self.save_entry(Entry { fate, ..entry });
        }
        Ok(true)
    }

    /// Returns the next fate of the entry.
    fn undo(&mut self, entry: &Entry) -> Fate {
        let object = object_of(&entry.owner.id());
        let (effect, next) = kinds::undo(entry, self.objects[object]);
        self.trace(format_args!("  {effect:?}: {:?} becomes {next:?}", self.objects[object]));
        match effect {
            kind::UndoEffect::Undone(_) | kind::UndoEffect::Harmful(..) => {
                self.check_return(entry, next);
                if self.objects[object] == ORIGINAL && !entry.is_rollback() {
                    self.replaced_by.insert(object, self.deploy.id);
                }
                self.objects[object] = next;
                // A resource that still manages the object sees the change.
                self.process.results.remove(&self.deploy.edition.resource(object).id);
                Fate::Done { changed: true }
            }
            kind::UndoEffect::Withheld(_) => Fate::Left,
            kind::UndoEffect::Kept(_) if object == PACKAGE => {
                self.kept.insert(object);
                Fate::Done { changed: false }
            }
            _ => Fate::Done { changed: false },
        }
    }
}
