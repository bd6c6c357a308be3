//! Reads the `collect` rules of a file. A rule has one of two forms. The short form comes
//! from mgmt, and has only the keys `kind` and `pattern`. The full form has more keys, and is read
//! by the submodule `rule`.

pub(crate) mod policy;
pub(crate) mod rule;
pub(crate) mod select;
pub(crate) mod setting;

use std::collections::BTreeMap;

use super::tree::node::{Entry, Node};
use crate::yaml::findings::Findings;
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::spec::rule::{Own, Where};
use quorate_kinds::kind::{Kind, Power};
use quorate_template::CollectRule;

pub(super) const KEYS: [&str; 2] = ["kind", "pattern"];

/// Reads the `collect` list, and adds all valid rules to `rules`.
pub(super) fn read(
    kinds: &[&Kind],
    value: &Node,
    rules: &mut Vec<CollectRule>,
    sink: &mut Findings,
) {
    for (at, item) in expect::list(value, "`collect`", "of rules", sink).iter().enumerate() {
        if !rule::is_full(item) {
            rules.extend(one(kinds, &format!("XC10 collect[{at}]"), item, sink));
        } else if let Some(rule) = rule::read(kinds, at, item, sink) {
            rules.extend(rule.unfold());
        }
    }
    superseded(rules, sink);
    check_shadowed_rules(rules, sink);
}

/// Reads a file that contains only rules. These rules are applied after the rules in the graph
/// file.
pub(super) fn side(kinds: &[&Kind], root: &Node, sink: &mut Findings) -> Vec<CollectRule> {
    let mut rules = Vec::new();
    let entries = expect::map(root, "a file of rules", "with `collect:`", sink).unwrap_or_default();
    let mut found = false;
    for Entry { key, value } in entries {
        match key.text.as_ref() {
            "collect" => {
                found = true;
                read(kinds, value, &mut rules, sink);
            }
            "comment" => {}
            _ => {
                let known = ["collect", "comment"];
                sink.unknown_key("", key, "", known);
            }
        }
    }
    if !found {
        let wrong = Diagnostic::error(root.span, "the file has no `collect`");
        sink.add(wrong.with_help("begin with `collect:` and a list of rules"));
    }
    rules
}

/// Warns if a [`CollectRule::Full`] has no effect because earlier rules already collect every
/// export that it matches. Also reports duplicate rule names.
pub(crate) fn check_shadowed_rules(rules: &[CollectRule], sink: &mut Findings) {
    for (at, rule) in rules.iter().enumerate() {
        let CollectRule::Full(rule) = rule else { continue };
        let earlier = &rules[..at];
        let same = |one: &&CollectRule| matches!(one, CollectRule::Full(one) if one.id == rule.id);
        if earlier.iter().any(|one| same(&one)) {
            let message = format!("XC10 {}: another rule has this name", rule.mention());
            sink.add(
                Diagnostic::error(rule.span, message).with_help("choose another name in `rule`"),
            );
        }
        let takes_all = |kind: &String, channel: &String| {
            earlier.iter().find_map(|one| match one {
                CollectRule::Mgmt { kind: taken, .. } => (taken == kind && channel == "default")
                    .then(|| format!("the short-form rule for {kind}")),
                CollectRule::Full(one) => {
                    let all = one.last
                        && one.hosts.is_none()
                        && one.own == Own::Include
                        && one.filter == Where::All(Vec::new())
                        && one.kinds.contains(kind)
                        && one.channels.contains(channel);
                    all.then(|| one.mention())
                }
            })
        };
        let pairs = rule.kinds.iter().flat_map(|kind| rule.channels.iter().map(move |c| (kind, c)));
        let takers: Option<Vec<String>> =
            pairs.map(|(kind, channel)| takes_all(kind, channel)).collect();
        if let Some(taker) = takers.as_ref().and_then(|all| all.first()) {
            let message = format!(
                "XC11 {}: {taker} already collects every export that this rule selects",
                rule.mention()
            );
            let found = Diagnostic::warning(rule.span, message);
            sink.add(found.with_help(
                "move this rule before the other rule, or narrow the other rule with `where`",
            ));
        }
    }
}

