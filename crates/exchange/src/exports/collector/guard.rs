//! Enforces `expect`. While a rule finds too few exports, it applies those that it finds, and keeps
//! the missing entries of its last accepted list. With too many, it keeps that list as it is.
//!
//! It does not matter why the result has shrunk, so the guard also keeps exports that the rule no
//! longer selects. But it never stands in the way of a revocation:
//! - It keeps no export of a removed host, and none whose loss a person has confirmed.
//! - It keeps no export that its host drains, as long as the rule finds another.
//! - The policy and the export's `to` apply to the kept exports too, unless none would be left.
//! - A rule that [grants access](grants_access) keeps no export that it has deselected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::delays::DelayCause;
use super::judgements::{Judged, Judgements, Verdict, selected};
use super::last_set::running_resources;
use super::messages::accept_command;
use super::occupied::Subject;
use super::saved_guards::SavedGuard;
use super::sudden_drop::SuddenDrop;
use super::{Candidate, CompiledRule, Context, Message};
use crate::exports::{Address, Export, ReasonCode};
use quorate_base::ident::{HostName, counted, listed};
use quorate_base::spec::rule::{Expect, Gone};
use quorate_kinds::kind::{self, Power};
use quorate_template::FullRule;

/// How many kept hosts a message names.
const NAMED_HOSTS_MAX: usize = 20;

/// The state of one rule's `expect`.
#[derive(Clone, Default)]
pub(super) struct Guard {
    drop: SuddenDrop,
    /// The exports of the rule's last result. They are noted even without `expect`, because one
    /// edit can add the guard and shrink the result.
    accepted: Option<Vec<Arc<Export>>>,
    /// With `expect`, their addresses. Outside a hold, only these are saved.
    addresses: Option<Arc<[Address]>>,
    /// What the rule makes of the exports that it applies during a violation.
    judgements: Judgements,
    is_violated: bool,
    /// Whether the violation is one that an operator can accept.
    has_shrunk: bool,
    /// Whether an operator has just done so.
    is_overruled: bool,
    /// Replaces `min` after an operator has accepted fewer exports, and rises as they return.
    lowered_min: Option<usize>,
}

/// A rule whose `expect` setting is violated.
pub(super) struct Violation {
    rule: Arc<CompiledRule>,
    /// What is wrong. `None` while the rule's exports are not all known.
    problem: Option<Problem>,
    /// The exports that the rule applies. With `None`, it keeps its resources.
    pub(super) applied: Option<Vec<Judged>>,
    /// How many of them were in its last accepted list.
    earlier_count: usize,
    /// The hosts of the exports that the rule finds.
    found_hosts: BTreeSet<HostName>,
    /// The hosts of the earlier exports that the rule no longer finds.
    pub(super) kept_hosts: BTreeSet<HostName>,
}

enum Problem {
    TooFew { found: usize, min: usize },
    TooMany { found: usize, max: usize },
    SuddenDrop { found: usize, before: usize },
}

/// Whether an operator who deselects a host may mean to take a right away from it.
fn grants_access(rule: &FullRule) -> bool {
    let gathered = rule.gather.as_ref().map(|gather| gather.id.kind());
    let mut kinds = rule.kinds.iter().map(String::as_str).chain(gathered).filter_map(kind::find);
    rule.gone == Gone::Remove || kinds.any(|kind| kind.power() == Power::Powerful)
}

impl Guard {
    pub(super) fn resume(saved: &SavedGuard) -> Self {
        let is_violated = !saved.kept.is_empty();
        Guard {
            drop: saved.drop.clone(),
            accepted: is_violated.then(|| saved.kept.clone()),
            addresses: saved.addresses.clone(),
            is_violated,
            lowered_min: saved.lowered_min,
            ..Guard::default()
        }
    }

    pub(super) fn to_save(&self) -> SavedGuard {
        SavedGuard {
            drop: self.drop.clone(),
            kept: self.kept().to_vec(),
            addresses: self.addresses.clone(),
            lowered_min: self.lowered_min,
            ..SavedGuard::default()
        }
    }

    /// The last accepted list, for as long as the rule keeps entries of it.
    pub(super) fn kept(&self) -> &[Arc<Export>] {
        match &self.accepted {
            Some(accepted) if self.is_violated => accepted,
            _ => &[],
        }
    }

    pub(super) fn held_until(&self) -> Option<Duration> {
        self.drop.held_until
    }

    pub(super) fn judge_again(&mut self) {
        self.judgements = Judgements::default();
    }

    pub(super) fn can_be_overruled(&self) -> bool {
        self.has_shrunk || self.drop.held_until.is_some()
    }

