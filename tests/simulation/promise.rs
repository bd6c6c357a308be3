//! Checks the promise of export and collect at each write, and after each step that a host which
//! reports convergence has converged. The checks take their facts from the store and the disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_base::store::{Batch, Change};
use quorate_exchange::exports::records::keys::{self, Key};

use super::host::{Host, Process};
use super::sites::{Edition, POOL_MIN, marks};
use super::store::key_of;
use super::world::{Machine, Simulation, Step, Stop, World};

/// An outage can cost a host its lease for this long afterwards.
const LEASE_LOSS_DELAY: Duration = Duration::from_secs(65);

/// What the store has held.
#[derive(Default)]
pub(crate) struct Ledger {
    /// By the names in their marks.
    exports: BTreeMap<String, StoredExport>,
    online: BTreeSet<String>,
    /// The hosts that lack the label which two rules select.
    outside_zone: BTreeSet<String>,
}

struct StoredExport {
    key: String,
    /// All versions, in the order of their publication.
    versions: Vec<u64>,
    state: RecordState,
}

#[derive(PartialEq)]
enum RecordState {
    Published,
    Damaged,
    Withdrawn,
}

/// What one host has done and suffered.
#[derive(Default)]
pub(crate) struct History {
    /// How far it has come in [`StoredExport::versions`].
    positions: BTreeMap<String, usize>,
    /// The entries that it has last written to `/list`.
    listed: Vec<String>,
    /// The exports and hosts that were really gone at some time since this host was up to date.
    may_drop: BTreeSet<String>,
    /// The hosts that a label or its group has left out at some time since then.
    pub(crate) deselected: BTreeSet<String>,
    /// Whether a crash has destroyed its saved exports since then.
    pub(crate) has_lost_exports: bool,
    /// Whether it has held `/pool` back, and the guard has not been met since.
    holds_pool: bool,
    /// Whether the operator has accepted a smaller `/pool`, and the guard has not been met since.
    pub(crate) has_accepted: bool,
    /// The number of the edition that it has run last.
    pub(crate) last_edition: u64,
    /// Whether it has ever written `/list`.
    pub(crate) has_listed: bool,
    /// The end of its last crash or cut. A stall is no fault of the host.
    own_outage_end: Option<Duration>,
}

fn host_of(export: &str) -> &str {
    export.split_once('-').map_or(export, |(host, _)| host)
}

impl Machine {
    fn newest(&self, world: &World) -> Edition {
        self.file.unwrap_or_else(|| world.deploy_for(&self.name, self.history.last_edition))
    }

    pub(crate) fn can_run_newest(&self, world: &World) -> bool {
        let newest = self.newest(world);
        newest.suits(self.role) && !self.state.abandoned.contains(&newest.deploy())
    }
}

