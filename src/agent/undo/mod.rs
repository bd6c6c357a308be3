//! Compares the ledger with each new graph, and runs that graph with the undos that are due.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

pub(super) use self::requests::Preview;
use super::event_loop::Agent;
use super::graph_file::read::ParsedFile;
use crate::events::{Action, Event, Kind};
use crate::expand::{Host, Memo};
use crate::facts::Facts;
use crate::graph::Graph;
use crate::ident::{ResourceId, counted};
use crate::journal;
use crate::kind;
use crate::kind::undo::{
    Basis, Entries, Entry, Fate, Hold, Owner, Reason, Report, Revision, Verdict,
};
use crate::matching::ThisHost;
use crate::undo::{self, Certainty, Coverage, History, Owners, Situation};

/// The state of the undos of a host.
#[derive(Default)]
pub(super) struct Undos {
    /// What the last plan has seen. `None` asks for a new plan.
    seen: Option<Seen>,
    /// The resources that have come since the engine was last idle.
    new: BTreeSet<ResourceId>,
    /// The number of finished runs when the steps were last cleared away.
    swept_at: u64,
    /// Whether a new graph may have given an administrator another key.
    may_lift_lockout: bool,
    /// Whether a resource has left, and the host is not certain enough to undo it.
    is_undecided: bool,
    /// How many resources have a held undo.
    pub(super) held: usize,
    /// Why the ledger cannot be written.
    pub(super) trouble: Option<String>,
}

#[derive(PartialEq)]
struct Seen {
    site: Arc<str>,
    history: Arc<History>,
    certainty: Certainty,
    running: Vec<ResourceId>,
    labels: BTreeMap<String, String>,
    facts: Arc<Facts>,
}

impl Undos {
    pub(super) fn plan_again(&mut self) {
        self.seen = None;
    }

    /// The line for the status while the host is not certain enough for an undo.
    pub(super) fn delay(&self) -> Option<String> {
        let text = "undos wait while the site has an error, exports are missing, or a pause lasts";
        self.is_undecided.then(|| text.to_owned())
    }

    /// The line for the status, if an operator has to act.
    pub(super) fn message(&self) -> Option<String> {
        let held = || format!("{} held; see `quorate undo`", counted(self.held, "undo"));
        self.trouble.clone().or_else(|| (self.held > 0).then(held))
    }
}

/// See [`Situation::lacks`]. Others can empty a source on the host, so only deployed ones count.
pub(super) fn lacks(state_dir: Arc<Path>) -> impl Fn(&Path, &Path) -> bool {
    move |source, below| {
        let is_missing = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
        source.starts_with(&state_dir)
            && source.join(below).symlink_metadata().is_err_and(is_missing)
            && source.is_dir()
    }
}

pub(super) fn owners(graph: Arc<Graph>, source: &ParsedFile) -> Owners {
    let secret = source.secret_holders().map(|it| it.resources.clone()).unwrap_or_default();
    Owners::new(graph, source.undo_policy().cloned().unwrap_or_default(), secret)
}

fn record(Report { resource, verdict, text }: Report) {
    let (action, text) = match verdict {
        Verdict::Undone => (Action::Undone, format!("{resource} undone: {text}")),
        Verdict::Kept => (Action::Kept, format!("{resource} kept: {text}")),
        Verdict::Held => (Action::Held, format!("{resource}: undo held, because {text}")),
    };
    match verdict {
        Verdict::Undone => {}
        Verdict::Kept => tracing::info!("{text}"),
        Verdict::Held => tracing::warn!("{text}; see `quorate undo`"),
    }
    journal::record(Event::new(Kind::Resource, action, resource, text));
}

/// The resources with a held undo, each with the reason.
fn held<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> BTreeMap<&'e str, Hold> {
    let hold = |entry: &'e Entry| match entry.fate {
        Fate::Held(hold) => Some((&*entry.owner.resource, hold)),
        _ => None,
    };
    entries.into_iter().filter_map(hold).collect()
}

/// Ends the entries of the steps that are done.
fn swept(entries: &Entries) -> Revision {
    let due = entries.values().filter(|entry| matches!(entry.fate, Fate::Due(_)));
    let unfinished: BTreeSet<&String> = due.map(|entry| &entry.owner.resource).collect();
    let done = entries.values().filter(|it| {
        matches!(it.fate, Fate::Done { .. }) && !unfinished.contains(&it.owner.resource)
    });
    Revision { ended: done.map(|entry| entry.n).collect(), ..Revision::default() }
}

