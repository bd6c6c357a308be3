//! Tables of each `Hold` and each `Certainty`, and the order of the machine's effects.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;

use super::*;
use crate::graph::Graph;
use crate::undo::{InSource, LIMIT, Supply};
use quorate_base::spec::{Fields, UndoPolicy, UndoTerms, UndoWhen, Value};
use quorate_kinds::builtin::noop;
use quorate_kinds::ledger::history::{History, Notice, fingerprint};
use quorate_kinds::ledger::{self, Claim, Deploy, Entry, Hold, Ledger, Part, Reason};

const GONE: Fate = Fate::Due(Reason::Gone);
const ROLLED_BACK: Fate = Fate::Due(Reason::Rollback);

type Change = fn(&mut Host);

/// A host on which deploy 2 has run `exec[db]`. Deploy 3 drops it, and confirms its `undocmd`.
#[derive(Default)]
struct Host {
    undoer: Undoer,
    entries: Entries,
    basis: Basis,
    graph: Graph,
    policy: UndoPolicy,
    history: History,
    conditions: Conditions,
    running: Vec<ResourceId>,
    site: Deselected,
    is_disk_full: bool,
    /// What a dry run finds for each resource.
    risks: BTreeMap<String, Vec<Risk>>,
}

#[derive(Default)]
struct Deselected(Option<BTreeSet<String>>);

impl SiteQueries for Deselected {
    fn deselected(&self, _: &Basis, _: &Basis) -> Option<BTreeSet<String>> {
        self.0.clone()
    }

    fn in_source(&self, _: &Path, _: &Path) -> InSource {
        InSource::Unknown
    }
}

fn command() -> ResourceId {
    ResourceId::new("exec", "db")
}

fn fields() -> Fields {
    Fields::from([("undocmd", Value::Str("dropdb".to_owned()))])
}

impl Host {
    fn new() -> Host {
        let mut host = Host { site: Deselected(Some(BTreeSet::new())), ..Host::default() };
        host.basis = Basis { deploy: Some(Deploy::new(2, "")), ..host.conditions.basis("", None) };
        host.conditions.site = "new".into();
        host.conditions.supply = Supply::Deploys;
        host.history.running = Some(Deploy::new(3, ""));
        let confirmed = [fingerprint(&fields())].into();
        host.history.notices = Some(vec![Notice { follows: 0..=2, confirmed }]);
        host.record(&command());
        host
    }

    fn declare(&mut self, id: &ResourceId) {
        let fields = if id.kind() == "exec" { fields() } else { Fields::new() };
        self.graph.add(id.clone(), fields, noop::idle(id));
        let terms = UndoTerms { when: UndoWhen::Gone, roles: ["role:db".to_owned()].into() };
        self.policy.resources.insert(id.clone(), terms);
    }

    fn record(&mut self, id: &ResourceId) {
        self.declare(id);
        let vertex = self.graph.vertices.remove(id).unwrap();
        let claim = kind::find_undo(id.kind()).unwrap().claims(id, &vertex.fields).remove(0);
        let owner = self.inputs().owners.of(&vertex, &claim.aspect);
        let entry = Entry::new(id.kind(), claim, false.into(), owner.into());
        let n = self.entries.len() as u64;
        self.entries.insert(n, Entry { n, deploy: Some(Deploy::new(2, "")), ..entry });
    }

    fn record_files(&mut self, count: usize) {
        for number in 0..count {
            self.record(&ResourceId::new("file", format!("/{number}")));
        }
    }

    fn entry(&mut self) -> &mut Entry {
        self.entries.get_mut(&0).unwrap()
    }

    fn notice(&mut self) -> &mut Notice {
        &mut self.history.notices.as_mut().unwrap()[0]
    }

    fn roll_back(&mut self) {
        self.history.running = Some(Deploy::new(1, ""));
        self.history.rolled_back.insert(Deploy::new(2, ""));
    }

    fn set_label(&mut self) {
        self.conditions.labels.insert("tier".to_owned(), "web".to_owned());
    }

