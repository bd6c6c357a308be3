//! Deploys, rolls back, decides about holds, and causes faults.

use std::collections::BTreeSet;
use std::sync::Arc;

use dice::Dice;
use quorate::ident::HostName;
use quorate_agent::deploys::selection::Selection;
use quorate_engine::undo::{
    Conditions, Event, Undoer, history_after_deploy, history_after_rollback,
};
use quorate_exchange::deploys::confirmation::{PreviewRecord, UndoCommand};
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::deploys::{DeployRecord, Deploys, RolledBack, RunningDeploy};
use quorate_kinds::ledger::history::{History, fingerprint, site_subject};
use quorate_kinds::ledger::{Deploy, Revision};

use super::host::{Faults, Host};
use super::site::{COMMANDS, Edition, OBJECTS, Object};

/// The `undocmd`s that the user of a deploy or a rollback has seen.
#[derive(Clone, Debug, Default)]
pub(super) struct Showing {
    pub(super) commands: Vec<Object>,
    pub(super) is_confirmed: bool,
    /// The name of the site that it may replace.
    replaces: &'static str,
}

#[derive(Clone, Debug)]
pub(super) struct Rollback {
    pub(super) showing: Showing,
    pub(super) is_automatic: bool,
    /// The highest number of a deploy at that time.
    pub(super) highest: u64,
}

#[derive(Clone, Debug)]
pub(super) struct StoredDeploy {
    pub(super) id: u64,
    pub(super) edition: Edition,
    pub(super) showing: Showing,
    pub(super) rollback: Option<Rollback>,
}

fn host_name() -> HostName {
    HostName::parse("h1").expect("a valid name")
}

impl StoredDeploy {
    pub(super) fn digest(&self) -> String {
        self.id.to_string()
    }

    fn name(&self) -> Deploy {
        Deploy::new(self.id, &self.digest())
    }

    fn shown(&self, showing: &Showing) -> PreviewRecord {
        let mut shown = PreviewRecord::default();
        if !showing.is_confirmed {
            return shown;
        }
        let mut harms = DestructiveChanges::default();
        for vertex in showing.commands.iter().map(|object| self.edition.resource(*object)) {
            harms.commands.push(UndoCommand {
                host: host_name(),
                resource: vertex.id.clone(),
                text: String::new(),
                fingerprint: fingerprint(&vertex.fields),
            });
        }
        shown.confirm(&harms);
        shown.confirm_undo(&host_name(), &site_subject(showing.replaces));
        shown
    }

    fn record(&self) -> DeployRecord {
        DeployRecord {
            undocmds: Some(self.shown(&self.showing)),
            allow_undo: self.showing.is_confirmed.then_some(usize::MAX),
            rolled_back: self.rollback.as_ref().map(|rollback| RolledBack {
                highest: Some(rollback.highest),
                automatic: rollback.is_automatic,
                undocmds: Some(self.shown(&rollback.showing)),
                ..RolledBack::default()
            }),
            ..DeployRecord::new(&self.digest(), 0, 1, "ann", 0)
        }
    }
}

pub(super) struct Operator {
    pub(super) host: Host,
    dice: Dice,
    store: Vec<StoredDeploy>,
    highest: u64,
    /// Whether the host has missed the last change of the store.
    is_host_behind: bool,
    /// The objects whose return has been announced for the changes that the host has missed.
    announced: BTreeSet<Object>,
}

impl Operator {
    pub(super) fn new(seed: u64, is_traced: bool) -> Operator {
        let mut dice = Dice::new(!seed);
        let edition = Edition::random(&mut dice);
        let first = StoredDeploy { id: 1, edition, showing: Showing::default(), rollback: None };
        let host = Host::new(seed, first.clone(), is_traced);
        let mut operator = Operator {
            host,
            dice,
            store: vec![first],
            highest: 1,
            is_host_behind: true,
            announced: BTreeSet::new(),
        };

        operator.deliver();
        operator.host.load_graph();
        operator.host.work(usize::MAX);
        operator
    }

    pub(super) fn act(&mut self) {
        match self.dice.below(20) {
            0..=2 if !self.is_host_behind && self.host.faults == Faults::default() => {
                self.deploy_after_dry_run();
            }
            0..=6 => {
                let edition = Edition::random(&mut self.dice);
                let showing = self.careless_showing(&edition);
                self.deploy(edition, showing);
                self.publish();
            }
            7..=9 if self.depth() > 0 => {
                let count = 1 + self.dice.index(self.depth());
                let is_automatic = count == 1 && self.dice.one_in(3);
                self.roll_back(count, is_automatic);
                self.publish();
            }
            7..=9 => {}
            10 if self.store.len() > 1 => {
                // The store is restored from a backup.
                self.store.pop();
                self.announced.extend(OBJECTS);
                self.publish();
            }
            10..=12 => self.change_traits(),
            13 | 14 => self.host.decide(Event::Apply),
            15 => self.host.decide(Event::Forget),
            16 => self.host.restart(),
            _ => self.host.set_faults(Faults::random(&mut self.dice)),
        }

        let runs = if self.dice.one_in(4) { self.dice.index(4) } else { usize::MAX };
        self.host.work(runs);
    }

    /// The host must get over its faults without a restart or a new graph.
    pub(super) fn end_faults(&mut self) {
        self.host.may_crash = false;
        self.host.set_faults(Faults::default());
        self.host.work(usize::MAX);
    }