/// Makes the held entries due whose reason is `chosen`.
fn released<'e>(
    entries: impl Iterator<Item = &'e Entry>,
    reason: Reason,
    chosen: fn(Hold) -> bool,
) -> Revision {
    let held = entries.filter(|it| matches!(it.fate, Fate::Held(hold) if chosen(hold)));
    let changed = held.map(|entry| Entry { fate: Fate::Due(reason), ..entry.clone() }).collect();
    Revision { changed, ..Revision::default() }
}

impl Agent {
    /// The running graph without its undos.
    pub(super) fn base_graph(&self) -> &Arc<Graph> {
        &self.executor.safeguards.owners.graph
    }

    /// Whether an undo will be decided as soon as the exports have had their time to arrive.
    pub(super) fn undos_wait_for_exports(&self) -> bool {
        let completeness = &self.desired.completeness;
        self.undos.is_undecided && completeness.is_lacking && completeness.settles_at.is_some()
    }

    fn uses_ledger(&self) -> bool {
        let has_terms =
            self.graph_file.source.undo_policy().is_some_and(|it| !it.resources.is_empty());
        let has_entries = || self.executor.safeguards.ledger.with(|entries| !entries.is_empty());
        !self.settings.noop && (has_terms || self.undos.message().is_some() || has_entries())
    }

    fn look(&self) -> Seen {
        let source = &self.graph_file.source;
        let running: Vec<_> = self.executor.engine.old_runs().cloned().collect();
        let certainty = match () {
            () if !source.is_whole() || source.stale().next().is_some() => Certainty::None,
            () if self.pause.ends.is_some() => Certainty::None,
            () if self.graph_file.error.is_some() || self.desired.completeness.is_lacking => {
                Certainty::Rollback
            }
            () if !running.is_empty() => Certainty::Rollback,
            () => Certainty::Full,
        };
        Seen {
            site: source.digest(),
            history: source.history.clone(),
            certainty,
            running,
            labels: self.exchange.me.labels.clone(),
            facts: source.facts(),
        }
    }

    /// Why a resource may have left since the graph of `last`, apart from a change of the site.
    fn doubt(&self, last: &Basis, now: &Basis, seen: &Seen) -> Option<Hold> {
        let cause = if last.labels == now.labels { Hold::Input } else { Hold::Label };
        if self.deploys.is_some() && seen.history.has_lost(last.deploy.as_ref()) {
            return Some(Hold::LostDeploy);
        }
        // The package starts an agent with such a file, also on the state of `quorate apply`.
        let program = self.graph_file.program();
        let is_empty = program.resources.is_empty() && program.collect.is_empty();
        if is_empty && self.deploys.is_none() && self.graph_file.source.site.is_none() {
            return Some(Hold::EmptyFile);
        }
        if last.site == now.site {
            return Some(cause);
        }
        let differs = (&last.labels, &last.facts) != (&now.labels, &now.facts);
        let site = self.graph_file.source.site.as_ref().filter(|_| differs)?;
        // Both have changed, as on a host that was off. Would the old inputs give more?
        let [old, new] = [last, now].map(|basis| {
            let me = &ThisHost { labels: basis.labels.clone(), ..self.exchange.me.clone() };
            let host = Host { me, facts: &Facts::from_json(&basis.facts), private: None };
            site.source.for_host(host, &mut Memo::default()).program
        });
        let is_covered = old
            .zip(new)
            .is_some_and(|(old, new)| Coverage::of_program(&new).left_of(&old).is_empty());
        (!is_covered).then_some(cause)
    }

    fn revise_ledger(&mut self, decide: impl FnOnce(&Entries) -> Revision) {
        let trouble = self.executor.safeguards.ledger.revise(decide).err().map(String::from);
        if let Some(why) = trouble.as_ref().filter(|_| self.undos.trouble.is_none()) {
            tracing::error!("nothing is undone: {why}");
        }
        self.undos.trouble = trouble;
        self.undos.plan_again();
    }

