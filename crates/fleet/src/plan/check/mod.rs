//! Checks a deploy or a rollback before it is stored. The check covers the hosts that get their
//! graph from deploys. It compiles the graph of each such host, and computes what would change.

mod answers;
mod commands;
mod describe;
mod destructive;
mod exports;
mod gather;
mod history;
mod losses;
mod parallel;
mod parts;
mod returns;
mod rules;
mod selectors;
mod settings;
mod undos;
mod warnings;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::answers::{ANSWER_LIMIT, HostAnswers};
pub(crate) use self::describe::shown_command;
use self::parts::{Part, Parts};
pub use self::returns::returning_changes;
pub use self::settings::check_settings;
pub use self::warnings::host_named;
use super::preview::{
    self, HostChanges, HostPreview, Inputs, Preview, Programs, ResourceChange, Scene,
};
use super::shifts::ServiceShifts;
use super::turns::{PlannedService, expected_waits};
use crate::CommandError;
use crate::deploy::names;
use crate::deploy::source::Source;
use crate::findings::{Findings, Mistake};
use crate::known::{Known, read_directory};
use crate::rollout::OldFailures;
use crate::rollout::collectors::Forecasts;
use crate::rollout::steps::Changes;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::{HostName, ResourceId, shown_up_to};
use quorate_base::spec::Fields;
use quorate_base::store::Store;
use quorate_exchange::deploys::Deploys;
use quorate_exchange::deploys::confirmation::{Withdrawals, departure};
use quorate_exchange::deploys::destructive::{DestructiveChanges, NewAccess};
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::deploys::progress::grouped;
use quorate_kinds::steps::UndoForecast;
use quorate_template::matching::ThisHost;

/// The maximum length of a problem with an export, in characters. It can quote another host.
const PROBLEM_MAX: usize = 400;

/// The result of a check.
#[derive(Default)]
pub struct Checked {
    /// The hosts that the checked deploy or rollback is meant for.
    pub hosts: Vec<HostName>,
    /// The decommissioned hosts that it reaches too. Their facts are gone, so they get no check.
    pub retired: Vec<HostName>,
    pub mistakes: Vec<Mistake>,
    /// The mistakes as text for a terminal.
    pub report: String,
    /// The warnings as text for a terminal.
    pub warnings: String,
    /// Filled for [`Depth::Changes`].
    pub changes: BTreeMap<HostName, Vec<ResourceChange>>,
    /// The fields of the resources that each host begins to manage. Filled for [`Depth::Changes`].
    added: BTreeMap<HostName, Vec<(ResourceId, Fields)>>,
    /// What each host tries by taking the deploy. Filled for [`Depth::Steps`].
    pub(crate) tries: BTreeMap<HostName, Changes>,
    /// Filled for [`Depth::Steps`].
    pub(crate) old_failures: BTreeMap<HostName, OldFailures>,
    /// Filled for [`Depth::Steps`].
    pub(crate) shifts: ServiceShifts,
    /// The longest `timeout` among the probes of each host.
    pub(crate) probe_timeouts: BTreeMap<HostName, Duration>,
    /// The services whose hosts take turns afterwards.
    pub services: Vec<PlannedService>,
    /// The hosts that have collect rules afterwards.
    pub collectors: Forecasts,
    /// The exports that a new deploy moves to another host, and those of them that only the voters
    /// can withdraw.
    pub(crate) moves: Vec<ExportMove>,
    pub offline_moves: Vec<ExportMove>,
    /// The deploys whose files are damaged.
    pub(crate) damaged: BTreeSet<u64>,
    /// The largest number of resources that one host may undo, as far as the sites tell.
    pub most_undone: usize,
    pub(crate) withdrawals: Withdrawals,
    /// The collected resources that each host undoes, because their exports are deselected.
    pub uncollected: BTreeMap<HostName, Vec<ResourceId>>,
    /// Those of them that leave with their rule, each with the name of that rule.
    lost_rules: BTreeMap<HostName, BTreeMap<ResourceId, String>>,
    /// The resources of which each host undoes at least a part.
    pub undone: BTreeMap<HostName, Vec<ResourceId>>,
    /// The resources whose undo each host will hold instead, with the reason.
    pub held: BTreeMap<HostName, BTreeMap<ResourceId, String>>,
    pub harms: DestructiveChanges,
    /// The hosts whose current or next site has `confirm: true`.
    confirming: BTreeSet<HostName>,
    /// The users and keys that each host gains, until the earlier deploys are searched for them.
    new_access: BTreeMap<HostName, NewAccess>,
    /// The hosts whose site loses that key.
    unguarded: Vec<HostName>,
    /// What the undo of a resource destroys or stops, in plain words.
    undo_effects: BTreeMap<HostName, BTreeMap<ResourceId, String>>,
    /// The hosts whose past decides what the change does to them.
    questioned: BTreeSet<HostName>,
    /// Those of them that undo nothing, so that nothing is a guess without their answer.
    asked_without_undos: BTreeSet<HostName>,
    /// The resources that a rollback applies again, and whose hosts say what that does.
    judged_by_hosts: BTreeSet<(HostName, ResourceId)>,
    /// What those hosts have answered, by resource.
    pub forecasts: BTreeMap<HostName, BTreeMap<ResourceId, UndoForecast>>,
    /// Why the others have not answered.
    pub unanswered: BTreeMap<HostName, String>,
    /// The resources whose undo may bring back an older rule, on the hosts without an answer.
    pub doubtful: BTreeMap<HostName, Vec<ResourceId>>,
    /// The hosts and locks of the services that may restart. Filled only if one would have to wait.
    restarting: BTreeSet<(HostName, String)>,
    inputs: Inputs,
}