    fn inputs(&self) -> Inputs {
        let owners = Owners::new(self.graph.clone().into(), self.policy.clone().into(), [].into());
        let conditions =
            Conditions { history: self.history.clone().into(), ..self.conditions.clone() };
        Inputs { owners: owners.into(), conditions }
    }

    /// Returns the effects besides the saves.
    fn feed(&mut self, event: Event) -> Vec<Effect> {
        let view = View {
            entries: &self.entries,
            basis: Some(&self.basis),
            change_count: 0,
            returns: &BTreeMap::new(),
            for_steps: &Arc::new(Ledger::empty("/nonexistent".as_ref())),
        };
        let mut effects = self.undoer.step(view, &self.site, event);
        if let [Effect::Examine(_)] = effects[..] {
            return self.feed(Event::Examined(self.risks.clone()));
        }
        if let Some(Effect::Save(revision)) = effects.pop_if(|it| matches!(it, Effect::Save(_))) {
            assert!(effects.iter().all(|it| matches!(it, Effect::Report(_))), "it acts too early");
            self.entries.extend(revision.changed.into_iter().map(|entry| (entry.n, entry)));
            self.entries.retain(|n, _| !revision.ended.contains(n));
            self.basis = revision.basis.unwrap_or(self.basis.clone());
            let result = if self.is_disk_full { Err("full".to_owned()) } else { Ok(()) };
            effects.extend(self.feed(Event::Saved(result)));
        }
        effects
    }

    fn load(&mut self) -> Vec<Effect> {
        self.feed(Event::Graph { inputs: self.inputs(), running: self.running.clone() })
    }

    /// The fate of the command, and whether the graph has any step.
    fn state(&self) -> (Fate, bool) {
        (self.entries[&0].fate, self.undoer.has_steps())
    }
}

/// Each hold, with the fate that its entry gets at a later rollback.
const HOLDS: [(Hold, Fate); 10] = [
    (Hold::TooMany, ROLLED_BACK),
    (Hold::Label, Fate::Held(Hold::Label)),
    (Hold::Input, Fate::Held(Hold::Input)),
    (Hold::OtherGraph, ROLLED_BACK),
    (Hold::EmptyFile, ROLLED_BACK),
    (Hold::LostDeploy, Fate::Held(Hold::LostDeploy)),
    (Hold::Lockout, ROLLED_BACK),
    (Hold::NeverSucceeded, Fate::Held(Hold::NeverSucceeded)),
    (Hold::EmptyRole, ROLLED_BACK),
    (Hold::Unconfirmed, Fate::Held(Hold::Unconfirmed)),
];

fn host_with_cause_of(hold: Hold) -> Host {
    let mut host = Host::new();
    match hold {
        Hold::TooMany => host.record_files(LIMIT),
        Hold::Label => {
            host.set_label();
            host.site.0 = Some([command().to_string()].into());
        }
        Hold::Input => host.basis.site = "new".to_owned(),
        Hold::OtherGraph => host.graph.name = "other".to_owned(),
        Hold::EmptyFile => host.conditions.supply = Supply::EmptyFile,
        Hold::LostDeploy => host.history.running = Some(Deploy::new(1, "")),
        // Only a step can find this out.
        Hold::Lockout => host.entry().fate = Fate::Held(Hold::Lockout),
        Hold::NeverSucceeded => host.entry().before = json!({ "succeeded": false }),
        Hold::EmptyRole => host.policy.empty_roles = ["role:db".to_owned()].into(),
        Hold::Unseen | Hold::Unconfirmed | Hold::Revoked => host.notice().confirmed.clear(),
    }
    host
}

fn holding(hold: Hold) -> Host {
    let mut host = host_with_cause_of(hold);
    host.load();
    assert_eq!(host.state(), (Fate::Held(hold), false));
    assert_eq!(host.undoer.held(), host.entries.len());
    host
}

