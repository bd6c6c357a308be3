//! Lets a rule keep its previous resources (its "last set") even though the exports have changed.
//! This happens in three cases:
//! - There are too few or too many exports.
//! - The number of exports drops suddenly.
//! - The rule is waiting for more changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::checks::build;
use super::gather::Gathered;
use super::judgements::{Judged, Judgements};
use super::messages::accept_command;
use super::saved_guards::{SavedGuard, SavedGuards};
use super::sudden_drop::{DROP_WINDOW, SuddenDrop};
use super::trace::Trace;
use super::{Candidate, CompiledRule, Context, Message, Rule};
use crate::exchange::site::policy::Ruling;
use crate::exchange::{Address, Export, HeldExport, ReasonCode};
use quorate_base::ident::{ResourceId, counted};
use quorate_base::spec::rule::{Consent, Expect, Gone, Wait};
use quorate_base::spec::{CollectRule, Fields, FullRule};
use quorate_resources::graph::Collected;
use quorate_resources::kind::{self, Kind, Power};

/// Tracks the changes that each collect rule is delaying, by rule ID. A rule delays changes because
/// of its `wait` setting, or while its `expect` setting is violated.
#[derive(Clone, Default)]
pub(super) struct Holds {
    rules: BTreeMap<Arc<str>, Hold>,
    /// The state from before a restart, for the rules that have not appeared yet. The rules of a
    /// site can appear late, when their outputs are known.
    resumed: BTreeMap<Arc<str>, SavedGuard>,
    /// When to forget `resumed`.
    resumed_until: Option<Duration>,
    /// The rules that select an export whose last usable version is lost.
    with_lost_export: BTreeSet<Arc<str>>,
    /// Those of them that an operator has told to go on without it.
    pub(super) going_on: BTreeSet<Arc<str>>,
}

/// A rule whose `expect` setting is violated.
pub(super) struct Violation {
    rule: Arc<CompiledRule>,
    /// What is wrong. `None` while the rule's exports are not all known.
    problem: Option<Problem>,
    /// How many earlier exports the rule keeps using. With `None`, it keeps its resources.
    kept: Option<usize>,
}

enum Problem {
    TooFew { found: usize, min: usize },
    TooMany { found: usize, max: usize },
    SuddenDrop { found: usize, before: usize },
}

