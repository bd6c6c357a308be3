//! Evaluates the rules for each export and caches the result (the verdict). An export is evaluated
//! again only after a change to the export, to the rules, or to cluster-wide settings such as host
//! labels and the export policy.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::awaited::is_admitted;
use super::export::{self, OfferedExport};
use super::outcome::held;
use super::trace_log;
use super::{Candidate, CompiledRule, Context, Rule, Trace, mgmt_rule, rule};
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::{Address, Content, Export, HeldExport, ReasonCode};
use quorate_base::spec::rule::Own;
use quorate_kinds::kind;
use quorate_template::matching::{ThisHost, is_among};

/// What the collect rules decided about one export. Conflicts with other exports are resolved
/// later.
pub(super) enum Verdict {
    /// A rule selected the export. Holds the rule's index and the resulting candidate resource.
    Taken(usize, Candidate),
    /// A rule with `gather` selected the export. Such a rule makes one resource from many exports.
    /// Holds the rule's index.
    Gathered(usize),
    /// Not applied.
    Held(HeldExport),
    /// Excluded or unreadable, but no rule would select it anyway. So it is not reported.
    Unselected(HeldExport),
}

impl Verdict {
    /// The index of the rule that selected the export.
    pub(super) fn rule(&self) -> Option<usize> {
        match self {
            Verdict::Taken(at, _) | Verdict::Gathered(at) => Some(*at),
            Verdict::Held(_) | Verdict::Unselected(_) => None,
        }
    }

    /// The resource that a rule without `gather` makes from the export.
    pub(super) fn candidate(&self) -> Option<&Candidate> {
        match self {
            Verdict::Taken(_, candidate) => Some(candidate),
            Verdict::Gathered(_) | Verdict::Held(_) | Verdict::Unselected(_) => None,
        }
    }
}

/// An export, and what the collect rules decided about it. Several rules can select the same
/// export, so there is a list of decisions.
pub(super) type Judged = (Arc<Export>, Arc<[Verdict]>);

/// The exports that the rule with this index selects.
pub(super) fn selected(judged: &[Judged], rule: usize) -> impl Iterator<Item = &Judged> {
    judged.iter().filter(move |(_, verdicts)| verdicts.iter().any(|it| it.rule() == Some(rule)))
}

/// A cache of what the collect rules last decided about each export.
#[derive(Clone, Default)]
pub(super) struct Judgements(Vec<Judged>);

impl Judgements {
    /// Calls `judge` for each export that has changed since the last update. Returns the number of
    /// these calls, and the earlier verdicts on the exports that have changed or left.
    pub(super) fn update(
        &mut self,
        exports: &[Arc<Export>],
        judge: impl Fn(&Export) -> Vec<Verdict>,
    ) -> (usize, Vec<Judged>) {
        // Most exports are unchanged, so skip the common prefix and suffix of the two lists.
        let alike = |(old, new): &(&Judged, &Arc<Export>)| Arc::ptr_eq(&old.0, new);
        let head = self.0.iter().zip(exports).take_while(alike).count();
        let rest = self.0[head..].iter().rev().zip(exports[head..].iter().rev());
        let tail = rest.take_while(alike).count();
        let between = head..self.0.len() - tail;
        let mut known = self.0[between.clone()].iter().cloned().peekable();
        let mut judged = 0;
        let new = exports[head..exports.len() - tail].iter().map(|export| {
            // The cached exports (`known`) and the new exports are both sorted by address. If they
            // were unsorted, the result would still be correct, but `judge` would be called more
            // often.
            while known.next_if(|(old, _)| old.address < export.address).is_some() {}
            known.next_if(|(old, _)| Arc::ptr_eq(old, export)).unwrap_or_else(|| {
                judged += 1;
                (Arc::clone(export), Arc::from(judge(export)))
            })
        });
        let new: Vec<Judged> = new.collect();
        let mut replaced: Vec<Judged> = self.0.splice(between, new).collect();
        replaced.retain(|(old, _)| {
            !self.find(&old.address).is_some_and(|(new, _)| Arc::ptr_eq(old, new))
        });
        (judged, replaced)
    }

    pub(super) fn find(&self, address: &Address) -> Option<&Judged> {
        let at = self.0.binary_search_by(|(export, _)| export.address.cmp(address)).ok()?;
        Some(&self.0[at])
    }

    /// All exports with their verdicts, in the order in which [`Self::update`] received them.
    pub(super) fn all(&self) -> &[Judged] {
        &self.0
    }
}

/// The exports, grouped by what the collect rules decided about them.
pub(super) struct GroupedExports {
    pub(super) candidates: Vec<Candidate>,
    pub(super) held: Vec<HeldExport>,
    /// The exports that are encrypted and addressed only to other hosts. They are not in the list
    /// `held`.
    pub(super) sealed_for_others: Vec<HeldExport>,
    /// The exports that no rule would select, even if this host could use them.
    pub(super) unselected: Vec<HeldExport>,
    /// One list per rule, with the exports that the rule combines into one resource (`gather`).
    pub(super) gathered: Vec<Vec<Arc<Export>>>,
}