#[test]
fn each_hold_of_a_plan_is_previewed_and_reported_once() {
    for (hold, _) in HOLDS.into_iter().filter(|(hold, _)| *hold != Hold::Lockout) {
        let mut host = host_with_cause_of(hold);
        let plan = Undoer::preview(&host.entries, Some(&host.basis), &host.inputs(), &host.site);
        assert_eq!(plan.revision.changed[0].fate, Fate::Held(hold));
        assert!(matches!(&host.load()[0], Effect::Report(it) if it.text == hold.to_string()));

        host.undoer = Undoer::default();
        assert!(matches!(host.load()[..], [Effect::Run(None)]), "{hold:?}");
    }
}

#[test]
fn each_hold_ends_with_a_decision_or_a_new_claim() {
    for (hold, _) in HOLDS {
        let mut host = holding(hold);
        host.feed(Event::Apply(vec![0]));
        assert_eq!(host.state(), (Fate::Due(Reason::Confirmed), true), "{hold:?}");
        assert_eq!(host.undoer.held(), host.entries.len() - 1, "only the shown entry goes");

        let mut host = holding(hold);
        host.feed(Event::Forget(vec![0]));
        assert!(!host.entries.contains_key(&0) && !host.undoer.has_steps(), "{hold:?}");

        let mut host = holding(hold);
        host.declare(&command());
        host.load();
        assert_eq!(host.state(), (Fate::Managed, false), "{hold:?}");
    }
}

#[test]
fn rollback_lifts_only_the_holds_that_a_deploy_caused() {
    for (hold, expected) in HOLDS {
        let mut host = holding(hold);
        host.roll_back();
        host.load();
        assert_eq!(host.state().0, expected, "{hold:?}");
    }
}

#[test]
fn rollback_together_with_a_new_label_holds_at_once() {
    let mut host = host_with_cause_of(Hold::Label);
    let owner = ledger::Owner { gone: false, ..(*host.entry().owner).clone() };
    host.entry().owner = owner.into();
    host.roll_back();
    host.load();
    assert_eq!(host.state(), (Fate::Held(Hold::Label), false));
}

#[test]
fn site_that_returns_after_an_uncertain_plan_holds_nothing() {
    let mut host = Host::new();
    host.basis.site = "old".to_owned();
    host.conditions.lacks_declarations = true;
    host.load();

    host.conditions.lacks_declarations = false;
    host.conditions.site = "old".into();
    host.load();
    assert_eq!(host.state().0, GONE);
}

#[test]
fn holds_begin_exactly_at_their_limits() {
    let rows: [(Hold, Change, Fate); 8] = [
        (Hold::TooMany, |it| drop(it.entries.pop_last()), GONE),
        (Hold::TooMany, |it| it.history.allowed = LIMIT + 1, GONE),
        (Hold::Label, |it| it.site.0 = Some([].into()), GONE),
        (Hold::Label, |it| it.site.0 = None, Fate::Held(Hold::Label)),
        (Hold::Input, Host::set_label, Fate::Held(Hold::Label)),
        (Hold::LostDeploy, |it| it.conditions.supply = Supply::File, GONE),
        (Hold::Unconfirmed, |it| it.history.notices = None, GONE),
        (Hold::Unconfirmed, |it| it.notice().confirmed = [fingerprint(&fields())].into(), GONE),
    ];
    for (row, (hold, change, expected)) in rows.into_iter().enumerate() {
        let mut host = host_with_cause_of(hold);
        change(&mut host);
        host.load();
        assert_eq!(host.state().0, expected, "row {row}");
    }
}

#[test]
fn automatic_rollback_runs_only_the_undocmd_of_a_suspect() {
    fn lose_store(host: &mut Host, suspects: Option<&[&str]>) {
        host.history.abandoned.insert(Deploy::new(2, ""));
        let suspects = suspects.map(|all| all.iter().map(|name| (*name).to_owned()).collect());
        host.history.suspects.extend(suspects.map(|all| (Deploy::new(2, ""), all)));
    }
    let held = Fate::Held(Hold::Unconfirmed);
    let rows: [(Change, Fate); 4] = [
        (|it| it.history.failed = [Deploy::new(2, "")].into(), held),
        (|it| lose_store(it, Some(&["exec[firewall]"])), held),
        (|it| lose_store(it, Some(&["exec[db]"])), ROLLED_BACK),
        // Version 0.10 has kept no list.
        (|it| lose_store(it, None), ROLLED_BACK),
    ];
    for (row, (change, expected)) in rows.into_iter().enumerate() {
        let mut host = host_with_cause_of(Hold::Unconfirmed);
        host.roll_back();
        change(&mut host);
        host.load();
        assert_eq!(host.state().0, expected, "row {row}");
    }
}