#[derive(Clone)]
struct Hold {
    /// The rule that this state belongs to.
    rule: Arc<FullRule>,
    drop: SuddenDrop,
    /// The last exports that have met the rule's `expect` setting.
    accepted: Vec<Arc<Export>>,
    /// What the rules make of `accepted` now. The policy and expulsions also apply during a hold.
    judgements: Judgements,
    is_violated: bool,
    gathered: Gathered,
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
        Holds { resumed: saved.rules, going_on: saved.going_on, ..Holds::default() }
    }

    /// What a restarted agent needs to hold back the same changes.
    pub(super) fn to_save(&self) -> SavedGuards {
        let mut rules = self.resumed.clone();
        for (id, hold) in &self.rules {
            let kept = if hold.is_violated { hold.accepted.clone() } else { Vec::new() };
            let gathered = hold.gathered.kept().cloned();
            let guard = SavedGuard { drop: hold.drop.clone(), kept, gathered };
            if guard != SavedGuard::default() {
                rules.insert(Arc::clone(id), guard);
            }
        }
        SavedGuards { rules, going_on: self.going_on.clone() }
    }

    /// The earlier exports that the rules keep applying instead of the present ones.
    pub(super) fn kept(&self) -> impl Iterator<Item = &Arc<Export>> {
        let violated = self.rules.values().filter(|hold| hold.is_violated);
        let gathered = self.rules.values().filter_map(|hold| hold.gathered.kept());
        violated.map(|hold| &hold.accepted).chain(gathered).flatten()
    }

    pub(super) fn gathered(&mut self, rule: &Arc<FullRule>) -> &mut Gathered {
        &mut self.of(rule).gathered
    }

    fn of(&mut self, rule: &Arc<FullRule>) -> &mut Hold {
        self.rules.entry(Arc::clone(&rule.id)).or_insert_with(|| {
            let SavedGuard { drop, kept, gathered } =
                self.resumed.remove(&rule.id).unwrap_or_default();
            Hold {
                rule: Arc::clone(rule),
                drop,
                is_violated: !kept.is_empty(),
                accepted: kept,
                gathered: Gathered { hides_faults: gathered.is_some(), exports: gathered },
                judgements: Judgements::default(),
                settled: None,
            }
        })
    }

    /// Forgets the state of rules that were removed or that now select different exports. All other
    /// rules keep their state when the graph file is edited.
    pub(super) fn keep_same(&mut self, rules: &[CollectRule]) {
        let is_same = |before: &FullRule, rule: &CollectRule| match rule {
            CollectRule::Full(rule) => before.takes_as(rule),
            CollectRule::Legacy { .. } => false,
        };
        self.rules.retain(|_, hold| rules.iter().any(|rule| is_same(&hold.rule, rule)));
    }

    /// Call this when the rules or the site settings have changed. All rules with `wait` then apply
    /// their pending changes in the next step, and the kept exports are judged again.
    pub(super) fn rules_changed(&mut self) {
        for hold in self.rules.values_mut() {
            hold.settled = None;
            hold.judgements = Judgements::default();
        }
    }

    /// Lets a rule go on after a sudden drop, or without its lost exports. This does nothing for a
    /// rule that holds nothing back.
    pub(super) fn accept(&mut self, rule: &Arc<str>) {
        if let Some(hold) = self.rules.get_mut(rule) {
            hold.drop.is_accepted = hold.drop.held_until.is_some();
        }
        if self.with_lost_export.contains(rule) {
            self.going_on.insert(Arc::clone(rule));
        }
    }

    /// Whether [`Holds::accept`] would change anything for this rule.
    pub(super) fn keeps(&self, rule: &str) -> bool {
        let has_dropped = self.rules.get(rule).is_some_and(|hold| hold.drop.held_until.is_some());
        has_dropped || (self.with_lost_export.contains(rule) && !self.going_on.contains(rule))
    }

    /// Notes the rules that select a lost export. Returns those that wait for it.
    pub(super) fn note_lost(
        &mut self,
        context: &Context<'_>,
        rules: BTreeSet<Arc<str>>,
    ) -> BTreeSet<Arc<str>> {
        if context.known.now {
            self.going_on.retain(|rule| rules.contains(rule));
        }
        self.with_lost_export = rules;
        &self.with_lost_export - &self.going_on
    }

    /// The earliest time at which the `hold` or `wait` period of any rule ends.
    pub(super) fn next_look(&self, now: Duration) -> Option<Duration> {
        let until = self.rules.values().filter_map(|hold| hold.drop.held_until);
        until.filter(|until| *until > now).chain(self.end_of_waits(now)).min()
    }

    /// Whether any collect rule is delaying a change because of its `wait` setting.
    pub(super) fn is_waiting(&self, now: Duration) -> bool {
        self.end_of_waits(now).next().is_some()
    }

    fn end_of_waits(&self, now: Duration) -> impl Iterator<Item = Duration> {
        let changes = self.rules.values().filter_map(|hold| hold.settled.as_ref()?.change.as_ref());
        changes.map(|change| change.due).filter(move |due| *due > now)
    }

    /// Finds the rules that must not apply a change yet, because their `wait` time is still
    /// running. Such a rule keeps using the exports that it selected before the change. The
    /// returned map holds these exports, with the rule's index as the key.
    pub(super) fn waiting(
        &mut self,
        context: &Context<'_>,
        judged: &[Judged],
    ) -> BTreeMap<usize, Vec<Judged>> {
        let mut waiting = BTreeMap::new();
        for (at, rule) in context.rules.all.iter().enumerate() {
            let Rule::Full(rule) = rule else { continue };
            let Some(wait) = rule.declared.wait else { continue };
            let exports: Vec<Judged> = selected(judged, at).cloned().collect();
            let settled = &mut self.of(&rule.declared).settled;
            if let Some(settled) = settled {
                if settled.waits(&exports, context.now, wait) {
                    waiting.insert(at, settled.exports.clone());
                }
            } else {
                // The `wait` setting takes effect only once all exports are known. Until then, the
                // rule applies each change immediately.
                *settled = context.known.now.then_some(Settled { exports, change: None });
            }
        }
        waiting
    }

    /// Enforces the `expect` setting of each rule, which says how many exports the rule should
    /// find. A rule that violates it gets its last accepted exports in `earlier`, if it has any.
    /// The rules in `blocked` still lack an export, so their numbers mean nothing yet.
    pub(super) fn expect(
        &mut self,
        context: &Context<'_>,
        judged: &[Judged],
        blocked: &BTreeSet<Arc<str>>,
        earlier: &mut BTreeMap<usize, Vec<Judged>>,
    ) -> Vec<Violation> {
        let now = context.now;
        if *self.resumed_until.get_or_insert(now.saturating_add(DROP_WINDOW)) <= now {
            self.resumed.clear();
        }
        let mut violations = Vec::new();
        for (at, rule) in context.rules.all.iter().enumerate() {
            let Rule::Full(rule) = rule else { continue };
            let expect = rule.declared.expect;
            let hold = self.of(&rule.declared);
            if expect == Expect::default() {
                // A guard that is added later must not bring back these exports.
                hold.accept(Vec::new());
                hold.drop = SuddenDrop::default();
                continue;
            }
            let found = selected(earlier.get(&at).map_or(judged, Vec::as_slice), at);
            let found: Vec<Arc<Export>> = found.map(|(export, _)| Arc::clone(export)).collect();
            let rule = Arc::clone(rule);

            if !context.known.once || blocked.contains(&rule.declared.id) {
                let is_too_low = hold.drop.is_too_low(expect, found.len(), now);
                if is_too_low || outside_range(expect, found.len()).is_some() {
                    violations.push(Violation { rule, problem: None, kept: None });
                } else if rule.gather.is_none() {
                    hold.accept(found);
                }
                continue;
            }
            let problem = hold.check(expect, found, now);
            if problem.is_none() {
                continue;
            }
            let judge = |export: &Export| context.judge(export, &mut Trace::default());
            hold.judgements.update(&hold.accepted, judge);
            let kept: Vec<Judged> = selected(hold.judgements.all(), at).cloned().collect();
            // A policy with a mistake must not empty the list that the guard protects.
            if kept.is_empty() {
                violations.push(Violation { rule, problem, kept: None });
            } else {
                violations.push(Violation { rule, problem, kept: Some(kept.len()) });
                earlier.insert(at, kept);
            }
        }
        violations
    }
}

