//! The resources that a rule has in the running graph, its "last set". A rule falls back on them
//! when it cannot apply its present exports, or has `gone: freeze`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Context;
use super::checks::build;
use super::delays::{DelayCause, RuleDelay};
use super::export::Candidate;
use super::outcome::{HeldExport, ReasonCode};
use super::rule::CompiledRule;
use crate::exports::Address;
use crate::exports::operator_settings::policy::Ruling;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::spec::rule::{Allowance, Gone};
use quorate_engine::graph::Collected;
use quorate_kinds::kind::{self, Kind, Power};

/// Returns the resources in the running graph that this rule has collected. The caller can then
/// keep these resources in the next graph, for example after their exports have disappeared. The
/// result omits resources that are being removed or are no longer permitted.
pub(super) fn running_resources(context: &Context<'_>, rule: &Arc<CompiledRule>) -> Vec<Candidate> {
    let its = |one: &&Collected| {
        // A gathered resource may still carry the rule's earlier name.
        let is_gathered = rule.declared.gather.as_ref().is_some_and(|gather| gather.id == one.id);
        !one.gone && (is_gathered || one.rule.as_ref() == Some(&rule.declared.id))
    };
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
            let gone = context.settings.hosts.get(from).is_some_and(|info| info.decommissioned);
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
        && (!powerful || declared.allow.contains(&Allowance::Power))
}

/// Keeps the resources whose exports have disappeared, for rules with `gone: freeze`.
///
/// The function also keeps a resource whose export still exists but was rejected by this host.
/// However, the resource is dropped in these cases:
/// - The path is forbidden (XC04).
/// - The rule lacks an `allow` entry (XC06).
/// - The export is excluded, for example by the export policy (XC14).
pub(super) fn keep_frozen_resources(
    context: &Context<'_>,
    held: [&[HeldExport]; 2],
    candidates: &mut Vec<Candidate>,
    delays: &mut Vec<RuleDelay>,
) {
    let is_refused = |one: &Candidate| {
        let refusal = |held: &&HeldExport| {
            matches!(held.code, ReasonCode::Xc04 | ReasonCode::Xc06 | ReasonCode::Xc14)
        };
        held.into_iter().flatten().filter(refusal).any(|held| held.id == one.id)
    };
    for rule in context.rules.full_rules().filter(|rule| rule.declared.gone == Gone::Freeze) {
        let there: BTreeSet<ResourceId> = candidates.iter().map(|one| one.id.clone()).collect();
        let last = running_resources(context, rule).into_iter();
        let frozen =
            Vec::from_iter(last.filter(|one| !there.contains(&one.id) && !is_refused(one)));
        if !frozen.is_empty() {
            let cause = DelayCause::Frozen(frozen.iter().map(|kept| kept.id.clone()).collect());
            delays.push(RuleDelay::new(&rule.declared.id, cause, context.now));
        }
        candidates.extend(frozen);
    }
}