#[test]
fn automatic_rollback_holds_an_old_sudo_rule_until_a_decision() {
    let mut host = Host { entries: Entries::new(), ..Host::new() };
    host.record(&ResourceId::new("file", "/etc/sudoers.d/ann"));
    host.risks = [("file[/etc/sudoers.d/ann]".to_owned(), vec![Risk::RestoresSudoRule])].into();
    host.roll_back();
    host.history.failed = [Deploy::new(2, "")].into();
    for _ in 0..2 {
        host.load();
        assert_eq!(host.state(), (Fate::Held(Hold::Unconfirmed), false));
    }

    host.feed(Event::Apply(vec![0]));
    assert!(host.entry().is_rollback() && !host.entry().may_lock_out);
}

#[test]
fn lockout_in_a_rollback_stays_held_until_it_is_confirmed() {
    let mut host = Host { entries: Entries::new(), ..Host::new() };
    host.record(&ResourceId::new("file", "/srv/authorized_keys"));
    host.roll_back();
    host.load();
    host.entry().fate = Fate::Held(Hold::Lockout);
    host.feed(Event::Changed(host.inputs()));
    assert_eq!(host.state(), (Fate::Held(Hold::Lockout), false));

    host.feed(Event::Apply(vec![0]));
    assert!(host.entry().is_rollback() && host.entry().may_lock_out);
}

#[test]
fn consent_from_before_the_last_declaration_is_void() {
    let mut host = Host::new();
    host.notice().follows = 0..=1;
    host.load();
    assert_eq!(host.state(), (Fate::Held(Hold::Unconfirmed), false));
}

#[test]
fn surprising_undo_is_held_and_the_rest_goes() {
    let mut host = Host { entries: Entries::new(), ..Host::new() };
    host.record_files(2);
    host.risks = [("file[/0]".to_owned(), vec![Risk::RestoresOriginal])].into();
    host.load();
    assert_eq!(host.entries[&0].fate, Fate::Held(Hold::Unconfirmed));
    assert_eq!(host.entries[&1].fate, GONE);
}

#[test]
fn confirmed_undo_is_no_surprise() {
    let mut host = Host { entries: Entries::new(), ..Host::new() };
    host.record_files(1);
    host.risks = [("file[/0]".to_owned(), vec![Risk::RestoresOriginal])].into();
    host.notice().confirmed.insert(quorate_kinds::ledger::history::fingerprint_by_name("file[/0]"));
    host.load();
    assert_eq!(host.state().0, GONE);
}

#[test]
fn access_is_revoked_although_too_many_leave() {
    let mut host = host_with_cause_of(Hold::TooMany);
    host.record(&ResourceId::new("file", "/etc/sudoers.d/ann"));
    host.load();
    assert_eq!(host.entries.values().last().unwrap().fate, GONE);
}

#[test]
fn certainty_decides_which_undos_run() {
    let rows: [(Change, Certainty); 5] = [
        (|_| (), Certainty::Full),
        (|it| it.conditions.is_graph_outdated = true, Certainty::Rollback),
        (|it| it.conditions.old_runs = [ResourceId::new("exec", "x")].into(), Certainty::Rollback),
        (|it| it.conditions.lacks_declarations = true, Certainty::None),
        (|it| it.conditions.is_paused = true, Certainty::None),
    ];
    let confirm_rollback: Change = |it| {
        it.roll_back();
        it.entry().fate = Fate::Due(Reason::Confirmed);
        it.entry().in_rollback = true;
    };
    let undos: [(Change, Certainty); 5] = [
        (|_| (), Certainty::Full),
        (|it| it.entry().fate = GONE, Certainty::Full),
        (|it| it.entry().fate = Fate::Due(Reason::Confirmed), Certainty::Full),
        (Host::roll_back, Certainty::Rollback),
        (confirm_rollback, Certainty::Rollback),
    ];
    for (condition, certainty) in rows {
        for (undo, needed) in undos {
            let mut host = Host::new();
            undo(&mut host);
            let certain = host.inputs();
            condition(&mut host);
            host.load();
            assert_eq!(host.conditions.certainty(), certainty);
            assert_eq!(host.undoer.has_steps(), certainty >= needed, "{certainty:?} {needed:?}");
            assert_eq!(host.undoer.is_undecided(), certainty < needed);

            host.feed(Event::Changed(certain));
            assert!(host.undoer.has_steps(), "the undo only waits");
        }
    }
}