impl GroupedExports {
    /// Groups the exports by what the rules decided. Some exports become resources of their own.
    /// Others are combined into one resource (`gather`), and the rest are not applied.
    ///
    /// The settings `wait` and `expect` of a rule can delay a change. During the delay, this
    /// function uses the rule's earlier decisions from `waiting`, and ignores its current decisions
    /// in `judged`.
    pub(super) fn group_by_verdict(
        rules: usize,
        me: &ThisHost,
        judged: &[Judged],
        waiting: &BTreeMap<usize, Vec<Judged>>,
    ) -> Self {
        let mut sorted = GroupedExports {
            candidates: Vec::new(),
            held: Vec::new(),
            sealed_for_others: Vec::new(),
            unselected: Vec::new(),
            gathered: vec![Vec::new(); rules],
        };
        for (export, verdicts) in judged {
            let now = |one: &&Verdict| one.rule().is_none_or(|at| !waiting.contains_key(&at));
            verdicts.iter().filter(now).for_each(|verdict| sorted.take(me, export, verdict));
        }
        for (rule, taken) in waiting {
            for (export, verdicts) in taken {
                let mine = |one: &&Verdict| one.rule() == Some(*rule);
                verdicts.iter().filter(mine).for_each(|verdict| sorted.take(me, export, verdict));
            }
        }
        sorted
    }

    fn take(&mut self, me: &ThisHost, export: &Arc<Export>, verdict: &Verdict) {
        match verdict {
            Verdict::Taken(_, candidate) => self.candidates.push(candidate.clone()),
            Verdict::Gathered(at) => self.gathered[*at].push(Arc::clone(export)),
            Verdict::Unselected(reason) => self.unselected.push(reason.clone()),
            Verdict::Held(reason) => {
                // The export is not applied. Choose the list that records the reason:
                // - `sealed_for_others`, if the export is encrypted for other hosts.
                // - `held` in all other cases.
                //
                // An excluded export (XC14), such as one that the policy denies, always goes into
                // `held`. This matters for a rule with `gone: freeze`. Such a rule keeps managing a
                // resource that it no longer collects, but must not keep an excluded one.
                // `last_set::keep_frozen_resources` finds exclusions only in the list `held`, so it
                // would miss an exclusion in `sealed_for_others`.
                let is_for_others = reason.code != ReasonCode::Xc14
                    && matches!(export.content, Content::Sealed(_))
                    && !is_among(&export.to, &me.host, &me.labels);
                let list = if is_for_others { &mut self.sealed_for_others } else { &mut self.held };
                list.push(reason.clone());
            }
        }
    }
}