/// Warns about a `pattern` that a later rule overrides. Short-form rules look like `{kind,
/// pattern}`. If several of them have the same `kind`, only the last `pattern` applies.
fn superseded(rules: &[CollectRule], sink: &mut Findings) {
    let mut last: BTreeMap<&str, (&str, Span)> = BTreeMap::new();
    for rule in rules.iter().rev() {
        let CollectRule::Mgmt { kind, pattern: Some(pattern), span } = rule else { continue };
        let (wins, at) = *last.entry(kind).or_insert((pattern, *span));
        if wins != pattern {
            let message = format!(
                "XC11 the mgmt-style rules for `{kind}` have different `pattern` values; only \
                 the last value is used: {wins}"
            );
            let found = Diagnostic::mistake(*span, message).with_related(at, "this rule");
            sink.add(found.with_help(
                "`pattern` sets the target directory and does not select exports; keep one \
                 short-form rule per kind",
            ));
        }
    }
}

fn one(kinds: &[&Kind], rule: &str, item: &Node, sink: &mut Findings) -> Option<CollectRule> {
    let entries = expect::map(item, &format!("{rule}: a rule"), "with a `kind`", sink)?;
    let (mut kind, mut pattern) = (None, None);
    let before = sink.mark();
    for Entry { key, value } in entries {
        match &*key.text {
            "kind" | "pattern" if value.is_null() => {}
            "kind" => kind = scalar::text("kind", value, sink).map(|kind| (kind, value.span)),
            "pattern" => pattern = directory(rule, value, sink),
            _ => sink.unknown_key(&format!("{rule}: "), key, "", KEYS),
        }
    }
    let Some((kind, kind_span)) = kind else {
        // Report the missing `kind` only if the rule has no other error. Otherwise a misspelling
        // such as `knd` would cause two errors.
        if sink.mark() == before {
            sink.add(Diagnostic::error(item.span, format!("{rule}: `kind` is missing")));
        }
        return None;
    };
    check_kind(kinds, rule, &kind, kind_span, sink)?;
    if pattern.is_none() && kind == "file" && sink.mark() == before {
        let message = "this collect rule has no `pattern`, so the exporting hosts choose \
                       where the files are written";
        let found = Diagnostic::warning(kind_span, message);
        sink.add(found.with_help("add `pattern: /DIRECTORY/`"));
    }
    Some(CollectRule::Mgmt { kind, pattern, span: kind_span })
}

fn check_kind(
    kinds: &[&Kind],
    rule: &str,
    name: &str,
    span: Span,
    sink: &mut Findings,
) -> Option<()> {
    let kind = expect::kind(kinds, &format!("{rule}: "), name, span, sink)?;
    if kind.power() == Power::Powerful {
        let message =
            format!("this rule has no effect: it lacks permission to collect `{name}` resources");
        let help = rule::steps_for_power(kind, false);
        sink.add(Diagnostic::mistake(span, message).with_help(help));
    }
    Some(())
}

/// Reads `pattern`. Despite its name, this key holds a directory, which replaces the directory part
/// of exported paths. An empty text leaves paths unchanged, as in mgmt.
fn directory(rule: &str, value: &Node, sink: &mut Findings) -> Option<String> {
    let text = scalar::text("pattern", value, sink).filter(|text| !text.is_empty())?;
    if !text.starts_with('/') {
        let message = format!("{rule}: pattern must be an absolute path");
        sink.add(Diagnostic::error(value.span, message));
        return None;
    }
    if !text.ends_with('/') {
        let found = Diagnostic::error(value.span, format!("{rule}: pattern must end in \"/\""));
        sink.add(found.with_help(format!(
            "write `{text}/`: the pattern replaces the directory of each path"
        )));
        return None;
    }
    Some(text)
}