    /// Gives each entry its fate, and returns the graph with the steps.
    fn plan_undos(&mut self) -> Arc<Graph> {
        let owners = self.executor.safeguards.owners.clone();
        let ledger = self.executor.safeguards.ledger.clone();
        let seen = self.look();
        let Seen { history, certainty, running, .. } = &seen;
        let now = Basis {
            site: seen.site.to_string(),
            deploy: history.running.clone(),
            labels: seen.labels.clone(),
            facts: seen.facts.to_json(),
        };
        let last = ledger.basis();
        let doubt = self.doubt(last.as_ref().unwrap_or(&now), &now, &seen);
        let lacks = &lacks(self.state_dir.clone());
        let situation =
            Situation { owners: &owners, history, certainty: *certainty, doubt, running, lacks };
        let basis = (last.is_none() || *certainty == Certainty::Full).then_some(now);
        let mut is_undecided = false;
        self.revise_ledger(|entries| {
            let revision;
            (revision, is_undecided) = undo::plan(entries, &situation);
            for (resource, hold) in held(&revision.changed) {
                record(Report {
                    resource: resource.to_owned(),
                    verdict: Verdict::Held,
                    text: hold.to_string(),
                });
            }
            let released =
                revision.changed.iter().filter(|entry| entry.released).map(|it| &entries[&it.n]);
            for old in released.filter(|old| !old.released && old.owner.gone) {
                let text = "its content stays, because a resource still needs the file".to_owned();
                record(Report {
                    resource: old.owner.resource.clone(),
                    verdict: Verdict::Kept,
                    text,
                });
            }
            Revision { basis, ..revision }
        });
        let undos = &mut self.undos;
        let certainty = if undos.trouble.is_some() { Certainty::None } else { *certainty };
        undos.seen = Some(seen);
        undos.is_undecided = is_undecided;
        ledger.with(|entries| {
            undos.held = held(entries.values()).len();
            let due: Vec<&Entry> =
                entries.values().filter(|it| certainty.admits(it.fate)).collect();
            if due.is_empty() {
                return owners.graph.clone();
            }
            for entry in entries.values().filter(|entry| entry.fate == Fate::Managed) {
                undos.new.remove(&Owner::parse(&entry.owner.resource));
            }

            Arc::new(undo::with_steps(&owners.graph, &due, &undos.new, &ledger))
        })
    }

    /// Runs a graph, together with the undos that are due.
    pub(super) async fn run_with_undos(&mut self, base: Arc<Graph>) {
        let source = &self.graph_file.source;
        let new = Arc::new(owners(base.clone(), source));
        let safeguards = &mut self.executor.safeguards;
        let old = std::mem::replace(&mut safeguards.owners, new.clone());
        safeguards.deploy.clone_from(&source.history.running);
        safeguards.collects_secrets = !self.executor.opened_exports.is_empty()
            || source.secret_holders().is_some_and(|it| it.has_rule);
        let is_deployed = safeguards.deploy.is_some();
        let is_new = !Arc::ptr_eq(&old.graph, &base) || self.executor.running.generation == 0;
        let mut graph = base;
        if self.uses_ledger() {
            let is_unchanged = |id| old.graph.vertices.get(id) == graph.vertices.get(id);
            let added = graph
                .vertices
                .keys()
                .filter(|id| is_new && undo::is_exclusive(id) && !is_unchanged(*id));
            self.undos.new.extend(added.cloned());
            self.undos.may_lift_lockout |= is_new;
            graph = self.plan_undos();
        }
        let running = &self.executor.running.graph;
        if is_new || graph != *running {
            self.executor.notes.set_private_files(self.graph_file.source.private_files(&graph));
            self.executor.run_graph(graph).await;
        }
        // A resource that is applied already must run once more to enter the ledger.
        if !new.policy.resources.is_empty()
            && !Arc::ptr_eq(&old.policy, &new.policy)
            && !old.graph.vertices.is_empty()
        {
            let enters = |it: &crate::graph::Vertex| {
                old.graph
                    .vertices
                    .get(&it.id)
                    .is_some_and(|same| **same == *it && !old.records(same, is_deployed))
                    && new.records(it, is_deployed)
                    && kind::find(it.id.kind())
                        .is_some_and(|kind| kind.checks_first && kind.undo.is_some())
            };
            self.executor.touch_all(enters).await;
        }
    }

    /// Plans again if anything but the graph has changed, and clears away the finished steps.
    pub(super) async fn review_undos(&mut self) {
        let has_steps = !Arc::ptr_eq(self.base_graph(), &self.executor.running.graph);
        let had_terms = !self.executor.safeguards.owners.policy.resources.is_empty();
        if self.executor.running.generation == 0
            || self.settings.noop
            || !(has_steps || had_terms || self.uses_ledger())
        {
            return;
        }
        self.executor.safeguards.ledger.take_reports().into_iter().for_each(record);
        if !self.shutdown.is_running() {
            return;
        }
        let runs = self.executor.counters.runs();
        if self.undos.seen.as_ref() != Some(&self.look()) {
            self.run_with_undos(self.base_graph().clone()).await;
        }
        if !self.executor.engine.is_quiescent() || self.pause.ends.is_some() {
            return;
        }
        self.undos.new.clear();
        if has_steps && std::mem::replace(&mut self.undos.swept_at, runs) != runs {
            self.revise_ledger(swept);
            self.run_with_undos(self.base_graph().clone()).await;
        }
        if std::mem::take(&mut self.undos.may_lift_lockout) && self.undos.held > 0 {
            self.revise_ledger(|all| {
                released(all.values(), Reason::Gone, |hold| hold == Hold::Lockout)
            });
            self.run_with_undos(self.base_graph().clone()).await;
        }
    }
}