    pub(super) fn overrule(&mut self) {
        self.is_overruled = self.can_be_overruled();
    }

    /// Whether a result of this size would pass.
    pub(super) fn tolerates(&self, expect: Expect, count: usize, now: Duration) -> bool {
        self.outside_range(expect, count).is_none() && !self.drop.is_too_low(expect, count, now)
    }

    /// Like [`Guard::check`], while exports are missing, so that their number means nothing yet.
    pub(super) fn check_incomplete(
        &mut self,
        rule: &Arc<CompiledRule>,
        found: Vec<Arc<Export>>,
        now: Duration,
    ) -> Option<Violation> {
        let expect = rule.declared.expect;
        if !self.tolerates(expect, found.len(), now) {
            let rule = Arc::clone(rule);
            return Some(Violation {
                rule,
                problem: None,
                applied: None,
                earlier_count: 0,
                kept_hosts: BTreeSet::new(),
                found_hosts: BTreeSet::new(),
            });
        }
        if rule.gather.is_none() && !found.is_empty() {
            self.accept(expect, found);
        }
        None
    }

    /// Accepts the exports that the rule with the index `at` has found, or keeps earlier ones.
    pub(super) fn check(
        &mut self,
        context: &Context<'_>,
        at: usize,
        rule: &Arc<CompiledRule>,
        found: Vec<Arc<Export>>,
    ) -> Option<Violation> {
        let expect = rule.declared.expect;
        let mut problem = self.count(expect, found.len(), context.now);
        let is_shrinking =
            matches!(problem, Some(Problem::TooFew { .. } | Problem::SuddenDrop { .. }));
        if is_shrinking && self.is_loss_confirmed(context, &rule.declared, &found) {
            self.is_overruled = true;
            problem = self.count(expect, found.len(), context.now);
        }
        let Some(problem) = problem else {
            self.accept(expect, found);
            return None;
        };
        self.is_violated = true;
        self.has_shrunk = !matches!(problem, Problem::TooMany { .. });
        let has_revoked = self.revise_accepted(context, &rule.declared, &found);

        let mut applied = None;
        let mut earlier_count = 0;
        if let Some(accepted) = &mut self.accepted {
            let exports = if self.has_shrunk {
                merge(accepted, &found, &rule.declared)
            } else {
                accepted.clone()
            };
            self.judgements.update(&exports, |export| context.judge_kept(at, rule, export));
            let mut usable: Vec<Judged> = selected(self.judgements.all(), at).cloned().collect();
            if self.has_shrunk {
                drop_displaced(&mut usable, &found);
            }
            earlier_count = usable.iter().filter(|(export, _)| has(accepted, export)).count();
            // A policy that nobody has confirmed must not empty the list that the guard protects.
            if !usable.is_empty() || accepted.is_empty() || has_revoked {
                applied = Some(usable);
            }
        }

        let mut missing: BTreeSet<&Address> = match &applied {
            Some(applied) => applied.iter().map(|(export, _)| &export.address).collect(),
            None => self.addresses.iter().flat_map(|all| all.iter()).collect(),
        };
        for export in &found {
            missing.remove(&export.address);
        }
        let kept_hosts = missing.into_iter().map(|address| address.from.clone()).collect();
        let found_hosts = found.iter().map(|export| export.address.from.clone()).collect();
        let rule = Arc::clone(rule);
        Some(Violation {
            rule,
            problem: Some(problem),
            applied,
            earlier_count,
            kept_hosts,
            found_hosts,
        })
    }

    /// Whether a person has confirmed the loss of each accepted export that is missing. That counts
    /// like `quorate collect accept`.
    fn is_loss_confirmed(
        &self,
        context: &Context<'_>,
        rule: &FullRule,
        found: &[Arc<Export>],
    ) -> bool {
        let accepted: Vec<&Address> = match &self.accepted {
            Some(exports) => exports.iter().map(|export| &export.address).collect(),
            None => self.addresses.iter().flat_map(|all| all.iter()).collect(),
        };
        let missing = Vec::from_iter(accepted.into_iter().filter(|one| !has_address(found, one)));
        !missing.is_empty() && missing.iter().all(|one| context.is_drop_confirmed(&rule.id, one))
    }