impl Simulation {
    pub(crate) fn record(&mut self, batch: &Batch) -> Step {
        for change in &batch.changes {
            let ledger = &mut self.world.ledger;
            match (keys::parse(key_of(change)), change) {
                (Some(Key::Presence(host)), Change::Put(_)) => {
                    ledger.online.insert(host.to_string());
                    self.world.note(self.index_of(host.as_str()), format_args!("is online"));
                }
                (Some(Key::Presence(host)), Change::Delete { .. }) => {
                    ledger.online.remove(host.as_str());
                    let index = self.index_of(host.as_str());
                    self.world.note(index, format_args!("has lost its lease"));
                    self.excuse_if_dead(index);
                }
                (Some(Key::Record(_)), _) => self.record_export(change)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn record_export(&mut self, change: &Change) -> Step {
        let Ledger { exports, online, .. } = &mut self.world.ledger;
        let key = key_of(change).to_owned();
        if let Change::Put(entry) = change
            && let Some((name, version)) = marks(&String::from_utf8_lossy(&entry.value)).pop_first()
        {
            let mut versions = exports.remove(name).map(|old| old.versions).unwrap_or_default();
            versions.push(version);
            exports.insert(
                name.to_owned(),
                StoredExport { key, versions, state: RecordState::Published },
            );
            self.world.note(self.index_of(name), format_args!("publishes {name}:{version}"));
            return Ok(());
        }

        let found = exports.iter_mut().find(|(_, export)| export.key == key);
        let (name, export) = found.expect("each record has had a mark");
        if let Change::Put(_) = change {
            export.state = RecordState::Damaged;
            return Ok(());
        }
        // A host that has lost its lease does not revive an export that still waits for its run.
        let is_live = export.state == RecordState::Published && online.contains(host_of(name));
        if is_live && name.ends_with("entry") {
            return Err(Stop::Violation(format!("{name} is withdrawn, but all files export it")));
        }
        export.state = RecordState::Withdrawn;
        for machine in &mut self.machines {
            machine.history.may_drop.insert(name.clone());
        }
        Ok(())
    }

    fn index_of(&self, export: &str) -> usize {
        let found = self.machines.iter().position(|it| it.name.as_str() == host_of(export));
        found.expect("only the simulated hosts write")
    }

    pub(crate) fn note_zone(&mut self, index: usize) {
        let name = self.machines[index].name.to_string();
        if self.machines[index].is_in_zone {
            self.world.ledger.outside_zone.remove(&name);
            return;
        }
        for machine in &mut self.machines {
            machine.history.deselected.insert(name.clone());
        }
        self.world.ledger.outside_zone.insert(name);
    }

    pub(crate) fn note_own_outage(&mut self, index: usize, end: Duration) {
        let history = &mut self.machines[index].history;
        history.own_outage_end = history.own_outage_end.max(Some(end));
        self.excuse_if_dead(index);
    }

    /// Lets all hosts drop the exports of one that is offline through a fault of its own.
    fn excuse_if_dead(&mut self, index: usize) {
        let name = self.machines[index].name.to_string();
        let outage_end = self.machines[index].history.own_outage_end;
        let has_graph = self.processes[index].as_ref().is_some_and(Process::has_had_graph);
        let is_dead =
            !has_graph || outage_end.is_some_and(|end| self.world.now < end + LEASE_LOSS_DELAY);
        if is_dead && !self.world.ledger.online.contains(&name) {
            for machine in &mut self.machines {
                machine.history.may_drop.insert(name.clone());
            }
        }
    }
}

impl Host<'_> {
    pub(crate) fn violation(&self, text: String) -> Step {
        Err(Stop::Violation(format!("{} {text}", self.machine.name)))
    }

    fn may_drop(&self, export: &str) -> bool {
        let History { may_drop, has_lost_exports, .. } = &self.machine.history;
        *has_lost_exports || may_drop.contains(export) || may_drop.contains(host_of(export))
    }

    /// `content` is `None` for a removal.
    pub(crate) fn check_write(&mut self, path: &str, content: Option<&str>) -> Step {
        let Some(content) = content else {
            let export = path.trim_start_matches("/in/");
            if !self.may_drop(export) && !self.machine.history.deselected.contains(host_of(export))
            {
                return self.violation(format!("removes {path}, whose export has never left"));
            }
            return Ok(());
        };
        if !path.starts_with('/') {
            return Ok(());
        }

        let marks = marks(content);
        for (name, version) in &marks {
            let position = self.machine.history.positions.entry((*name).to_owned()).or_default();
            let later = &self.world.ledger.exports[*name].versions[*position..];
            match later.iter().position(|published| published == version) {
                Some(steps) => *position += steps,
                None => return self.violation(format!("goes back to {name}:{version} in {path}")),
            }
        }

        if path == "/pool" && marks.len() < POOL_MIN && !self.machine.history.has_accepted {
            return self.violation(format!("breaks the guard of /pool with {content:?}"));
        }
        if path == "/list" {
            self.machine.history.has_listed = true;
            let own = format!("{}-entry", self.machine.name);
            let stored = self.world.ledger.exports.get(&own);
            let needed = self.machine.history.listed.iter().chain(stored.is_none().then_some(&own));
            for name in needed {
                if !marks.contains_key(&**name) && !self.may_drop(name) {
                    return self.violation(format!("leaves {name} out of /list"));
                }
            }
            self.machine.history.listed = marks.into_keys().map(str::to_owned).collect();
        }
        Ok(())
    }

    pub(crate) fn reports_convergence(&self) -> bool {
        let engine = &self.process.runs.engine;
        engine.is_quiescent()
            && engine.awaiting_rules() == 0
            && self.process.desired.has_exchanged(false)
    }

    /// A host cannot know about messages that are on their way, nor about a silent outage.
    pub(crate) fn check(&mut self) -> Step {
        let process = &*self.process;
        if process.has_messages() || !self.reports_convergence() {
            return Ok(());
        }
        if process.knows_outage && !process.desired.program().collect.is_empty() {
            return self.violation("reports convergence without the store".to_owned());
        }
        let runs = &process.runs;
        if !process.is_connected() || runs.engine.bad() > 0 || !runs.unnoticed.is_empty() {
            return Ok(());
        }

        if self.machine.can_run_newest(self.world) {
            self.check_own_files()?;
        }
        // A host keeps its last graph if its active version does not suit its new role.
        let has_graph =
            self.machine.disk.get("/role").is_some_and(|role| role == self.machine.role)
                && self.process.runs.graph.vertices.keys().any(|id| id.name() == "/role");
        if has_graph && self.machine.collects {
            self.check_collected_files()?;
        }
        Ok(())
    }

    fn expect(&self, what: &str, found: BTreeMap<&str, u64>, wanted: BTreeMap<&str, u64>) -> Step {
        if found == wanted {
            return Ok(());
        }
        self.violation(format!("reports convergence with {found:?} in {what}, not {wanted:?}"))
    }

    /// The newest versions of the chosen exports of all online hosts.
    fn published(&self, is_chosen: impl Fn(&str) -> bool) -> BTreeMap<&str, u64> {
        let Ledger { exports, online, .. } = &self.world.ledger;
        let live = exports.iter().filter(|(name, export)| {
            export.state == RecordState::Published
                && is_chosen(name)
                && online.contains(host_of(name))
        });
        live.filter_map(|(name, export)| Some((&**name, *export.versions.last()?))).collect()
    }

    fn check_own_files(&self) -> Step {
        let Machine { name, disk, role, collects, .. } = &*self.machine;
        let newest = self.machine.newest(self.world);
        if let Some(error) = self.process.desired.error() {
            return self.violation(format!("rejects {newest:?}: {error}"));
        }
        for (path, wanted) in [("version", &*newest.number.to_string()), ("/role", role)] {
            let found = disk.get(path);
            if found.is_none_or(|found| found != wanted) {
                return self.violation(format!("has {found:?} in {path}, not {wanted}"));
            }
        }

        let names = newest.exports(*collects).into_iter().map(|export| format!("{name}-{export}"));
        let names = Vec::from_iter(names);
        let wanted = names.iter().map(|name| (&**name, newest.number)).collect();
        self.expect("the store", self.published(|it| host_of(it) == name.as_str()), wanted)
    }

    fn check_collected_files(&mut self) -> Step {
        self.check_services()?;
        if self.world.ledger.exports.values().any(|export| export.state == RecordState::Damaged) {
            return Ok(());
        }
        let Machine { name, disk, history, .. } = &*self.machine;
        let found = |prefix| {
            let files = disk.iter().filter(|(path, _)| path.starts_with(prefix));
            files.flat_map(|(_, content)| marks(content)).collect()
        };
        self.expect("/list", found("/list"), self.published(|it| it.ends_with("entry")))?;

        let edition = self.process.runs.edition;
        let mut deselected = self.world.ledger.outside_zone.clone();
        deselected.extend(edition.outsider());
        let is_selected = |export: &str| !deselected.contains(host_of(export));
        let is_file = |it: &str| it.ends_with("one") || it.ends_with("two");
        let files =
            self.published(|it| is_file(it) && is_selected(it) && host_of(it) != name.as_str());
        self.expect("/in/", found("/in/"), files)?;

        let suffix = format!("-{}", edition.pool());
        let pool = self.published(|it| it.ends_with(&suffix) && is_selected(it));
        let is_held = pool.len() < POOL_MIN;
        let repairs_pool = self.process.runs.graph.vertices.keys().any(|id| id.name() == "/pool");
        if !is_held {
            self.expect("/pool", found("/pool"), pool)?;
        } else if history.holds_pool && history.may_drop.is_empty() && !repairs_pool {
            return self.violation("has forgotten the exports that its guard keeps".to_owned());
        }

        let history = &mut self.machine.history;
        history.holds_pool = is_held && repairs_pool;
        history.has_accepted &= is_held;
        history.deselected = deselected;
        history.has_lost_exports = false;
        history.may_drop.clear();
        history.listed.retain(|name| self.world.ledger.online.contains(host_of(name)));
        Ok(())
    }

    pub(crate) fn check_end(&mut self) -> Step {
        let summary = self.process.runs.engine.summary();
        if !summary.is_clean() || !self.reports_convergence() {
            return self.violation(format!("has not converged in the end: {summary:?}"));
        }
        self.check_own_files()?;
        if self.machine.collects { self.check_collected_files() } else { Ok(()) }
    }
}
