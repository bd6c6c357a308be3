//! Answers the one question of a drain: does this host still apply the entry of a withdrawn export?
//!
//! All mechanisms that can outlast an export give their answer as a [`KeepCause`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::delays::DelayCause;
use super::judgements::{Judged, Verdict, selected};
use super::occupied::Subject;
use super::trace_log::Trace;
use super::{Candidate, Collector, Context, Input, Rule};
use crate::exports::{Address, Export};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Gone;
use quorate_engine::graph::Collected;
use quorate_kinds::kind::{self, Power};
use quorate_template::FullRule;

/// How many leftovers a host remembers. Exports with ever new names must not fill its memory.
const LEFTOVERS_MAX: usize = 10_000;

/// Why a host still applies the entry of a withdrawn export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeepCause {
    /// `min` or `max_drop` is violated.
    Guard,
    /// The rule cannot make a new result, and has its last one.
    LastResult,
    Freeze,
    /// The rule no longer manages the resource, but nothing removes it.
    LeftInPlace,
    /// The host does not believe the withdrawal yet, as after an outage or a restore.
    StillLive,
}

impl KeepCause {
    /// Continues with "on HOST".
    pub fn text(self) -> &'static str {
        match self {
            KeepCause::Guard => "kept by `expect`",
            KeepCause::LastResult => "kept by a rule that cannot make a new result",
            KeepCause::Freeze => "kept by `gone: freeze`",
            KeepCause::LeftInPlace => "left in place by a rule without `gone: remove` or `purge`",
            KeepCause::StillLive => "not yet seen as withdrawn",
        }
    }
}

/// The resources of withdrawn exports that their rules do not remove.
#[derive(Clone, Default)]
pub(super) struct Leftovers {
    by_export: BTreeMap<Address, Vec<Leftover>>,
    /// False while a problem keeps `purge` from running.
    pub(super) may_purge: bool,
}

#[derive(Clone)]
struct Leftover {
    id: ResourceId,
    cause: KeepCause,
    is_below_purge: bool,
}

impl Leftover {
    /// What stays of a resource after the withdrawal of its export. `None` if nothing does.
    fn of(context: &Context<'_>, rule: &Rule, made: &Candidate) -> Option<Leftover> {
        let kind = kind::find(made.id.kind())?;
        let gone = match rule {
            Rule::Full(rule) => rule.declared.gone,
            Rule::Mgmt(_) => Gone::Forget,
        };
        let id = made.id.clone();
        if gone == Gone::Freeze {
            return Some(Leftover { id, cause: KeepCause::Freeze, is_below_purge: false });
        }
        let is_removed = gone == Gone::Remove && kind.inverse(&made.fields).is_some();
        if is_removed || kind.power() == Power::Inert {
            return None;
        }

        let purged = &context.occupied().purging_directories;
        let is_purged = |subject: &Subject| match subject {
            Subject::Path(path) | Subject::Part(path, _) => {
                path.ancestors().any(|above| purged.contains_key(above))
            }
            Subject::Thing(..) => false,
        };
        let is_below_purge =
            Subject::managed_by(&id, &made.fields, &made.built).iter().any(is_purged);
        Some(Leftover { id, cause: KeepCause::LeftInPlace, is_below_purge })
    }
}

/// Whether the entry of a selected export would stay after its withdrawal.
pub(super) fn is_never_dropped(context: &Context<'_>, rule: &Rule, verdict: &Verdict) -> bool {
    let leftover = verdict.candidate().and_then(|made| Leftover::of(context, rule, made));
    leftover.is_some_and(|left| !left.is_below_purge)
}

impl Leftovers {
    pub(super) fn record_withdrawals(&mut self, context: &Context<'_>, withdrawn: &[Judged]) {
        for (export, verdicts) in withdrawn {
            let mut leftovers = Vec::new();
            for verdict in verdicts.iter() {
                if let Verdict::Taken(at, made) = verdict {
                    leftovers.extend(Leftover::of(context, &context.rules.all[*at], made));
                }
            }

            self.by_export.remove(&export.address);
            if !leftovers.is_empty() {
                if self.by_export.len() >= LEFTOVERS_MAX {
                    self.by_export.pop_first();
                }
                self.by_export.insert(export.address.clone(), leftovers);
            }
        }
    }