impl Checked {
    /// Says for whom the changed hosts would have to wait.
    pub fn turn_warnings(&self, known: &Known) -> String {
        let restarts = |host: &HostName, lock: &str| {
            self.restarting.contains(&(host.clone(), lock.to_owned()))
        };
        let waits = expected_waits(&known.hosts, &self.services, restarts);
        waits.iter().map(|wait| format!("warning: {wait}\n")).collect()
    }

    fn note_services(&mut self, preview: &Preview<'_>, known: &Known) {
        self.services = preview.planned_services();
        self.note_departures(known);

        // Comparing the graphs takes long, and seldom matters.
        if expected_waits(&known.hosts, &self.services, |_, _| true).is_empty() {
            return;
        }
        for host in &self.hosts {
            let waits = known.hosts[host].turns().is_some_and(|report| report.is_waiting);
            let changes = LazyCell::new(|| preview.changes(host).unwrap_or_default().changes);
            for service in self.services.iter().filter(|it| it.hosts.contains(host.as_str())) {
                let restarts = |change: &ResourceChange| {
                    change.id.kind() == "pkg" || service.resources.contains(&change.id.to_string())
                };
                if waits || changes.iter().any(restarts) {
                    self.restarting.insert((host.clone(), service.lock.clone()));
                }
            }
        }
    }

    /// Tells each host that loses a service whether other hosts go on with it.
    fn note_departures(&mut self, known: &Known) {
        for host in &self.hosts {
            for own in known.hosts[host].turns().into_iter().flat_map(|report| &report.services) {
                let planned = self.services.iter().find(|service| service.lock == own.lock);
                if planned.is_none_or(|service| !service.hosts.contains(host.as_str())) {
                    self.withdrawals.insert(departure(host, &own.lock), planned.is_some());
                }
            }
        }
    }

    /// Notes what a host undoes when it changes from `old` to `new`, and returns these changes.
    fn note_undos(
        &mut self,
        host: &HostName,
        old: &Part,
        new: Option<&Part>,
        is_rollback: bool,
    ) -> Vec<ResourceChange> {
        let fates = undos::of(old, new, is_rollback);
        let mut due = Vec::new();
        for fate in &fates {
            let new = new.filter(|_| !is_rollback);
            if let Some(why) = new.and_then(|new| undos::hold(old, new, &fate.id)) {
                self.held.entry(host.clone()).or_default().insert(fate.id.clone(), why.to_owned());
            } else {
                due.push(fate.clone());
            }
        }
        if due.is_empty() {
            return fates;
        }

        self.questioned.insert(host.clone());
        self.undone.insert(host.clone(), due.iter().map(|it| it.id.clone()).collect());
        self.harms.commands.extend(commands::of(host, old, &due));
        self.undo_effects.insert(host.clone(), describe::undo_effects(old, &due));
        fates
    }

