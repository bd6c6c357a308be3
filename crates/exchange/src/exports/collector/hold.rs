//! Keeps the state of each rule across edits and restarts. With it, a rule can keep its previous
//! resources (its "last set") although the exports have changed: because of its [`Guard`], because
//! it waits for more changes, or with `gone: freeze`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::delays::{DelayCause, RuleDelay};
use super::guard::{Guard, Violation};
use super::identity::{EarlierNames, earlier_names, targets};
use super::judgements::{Judged, Verdict, selected};
use super::kept::KeepCause;
use super::saved_guards::{SavedGuard, SavedGuards};
use super::sudden_drop::DROP_WINDOW;
use super::{Context, Rule};
use crate::exports::{Address, Export};
use quorate_base::spec::rule::{Gone, Wait};
use quorate_template::FullRule;

/// Tracks the changes that each collect rule is delaying, by rule ID. A rule delays changes because
/// of its `wait` setting, or while its `expect` setting is violated.
#[derive(Clone, Default)]
pub(super) struct Holds {
    rules: BTreeMap<Arc<str>, Hold>,
    /// The state of the rules that have just left, or have not appeared since a restart. The rules
    /// of a site can appear late, when their outputs are known.
    resumed: BTreeMap<Arc<str>, SavedGuard>,
    /// When to forget `resumed`.
    resumed_until: Option<Duration>,
    /// The rules that select an export whose last usable version is lost.
    with_lost_export: BTreeSet<Arc<str>>,
    /// Those of them that an operator has told to go on without it.
    pub(super) released_rules: BTreeSet<Arc<str>>,
}

#[derive(Clone)]
struct Hold {
    /// The rule that this state belongs to.
    rule: Arc<FullRule>,
    guard: Guard,
    /// The directories with `purge` that have contained a file of the rule.
    purged: BTreeSet<PathBuf>,
    /// See [`SavedGuard::former_names`].
    former_names: BTreeSet<String>,
    /// See [`super::lists`].
    members: BTreeSet<Address>,
    gathered: GatherState,
    /// The exports that a rule with `wait` is currently using. If the exports in the store change,
    /// the rule keeps using these old exports until the wait is over.
    ///
    /// `None` means that the rule applies changes immediately. The field stays `None` until all
    /// exports have been read. The field is also reset to `None` when the graph file or other
    /// configuration changes.
    settled: Option<Settled>,
}

#[derive(Clone)]
struct Settled {
    exports: Vec<Judged>,
    change: Option<Change>,
}

/// A change in the exports that has not been applied yet because of the rule's `wait` setting.
#[derive(Clone)]
struct Change {
    exports: Vec<Judged>,
    /// The times of the first and the last change to the exports during the current wait.
    first: Duration,
    last: Duration,
    /// The time at which the collect rule will apply the changed exports.
    due: Duration,
}

impl Holds {
    pub(super) fn resume(saved: SavedGuards) -> Self {
        Holds { resumed: saved.rules, released_rules: saved.going_on, ..Holds::default() }
    }

    /// What a restarted agent needs to hold back the same changes.
    pub(super) fn to_save(&self) -> SavedGuards {
        let mut rules = self.resumed.clone();
        for (id, hold) in &self.rules {
            let guard = hold.to_save();
            if guard != SavedGuard::default() {
                rules.insert(Arc::clone(id), guard);
            }
        }
        SavedGuards { rules, going_on: self.released_rules.clone() }
    }

    /// The earlier exports that the rules keep applying, each with its rule and the cause.
    pub(super) fn kept_exports(&self) -> impl Iterator<Item = (&str, &Arc<Export>, KeepCause)> {
        self.rules.iter().flat_map(|(rule, hold)| {
            let guarded = hold.guard.kept().iter().map(|export| (export, KeepCause::Guard));
            let gathered = hold.gathered.kept().into_iter().flatten();
            let all = guarded.chain(gathered.map(|export| (export, KeepCause::LastResult)));
            all.map(|(export, cause)| (&**rule, export, cause))
        })
    }