impl Hold {
    /// Accepts the exports, or says how they violate `expect`.
    fn check(&mut self, expect: Expect, found: Vec<Arc<Export>>, now: Duration) -> Option<Problem> {
        let mut problem = outside_range(expect, found.len());
        if problem.is_none() && self.drop.holds(expect, found.len(), now) {
            problem =
                Some(Problem::SuddenDrop { found: found.len(), before: self.drop.baseline(now) });
        }
        match problem {
            Some(_) => self.is_violated = true,
            None => self.accept(found),
        }
        problem
    }

    fn accept(&mut self, exports: Vec<Arc<Export>>) {
        self.accepted = exports;
        self.is_violated = false;
    }
}

impl Violation {
    pub(super) fn rule(&self) -> &Arc<str> {
        &self.rule.declared.id
    }

    pub(super) fn is_reported(&self) -> bool {
        self.problem.is_some()
    }

    /// Gives a rule without usable earlier exports its previous resources, and reports the problem.
    pub(super) fn enforce(
        &self,
        context: &Context<'_>,
        candidates: &mut Vec<Candidate>,
        messages: &mut Vec<Message>,
    ) {
        let count = self.kept.unwrap_or_else(|| {
            let last = last_set(context, &self.rule);
            let count = last.len();
            candidates.retain(|one| !one.is_of(&self.rule.declared));
            candidates.extend(last);
            count
        });
        let Some(problem) = &self.problem else { return };
        let kept = match count {
            0 => "it applies nothing".to_owned(),
            _ if self.kept.is_none() && self.rule.gather.is_some() => {
                "it keeps the resource that it gathered earlier".to_owned()
            }
            1 => "it keeps applying the export that it collected earlier".to_owned(),
            _ => format!("it keeps applying the {count} exports that it collected earlier"),
        };
        let label = self.rule.declared.mention();
        let exports = |count: &usize| counted(*count, "export");
        let text = match problem {
            Problem::TooFew { found, min } => {
                format!("{label} expects at least {}, but finds {found}; {kept}", exports(min))
            }
            Problem::TooMany { found, max } => {
                format!("{label} expects at most {}, but finds {found}; {kept}", exports(max))
            }
            Problem::SuddenDrop { found, before } => format!(
                "{label} found {} instead of {before}, and this drop exceeds `max_drop`; {kept}. \
                 To accept the drop, run {}",
                exports(found),
                accept_command(self.rule()),
            ),
        };
        messages.push(Message::new(ReasonCode::Xc08, &text));
    }
}

/// The exports that the rule with this index selects.
fn selected(judged: &[Judged], rule: usize) -> impl Iterator<Item = &Judged> {
    judged.iter().filter(move |(_, verdicts)| verdicts.iter().any(|it| it.rule() == Some(rule)))
}

