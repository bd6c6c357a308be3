//! Reads a collect rule in quorate's own format (a "full rule"). This module reports any setting
//! that can never work. It also reports any setting that would select more exports than the user
//! probably expects.

use std::sync::Arc;
use std::time::Duration;

use super::{select, setting};
use crate::yaml::findings::Findings;
use crate::yaml::program::{export, meta};
use crate::yaml::tree::node::{Data, Entry, Key, Node};
use crate::yaml::{expect, rules, scalar};
use quorate_base::diag::{Diagnostic, Span, suggest};
use quorate_base::ident::{ResourceId, listed};
use quorate_base::spec::rule::{
    Allowance, Conflict, Expect, Gather, Gone, Own, Reference, Take, Wait, Where, duration, seconds,
};
use quorate_base::spec::{Fields, Value};
use quorate_kinds::builtin::puppet;
use quorate_kinds::kind::{Kind, Power};
use quorate_kinds::names::PUPPET;
use quorate_template::matching::{Globs, Scope, Template, check_hosts, literal_prefix};
use quorate_template::{FullRule, NamedList};

pub(crate) const KEYS: [&str; 25] = [
    "rule", "hosts", "kind", "channel", "self", "where", "final", "take", "drop", "as", "into",
    "set", "unset", "meta", "within", "allow", "conflict", "gone", "expect", "after", "before",
    "notify", "gather", "lists", "wait",
];

pub(crate) const LIST_KEYS: [&str; 2] = ["expect", "where"];

/// Keys that a rule with `gather` cannot have, because such a rule combines all exports into one
/// resource.
const NOT_WITH_GATHER: [&str; 7] = ["take", "drop", "as", "into", "set", "unset", "conflict"];

/// Whether an item of `collect` is a [`FullRule`] rather than the short form `{kind, pattern}`.
/// True if the item uses a key that the short form lacks, such as `where`. Unknown keys do not
/// count.
pub(crate) fn is_full(item: &Node) -> bool {
    match &item.data {
        Data::Map(entries) => entries.iter().any(|entry| {
            let key = entry.key.text.as_ref();
            !rules::KEYS.contains(&key) && KEYS.contains(&key)
        }),
        _ => false,
    }
}

/// Reads the rule at index `at` of the `collect` list.
pub(crate) fn read(
    kinds: &[&Kind],
    at: usize,
    item: &Node,
    sink: &mut Findings,
) -> Option<FullRule> {
    let Data::Map(entries) = &item.data else { return None };
    let find = |name: &str| entries.iter().find(|one| &*one.key.text == name);
    let mut id = format!("collect[{at}]");
    let mut span = find("kind").map_or(item.span, |one| one.value.span);
    if let Some(one) = find("rule").filter(|one| !one.value.is_null()) {
        span = one.value.span;
        let text = scalar::text("rule", &one.value, sink)?;
        if is_id(&text) {
            id = text;
        } else {
            let message = format!(
                "XC10 {id}: `rule` must have 1 to 63 characters: letters, digits, `.`, \
                     `_` and `-`"
            );
            sink.add(Diagnostic::error(one.value.span, message));
        }
    }
    let mut rule = FullRule::new(&id, Vec::new(), span);
    let before = sink.mark();
    let mut reader =
        Reader { kinds, lead: format!("XC10 {}", rule.mention()), of: Vec::new(), sink };
    match find("kind").filter(|one| !one.value.is_null()) {
        Some(one) => reader.kinds(&mut rule, &one.value),
        None => reader.say(item.span, "`kind` is missing"),
    }
    // The lists come first, because they decide what the templates of `gather` can read.
    if let Some(lists) = find("lists").filter(|one| !one.value.is_null()) {
        rule.lists = reader.lists(&lists.value);
    }
    for Entry { key, value } in entries {
        if !value.is_null() || !KEYS.contains(&key.text.as_ref()) {
            reader.take(&mut rule, key, value);
        }
    }
    if rule.kinds.iter().any(|kind| kind == PUPPET) {
        if rule.kinds.len() > 1 {
            reader.say(span, "the kind `puppet` needs a rule of its own");
        }
        for Entry { key, .. } in
            ["set", "unset", "as", "into", "gather"].into_iter().filter_map(find)
        {
            reader.say(
                key.span,
                format!(
                    "the kind `puppet` takes no `{}`; use a collector with attributes",
                    key.text
                ),
            );
        }
    }
    reader.whole(&rule, entries);
    (sink.mark() == before).then_some(rule)
}