    /// Notes the present number of exports, and says how it violates `expect`.
    fn count(&mut self, expect: Expect, found: usize, now: Duration) -> Option<Problem> {
        if std::mem::take(&mut self.is_overruled) {
            self.drop = SuddenDrop::default();
            self.lowered_min = Some(found);
        } else if expect.max_drop.is_some() && self.drop == SuddenDrop::default() {
            self.drop.applied = self.accepted.as_ref().map_or(0, Vec::len);
        }
        self.lowered_min = self.lowered_min.map(|min| min.max(found)).filter(|it| *it < expect.min);

        let problem = self.outside_range(expect, found);
        if problem.is_none() && self.drop.holds(expect, found, now) {
            return Some(Problem::SuddenDrop { found, before: self.drop.baseline(now) });
        }
        problem
    }

    fn outside_range(&self, expect: Expect, found: usize) -> Option<Problem> {
        if found < expect.min && self.lowered_min.is_none_or(|min| found < min) {
            return Some(Problem::TooFew { found, min: expect.min });
        }
        expect.max.filter(|max| found > *max).map(|max| Problem::TooMany { found, max })
    }

    /// Finds the accepted exports again after a restart, and takes the revoked ones out. Returns
    /// whether there were any of those.
    fn revise_accepted(
        &mut self,
        context: &Context<'_>,
        rule: &FullRule,
        found: &[Arc<Export>],
    ) -> bool {
        let is_revoked = |address: &Address| {
            let is_drained = context.draining.contains(address) && !found.is_empty();
            let may_leave = is_drained || context.is_drop_confirmed(&rule.id, address);
            context.settings.is_decommissioned(&address.from)
                || (may_leave && !has_address(found, address))
        };
        let mut is_whole = true;
        let mut has_revoked = false;
        let mut exports = match (self.accepted.take(), &self.addresses) {
            (Some(accepted), _) => accepted,
            (None, Some(addresses)) => {
                has_revoked = addresses.iter().any(is_revoked);
                is_whole = addresses.iter().all(|address| context.export_at(address).is_some());
                addresses.iter().filter_map(|address| context.export_at(address)).cloned().collect()
            }
            (None, None) => return false,
        };

        let count = exports.len();
        exports.retain(|export| !is_revoked(&export.address));
        if grants_access(rule) {
            let is_selected = |export: &Arc<Export>| {
                context.selecting(export, true).iter().any(|other| other.name() == rule.id)
            };
            exports.retain(|export| {
                is_selected(export) && context.export_at(&export.address).is_none_or(is_selected)
            });
        }
        has_revoked |= exports.len() < count;
        // Nothing is left to protect, and the new exports are better than none.
        if has_revoked && exports.is_empty() && self.has_shrunk {
            exports = found.to_vec();
        }

        if is_whole || has_revoked {
            self.remember(rule.expect, exports);
        }
        has_revoked
    }

    fn accept(&mut self, expect: Expect, exports: Vec<Arc<Export>>) {
        self.remember(expect, exports);
        self.is_violated = false;
        self.has_shrunk = false;
    }

    fn remember(&mut self, expect: Expect, exports: Vec<Arc<Export>>) {
        let addresses = || exports.iter().map(|export| &export.address);
        if expect == Expect::default() {
            self.addresses = None;
        } else if self.addresses.as_ref().is_none_or(|known| known.iter().ne(addresses())) {
            self.addresses = Some(addresses().cloned().collect());
        }
        self.accepted = Some(exports);
    }
}

/// Whether a list that is sorted by address has any version of this export.
fn has(exports: &[Arc<Export>], export: &Export) -> bool {
    has_address(exports, &export.address)
}

fn has_address(exports: &[Arc<Export>], address: &Address) -> bool {
    exports.binary_search_by(|other| other.address.cmp(address)).is_ok()
}

/// Returns the `found` exports together with the missing ones of `accepted`. A found export also
/// replaces its own entry in `accepted`, so that an outdated version never returns.
fn merge(
    accepted: &mut Vec<Arc<Export>>,
    found: &[Arc<Export>],
    rule: &FullRule,
) -> Vec<Arc<Export>> {
    let mut entries = BTreeMap::new();
    for export in accepted.iter() {
        entries.insert(export.address.clone(), Arc::clone(export));
    }

    for export in found {
        // A gathered list would have a renamed export twice. Other rules make resources, which
        // `drop_displaced` compares.
        if rule.gather.is_some() && !has(accepted, export) {
            let is_former = |old: &&Arc<Export>| {
                old.address.from == export.address.from
                    && (&old.content, &old.labels) == (&export.content, &export.labels)
                    && !has(found, old)
            };
            if let Some(former) = entries.values().find(is_former).cloned() {
                entries.remove(&former.address);
                entries.insert(export.address.clone(), Arc::clone(export));
            }
        }
        if let Some(entry) = entries.get_mut(&export.address) {
            *entry = Arc::clone(export);
        }
    }
    *accepted = entries.values().cloned().collect();

    entries.extend(found.iter().map(|export| (export.address.clone(), Arc::clone(export))));
    entries.into_values().collect()
}

