//! Lets a rule keep its previous resources (its "last set") even though the exports have changed.
//! This happens in three cases:
//! - There are too few or too many exports.
//! - The number of exports drops suddenly.
//! - The rule is waiting for more changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::checks::build;
use super::judgements::{Judged, Verdict};
use super::{Candidate, CompiledRule, Context, Message, Rule};
use crate::exchange::site::policy::Ruling;
use crate::exchange::{Address, HeldExport, ReasonCode};
use quorate_base::ident::{ResourceId, counted};
use quorate_base::spec::rule::{Consent, Expect, Gone, Wait};
use quorate_base::spec::{CollectRule, Fields, FullRule};
use quorate_resources::graph::Collected;
use quorate_resources::kind::{self, Kind, Power};

/// How long a rule keeps its previous resources if the number of exports drops by more than
/// `max_drop`. The rule's `hold` setting overrides this default.
const HOLD: Duration = Duration::from_secs(600);

/// Tracks the changes that each collect rule is delaying, by rule ID. A rule delays changes because
/// of its `wait` setting, or after a sudden drop in the number of exports.
#[derive(Clone, Default)]
pub(super) struct Holds(BTreeMap<Arc<str>, Hold>);

#[derive(Clone)]
struct Hold {
    /// The rule that this state belongs to.
    rule: Arc<FullRule>,
    drop: SuddenDrop,
    /// The exports that a rule with `wait` is currently using. If the exports in the store change,
    /// the rule keeps using these old exports until the wait is over.
    ///
    /// `None` means that the rule applies changes immediately. The field stays `None` until all
    /// exports have been read. The field is also reset to `None` when the graph file or other
    /// configuration changes.
    settled: Option<Settled>,
}

/// Detects a sudden drop in the number of exports. Such a drop may come from an outage instead of a
/// deliberate withdrawal.
#[derive(Clone, Default)]
struct SuddenDrop {
    /// The number of exports that the rule last accepted. This number is the baseline for detecting
    /// a drop.
    good: usize,
    /// Set when the number of exports has suddenly dropped. The rule leaves its resources unchanged
    /// until this time. Afterwards, the lower number of exports becomes the new baseline.
    until: Option<Duration>,
    /// Whether an operator has run `quorate collect accept` to approve the lower number of exports.
    accepted: bool,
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
    fn of(&mut self, rule: &Arc<FullRule>) -> &mut Hold {
        self.0.entry(Arc::clone(&rule.id)).or_insert_with(|| Hold {
            rule: Arc::clone(rule),
            drop: SuddenDrop::default(),
            settled: None,
        })
    }

    /// Forgets the state of rules that were removed or that now select different exports. All other
    /// rules keep their state when the graph file is edited.
    pub(super) fn keep_same(&mut self, rules: &[CollectRule]) {
        let is_same = |before: &FullRule, rule: &CollectRule| match rule {
            CollectRule::Full(rule) => before.takes_as(rule),
            CollectRule::Legacy { .. } => false,
        };
        self.0.retain(|_, hold| rules.iter().any(|rule| is_same(&hold.rule, rule)));
    }

    /// Makes all rules with `wait` apply their pending changes in the next step.
    pub(super) fn end_waits(&mut self) {
        self.0.values_mut().for_each(|hold| hold.settled = None);
    }

    /// Lets a collect rule continue after a sudden drop in the number of exports. After such a
    /// drop, the rule leaves its resources unchanged for a while. This call ends that delay. It
    /// does nothing if the rule has detected no drop.
    pub(super) fn accept(&mut self, rule: &str) {
        if let Some(hold) = self.0.get_mut(rule).filter(|hold| hold.drop.until.is_some()) {
            hold.drop.accepted = true;
        }
    }

    /// Whether the rule is leaving its resources unchanged because the number of exports has
    /// suddenly dropped.
    pub(super) fn keeps(&self, rule: &str) -> bool {
        self.0.get(rule).is_some_and(|hold| hold.drop.until.is_some())
    }

    /// The earliest time at which the `hold` or `wait` period of any rule ends.
    pub(super) fn next_look(&self, now: Duration) -> Option<Duration> {
        let until = self.0.values().filter_map(|hold| hold.drop.until);
        until.filter(|until| *until > now).chain(self.end_of_waits(now)).min()
    }

    /// Whether any collect rule is delaying a change because of its `wait` setting.
    pub(super) fn is_waiting(&self, now: Duration) -> bool {
        self.end_of_waits(now).next().is_some()
    }