    /// Why the host will hold the undo of this resource.
    fn hold(&self, host: &HostName, id: &ResourceId) -> Option<&str> {
        self.held.get(host)?.get(id).map(String::as_str)
    }

    fn warn_about_consent(&mut self) {
        if !self.unguarded.is_empty() {
            self.warnings += &format!(
                "warning: this removes `confirm: true` from {}, so later deploys ask less\n",
                names(&self.unguarded)
            );
        }
    }
}

/// A change to check: a new deploy, a rollback, or the removal of a host.
pub struct Change<'a> {
    pub(crate) after: &'a Deploys,
    /// The new deploy, which is not in the store yet: its deploy number and its files.
    pub(crate) new: Option<(u64, &'a Source)>,
    pub(crate) depth: Depth,
    /// The host that leaves the cluster. The deploys then stay as they are.
    pub(crate) removed_host: Option<&'a HostName>,
}

impl<'a> Change<'a> {
    pub fn new(after: &'a Deploys, new: Option<(u64, &'a Source)>, depth: Depth) -> Self {
        Change { after, new, depth, removed_host: None }
    }

    fn is_rollback(&self) -> bool {
        self.new.is_none() && self.removed_host.is_none()
    }
}

/// What a check computes, besides the mistakes and the harms.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Mistakes,
    /// The same for one step. A `block` may wait there for the exports of later steps.
    OneStep,
    /// Also compares the graphs, for the user.
    Changes,
    /// Also compares the graphs, to select the hosts of each step. The comparison ignores the
    /// deploy `begun`, which is an unfinished rollout of the same files.
    Steps {
        begun: Option<u64>,
    },
    /// Both comparisons, for a rollback in steps.
    ChangesAndSteps,
}

/// The deploys of a host before and after the change.
struct Switch {
    before: Option<u64>,
    after: Option<u64>,
    /// Whether the change gives the host another deploy.
    is_target: bool,
}

/// Checks a deploy or rollback, by compiling the graph that each host would run afterwards.
///
/// An old deploy never makes the check fail: the new one may be its correction.
pub async fn check(
    store: &dyn Store,
    known: &Known,
    change: Change<'_>,
) -> Result<Checked, CommandError> {
    let follows = known.hosts.iter().filter(|(_, host)| host.follows());
    let hosts: Vec<HostName> = follows.map(|(host, _)| host.clone()).collect();
    let switches = hosts.iter().map(|host| (host, switch(known, &change, host)));
    let switches: BTreeMap<&HostName, Switch> = switches.collect();
    let new = change.new.map(|(id, source)| {
        let users = Vec::from_iter(hosts.iter().filter(|host| switches[host].after == Some(id)));
        (id, Parts::of(source.directory.clone(), Some(&source.path), &hosts, &users, known))
    });
    if let Some((_, source)) = change.new.filter(|(_, source)| !source.keys.is_empty()) {
        // A template can name a key, also for a host that does not get this deploy.
        let all = Vec::from_iter(&hosts);
        let parts = Parts::of(source.directory.clone(), None, &hosts, &all, known);
        source.must_lack_keys(&parts.used_paths())?;
    }
    let mut users: BTreeMap<u64, Vec<&HostName>> = BTreeMap::new();
    for (&host, switch) in &switches {
        for id in BTreeSet::from_iter([switch.before, switch.after].into_iter().flatten()) {
            users.entry(id).or_default().push(host);
        }
    }

    let mut deploys: BTreeMap<u64, Parts> = new.into_iter().collect();
    let (mut unreadable, mut damaged) = (String::new(), BTreeSet::new());
    for (id, users) in users {
        if deploys.contains_key(&id) {
            continue;
        }
        match read_directory(store, &known.deploys, id).await? {
            Ok(directory) => {
                deploys.insert(id, Parts::of(directory, None, &hosts, &users, known));
            }
            Err(why) => {
                unreadable += &format!("warning: cannot compare with deploy {id}: {why}\n");
                damaged.insert(id);
            }
        }
    }
    let mut checked = compare(known, &change, &switches, &deploys);
    checked.warnings.insert_str(0, &unreadable);
    checked.warn_about_consent();
    checked.note_returning_access(store, known, &switches).await?;
    if let Some((_, source)) = change.new {
        checked.note_reverted_commits(store, known, source, &change, &switches).await?;
    }
    if let Some((id, _)) = change.new {
        let before = |host: &HostName| deploys.get(&switches[host].before?);
        checked.blame_selectors(before, &deploys[&id], known);
    }
    let retired = retired_targets(known, change.after);
    if !retired.is_empty() {
        checked.warnings += &format!(
            "warning: this also changes {}: a removed host applies deploys for as long as its \
             agent runs, and nothing checks them; stop it with `quorate host remove`\n",
            names(&retired)
        );
    }
    Ok(Checked { damaged, retired, ..checked })
}

