//! Reads and writes the export policy of a site as YAML.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use serde_yaml::FlowMap;

use super::select;
use crate::yaml::expect;
use crate::yaml::findings::Findings;
use crate::yaml::program::{export, unsupported};
use crate::yaml::tree::node::{Entry, Node};
use crate::yaml::tree::parser;
use quorate_base::diag::{self, Diagnostic};
use quorate_base::spec::HostSelector;
use quorate_base::spec::rule::{LabelTest, Matcher, PolicyRule};
use quorate_kinds::{builtin, kind};
use quorate_template::matching::Globs;

/// The conditions that a rule can have.
const KEYS: [&str; 4] = ["hosts", "kinds", "names", "channels"];

/// Reads a policy. The rules are returned only if there are no errors; warnings are allowed.
pub fn policy(text: &str) -> (Option<Vec<PolicyRule>>, Vec<Diagnostic>) {
    let mut sink = Findings::default();
    let rules = parser::document(text, &mut sink).and_then(|root| rules(&root, &mut sink));
    let Findings { mut found, errors, .. } = sink;
    diag::sort(&mut found);
    (rules.filter(|_| errors == 0), found)
}

fn rules(root: &Node, sink: &mut Findings) -> Option<Vec<PolicyRule>> {
    let entries = expect::map(root, "a policy", "with `rules:`", sink)?;
    let mut found = None;
    for Entry { key, value } in entries {
        match key.text.as_ref() {
            "rules" => {
                let items = expect::list(value, "`rules`", "of `allow:` and `deny:` rules", sink);
                found = Some(items.iter().filter_map(|item| rule(item, sink)).collect());
            }
            "comment" => {}
            _ => sink.unknown_key("", key, "", ["rules", "comment"]),
        }
    }
    if found.is_none() {
        let wrong = Diagnostic::error(root.span, "the policy has no `rules`");
        sink.add(wrong.with_help("begin with `rules:` and a list of `- allow: {...}`"));
    }
    found
}

fn rule(item: &Node, sink: &mut Findings) -> Option<PolicyRule> {
    let shape = "with one key, `allow` or `deny`";
    let entries = expect::map(item, "a rule", shape, sink)?;
    let [Entry { key, value }] = entries else {
        sink.add(Diagnostic::error(item.span, format!("a rule must be a map {shape}")));
        return None;
    };
    let allow = match key.text.as_ref() {
        "allow" => true,
        "deny" => false,
        _ => {
            sink.unknown_key("", key, "", ["allow", "deny"]);
            return None;
        }
    };
    let all = || vec!["*".to_owned()];
    let hosts = HostSelector::everybody();
    let mut rule = PolicyRule { allow, hosts, kinds: all(), names: all(), channels: all() };
    if value.is_null() {
        let wrong = Diagnostic::error(key.span, format!("`{}` has no conditions", key.text));
        sink.add(wrong.with_help(
            "write `{}` to match all exports, or add conditions such as `kinds: [file]`",
        ));
    }
    for Entry { key, value } in expect::map(value, "a rule", "of conditions", sink)? {
        let name = key.text.as_ref();
        match name {
            "hosts" => rule.hosts = select::hosts("`hosts`", value, sink)?,
            "kinds" => {
                rule.kinds = globs(name, value, sink)?;
                for kind in rule.kinds.iter().filter(|kind| !is_pattern(kind)) {
                    if kind::find(kind).is_none() && !unsupported::kind(kind) {
                        expect::refuse_kind(builtin::all(), "`kinds`: ", kind, value.span, sink);
                    }
                }
            }
            "names" => rule.names = globs(name, value, sink)?,
            "channels" => {
                rule.channels = globs(name, value, sink)?;
                for channel in rule.channels.iter().filter(|channel| !is_pattern(channel)) {
                    if let Some(why) = export::bad_channel(channel) {
                        let why = format!("invalid channel `{channel}`: {why}");
                        let wrong = Diagnostic::error(value.span, why);
                        sink.add(
                            wrong.with_help(format!("write `{}`", channel.trim().to_lowercase())),
                        );
                    }
                }
            }
            _ => sink.unknown_key("", key, "", KEYS),
        }
    }
    Some(rule)
}

/// Whether the text contains glob characters.
fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '[', '{'])
}