    pub(super) fn gather_state_mut(&mut self, rule: &Arc<FullRule>) -> &mut GatherState {
        &mut self.of(rule).gathered
    }

    pub(super) fn guard_of(&mut self, rule: &Arc<FullRule>) -> &Guard {
        &self.of(rule).guard
    }

    pub(super) fn purging_directories_mut(
        &mut self,
        rule: &Arc<FullRule>,
    ) -> &mut BTreeSet<PathBuf> {
        &mut self.of(rule).purged
    }

    pub(super) fn members(&mut self, rule: &Arc<FullRule>) -> &mut BTreeSet<Address> {
        &mut self.of(rule).members
    }

    pub(super) fn was_called(&self, rule: &str, former_name: &str) -> bool {
        self.rules.get(rule).is_some_and(|hold| hold.former_names.contains(former_name))
    }

    fn of(&mut self, rule: &Arc<FullRule>) -> &mut Hold {
        let new = || Hold::resume(rule, SavedGuard::default());
        self.rules.entry(Arc::clone(&rule.id)).or_insert_with(new)
    }

    /// Forgets the rules that have been absent for long. Call this at the start of each step.
    pub(super) fn forget_absent_rules(&mut self, now: Duration) {
        if *self.resumed_until.get_or_insert(now.saturating_add(DROP_WINDOW)) <= now {
            self.resumed.clear();
        }
    }

    /// Gives each rule the state of its earlier version, and returns the earlier names.
    pub(super) fn carry_over_to(
        &mut self,
        rules: &[&Arc<FullRule>],
        now: Duration,
    ) -> EarlierNames {
        let mut old = std::mem::take(&mut self.rules);
        let saved = self.resumed.iter().map(|(name, saved)| (name.clone(), saved.targets.clone()));
        let running = old.iter().map(|(name, hold)| (name.clone(), targets(&hold.rule)));
        let names = earlier_names(saved.chain(running).collect(), rules);

        for &rule in rules {
            let Some(name) = names.get(&rule.id) else { continue };
            let saved = self.resumed.remove(name).unwrap_or_default();
            let mut hold = old.remove(name).unwrap_or_else(|| Hold::resume(rule, saved));
            // A template that fails for all new exports must not fall back on none of them.
            if !hold.rule.takes_as(rule) {
                hold.gathered = GatherState::default();
            }
            if rule.gone == Gone::Remove {
                hold.former_names.insert(name.to_string());
            }
            hold.former_names.retain(|former| rules.iter().all(|other| *other.id != **former));
            hold.rule = Arc::clone(rule);
            self.rules.insert(Arc::clone(&rule.id), hold);
        }

        // A rule that returns still knows its size. Its exports could be outdated by then.
        for (name, hold) in old {
            let saved = SavedGuard { kept: Vec::new(), gathered: None, ..hold.to_save() };
            if saved != SavedGuard::default() {
                self.resumed.insert(name, saved);
                self.resumed_until = Some(now.saturating_add(DROP_WINDOW));
            }
        }
        names
    }

    /// Call this when the rules or the operator's settings have changed. All rules with `wait` then
    /// apply their pending changes in the next step, and the kept exports are judged again.
    pub(super) fn note_rules_changed(&mut self) {
        for hold in self.rules.values_mut() {
            hold.settled = None;
            hold.guard.judge_again();
        }
    }

    /// Lets a rule go on with fewer exports, or without its lost exports. This does nothing for a
    /// rule that holds nothing back.
    pub(super) fn release(&mut self, rule: &Arc<str>) {
        if let Some(hold) = self.rules.get_mut(rule) {
            hold.guard.overrule();
        }
        if self.with_lost_export.contains(rule) {
            self.released_rules.insert(Arc::clone(rule));
        }
    }

    /// Whether [`Holds::release`] would change anything for this rule.
    pub(super) fn can_release(&self, rule: &str) -> bool {
        let has_dropped = self.rules.get(rule).is_some_and(|hold| hold.guard.can_be_overruled());
        has_dropped || (self.with_lost_export.contains(rule) && !self.released_rules.contains(rule))
    }