/// The decommissioned hosts that still run, and get another deploy.
fn retired_targets(known: &Known, after: &Deploys) -> Vec<HostName> {
    let assigned = |deploys: &Deploys, host| deploys.of_host(host).map(|(id, _)| id);
    let followers = known.retired.iter().filter(|(_, host)| host.follows()).map(|(name, _)| name);
    followers
        .filter(|name| assigned(after, name) != assigned(&known.deploys, name))
        .cloned()
        .collect()
}

fn switch(known: &Known, change: &Change<'_>, name: &HostName) -> Switch {
    let (host, assigned) = (&known.hosts[name], |all: &Deploys| Some(all.of_host(name)?.0));
    let is_target = assigned(change.after) != assigned(&known.deploys);
    // The store may have another deploy under the number of a lost one.
    let lost = host.lost_deploy(&known.deploys);
    let has = host.has(name, &known.deploys).filter(|id| Some(*id) != lost);
    let before = match change.depth {
        Depth::Steps { begun: Some(id) } if is_target && has == Some(id) => {
            assigned(&known.deploys.without(&[id]))
        }
        _ => has,
    };
    Switch { before, after: if is_target { assigned(change.after) } else { has }, is_target }
}

fn compare(
    known: &Known,
    change: &Change<'_>,
    switches: &BTreeMap<&HostName, Switch>,
    deploys: &BTreeMap<u64, Parts>,
) -> Checked {
    let part = |id: Option<u64>, host| deploys.get(&id?)?.of_host(host);
    let program = |id, host| part(id, host).and_then(|it| it.program.clone()).unwrap_or_default();
    let (site, exports) = (known.site.clone(), known.exports.clone());
    let inputs =
        deploys.values().flat_map(|parts| parts.inputs.clone()).collect::<BTreeMap<_, _>>();
    let removed_host = change.removed_host.cloned();
    let mut scene = Scene { site, exports, inputs, removed_host, ..Scene::default() };
    let (mut checked, mut found) = (Checked::default(), Findings::default());
    checked.harms.is_rollback = change.is_rollback();
    let mut emptied = Vec::new();
    for (&host, &Switch { before, after, is_target }) in switches {
        if is_target || change.new.is_none() {
            checked.hosts.push(host.clone());
        }
        // Without the host's files, the preview uses the exports that the host has published.
        if after.is_some_and(|id| !deploys.contains_key(&id)) {
            continue;
        }
        let programs = Programs { before: program(before, host), after: program(after, host) };
        scene.hosts.insert(host.clone(), programs);
        let Some(parts) = after.and_then(|id| deploys.get(&id)).filter(|_| is_target) else {
            continue;
        };
        let me = ThisHost { labels: known.site.labels(host), ..ThisHost::new(host.clone()) };
        match parts.of_host(host) {
            Some(part) => {
                let reviewed = parts.review(part, &me);
                found.add(Some(host), &part.sources, part.findings.iter().chain(&reviewed));
            }
            None => emptied.extend(part(before, host).map(|_| host.clone())),
        }
    }
    let (mut problems, mut today) = (Vec::new(), None);
    let mut forgotten = undos::Forgotten::default();
    let with_placeholders = LazyCell::new(|| gather::kinds_with_placeholders(&scene));
    let mut preview = Preview::of(&scene);
    let has_site = |host: &&HostName| {
        let parts = switches[host].after.and_then(|id| deploys.get(&id));
        parts.is_some_and(|parts| parts.site_of(host).is_some())
    };
    let mut collectors = Vec::from_iter(scene.hosts.keys().filter(has_site));
    // Between two steps, a rule and its exports may not match yet.
    collectors.retain(|host| Some(*host) != change.removed_host && change.depth != Depth::OneStep);
    checked.note_withdrawals(&mut preview, known, &collectors);
    checked.take_over_withdrawals(known);
    let results = previews(&preview, &scene, change.depth);
    checked.collectors = rules::forecasts(&preview, &results);
    checked.probe_timeouts = preview.probe_timeouts();
    if matches!(change.depth, Depth::Steps { .. } | Depth::ChangesAndSteps) {
        checked.shifts = preview.service_shifts();
    }
    let mismatches =
        rules::note_mismatches(&preview, &mut checked.collectors, change.new.is_some());
    let mut stranded = String::new();
    if change.depth != Depth::OneStep {
        checked.note_services(&preview, known);
        stranded = checked.note_stranded(&preview, known);
        problems.extend(exports::forbidden(&preview, known));
        let deadlocks = preview.deadlocks().into_iter();
        let deadlocks = deadlocks.map(|deadlock| (deadlock.host.clone(), deadlock.diagnostic()));
        for (host, finding) in deadlocks.chain(preview.drain_traps()).chain(preview.turn_traps()) {
            let (host, switch) = switches.get_key_value(&host).expect("it is in the scene");
            if let Some(part) = part(switch.after, host).filter(|_| switch.is_target) {
                found.add(Some(host), &part.sources, [&finding]);
            }
        }
    }
    for (host, result) in results {
        let Switch { before, after, is_target } = switches[&host];
        let [old, new] = [before, after].map(|id| deploys.get(&id?)?.of_host(&host));
        let fates = old
            .filter(|_| is_target)
            .map(|old| checked.note_undos(&host, old, new, change.new.is_none()))
            .unwrap_or_default();
        if let Some(new) = new.filter(|_| is_target) {
            forgotten.add(old, new);
        }
        let versions = [before, after].map(|id| deploys.get(&id?));
        checked.note_confirm(&host, versions);
        if let Some(new) = new.filter(|_| Some(&host) != change.removed_host) {
            if let Some(old) = old {
                checked.note_uncollected(&host, [old, new], &preview);
            }
            if let Some(removed) = change.removed_host {
                checked.note_removal(&host, removed, &preview, known);
            }
            if collectors.binary_search(&&host).is_ok() {
                checked.note_misspelt_rules(&host, &preview, known);
            }
        }
        checked.note_many_undos(&host);
        // A host that keeps its deploy can be harmed only by what it collects.
        let own = if is_target { [old, new] } else { [None, None] };
        checked.note_harms(&host, own, &fates, &preview, known);
        if !is_target {
            checked.hold_unrecorded_harms(&host);
        }
        if let [Some(old), new] = own {
            checked.note_reopenings(&host, old, new, change.new.is_none());
            checked.note_replaced_site(&host, old, new);
            checked.note_replaced_secrets(&host, versions, known);
        }
        if let [old, Some(new)] = own {
            checked.note_deletions(&host, old, new);
        }
        if let [Some(old), Some(new)] = own {
            checked.note_dropped_fields(&host, old, new);
        }
        if let ([Some(old), Some(new)], Some(_)) = (own, change.new) {
            checked.note_upgrades(&host, old, new);
            checked.note_copies(&host, new);
        }
        match (result, new) {
            (
                Ok(HostPreview { mut changes, problems: texts, gather_failures, added, .. }),
                part,
            ) => {
                let part = part.filter(|_| is_target && change.new.is_some());
                let program = &scene.hosts[&host].after;
                for text in texts {
                    let failure = gather_failures.iter().find(|failure| failure.message == text);
                    let error = failure
                        .and_then(|failure| gather::error(failure, program, &with_placeholders));
                    match part.zip(error) {
                        Some((part, error)) => found.add(Some(&host), &part.sources, [&error]),
                        None => problems.push((host.to_string(), text)),
                    }
                }
                checked.added.insert(host.clone(), added);
                undos::merge(&mut changes, fates);
                checked.list_uncollected(&host, &mut changes);
                checked.changes.insert(host, changes);
            }
            // Another host's errors count only if the new exports cause them.
            (Err(_), _) if !is_target && fails_today(&mut today, &scene, switches, &host) => {}
            (Err(mistakes), Some(part)) => {
                // A missing input file would otherwise be reported twice.
                let is_known = |one: &&Diagnostic| {
                    part.findings.iter().any(|other| other.is_error() && other.span == one.span)
                };
                found.add(Some(&host), &part.sources, mistakes.iter().filter(|one| !is_known(one)));
            }
            (Err(_), None) => {}
        }
    }
    if matches!(change.depth, Depth::Steps { .. } | Depth::ChangesAndSteps) {
        for (id, parts) in deploys {
            let gets_it = |switch: &Switch| switch.is_target && switch.after == Some(*id);
            if switches.values().any(gets_it) {
                let all = parts.signatures(known).into_iter();
                scene.signatures.extend(all.filter(|(host, _)| gets_it(&switches[host])));
            }
        }
        checked.tries = preview::own_changes(&scene);
        checked.old_failures = old_failures(&scene, switches, known);
    }
    if change.new.is_some() {
        found.refuse_mistakes();
    }
    (checked.mistakes, checked.report) = found.report(Diagnostic::is_error);
    if let Some((id, source)) = change.new {
        checked.warnings = found.report(|one| !one.is_error()).1;
        checked.warnings += &warnings::of(&deploys[&id], &source.private, known);
        checked.warnings += &forgotten.warnings();

        // A refusal shows no warnings, but a rule without exports may be why its template fails.
        let idle_rules = warnings::idle_rules(&deploys[&id], known);
        if checked.mistakes.is_empty() {
            checked.warnings += &idle_rules;
        } else {
            checked.report += &idle_rules;
        }
        if !emptied.is_empty() {
            checked.warnings += &format!(
                "warning: the directory has no graph file for {}; such a host stops managing its \
                 resources, and withdraws its exports\n",
                names(&emptied)
            );
        }
    }
    checked.warnings += &mismatches;
    checked.warnings += &stranded;
    for (hosts, problem) in grouped(problems) {
        checked.warnings +=
            &format!("warning: on {hosts}: {}\n", shown_up_to(&problem, PROBLEM_MAX));
    }
    Checked { inputs: scene.inputs, ..checked }
}