    fn end_of_waits(&self, now: Duration) -> impl Iterator<Item = Duration> {
        let changes = self.0.values().filter_map(|hold| hold.settled.as_ref()?.change.as_ref());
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
            let is_taken = |verdict: &Verdict| verdict.rule() == Some(at);
            let its = judged.iter().filter(|(_, verdicts)| verdicts.iter().any(is_taken));
            let exports: Vec<Judged> = its.cloned().collect();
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
    /// find. The parameter `counts` holds the actual number for each rule. If a rule finds too few
    /// or too many exports, it keeps its previous resources. Returns whether that happened to any
    /// rule.
    pub(super) fn expect(
        &mut self,
        context: &Context<'_>,
        counts: &[usize],
        candidates: &mut Vec<Candidate>,
        messages: &mut Vec<Message>,
    ) -> bool {
        let mut short = false;
        for (rule, count) in context.rules.all.iter().zip(counts) {
            let Rule::Full(rule) = rule else { continue };
            let (declared, expect) = (&rule.declared, rule.declared.expect);
            let drop = || self.of(declared).drop.violated(expect, *count, context.now);
            let Some(problem) = violated(expect, *count).or_else(drop) else { continue };
            short = true;
            candidates.retain(|one| !one.is_of(declared));
            let before = candidates.len();
            candidates.extend(last_set(context, rule));
            let holding = candidates.len() - before;
            let label = declared.mention();
            let kept = match holding {
                0 => "it applies nothing".to_owned(),
                1 => "it keeps applying the export that it collected earlier".to_owned(),
                _ => format!("it keeps applying the {holding} exports that it collected earlier"),
            };
            messages.push(Message::new(ReasonCode::Xc08, &format!("{label} {problem}; {kept}")));
        }
        short
    }
}

impl SuddenDrop {
    /// Checks whether the number of exports has dropped by more than `max_drop` percent. If so,
    /// describes the loss for an error message.
    fn violated(&mut self, expect: Expect, count: usize, now: Duration) -> Option<String> {
        let percent = usize::from(expect.max_drop?);
        let hold = expect.hold.map_or(HOLD, Duration::from_secs);
        let is_small = self.good.saturating_sub(count) * 100 <= self.good * percent;
        let is_over = self.until.is_some_and(|until| until <= now);
        if is_small || is_over || self.accepted {
            *self = SuddenDrop { good: count, ..SuddenDrop::default() };
            return None;
        }
        self.until.get_or_insert(now.saturating_add(hold));
        let (found, before) = (counted(count, "export"), self.good);
        Some(format!("found {found} instead of {before}, and this drop exceeds `max_drop`"))
    }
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

fn violated(expect: Expect, count: usize) -> Option<String> {
    let wanted = match expect.max {
        _ if count < expect.min => format!("at least {}", counted(expect.min, "export")),
        Some(max) if count > max => format!("at most {}", counted(max, "export")),
        _ => return None,
    };
    Some(format!("expects {wanted}, but finds {count}"))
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
pub(super) fn freeze(context: &Context<'_>, held: &[HeldExport], candidates: &mut Vec<Candidate>) {
    let is_refused = |one: &Candidate| {
        let refusal = |held: &&HeldExport| {
            matches!(held.code, ReasonCode::Xc04 | ReasonCode::Xc06 | ReasonCode::Xc14)
        };
        held.iter().filter(refusal).any(|held| held.id == one.id)
    };
    for rule in context.rules.full().filter(|rule| rule.declared.gone == Gone::Freeze) {
        let there: BTreeSet<ResourceId> = candidates.iter().map(|one| one.id.clone()).collect();
        let last = last_set(context, rule).into_iter();
        candidates.extend(last.filter(|one| !there.contains(&one.id) && !is_refused(one)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sudden_drop_is_held_until_time_is_over_or_accepted() {
        let expect = Expect { max_drop: Some(50), hold: Some(60), ..Expect::default() };
        let mut drop = SuddenDrop::default();
        for (second, count, is_held) in [
            (0, 10, false),
            (1, 5, false),
            (2, 2, true),
            (3, 1, true),
            (4, 3, false),
            (5, 0, true),
            (64, 0, true),
            (65, 0, false),
            (66, 8, false),
        ] {
            let now = Duration::from_secs(second);
            let found = drop.violated(expect, count, now).is_some();
            assert_eq!(found, is_held, "{count} in second {second}");
        }
        let now = Duration::from_secs(67);
        assert!(drop.violated(expect, 1, now).is_some() && drop.until.is_some());
        drop.accepted = true;
        assert_eq!(drop.violated(expect, 1, now), None);
        assert_eq!(drop.until, None);
    }
}