/// All that it takes to collect a powerful kind, or to gather one.
pub(super) fn steps_for_power(kind: &Kind, is_gathered: bool) -> String {
    let name = kind.name();
    let directory =
        kind.paths.map(|paths| format!("a directory such as `within: {}`", paths.usual_directory));
    let mut keys = vec!["`allow: [power]`", "trusted hosts such as `where: {host: \"web*\"}`"];
    keys.extend(directory.as_deref());

    let mut steps = vec![format!("give the rule {}", listed(keys))];
    if name == "line" {
        steps[0] += ", and add `remove` to `allow` if an export has `regexp` or `marker`";
    }
    if !is_gathered {
        steps.push("put `{{ me.host }}` into the name of an export that differs by host".into());
    }
    steps.push("run `quorate cluster auth enable`".to_owned());
    if !is_gathered {
        steps.push(format!(
            "add `allow: {{kinds: [{name}]}}` to the `rules` of the export policy, as `quorate \
             exports policy --help` shows"
        ));
    }

    let numbered = Vec::from_iter((1..).zip(steps).map(|(at, step)| format!("({at}) {step}")));
    format!(
        "to share only data, export a `value`, and use `gather: {{kind: file, …}}`, which needs no \
         permission. For `{name}`: {}. On test hosts, `allow: [power, unauthenticated]` replaces \
         authentication and the policy",
        numbered.join("; ")
    )
}

fn is_id(text: &str) -> bool {
    let known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (1..=63).contains(&text.len()) && text.chars().all(known)
}

struct Reader<'a> {
    kinds: &'a [&'a Kind],
    lead: String,
    /// The resource kinds that the rule selects. Unknown kind names are left out.
    of: Vec<&'a Kind>,
    sink: &'a mut Findings,
}

impl<'a> Reader<'a> {
    fn say(&mut self, at: Span, text: impl std::fmt::Display) {
        self.sink.add(Diagnostic::error(at, format!("{}: {text}", self.lead)));
    }

