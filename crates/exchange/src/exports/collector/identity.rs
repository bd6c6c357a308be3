//! Recognises a rule after an edit, so that it keeps its state. A rule is known by its name and by
//! its targets, which say where its result goes. An edit can change either.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::rule::within;
use quorate_base::spec::Value;
use quorate_base::spec::rule::Gone;
use quorate_template::FullRule;

/// The name that each rule had before an edit, by its present name. New rules are missing.
pub(super) type EarlierNames = BTreeMap<Arc<str>, Arc<str>>;

/// Any other rule is called after its position, which each new rule can change.
pub(super) fn is_named(rule: &FullRule) -> bool {
    !rule.id.starts_with("collect[")
}

/// The resource and the path that a rule gathers, or else its kinds and their directory. These
/// texts are saved, and no rule has such a name.
pub(super) fn targets(rule: &FullRule) -> Vec<String> {
    let Some(gather) = &rule.gather else {
        // A rule that removes must never take over resources that were meant to stay.
        let fate = if rule.gone == Gone::Remove { "removed" } else { "kept" };
        return vec![format!("{} {fate} in {}", rule.kinds.join(","), within(rule).unwrap_or("/"))];
    };
    let mut targets = vec![gather.id.to_string()];
    if let Some(Value::Str(path)) = gather.fields.get("path") {
        targets.push(format!("{}[{path}]", gather.id.kind()));
    }
    if let Some(list) = rule.list_name() {
        targets.iter_mut().for_each(|target| *target += &format!(" list {list}"));
    }
    targets
}

/// `earlier` has the targets of the earlier rules.
pub(super) fn earlier_names(
    mut earlier: BTreeMap<Arc<str>, Vec<String>>,
    rules: &[&Arc<FullRule>],
) -> EarlierNames {
    let overlap = |old: &[String], new: &[String]| new.iter().any(|target| old.contains(target));
    let mut names = BTreeMap::new();
    let mut others = Vec::new();
    for rule in rules {
        let targets = targets(rule);
        if earlier.get(&rule.id).is_some_and(|old| is_named(rule) || overlap(old, &targets)) {
            earlier.remove(&rule.id);
            names.insert(rule.id.clone(), rule.id.clone());
        } else {
            others.push((&rule.id, targets));
        }
    }

    for (name, targets) in &others {
        let mut matching = earlier.iter().filter(|(_, old)| overlap(old, targets));
        if let (Some((old_name, old)), None) = (matching.next(), matching.next())
            && others.iter().filter(|(_, targets)| overlap(old, targets)).count() == 1
        {
            names.insert(Arc::clone(name), old_name.clone());
        }
    }
    names
}