    /// Notes the rules that select a lost export. Returns those that wait for it.
    pub(super) fn record_lost_exports(
        &mut self,
        context: &Context<'_>,
        rules: BTreeSet<Arc<str>>,
    ) -> BTreeSet<Arc<str>> {
        if context.known.is_complete {
            self.released_rules.retain(|rule| rules.contains(rule));
        }
        self.with_lost_export = rules;
        &self.with_lost_export - &self.released_rules
    }

    /// The earliest time at which the `hold` or `wait` period of any rule ends.
    pub(super) fn next_step_at(&self, now: Duration) -> Option<Duration> {
        let until = self.rules.values().filter_map(|hold| hold.guard.held_until());
        until.filter(|until| *until > now).chain(self.end_of_waits(now)).min()
    }

    fn end_of_waits(&self, now: Duration) -> impl Iterator<Item = Duration> {
        let changes = self.rules.values().filter_map(|hold| hold.settled.as_ref()?.change.as_ref());
        changes.map(|change| change.due).filter(move |due| *due > now)
    }

    /// Finds the rules that must not apply a change yet, because their `wait` time is still
    /// running. Such a rule keeps using the exports that it selected before the change. The
    /// returned map holds these exports, with the rule's index as the key.
    pub(super) fn enforce_wait(
        &mut self,
        context: &Context<'_>,
        judged: &[Judged],
        delays: &mut Vec<RuleDelay>,
    ) -> BTreeMap<usize, Vec<Judged>> {
        let mut waiting = BTreeMap::new();
        for (at, rule) in context.rules.all.iter().enumerate() {
            let Rule::Full(rule) = rule else { continue };
            let Some(wait) = rule.declared.wait else { continue };
            let exports: Vec<Judged> = selected(judged, at).cloned().collect();
            let settled = &mut self.of(&rule.declared).settled;
            if let Some(settled) = settled {
                if let Some(due) = settled.waits(&exports, context.now, wait) {
                    let found = exports.iter().map(|(export, _)| export);
                    delays.push(RuleDelay {
                        unapplied: unapplied(found, &settled.exports),
                        ..RuleDelay::new(&rule.declared.id, DelayCause::Quiet(due), context.now)
                    });
                    waiting.insert(at, settled.exports.clone());
                }
            } else {
                // The `wait` setting takes effect only once all exports are known. Until then, the
                // rule applies each change immediately.
                *settled = context.known.is_complete.then_some(Settled { exports, change: None });
            }
        }
        waiting
    }

    /// Enforces the `expect` setting of each rule, which says how many exports the rule should
    /// find. A rule that violates it gets the exports to apply in `earlier`, if it has any.
    /// The rules in `blocked` still lack an export, so their numbers mean nothing yet.
    pub(super) fn enforce_expect(
        &mut self,
        context: &Context<'_>,
        judged: &[Judged],
        blocked: &BTreeSet<Arc<str>>,
        earlier: &mut BTreeMap<usize, Vec<Judged>>,
        delays: &mut Vec<RuleDelay>,
    ) -> Vec<Violation> {
        let mut found = vec![Vec::new(); context.rules.all.len()];
        for (export, verdicts) in judged {
            for at in verdicts.iter().filter_map(Verdict::rule) {
                found[at].push(Arc::clone(export));
            }
        }
        for (at, delayed) in earlier.iter() {
            found[*at] = delayed.iter().map(|(export, _)| Arc::clone(export)).collect();
        }

        let mut violations = Vec::new();
        for (at, found) in found.into_iter().enumerate() {
            let Rule::Full(rule) = &context.rules.all[at] else { continue };
            let guard = &mut self.of(&rule.declared).guard;
            let violation = if context.known.was_complete && !blocked.contains(&rule.declared.id) {
                guard.check(context, at, rule, found)
            } else {
                guard.check_incomplete(rule, found, context.now)
            };
            let Some(violation) = violation else { continue };
            if let Some(cause) = violation.cause(guard) {
                let mut delay = RuleDelay::new(violation.rule(), cause, context.now);
                delay.kept_hosts.clone_from(&violation.kept_hosts);
                if let Some(applied) = &violation.applied {
                    delay.unapplied =
                        unapplied(selected(judged, at).map(|(export, _)| export), applied);
                }
                delays.push(delay);
            }
            if let Some(applied) = &violation.applied {
                earlier.insert(at, applied.clone());
            }
            violations.push(violation);
        }
        violations
    }
}

