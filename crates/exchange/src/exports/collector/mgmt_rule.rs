//! Short rules are `collect` rules in the format of the configuration tool mgmt. All short rules
//! for one resource kind are merged into one rule. The merged rule uses the last non-empty
//! `pattern` as its directory, and rejects paths outside that directory. Some kinds, such as
//! `exec`, run programs or change the system. Unlike in mgmt, a short rule cannot collect those
//! kinds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::checks::{build, check_fields, fence, leaves, no_command, rights, risk_of};
use super::export::{Candidate, OfferedExport};
use super::messages::Message;
use super::outcome::held;
use crate::exports::records::record::shown;
use crate::exports::{HeldExport, ReasonCode};
use quorate_base::spec::Value;
use quorate_base::spec::rule::Allowance;
use quorate_kinds::builtin::file::result_path;
use quorate_kinds::builtin::value::mark_secret;
use quorate_kinds::kind::Power;
use quorate_template::CollectRule;

/// The result of merging all short rules that collect the same resource kind.
#[derive(PartialEq)]
pub(super) struct MergedRule {
    kind: String,
    /// The directory for collected files. It replaces the directory in the exported path.
    pattern: Option<String>,
    /// Whether the rule is invalid. An invalid rule selects nothing.
    refused: bool,
}

impl MergedRule {
    pub(super) fn kind(&self) -> &str {
        &self.kind
    }

    pub(super) fn takes(&self, kind: &str) -> bool {
        self.kind == kind && !self.refused
    }
}

/// Merges the short rules (`collect` rules in mgmt's format) into one rule per resource kind.
/// Reports mistakes in the rules through `messages`.
pub(super) fn one_per_kind<'a>(
    rules: &'a [CollectRule],
    messages: &mut Vec<Message>,
) -> BTreeMap<&'a str, MergedRule> {
    let mut merged: BTreeMap<&str, MergedRule> = BTreeMap::new();
    let mut overruled: BTreeSet<&str> = BTreeSet::new();
    for (at, rule) in rules.iter().enumerate() {
        let CollectRule::Mgmt { kind, pattern, .. } = rule else { continue };
        let pattern = pattern.clone().filter(|pattern| !pattern.is_empty());
        let wrong = pattern.as_deref().and_then(bad_pattern);
        if let Some(why) = wrong {
            let text = format!("collect[{at}] is not used: {why}");
            messages.push(Message::new(ReasonCode::Xc10, &text));
        }
        let Some(rule) = merged.get_mut(kind.as_str()) else {
            let refused = wrong.is_some();
            merged.insert(kind, MergedRule { kind: kind.clone(), pattern, refused });
            continue;
        };
        rule.refused |= wrong.is_some();
        if rule.pattern != pattern {
            overruled.insert(kind);
        }
        rule.pattern = pattern.or(rule.pattern.take());
    }
    for kind in overruled {
        if let Some(MergedRule { pattern: Some(pattern), .. }) = merged.get(kind) {
            let text = format!(
                "the mgmt-style rules for `{kind}` have different `pattern` values; only the last \
                 value is used: {pattern}"
            );
            messages.push(Message::new(ReasonCode::Xc11, &text));
        }
    }
    merged
}

/// Returns an error message if `pattern` is invalid. The YAML reader also checks patterns, but not
/// every rule comes from that reader.
fn bad_pattern(pattern: &str) -> Option<&'static str> {
    if !pattern.ends_with('/') {
        Some("`pattern` must end in \"/\"")
    } else if !pattern.starts_with('/') {
        Some("`pattern` must start with \"/\"")
    } else {
        None
    }
}

/// Applies the rule to an export. Returns the candidate resource, or the reason why the export is
/// not applied.
pub(super) fn take(rule: &MergedRule, one: &OfferedExport<'_>) -> Result<Candidate, HeldExport> {
    let address = &one.export.address;
    make(rule, one).map_err(|(code, text)| held(address.id(), &address.from, code, &text, None))
}

/// Builds the error for an export that can be collected only with explicit permission. A rule gives
/// permission in its `allow` list. Short rules (in mgmt's format) have no such list, so they
/// always reject the export.
fn cannot_allow(what: &str, consent: Allowance) -> (ReasonCode, String) {
    let word = consent.as_str();
    (
        ReasonCode::Xc06,
        format!(
            "{what}. To accept it, replace the mgmt-style collect rule with a rule that has \
             `allow: [{word}]`"
        ),
    )
}

fn make(rule: &MergedRule, one: &OfferedExport<'_>) -> Result<Candidate, (ReasonCode, String)> {
    let (kind, address) = (one.kind, &one.export.address);
    if kind.power() == Power::Powerful {
        return Err(cannot_allow(&risk_of(kind), Allowance::Power));
    }
    let fields = one.fields()?;
    check_fields(kind, fields)?;
    no_command(fields)?;
    if let Some((word, what)) = (kind.needed_allowances)(fields, fields).into_iter().next() {
        return Err(cannot_allow(&what, word));
    }
    let (id, mut fields) = (address.id(), fields.clone());
    if let (Some(pattern), "file") = (&rule.pattern, kind.name()) {
        fields.insert("dirname".to_owned(), Value::Str(pattern.clone()));
        let path = result_path(id.name(), &fields);
        if leaves(&path, pattern) {
            let text = format!("the path {} is outside {pattern}", shown(&path));
            return Err((ReasonCode::Xc04, text));
        }
        rights(&path, pattern, &fields)?;
    }
    if one.opened.is_some() {
        mark_secret(kind, &mut fields);
    }
    let (built, target) = build(kind, &id, &fields)?;
    Ok(Candidate {
        id,
        from: vec![address.from.clone()],
        fields,
        meta: Arc::default(),
        built,
        target,
        within: rule.pattern.as_deref().and_then(fence),
        rule: None,
        revision: one.export.revision,
    })
}