    pub(super) fn change_traits(&mut self) {
        let traits = &mut self.host.traits;
        if self.dice.one_in(2) {
            traits.has_label ^= true;
        } else {
            traits.has_fact ^= true;
        }
        self.deliver();
        self.host.load_graph();
    }

    /// How many deploys can be rolled back.
    pub(super) fn depth(&self) -> usize {
        self.active().count() - 1
    }

    /// The objects that any deploy has named in `forget`.
    pub(super) fn forgotten(&self) -> BTreeSet<Object> {
        self.store.iter().filter_map(|deploy| deploy.edition.forgets).collect()
    }

    fn active(&self) -> impl Iterator<Item = &StoredDeploy> {
        self.store.iter().rev().filter(|deploy| deploy.rollback.is_none())
    }

    fn newest(&self) -> &StoredDeploy {
        self.active().next().expect("the first deploy stays")
    }

    /// Like the deployer, this compares two deploys, and knows no ledger.
    fn showing(&self, next: &Edition, is_confirmed: bool) -> Showing {
        let traits = self.host.traits;
        let left = &self.newest().edition.declared(traits) - &next.declared(traits);
        let replaces = self.newest().edition.graph;
        Showing { commands: left.range(COMMANDS).copied().collect(), is_confirmed, replaces }
    }

    /// The deployer may overlook the host, and the user may not confirm.
    fn careless_showing(&mut self, next: &Edition) -> Showing {
        let is_confirmed = self.dice.one_in(2);
        if self.dice.one_in(3) { Showing::default() } else { self.showing(next, is_confirmed) }
    }

    /// The plan that the host reports for a change to this deploy. Notes what that announces.
    fn dry_run(&mut self, next: &StoredDeploy, history: History) -> Revision {
        let host = &self.host;
        let mut inputs = host.inputs();
        inputs.owners = next.edition.owners(&next.edition.declared(host.traits));
        inputs.conditions = Conditions {
            site: next.digest().into(),
            history: Arc::new(history),
            lacks_declarations: false,
            is_paused: false,
            is_graph_outdated: false,
            ..inputs.conditions
        };
        let last = host.ledger.basis.as_ref();
        let revision = Undoer::preview(&host.ledger.entries, last, &inputs, &next.edition).revision;

        self.announced.extend(host.forecast(revision.changed.clone()));
        // No host can know that a pending run will yet replace a past.
        self.announced.extend(OBJECTS.filter(|it| host.objects[*it] == host.past[*it]));
        // Only a host that answers can report a return.
        if self.is_host_behind {
            self.announced.extend(OBJECTS);
        }
        self.is_host_behind = true;
        revision
    }

    fn deploy(&mut self, edition: Edition, showing: Showing) -> Revision {
        self.highest += 1;
        let next = StoredDeploy { id: self.highest, edition, showing, rollback: None };
        let Host { history, process, ledger, .. } = &self.host;
        let history = history_after_deploy(
            history,
            &next.digest(),
            &process.owners.graph,
            ledger.basis.as_ref(),
        );
        let preview = self.dry_run(&next, history);
        self.store.push(next);
        preview
    }

    pub(super) fn deploy_after_dry_run(&mut self) {
        let edition = Edition::random(&mut self.dice);
        let showing = self.showing(&edition, true);
        self.host.preview = Some(self.deploy(edition, showing));
        self.deliver();
        self.host.load_graph();
    }

    /// Takes back the newest `count` deploys with one command.
    fn roll_back(&mut self, count: usize, is_automatic: bool) {
        let target = self.active().nth(count).expect("an earlier deploy").clone();
        let showing =
            if is_automatic { Showing::default() } else { self.careless_showing(&target.edition) };
        self.store_rollback(&target, showing, is_automatic);
    }

    /// Like [`Operator::roll_back`], but the operator confirms, and the host learns of it at once.
    pub(super) fn roll_back_carefully(&mut self, count: usize) {
        let target = self.active().nth(count).expect("an earlier deploy").clone();
        self.store_rollback(&target, self.showing(&target.edition, true), false);
        self.deliver();
        self.host.load_graph();
    }

    fn store_rollback(&mut self, target: &StoredDeploy, showing: Showing, is_automatic: bool) {
        let rollback = Rollback { showing, is_automatic, highest: self.highest };
        let mut taken_back = Vec::new();
        for deploy in &mut self.store {
            if deploy.id > target.id && deploy.rollback.is_none() {
                deploy.rollback = Some(rollback.clone());
                taken_back.push(deploy.name());
            }
        }

        let Host { history, process, ledger, .. } = &self.host;
        let history = history_after_rollback(
            history,
            Some(target.name()),
            taken_back,
            &process.owners.graph,
            ledger.basis.as_ref(),
        );
        self.dry_run(target, history);
    }

    fn publish(&mut self) {
        self.is_host_behind = true;
        if !self.dice.one_in(4) {
            self.deliver();
            self.host.load_graph();
        }
    }

    /// Lets the host read the store.
    fn deliver(&mut self) {
        if !std::mem::take(&mut self.is_host_behind) {
            return;
        }
        let newest = self.newest().clone();
        let running = RunningDeploy { id: newest.id, sha256: newest.digest() };
        let mut selection = Selection::default();
        selection
            .replace(Deploys::default().with(self.store.iter().map(|it| (it.id, it.record()))));

        self.host.history = Arc::new(selection.history(&host_name(), Some(&running)));
        self.host.announced.append(&mut self.announced);
        self.host.known.clone_from(&self.store);
        self.host.deploy = newest;
    }
}