impl Hold {
    fn resume(rule: &Arc<FullRule>, saved: SavedGuard) -> Self {
        Hold {
            rule: Arc::clone(rule),
            guard: Guard::resume(&saved),
            purged: saved.purged,
            former_names: saved.former_names,
            members: saved.members,
            gathered: GatherState {
                is_falling_back: saved.gathered.is_some(),
                exports: saved.gathered,
            },
            settled: None,
        }
    }

    fn to_save(&self) -> SavedGuard {
        let mut saved = SavedGuard {
            gathered: self.gathered.kept().cloned(),
            purged: self.purged.clone(),
            former_names: self.former_names.clone(),
            ..self.guard.to_save()
        };
        if self.members.len() > 1 {
            saved.members.clone_from(&self.members);
        }
        if saved != SavedGuard::default() || self.rule.gone == Gone::Remove {
            saved.targets = targets(&self.rule);
        }
        saved
    }
}

impl Settled {
    /// Remembers the current exports. If the rule must still wait before it applies them, returns
    /// the end of that wait.
    fn waits(&mut self, exports: &[Judged], now: Duration, wait: Wait) -> Option<Duration> {
        let apply = |settled: &mut Settled| {
            *settled = Settled { exports: exports.to_vec(), change: None };
            None
        };
        if same(exports, &self.exports) {
            return apply(self);
        }
        let (first, last) = match &self.change {
            Some(before) if same(&before.exports, exports) => (before.first, before.last),
            Some(before) => (before.first, now),
            None => (now, now),
        };
        let due = last.saturating_add(wait.quiet).min(first.saturating_add(wait.max));
        if now >= due {
            return apply(self);
        }
        self.change = Some(Change { exports: exports.to_vec(), first, last, due });
        Some(due)
    }
}

/// Whether two exports have the same content. Their store revisions are ignored.
fn is_alike(a: &Arc<Export>, b: &Arc<Export>) -> bool {
    Arc::ptr_eq(a, b)
        || (&a.address, &a.content, &a.labels, &a.to) == (&b.address, &b.content, &b.labels, &b.to)
}

fn same(one: &[Judged], other: &[Judged]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|((a, _), (b, _))| is_alike(a, b))
}

/// The addresses of the exports that `kept` lacks, or has in another version. It must be sorted.
fn unapplied<'e>(
    found: impl Iterator<Item = &'e Arc<Export>>,
    kept: &[Judged],
) -> BTreeSet<Address> {
    let mut addresses = BTreeSet::new();
    for export in found {
        let at = kept.binary_search_by(|(old, _)| old.address.cmp(&export.address));
        if !at.is_ok_and(|at| is_alike(&kept[at].0, export)) {
            addresses.insert(export.address.clone());
        }
    }
    addresses
}

/// What a rule with `gather` has made its resource from.
#[derive(Clone, Debug, Default)]
pub(super) struct GatherState {
    /// `None` until the rule has made a resource.
    pub(super) exports: Option<Vec<Arc<Export>>>,
    /// Whether the rule fails with the present exports. Only then are `exports` saved.
    pub(super) is_falling_back: bool,
}

impl GatherState {
    /// The exports that the rule has instead of the present ones.
    pub(super) fn kept(&self) -> Option<&Vec<Arc<Export>>> {
        if self.is_falling_back { self.exports.as_ref() } else { None }
    }
}