impl Settled {
    /// Remembers the current exports. Returns true if the rule must still wait before it applies
    /// these exports.
    fn waits(&mut self, exports: &[Judged], now: Duration, wait: Wait) -> bool {
        let apply = |settled: &mut Settled| {
            *settled = Settled { exports: exports.to_vec(), change: None };
            false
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
        true
    }
}

/// Whether two lists of exports have the same content. Their store revisions are ignored.
fn same(one: &[Judged], other: &[Judged]) -> bool {
    let alike = |((a, _), (b, _)): (&Judged, &Judged)| {
        Arc::ptr_eq(a, b)
            || (&a.address, &a.content, &a.labels, &a.to)
                == (&b.address, &b.content, &b.labels, &b.to)
    };
    one.len() == other.len() && one.iter().zip(other).all(alike)
}

fn outside_range(expect: Expect, found: usize) -> Option<Problem> {
    match expect.max {
        _ if found < expect.min => Some(Problem::TooFew { found, min: expect.min }),
        Some(max) if found > max => Some(Problem::TooMany { found, max }),
        _ => None,
    }
}

/// Returns the resources in the running graph that this rule has collected. The caller can then
/// keep these resources in the next graph, for example after their exports have disappeared. The
/// result omits resources that are being removed or are no longer permitted.
pub(super) fn last_set(context: &Context<'_>, rule: &Arc<CompiledRule>) -> Vec<Candidate> {
    let its = |one: &&Collected| !one.gone && one.rule.as_ref() == Some(&rule.declared.id);
    let again = |one: &Collected| {
        let kind = kind::find(one.id.kind())?;
        if !permits(rule, kind, one) || is_barred(context, rule, one) {
            return None;
        }
        let (built, target) = build(kind, &one.id, &one.fields).ok()?;
        Some(Candidate {
            id: one.id.clone(),
            from: one.from.clone(),
            fields: one.fields.clone(),
            meta: Arc::clone(&one.meta),
            built,
            target,
            within: rule.fence.clone(),
            rule: Some(Arc::clone(rule)),
            revision: 0,
        })
    };
    context.applied.iter().filter(its).filter_map(again).collect()
}

/// Whether this host must now ignore all exports that the resource was built from. An export must
/// be ignored if its host is decommissioned, or if the export policy denies the export.
///
/// The policy check needs the export's original name. If the rule renames or gathers exports, the
/// resource may have a different name. So the policy check is skipped for such rules.
fn is_barred(context: &Context<'_>, rule: &CompiledRule, one: &Collected) -> bool {
    let (rule, mut hosts) = (&rule.declared, one.from.iter());
    let named = rule.name.is_some() || rule.gather.is_some();
    !one.from.is_empty()
        && hosts.all(|from| {
            let gone = context.site.hosts.get(from).is_some_and(|info| info.decommissioned);
            let denied = |channel: &String| {
                let address = Address {
                    channel: channel.clone(),
                    kind: one.id.kind().to_owned(),
                    from: from.clone(),
                    name: one.id.name().to_owned(),
                };
                let policy = context.rules.policy.as_ref().as_ref();
                let ruling = policy.map(|it| it.ruling(&address, context.labels_of(from)));
                matches!(ruling, Ok(Ruling::Denied(_)))
            };
            gone || (!named && !rule.channels.is_empty() && rule.channels.iter().all(denied))
        })
}

/// Whether the collect rule still permits a resource that it collected earlier. The rule may have
/// been edited since then, for example to shorten its `allow` list.
pub(super) fn permits(rule: &CompiledRule, kind: &Kind, one: &Collected) -> bool {
    let declared = &rule.declared;
    let fits = match &declared.gather {
        Some(gather) => gather.id == one.id,
        None => declared.kinds.iter().any(|kind| kind == one.id.kind()),
    };
    let powerful = kind.power() == Power::Powerful;
    fits && rule.contains(kind, &one.id, (&Fields::new(), &one.fields)).is_ok()
        && (!powerful || declared.allow.contains(&Consent::Power))
}

/// Keeps the resources whose exports have disappeared, for rules with `gone: freeze`.
///
/// The function also keeps a resource whose export still exists but was rejected by this host.
/// However, the resource is dropped in these cases:
/// - The path is forbidden (XC04).
/// - The rule lacks an `allow` entry (XC06).
/// - The export is excluded, for example by the export policy (XC14).
pub(super) fn freeze(
    context: &Context<'_>,
    held: [&[HeldExport]; 2],
    candidates: &mut Vec<Candidate>,
) {
    let is_refused = |one: &Candidate| {
        let refusal = |held: &&HeldExport| {
            matches!(held.code, ReasonCode::Xc04 | ReasonCode::Xc06 | ReasonCode::Xc14)
        };
        held.into_iter().flatten().filter(refusal).any(|held| held.id == one.id)
    };
    for rule in context.rules.full().filter(|rule| rule.declared.gone == Gone::Freeze) {
        let there: BTreeSet<ResourceId> = candidates.iter().map(|one| one.id.clone()).collect();
        let last = last_set(context, rule).into_iter();
        candidates.extend(last.filter(|one| !there.contains(&one.id) && !is_refused(one)));
    }
}