/// The failures of the target hosts that the change has nothing to do with.
fn old_failures(
    scene: &Scene,
    switches: &BTreeMap<&HostName, Switch>,
    known: &Known,
) -> BTreeMap<HostName, OldFailures> {
    let preview = LazyCell::new(|| Preview::of(scene));
    let mut all = BTreeMap::new();
    for (&host, switch) in switches.iter().filter(|(_, switch)| switch.is_target) {
        let Some(status) = known.hosts[host].status().filter(|it| it.failures > 0) else {
            continue;
        };
        // After an interrupted rollout, the host's report is already about the new deploy.
        let earlier = switch.before.and_then(|id| known.deploys.get(id));
        if status.id > switch.before && !earlier.is_some_and(|it| it.failed.contains(host.as_str()))
        {
            continue;
        }

        let names = preview.unrelated(host, &status.failed);
        if !names.is_empty() {
            all.insert(host.clone(), OldFailures { names, count: status.failures });
        }
    }
    all
}

/// Previews the change on each host, in the order of their names.
fn previews(preview: &Preview<'_>, scene: &Scene, depth: Depth) -> Vec<(HostName, HostChanges)> {
    let hosts = Vec::from_iter(scene.hosts.keys());
    parallel::map(&hosts, |(): &mut (), &host| match depth {
        Depth::Changes | Depth::ChangesAndSteps => (host.clone(), preview.changes(host)),
        Depth::Mistakes | Depth::OneStep | Depth::Steps { .. } => {
            (host.clone(), preview.problems(host))
        }
    })
}

/// Whether the graph of a host that keeps its deploy has errors without the change. `cache` keeps
/// the hosts for which this is so.
fn fails_today(
    cache: &mut Option<BTreeSet<HostName>>,
    scene: &Scene,
    switches: &BTreeMap<&HostName, Switch>,
    host: &HostName,
) -> bool {
    let failing = cache.get_or_insert_with(|| {
        let mut today = scene.clone();
        today.hosts.retain(|host, _| !switches[host].is_target);
        let results = preview::problems(&today).into_iter();
        results.filter_map(|(host, result)| result.is_err().then_some(host)).collect()
    });
    failing.contains(host)
}