    fn cause(&self, export: &Address, resources: &[Collected]) -> Option<KeepCause> {
        let stays = |leftover: &&Leftover| {
            let is_managed = resources.iter().any(|resource| resource.id == leftover.id);
            // Another host may export the same resource, which then is no entry of this one.
            let is_taken_over = is_managed && leftover.cause == KeepCause::LeftInPlace;
            !(is_taken_over || (leftover.is_below_purge && self.may_purge))
        };
        self.by_export.get(export)?.iter().find(stays).map(|leftover| leftover.cause)
    }
}

/// A rule that selects an export.
pub struct SelectingRule {
    pub export: Arc<Export>,
    /// `None` for a rule in mgmt's format.
    pub rule: Option<Arc<FullRule>>,
    /// Why a withdrawal would never remove the entry.
    pub keeps: Option<KeepCause>,
}

/// The rules that select each export of `input`, for a check.
pub fn selecting_rules(input: Input<'_>) -> Vec<SelectingRule> {
    let mut collector = Collector::default();
    collector.compile_rules(Duration::ZERO, &input);
    let program = collector.program_here(input.program);
    let context =
        Context::new(Duration::ZERO, &input, &program, &collector.rules, &collector.local_index);

    let mut all = Vec::new();
    for export in input.exports {
        for verdict in context.judge(export, &mut Trace::default()) {
            let Some(rule) = verdict.rule().map(|at| &context.rules.all[at]) else { continue };
            let leftover = verdict.candidate().and_then(|made| Leftover::of(&context, rule, made));
            all.push(SelectingRule {
                export: Arc::clone(export),
                rule: match rule {
                    Rule::Full(rule) => Some(Arc::clone(&rule.declared)),
                    Rule::Mgmt(_) => None,
                },
                keeps: leftover.filter(|left| !left.is_below_purge).map(|left| left.cause),
            });
        }
    }
    all
}

impl Collector {
    /// Why the entry of a withdrawn export is still applied. `resources` are those of the last
    /// step.
    pub fn keep_cause(&self, export: &Address, resources: &[Collected]) -> Option<KeepCause> {
        if let Some((_, verdicts)) = self.judgements.find(export)
            && verdicts.iter().any(|verdict| verdict.rule().is_some())
        {
            return Some(KeepCause::StillLive);
        }
        if let Some((_, _, cause)) =
            self.holds.kept_exports().find(|(_, kept, _)| kept.address == *export)
        {
            return Some(cause);
        }
        self.leftovers.cause(export, resources).or_else(|| self.outdated_result(export, resources))
    }

    /// A rule that has lost its earlier exports keeps its resources, which name only their hosts.
    fn outdated_result(&self, export: &Address, resources: &[Collected]) -> Option<KeepCause> {
        for (at, rule) in self.rules.all.iter().enumerate() {
            let name = rule.name();
            let delays = || self.delays.iter().filter(|delay| delay.rule == name);
            // The entries of these rules are known by their addresses.
            if !rule.covers(&export.channel, &export.kind)
                || delays().any(|delay| matches!(delay.cause, DelayCause::Frozen(_)))
                || self.holds.kept_exports().any(|(keeping, ..)| *keeping == *name)
            {
                continue;
            }

            let is_entry = |resource: &&Collected| {
                !resource.gone
                    && resource.rule.as_ref() == Some(&name)
                    && resource.from.contains(&export.from)
            };
            let mut entries = resources.iter().filter(is_entry);
            if entries.any(|resource| !self.has_export_for(at, resource, export)) {
                let is_guard = delays().any(|delay| !delay.kept_hosts.is_empty());
                return Some(if is_guard { KeepCause::Guard } else { KeepCause::LastResult });
            }
        }
        None
    }

    /// Whether the resource names the host of `withdrawn` for another reason than that export.
    fn has_export_for(&self, rule: usize, resource: &Collected, withdrawn: &Address) -> bool {
        let mut exports = selected(self.judgements.all(), rule).peekable();
        // A resource that is gathered from no export at all names this host.
        let is_own = self.compiled_for.as_ref().is_some_and(|(me, _)| me.host == withdrawn.from);
        if is_own && exports.peek().is_none() && resource.from.len() == 1 {
            return true;
        }

        let makes_it = |verdict: &Verdict| {
            verdict.rule() == Some(rule)
                && verdict.candidate().is_none_or(|made| made.id == resource.id)
        };
        exports.any(|(export, verdicts)| {
            export.address.from == withdrawn.from && verdicts.iter().any(makes_it)
        })
    }
}