fn globs(name: &str, value: &Node, sink: &mut Findings) -> Option<Vec<String>> {
    let texts = expect::texts(&format!("`{name}`"), value, sink)?;
    if texts.is_empty() {
        let wrong = Diagnostic::error(value.span, format!("`{name}` is empty and matches nothing"));
        sink.add(wrong.with_help("list at least one entry, or remove the key to match everything"));
    }
    if let Err(why) = Globs::new(&texts) {
        sink.add(Diagnostic::error(value.span, format!("`{name}`: {why}")));
    }
    Some(texts)
}

/// Formats these rules as a policy, with one rule per line.
pub fn policy_text(rules: &[PolicyRule]) -> String {
    let rule = |rule: &PolicyRule| {
        let mut about = serde_json::Map::new();
        if !rule.hosts.is_everybody() {
            about.insert("hosts".to_owned(), selector(&rule.hosts));
        }
        for (key, globs) in
            [("kinds", &rule.kinds), ("names", &rule.names), ("channels", &rule.channels)]
        {
            if **globs != ["*"] {
                about.insert(key.to_owned(), json!(globs));
            }
        }
        BTreeMap::from([(if rule.allow { "allow" } else { "deny" }, FlowMap(about))])
    };
    let rules: Vec<_> = rules.iter().map(rule).collect();
    serde_yaml::to_string(&BTreeMap::from([("rules", rules)]))
        .expect("a map with text keys is valid YAML")
}

fn selector(hosts: &HostSelector) -> Json {
    match hosts {
        HostSelector::Names(names) => json!(names),
        HostSelector::Labels(tests) => {
            let one = |(key, test): (&String, &LabelTest)| {
                let test = match test {
                    LabelTest::Exists(wanted) => json!({"exists": wanted}),
                    LabelTest::Matches(matcher) => self::matcher(matcher),
                };
                (key.clone(), test)
            };
            json!({"labels": tests.iter().map(one).collect::<serde_json::Map<_, _>>()})
        }
    }
}

fn matcher(one: &Matcher) -> Json {
    match one {
        Matcher::Is(text) => json!({"is": text}),
        Matcher::Glob(text) => json!(text),
        Matcher::Regex(text) => json!({"regex": text}),
        Matcher::Any(all) => all.iter().map(matcher).collect(),
        Matcher::Not(inner) => json!({"not": matcher(inner)}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_reads_as_it_was_written() {
        let text = "rules:\n\
            - deny: {kinds: [exec], names: [\"secret-*\"]}\n\
            - allow: {hosts: [\"web*\", db1], kinds: [file, kv], channels: [default]}\n\
            - allow: {hosts: {labels: {role: web, tier: [a, {not: b}], old: {exists: false}, \
            re: {regex: \"x+\"}, on: {in: [\"yes\"]}}}}\n\
            - deny: {}\n";
        let (rules, found) = policy(text);
        assert_eq!(found, []);
        let rules = rules.unwrap();
        assert_eq!(
            rules.iter().map(|one| one.allow).collect::<Vec<_>>(),
            [false, true, true, false]
        );
        assert_eq!((&rules[3].hosts, &*rules[3].kinds[0]), (&HostSelector::everybody(), "*"));
        let written = policy_text(&rules);
        assert_eq!(policy(&written), (Some(rules), Vec::new()), "{written}");
        assert!(written.starts_with("rules:\n- deny: {kinds: [exec], names: [secret-*]}\n"));
        assert_eq!(policy(&policy_text(&[])).0, Some(Vec::new()));
    }

    #[test]
    fn every_mistake_in_a_policy_is_named_at_its_place() {
        let text = "rules:\n\
            - alow: {kinds: [file]}\n\
            - deny:\n\
            - allow: {kind: [file]}\n\
            - {allow: {}, deny: {}}\n\
            - allow: {names: [\"[\"], channels: []}\n\
            more: 1\n";
        let (rules, found) = policy(text);
        assert!(rules.is_none());
        let said: Vec<String> =
            found.iter().map(|one| format!("{}: {}", one.span.line, one.message)).collect();
        for (line, wanted) in [
            (2, "unknown key `alow`"),
            (3, "`deny` has no conditions"),
            (4, "unknown key `kind`"),
            (5, "a rule must be a map with one key, `allow` or `deny`"),
            (6, "`names`: the glob `[` is not valid"),
            (6, "`channels` is empty and matches nothing"),
            (7, "unknown key `more`"),
        ] {
            let there = said.iter().any(|one| one.starts_with(&format!("{line}: {wanted}")));
            assert!(there, "{wanted}: {said:?}");
        }
        assert!(policy("{}").1[0].message.contains("has no `rules`"));
    }
}