/// Drops each kept entry whose resource a `found` export now provides. As a conflict, the kept
/// entry would win, because it is applied already.
fn drop_displaced(entries: &mut Vec<Judged>, found: &[Arc<Export>]) {
    let subjects = |made: &Candidate| Subject::managed_by(&made.id, &made.fields, &made.built);
    let mut names = BTreeSet::new();
    let mut objects = BTreeSet::new();
    for (_, verdicts) in entries.iter().filter(|(export, _)| has(found, export)) {
        for made in verdicts.iter().filter_map(Verdict::candidate) {
            names.insert(made.id.clone());
            objects.extend(subjects(made));
        }
    }

    let is_displaced = |made: &Candidate| {
        names.contains(&made.id) || subjects(made).iter().any(|object| object.overlaps(&objects))
    };
    entries.retain(|(export, verdicts)| {
        has(found, export) || !verdicts.iter().filter_map(Verdict::candidate).any(is_displaced)
    });
}

impl Violation {
    pub(super) fn rule(&self) -> &Arc<str> {
        &self.rule.declared.id
    }

    /// `None` unless the violation is reported.
    pub(super) fn cause(&self, guard: &Guard) -> Option<DelayCause> {
        Some(match *self.problem.as_ref()? {
            Problem::TooFew { min, .. } => DelayCause::TooFew { min },
            Problem::TooMany { max, .. } => DelayCause::TooMany { max },
            Problem::SuddenDrop { .. } => DelayCause::SuddenDrop(guard.held_until()),
        })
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
        let mut count = self.earlier_count;
        if self.applied.is_none() {
            let last = running_resources(context, &self.rule);
            count = last.len();
            // The resource of a list is kept by the rule that makes it.
            if self.rule.declared.list_of.is_none() {
                candidates.retain(|candidate| !candidate.is_of(&self.rule.declared));
                candidates.extend(last);
            }
        }
        if let Some(problem) = &self.problem {
            messages.push(Message::new(ReasonCode::Xc08, &self.describe(problem, count)));
        }
    }

    /// `count` is the number of kept exports or resources.
    fn describe(&self, problem: &Problem, count: usize) -> String {
        let exports = |count: &usize| counted(*count, "export");
        let finding = match problem {
            Problem::TooFew { found, min } => {
                format!("expects at least {}, but finds {found}", exports(min))
            }
            Problem::TooMany { found, max } => {
                let hosts = named(&self.found_hosts);
                format!("expects at most {}, but finds {found}, from {hosts}", exports(max))
            }
            Problem::SuddenDrop { found, before } => format!(
                "found {} instead of {before}, and this drop exceeds `max_drop`",
                exports(found)
            ),
        };
        let effect = match count {
            0 if self.applied.as_ref().is_some_and(|applied| !applied.is_empty()) => {
                "it has no earlier export to keep".to_owned()
            }
            0 => "it applies nothing".to_owned(),
            _ if self.applied.is_none() && self.rule.gather.is_some() => {
                "it keeps the resource that it gathered earlier".to_owned()
            }
            1 => "it keeps applying the export that it collected earlier".to_owned(),
            _ => format!("it keeps applying the {count} exports that it collected earlier"),
        };
        let mut text = format!("{} {finding}; {effect}", self.rule.declared.mention());

        let hosts = &self.kept_hosts;
        if !hosts.is_empty() {
            text += &format!(", so the entries of {} stay", named(hosts));
        }

        let left = match problem {
            Problem::TooFew { .. } if count == 0 && hosts.is_empty() => return text,
            Problem::TooMany { .. } => {
                return text
                    + ". Remove an export from the site, or with `quorate exports purge --from \
                       HOST` if its host is gone";
            }
            Problem::TooFew { found, .. } | Problem::SuddenDrop { found, .. } => *found,
        };
        let accept = accept_command(self.rule());
        text += &match left {
            0 => format!(
                ". Repair the exporting hosts first, because {accept} would leave the list empty"
            ),
            _ => format!(". To accept the drop, run {accept}"),
        };
        text
    }
}

fn named(hosts: &BTreeSet<HostName>) -> String {
    let mut names = Vec::from_iter(hosts.iter().take(NAMED_HOSTS_MAX).map(ToString::to_string));
    if hosts.len() > NAMED_HOSTS_MAX {
        names.push(format!("{} more", hosts.len() - NAMED_HOSTS_MAX));
    }
    listed(&names)
}