impl Context<'_> {
    /// Applies the collect rules to one export, and returns their decisions.
    pub(super) fn judge(&self, export: &Export, trace: &mut Trace) -> Vec<Verdict> {
        let address = &export.address;
        let ignored = |code, text: &str| {
            vec![Verdict::Held(held(address.id(), &address.from, code, text, None))]
        };
        let excluded = |code, text: &str| {
            if self.selecting(export, true).is_empty() {
                return vec![Verdict::Unselected(held(
                    address.id(),
                    &address.from,
                    code,
                    text,
                    None,
                ))];
            }
            ignored(code, text)
        };
        let listens = self.rules.all.iter().any(|rule| rule.listens_to(&address.channel));
        let Some(kind) = kind::find(&address.kind).filter(|_| listens) else {
            trace.say("rules", "no rule selects its channel and kind");
            return match listens {
                true => ignored(ReasonCode::Xc12, super::outcome::UNKNOWN_KIND),
                false => Vec::new(),
            };
        };
        if !self.rules.all.iter().any(|rule| rule.covers(&address.channel, &address.kind)) {
            trace.say("rules", "no rule selects its channel and kind");
            return Vec::new();
        }
        let host_labels = self.labels_of(&address.from);
        if self.settings.hosts.get(&address.from).is_some_and(|info| info.decommissioned) {
            trace.say("host", "removed");
            return excluded(ReasonCode::Xc14, "the exporting host was removed");
        }
        if address.name.chars().any(char::is_control) {
            return ignored(ReasonCode::Xc07, "its name has control characters");
        }
        let Ok(policy) = &*self.rules.policy else { return Vec::new() };
        let ruling = policy.ruling(address, host_labels);
        match ruling {
            Ruling::Denied(number) => {
                trace.say(
                    "policy",
                    format!("denied by {}", trace_log::policy_rule(number, &self.settings.policy)),
                );
                let text = format!("rule {number} of the export policy denies it");
                return excluded(ReasonCode::Xc14, &text);
            }
            Ruling::Allowed(number) => {
                trace.say(
                    "policy",
                    format!("allow ({})", trace_log::policy_rule(number, &self.settings.policy)),
                );
            }
            Ruling::Silent => trace.say("policy", "allow (no policy rule matches)"),
        }
        let me = self.me;
        let opened = export::opened(export, me);
        if let Content::Sealed(sealed) = &export.content {
            trace.say("sealed", format!("{}, {}", sealed.seal.names(), sealed.seal.words()));
        }
        let opened = match opened {
            Ok(opened) => opened,
            Err((code, text)) => return excluded(code, &text),
        };
        if !is_among(&export.to, &me.host, &me.labels) {
            trace.say("to", format!("not for {}", me.host));
            return excluded(
                ReasonCode::Xc14,
                &format!("the export's `to` list does not include {}", me.host),
            );
        }
        trace.say("to", trace_log::to_us(&export.to, me));
        let authenticated = self.is_proved(export);
        let one = OfferedExport { kind, export, host_labels, authenticated, ruling, opened };
        self.ask(&one, trace)
    }

    /// Applies the rule with the index `at` to an export that its guard keeps, whether the rule
    /// still selects it or not.
    pub(super) fn judge_kept(
        &self,
        at: usize,
        rule: &Arc<CompiledRule>,
        export: &Export,
    ) -> Vec<Verdict> {
        let address = &export.address;
        let has_kind = rule.gather.is_some() || rule.declared.kinds.contains(&address.kind);
        if has_kind
            && is_admitted(self, export)
            && let Some(kind) = kind::find(&address.kind)
            && let Ok(policy) = &*self.rules.policy
            && let Ok(opened) = export::opened(export, self.me)
        {
            let host_labels = self.labels_of(&address.from);
            let ruling = policy.ruling(address, host_labels);
            let authenticated = self.is_proved(export);
            let one = OfferedExport { kind, export, host_labels, authenticated, ruling, opened };
            return vec![self.apply_rule(at, rule, &one, &mut Trace::default())];
        }
        Vec::new()
    }

    fn apply_rule(
        &self,
        at: usize,
        rule: &Arc<CompiledRule>,
        one: &OfferedExport<'_>,
        trace: &mut Trace,
    ) -> Verdict {
        let made = match rule.gather {
            Some(_) => rule::gathers(rule, one).map(|()| Verdict::Gathered(at)),
            None => rule::take(rule, one, self.me, trace).map(|made| Verdict::Taken(at, made)),
        };
        made.unwrap_or_else(Verdict::Held)
    }

    /// The rules that may select an export, judging by what every host can read. Unless
    /// `trusts_fields`, or if the export has no readable fields, each condition on a field may
    /// hold.
    pub(super) fn selecting(&self, export: &Export, trusts_fields: bool) -> Vec<&Rule> {
        let address = &export.address;
        let is_own = address.from == self.me.host;
        let is_exact = trusts_fields && export.content.open().is_some();
        let subject = export::subject_of(export, self.labels_of(&address.from));
        let mut selecting = Vec::new();
        for rule in &self.rules.all {
            if !rule.covers(&address.channel, &address.kind) {
                continue;
            }
            let Rule::Full(full) = rule else {
                selecting.push(rule);
                break;
            };
            if matches!((full.declared.own, is_own), (Own::Exclude, true) | (Own::Only, false)) {
                continue;
            }
            let matches = full.filter.test(&subject, self.me).is_none();
            if matches || (!is_exact && full.filter.may_hold(&subject, self.me)) {
                selecting.push(rule);
            }
            if matches && full.declared.last {
                break;
            }
        }
        selecting
    }

    fn ask(&self, one: &OfferedExport<'_>, trace: &mut Trace) -> Vec<Verdict> {
        let address = &one.export.address;
        let mut verdicts = Vec::new();
        for (at, rule) in self.rules.all.iter().enumerate() {
            if !rule.covers(&address.channel, &address.kind) {
                continue;
            }
            match rule {
                Rule::Mgmt(rule) => {
                    trace.claimed = true;
                    trace.say(&format!("legacy {}", address.kind), "claimed");
                    verdicts.push(match mgmt_rule::take(rule, one) {
                        Ok(candidate) => Verdict::Taken(at, candidate),
                        Err(reason) => Verdict::Held(reason),
                    });
                    return verdicts;
                }
                Rule::Full(rule) => {
                    if let Err((what, why)) = self.matches(rule, one) {
                        let label = rule.declared.label();
                        trace.say(&label, format!("no: {why}"));
                        trace.nearest.get_or_insert((label, what));
                        continue;
                    }
                    trace.claimed = true;
                    trace.say(&rule.declared.label(), "claimed");
                    verdicts.push(self.apply_rule(at, rule, one, trace));
                    if rule.declared.last {
                        return verdicts;
                    }
                }
            }
        }
        verdicts
    }

    fn matches(
        &self,
        rule: &CompiledRule,
        one: &OfferedExport<'_>,
    ) -> Result<(), (String, String)> {
        let me = self.me;
        let own = one.export.address.from == me.host;
        match (rule.declared.own, own) {
            (Own::Exclude, true) => {
                return Err((
                    "self".to_owned(),
                    "the rule excludes this host's own exports".to_owned(),
                ));
            }
            (Own::Only, false) => {
                return Err((
                    "self".to_owned(),
                    "the rule selects only this host's own exports".to_owned(),
                ));
            }
            _ => {}
        }
        match rule.filter.test(&one.subject(), me) {
            None => Ok(()),
            Some(miss) if miss.skipped => Err((miss.what, format!("skipped: {}", miss.why))),
            Some(miss) => Err((miss.what, miss.why)),
        }
    }
}