    fn kind(&mut self, name: &str, at: Span) -> Option<&'a Kind> {
        expect::kind(self.kinds, &format!("{}: ", self.lead), name, at, self.sink)
    }

    fn kinds(&mut self, rule: &mut FullRule, value: &Node) {
        let names = match &value.data {
            Data::List(_) => expect::texts("`kind`", value, self.sink).unwrap_or_default(),
            _ => scalar::text("kind", value, self.sink).into_iter().collect(),
        };
        if names.is_empty() {
            self.say(value.span, "`kind` is missing");
        }
        for name in &names {
            if name.contains(['*', '?']) {
                self.say(value.span, format!("`{name}` is a pattern; list each kind by name"));
                continue;
            }
            let kind =
                if name == PUPPET { Some(&puppet::KIND) } else { self.kind(name, value.span) };
            self.of.extend(kind);
        }
        rule.kinds = names;
    }

    fn take(&mut self, rule: &mut FullRule, written: &Key, value: &Node) {
        let (lead, key, at) = (self.lead.clone(), written.text.as_ref(), written.span);
        match key {
            "rule" | "kind" | "lists" => {}
            "hosts" => {
                rule.hosts = select::hosts(&format!("{lead}: `hosts`"), value, self.sink);
            }
            "channel" => {
                rule.channels = match &value.data {
                    Data::List(_) => {
                        expect::texts("`channel`", value, self.sink).unwrap_or_default()
                    }
                    _ => scalar::text(key, value, self.sink).into_iter().collect(),
                };
                for wrong in rule.channels.iter().filter_map(|one| export::bad_channel(one)) {
                    self.say(value.span, wrong);
                }
            }
            "self" => {
                let words =
                    [("include", Own::Include), ("exclude", Own::Exclude), ("only", Own::Only)];
                rule.own = self.word(key, value, &words).unwrap_or(rule.own);
            }
            "where" => {
                if let Some(condition) = select::condition(&lead, value, self.sink) {
                    rule.filter = condition;
                }
            }
            "final" => rule.last = scalar::boolean(key, value, self.sink).unwrap_or(true),
            "take" => rule.take = Take::Only(self.fields(key, value)),
            "drop" => rule.take = Take::Without(self.fields(key, value)),
            "unset" => rule.unset = self.fields(key, value),
            "as" => rule.name = self.name(value),
            "into" => rule.into = self.directory(key, value),
            "within" => rule.within = self.directory(key, value),
            "set" => {
                let lead = format!("{lead}: `set`");
                rule.set.extend(setting::read(&lead, &self.of, value, Scope::Export, self.sink));
            }
            "meta" => rule.meta = Arc::new(meta::read(value, self.sink)),
            "allow" => self.allow(rule, value),
            "conflict" => self.conflict(rule, value),
            "gone" => self.gone(rule, value),
            "expect" => rule.expect = self.expect(value),
            "wait" => rule.wait = self.wait(value),
            "after" => rule.after = self.references(key, value),
            "before" => rule.before = self.references(key, value),
            "notify" => rule.notify = self.references(key, value),
            "gather" => self.gather(rule, value),
            "pattern" => {
                let message = format!(
                    "{lead}: a rule with `pattern` can have only the keys `kind` and \
                         `pattern`"
                );
                self.sink.add(Diagnostic::error(at, message).with_help("use `into` or `within`"));
            }
            _ => {
                self.sink.unknown_key(&format!("{lead}: "), written, "", KEYS);
            }
        }
    }

    fn allow(&mut self, rule: &mut FullRule, value: &Node) {
        let lead = self.lead.clone();
        for text in expect::texts("`allow`", value, self.sink).unwrap_or_default() {
            match Allowance::ALL.into_iter().find(|one| one.as_str() == text) {
                Some(consent) => drop(rule.allow.insert(consent)),
                None => {
                    let found = Diagnostic::error(
                        value.span,
                        format!("{lead}: `{text}` is not a valid value for `allow`"),
                    );
                    let known = Allowance::ALL.map(Allowance::as_str);
                    self.sink.add_with_hint(found, || suggest(&text, known, "known values"));
                }
            }
        }
    }

    fn gone(&mut self, rule: &mut FullRule, value: &Node) {
        match scalar::text("gone", value, self.sink).as_deref() {
            None => {}
            Some("forget") => rule.gone = Gone::Forget,
            Some("freeze") => rule.gone = Gone::Freeze,
            Some("remove") => rule.gone = Gone::Remove,
            Some(other) => {
                self.say(
                    value.span,
                    format!("`gone` must be `forget`, `freeze` or `remove`, not `{other}`"),
                );
            }
        }
    }

    fn word<T: Copy>(&mut self, key: &str, value: &Node, words: &[(&str, T)]) -> Option<T> {
        let text = scalar::text(key, value, self.sink)?;
        let found = words.iter().find(|(word, _)| *word == text).map(|(_, found)| *found);
        if found.is_none() {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            self.say(
                value.span,
                format!("`{key}` must be one of {}, not `{text}`", words.join(", ")),
            );
        }
        found
    }

    fn fields(&mut self, key: &str, value: &Node) -> Vec<String> {
        let names = expect::texts(&format!("`{key}`"), value, self.sink).unwrap_or_default();
        for name in &names {
            let known = self.of.iter().any(|kind| kind.fields().iter().any(|one| one.name == name));
            if !known && !self.of.is_empty() {
                self.say(
                    value.span,
                    format!("`{key}`: none of the rule's kinds has a field `{name}`"),
                );
            }
        }
        names
    }

    fn name(&mut self, value: &Node) -> Option<String> {
        let Data::Map(entries) = &value.data else {
            self.say(value.span, "`as` must have the form `as: {name: TEXT}`");
            return None;
        };
        let [Entry { key, value }] = entries.as_slice() else {
            self.say(value.span, "`as` must have exactly one key, `name`");
            return None;
        };
        if &*key.text != "name" {
            self.say(key.span, "`as` must have exactly one key, `name`");
            return None;
        }
        let text = scalar::text("name", value, self.sink)?;
        if self.sink.is_expanded {
            return Some(text);
        }
        match Template::new(&text, Scope::Export) {
            Ok(template) => {
                self.sink.add_template("`as`", value.span, template.findings(Scope::Export));
                Some(text)
            }
            Err(error) => {
                self.say(value.span, error.to_string());
                None
            }
        }
    }

    fn directory(&mut self, key: &str, value: &Node) -> Option<String> {
        let text = scalar::text(key, value, self.sink)?;
        if text.split('/').any(|one| one == "..") {
            self.say(value.span, format!("`{key}` must not contain `..`"));
            return None;
        }
        if !text.starts_with('/') || !text.ends_with('/') {
            self.say(
                value.span,
                format!("`{key}` must be an absolute directory that ends in \"/\""),
            );
            return None;
        }
        Some(text)
    }

    fn conflict(&mut self, rule: &mut FullRule, value: &Node) {
        match &value.data {
            Data::Map(entries) if entries.len() == 1 && &*entries[0].key.text == "prefer" => {
                let globs = expect::texts("`prefer`", &entries[0].value, self.sink);
                let globs = globs.unwrap_or_default();
                match Globs::new(&globs) {
                    Ok(_) => rule.conflict = Conflict::Prefer(globs),
                    Err(why) => self.say(value.span, why),
                }
            }
            _ => match scalar::text("conflict", value, self.sink).as_deref() {
                Some("hold") | None => {}
                Some("newest") => rule.conflict = Conflict::Newest,
                Some(other) => {
                    let words = "`conflict` must be `hold`, `newest` or `{prefer: [HOST]}`";
                    self.say(value.span, format!("{words}, not `{other}`"));
                }
            },
        }
    }

    fn lists(&mut self, value: &Node) -> Vec<NamedList> {
        let lead = format!("{}: `lists`", self.lead);
        let shape = "such as `web: {where: {name: web}}`";
        let mut lists = Vec::new();
        for Entry { key, value } in expect::map(value, &lead, shape, self.sink).unwrap_or_default()
        {
            let name = key.text.to_string();
            if !is_id(&name) || name.contains(['.', '-']) {
                self.say(key.span, "the name of a list may have only letters, digits and `_`");
            }

            let lead = format!("{}: the list `{name}`", self.lead);
            let mut list =
                NamedList { name, filter: Where::All(Vec::new()), expect: Expect::default() };
            let entries = expect::map(value, &lead, "with `where` and `expect`", self.sink);
            for Entry { key, value } in entries.unwrap_or_default() {
                match key.text.as_ref() {
                    "where" | "expect" if value.is_null() => {}
                    "where" => {
                        if let Some(condition) = select::condition(&lead, value, self.sink) {
                            list.filter = condition;
                        }
                    }
                    "expect" => list.expect = self.expect(value),
                    _ => self.sink.unknown_key(&format!("{lead}: "), key, "", LIST_KEYS),
                }
            }
            lists.push(list);
        }
        lists
    }

    fn expect(&mut self, value: &Node) -> Expect {
        let lead = format!("{}: `expect`", self.lead);
        let mut expect = Expect::default();
        let shape = "with `min`, `max`, `max_drop`, `hold` and `block`";
        let entries = expect::map(value, &lead, shape, self.sink).unwrap_or_default();
        for Entry { key, value } in entries {
            let number = |sink: &mut Findings| {
                scalar::integer(&key.text, value, sink).map(|n| usize::try_from(n).ok())
            };
            let found = match key.text.as_ref() {
                "min" => number(self.sink).map(|n| n.map(|n| expect.min = n)),
                "max" => number(self.sink).map(|n| n.map(|n| expect.max = Some(n))),
                "max_drop" | "hold" => {
                    self.shrinking(&key.text, value, &mut expect);
                    continue;
                }
                "block" => {
                    expect.block = scalar::boolean("block", value, self.sink).unwrap_or_default();
                    continue;
                }
                name => {
                    self.say(key.span, format!("unknown key `{name}` in `expect`"));
                    continue;
                }
            };
            if found == Some(None) {
                self.say(value.span, format!("`{}` must be a whole number, at least 0", key.text));
            }
        }
        if expect.max.is_some_and(|max| max < expect.min) {
            self.say(value.span, "`max` must not be less than `min`");
        }
        let has_min = entries.iter().any(|entry| &*entry.key.text == "min");
        expect.may_be_empty = has_min && expect.min == 0;
        if expect.block && !has_min {
            self.say(value.span, "`block` needs `min`, the number of exports to wait for");
        }
        expect
    }

    /// Reads the key `max_drop` or `hold`. `max_drop` is the percentage of exports that may
    /// disappear at once. If a larger share disappears, the rule keeps its previous exports for a
    /// while. The `hold` setting is the length of that period.
    fn shrinking(&mut self, key: &str, value: &Node, expect: &mut Expect) {
        let Some(text) = scalar::text(key, value, self.sink) else { return };
        if key == "hold" {
            expect.hold = seconds(&text);
            if expect.hold.is_none() {
                self.say(
                    value.span,
                    format!("`hold` must be a duration such as `10m`, not `{text}`"),
                );
            }
            return;
        }
        let percent = text.strip_suffix('%').and_then(|digits| digits.trim().parse::<u8>().ok());
        expect.max_drop = percent.filter(|percent| *percent <= 100);
        if expect.max_drop.is_none() {
            self.say(
                value.span,
                format!("`max_drop` must be a percentage such as `50%`, not `{text}`"),
            );
        }
    }

    fn references(&mut self, key: &str, value: &Node) -> Vec<Reference> {
        let mut found = Vec::new();
        for text in expect::texts(&format!("`{key}`"), value, self.sink).unwrap_or_default() {
            let resource = text.strip_suffix(']').and_then(|text| text.split_once('['));
            match (text.strip_prefix("rule:"), resource) {
                (Some(rule), _) => found.push(Reference::Rule(rule.into())),
                (None, Some((kind, name))) if !kind.is_empty() && !name.is_empty() => {
                    found.push(Reference::Resource(ResourceId::new(kind, name)));
                }
                _ => self.say(
                    value.span,
                    format!("`{text}` in `{key}` is neither KIND[NAME] nor rule:ID"),
                ),
            }
        }
        found
    }

    fn gather(&mut self, rule: &mut FullRule, value: &Node) {
        let lead = format!("{}: `gather`", self.lead);
        let shape = "with `kind`, `name` and fields";
        let Some(entries) = expect::map(value, &lead, shape, self.sink) else { return };
        let find = |name: &str| entries.iter().find(|one| &*one.key.text == name);
        let (Some(kind), Some(name)) = (find("kind"), find("name")) else {
            let (missing, example) = match find("kind") {
                None => ("kind", "`kind: file`"),
                Some(_) => ("name", "any name for the resource, such as `name: list`"),
            };
            let message = format!("{lead} has no `{missing}`");
            let error = Diagnostic::error(value.span, message);
            return self.sink.add(error.with_help(format!("add {example}")));
        };
        let text = |value: &Node, sink: &mut Findings| scalar::text("gather", value, sink);
        let (Some(kind_name), Some(name)) =
            (text(&kind.value, self.sink), text(&name.value, self.sink))
        else {
            return;
        };
        let Some(made) = self.kind(&kind_name, kind.value.span) else { return };
        let mut fields = std::collections::BTreeMap::new();
        for Entry { key, value } in entries {
            if matches!(key.text.as_ref(), "kind" | "name") || value.is_null() {
                continue;
            }
            let (scope, text) = (rule.gather_scope(), &key.text);
            let found = setting::field(&lead, &[made], text, key.span, value, scope, self.sink);
            fields.extend(found.map(|value| (key.text.as_ref().to_owned(), value)));
        }
        rule.gather = Some(Gather { id: ResourceId::new(kind_name, name), fields });
    }

    /// Reads how long a rule waits for more changes before it applies them.
    fn wait(&mut self, value: &Node) -> Option<Wait> {
        let lead = format!("{}: `wait`", self.lead);
        let entries = expect::map(value, &lead, "with `quiet` and `max`", self.sink)?;
        let (mut quiet, mut max) = (None, None);
        for Entry { key, value } in entries {
            let place = match key.text.as_ref() {
                "quiet" => &mut quiet,
                "max" => &mut max,
                name => {
                    self.say(key.span, format!("unknown key `{name}` in `wait`"));
                    continue;
                }
            };
            let text = scalar::text(&key.text, value, self.sink)?;
            let good = |found: &Duration| !found.is_zero() && *found <= Wait::MAX;
            *place = duration(&text).filter(good);
            if place.is_none() {
                let what = "a duration such as `300ms`, at most `1h`";
                self.say(value.span, format!("`{}` must be {what}, not `{text}`", key.text));
                return None;
            }
        }
        let Some(quiet) = quiet else {
            self.say(value.span, "`wait` needs `quiet`, for example `300ms`");
            return None;
        };
        let max = max.unwrap_or_else(|| quiet.saturating_mul(Wait::TIMES).min(Wait::MAX));
        if max < quiet {
            self.say(value.span, "`max` must not be shorter than `quiet`");
        }
        Some(Wait { quiet, max })
    }

    /// Checks the rule as a whole. For example, `take` and `drop` must not be used together.
    ///
    /// Also reports an error if the rule collects a dangerous kind without `allow: [power]`. A kind
    /// is dangerous if it can take control of the host, as `exec` can.
    fn whole(&mut self, rule: &FullRule, entries: &[Entry]) {
        let has =
            |name: &str| entries.iter().any(|one| &*one.key.text == name && !one.value.is_null());
        if has("take") && has("drop") {
            self.say(rule.span, "`take` and `drop` cannot be used together; keep one");
        }
        if rule.into.is_some() && rule.set.contains_key("path") {
            self.say(rule.span, "`into` and `set.path` cannot be used together; keep one");
        }
        let keeps_state = matches!(rule.gone, Gone::Freeze | Gone::Remove);
        if (keeps_state || has("expect") || has("wait")) && !has("rule") {
            let text = "`gone`, `expect` and `wait` need a rule with a name; add `rule: NAME`";
            self.say(rule.span, text);
        }
        if has("lists") && !(has("gather") && has("rule")) {
            self.say(rule.span, "`lists` needs `gather`, and a name in `rule`");
        }
        if has("lists") && has("expect") {
            self.say(rule.span, "each list has its own `expect`; move this one into the lists");
        }
        if rule.gather.is_some() {
            for key in NOT_WITH_GATHER.into_iter().filter(|key| has(key)) {
                self.say(rule.span, format!("`{key}` has no effect in a rule with `gather`"));
            }
        }
        if let Some(Err(why)) = rule.hosts.as_ref().map(check_hosts) {
            self.say(rule.span, why);
        }
        let gathered = rule.gather.as_ref().map(|gather| gather.id.kind());
        let made: Vec<&Kind> = match gathered {
            Some(name) => self.kinds.iter().copied().filter(|kind| kind.name() == name).collect(),
            None => self.of.clone(),
        };
        if rule.gone == Gone::Remove {
            self.removes(rule, &made);
        }
        let set = rule.gather.as_ref().map_or(&rule.set, |gather| &gather.fields);
        for kind in made {
            if kind.power() == Power::Powerful {
                self.check_power(rule, kind);
            }
            let place = kind.paths.and_then(|paths| paths.field);
            let placed = place.is_some_and(|place| match set.get(place) {
                Some(Value::Str(path)) => literal_prefix(path).is_some(),
                _ => false,
            });
            let into = has("into") && kind.name() == "file";
            if !placed && !into && !has("within") {
                self.needs_directory(rule, kind);
            }
        }
    }

    /// The first error names all steps, so that the author can choose the easier way at once.
    fn check_power(&mut self, rule: &FullRule, kind: &Kind) {
        let does_each_list_choose = !rule.lists.is_empty()
            && rule.lists.iter().all(|list| select::chooses_hosts(&list.filter));
        let text = if !rule.allow.contains(&Allowance::Power) {
            format!("kind {} needs `allow: [power]`", kind.name())
        } else if !select::chooses_hosts(&rule.filter) && !does_each_list_choose {
            "an export of this kind can take control of this host; name the trusted hosts in \
             `where`, such as `host: web1`"
                .to_owned()
        } else {
            return;
        };
        let error = Diagnostic::error(rule.span, format!("{}: {text}", self.lead));
        self.sink.add(error.with_help(steps_for_power(kind, rule.gather.is_some())));
    }

    /// Reports an error that asks the user to restrict the rule's resources to one directory, for
    /// example with `within`. Does nothing if resources of the given kind have no path.
    fn needs_directory(&mut self, rule: &FullRule, kind: &Kind) {
        let Some(paths) = kind.paths else { return };
        let (keys, fields) = match (&rule.gather, kind.name()) {
            (Some(_), _) => ("`within`", "gather"),
            (None, "file") => ("`within` or `into`", "set"),
            (None, _) => ("`within`", "set"),
        };
        let advice = match paths.field {
            Some(place) => {
                format!("set {keys}, or start `{fields}.{place}` with a fixed directory")
            }
            None => format!("set {keys}, such as `within: {}`", paths.usual_directory),
        };
        self.say(
            rule.span,
            format!("the rule must limit the paths of its `{}` resources; {advice}", kind.name()),
        );
        if let Some(gather) = &rule.gather
            && let Some(place) = paths.field
            && !gather.fields.contains_key(place)
            && gather.id.name().starts_with('/')
        {
            let path = gather.id.name();
            self.sink
                .advise(&format!("`name` is not enough here; add `{place}: {path}` to `gather`"));
        }
    }

    /// Checks that `gone: remove` is allowed in this rule, and that each of the rule's kinds
    /// supports it.
    fn removes(&mut self, rule: &FullRule, made: &[&Kind]) {
        if !rule.allow.contains(&Allowance::Remove) {
            self.say(rule.span, "`gone: remove` needs `allow: [remove]`");
        }
        if rule.gather.is_some() {
            self.say(rule.span, "`gone: remove` has no effect in a rule with `gather`");
        }
        for kind in made.iter().filter(|kind| kind.inverse(&Fields::new()).is_none()) {
            let able = self.kinds.iter().filter(|kind| kind.inverse(&Fields::new()).is_some());
            let able: Vec<&str> = able.map(|kind| kind.name()).collect();
            let text =
                format!("`gone: remove` does not support kind {}; supported kinds:", kind.name());
            self.say(rule.span, format!("{text} {}", able.join(", ")));
        }
    }
}