#[test]
fn resource_that_still_runs_is_not_rolled_back() {
    let mut host = Host { running: vec![command()], ..Host::new() };
    host.roll_back();
    host.load();
    assert_eq!(host.state(), (Fate::Managed, false));
    assert!(host.undoer.needs_plan(&host.inputs().conditions));
}

#[test]
fn rollback_just_after_an_undo_runs_its_step_again() {
    let mut host = Host { entries: Entries::new(), ..Host::new() };
    host.record(&ResourceId::new("pkg", "nginx"));
    host.entry().claim.aspect = Part::field("version");
    host.entry().before = json!("1.0");
    host.load();
    host.entry().fate = Fate::Done { changed: false };
    host.roll_back();
    host.load();

    let effects = host.feed(Event::Idle(RunResults::default()));
    assert_eq!(host.state(), (ROLLED_BACK, true));
    assert!(matches!(effects.last(), Some(Effect::Retry(_))));

    host.entry().fate = Fate::Done { changed: true };
    host.feed(Event::Idle(RunResults::default()));
    assert!(host.entries.is_empty());
}

#[test]
fn undo_runs_only_after_its_fate_is_saved() {
    let mut host = Host { is_disk_full: true, ..Host::new() };
    host.load();
    assert_eq!((host.state(), host.undoer.save_error()), ((GONE, false), Some("full")));

    host.is_disk_full = false;
    host.feed(Event::Changed(host.inputs()));
    assert_eq!((host.state(), host.undoer.save_error()), ((GONE, true), None));
}

#[test]
fn lockout_is_tried_again_once_for_each_graph() {
    let mut host = holding(Hold::Lockout);
    host.feed(Event::AtRest);
    assert_eq!(host.state(), (GONE, true));

    host.entry().fate = Fate::Held(Hold::Lockout);
    host.feed(Event::Changed(host.inputs()));
    host.feed(Event::AtRest);
    assert_eq!(host.state(), (Fate::Held(Hold::Lockout), false));
}

#[test]
fn repair_beside_a_failed_step_needs_no_plan() {
    let mut host = Host::new();
    host.load();
    let failed = [ResourceId::new(UNDO, "exec[db]")].into();
    let results = RunResults { failed, ..RunResults::default() };
    assert!(!host.feed(Event::Idle(results.clone())).is_empty());
    assert!(host.feed(Event::Idle(results)).is_empty());
}

/// A plan that scans the entries for each path needs hours for this.
#[test]
fn link_replaces_a_huge_directory_through_one_step() {
    let mut host = Host { entries: Entries::new(), ..Host::new() };
    host.record(&ResourceId::new("file", "/app/"));
    let root = Entry { directory: true, ..host.entry().clone() };
    for n in 1..58_000 {
        let claim = Claim::new(format!("/app/{n}"), Part::Existence);
        host.entries.insert(n, Entry { n, claim, ..root.clone() });
    }
    let id = ResourceId::new("file", "/app");
    let fields =
        Fields::from([("symlink", Value::Bool(true)), ("source", Value::Str("/new".into()))]);
    let link = kind::find("file").unwrap().build(&id, &fields).unwrap();
    host.graph.add(id.clone(), fields, link);

    let Some(Effect::Run(Some(arrangement))) = host.load().pop() else { panic!("no step") };
    let [obstacles] = &arrangement.replacements[&id].obstacles[..] else { panic!("not one") };
    assert_eq!(obstacles.steps[0].entries.len(), 58_000);
}
