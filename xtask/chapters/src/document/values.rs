//! The header key `values`: what placeholders such as `<node1-ip>` stand for.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::{Captures, Match, Regex};
use serde::Deserialize;

/// `${node}`, `${address}` or `${NODE.address}` in a value.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\$\{(?:(?<name>node)|(?:(?<of>[a-z0-9-]+)\.)?address)\}").expect("a constant")
});

/// Each placeholder with its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Values(BTreeMap<String, Value>);

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
enum Value {
    Text(String),
    Number(i64),
    OfEachNode(BTreeMap<String, Value>),
}

impl Value {
    fn on(&self, node: &str) -> Option<String> {
        match self {
            Value::Text(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            Value::OfEachNode(values) => values.get(node)?.on(node),
        }
    }
}

impl Values {
    pub(super) fn parse(table: &toml::Value) -> Result<Values, String> {
        let values = table.clone().try_into::<BTreeMap<String, Value>>();
        let values = values.map_err(|_| "expected a table, like { \"<port>\" = \"8080\" }")?;
        if values.keys().any(|placeholder| placeholder.trim().is_empty()) {
            return Err("a placeholder is empty".to_owned());
        }
        Ok(Values(values))
    }

    pub(crate) fn has(&self, placeholder: &str) -> bool {
        self.0.contains_key(placeholder)
    }

    /// Those of the placeholders that `text` has.
    pub(crate) fn used(&self, text: &str) -> Values {
        let used = self.0.iter().filter(|(placeholder, _)| text.contains(*placeholder));
        Values(used.map(|(placeholder, value)| (placeholder.clone(), value.clone())).collect())
    }

    /// Sets a value from an argument like `<port>=8080`.
    pub(crate) fn set(&mut self, argument: &str) {
        let is_start = |known: &&String| argument.starts_with(&format!("{known}="));
        let end = self.0.keys().rfind(is_start).map(String::len).or(argument.find('='));
        if let Some(end) = end {
            self.0.insert(argument[..end].to_owned(), Value::Text(argument[end + 1..].to_owned()));
        }
    }

    /// Describes the values that name another node than these.
    pub(super) fn mistakes(&self, nodes: &[String]) -> Vec<String> {
        let mut found = Vec::new();
        for (placeholder, value) in &self.0 {
            let mut named = Vec::new();
            if let Value::OfEachNode(values) = value {
                named.extend(values.keys().cloned());
            }
            for text in nodes.iter().filter_map(|node| value.on(node)) {
                let references = REFERENCE.captures_iter(&text);
                named.extend(references.filter_map(|it| Some(it.name("of")?.as_str().to_owned())));
            }
            if let Some(node) = named.iter().find(|node| !nodes.contains(node)) {
                found.push(format!(
                    "header key `values`: there is no node `{node}` for {placeholder}"
                ));
            }
        }
        found
    }

    /// The values on one node, of those placeholders that `text` has. They may still refer to
    /// captured values. `address` gives the address of a node.
    pub(crate) fn in_text(
        &self,
        text: &str,
        node: &str,
        address: &dyn Fn(&str) -> String,
    ) -> Result<Vec<(String, String)>, String> {
        let resolved = |found: &Captures<'_>| match (found.name("name"), found.name("of")) {
            (Some(_), _) => node.to_owned(),
            (None, of) => address(of.map_or(node, |it| it.as_str())),
        };
        let mut pairs = Vec::new();
        for (placeholder, value) in &self.0 {
            if has_word(text, placeholder) {
                let value = value.on(node);
                let value = value.ok_or_else(|| format!("{placeholder} has no value on {node}"))?;
                pairs.push((placeholder.clone(), REFERENCE.replace_all(&value, resolved).into()));
            }
        }
        Ok(pairs)
    }
}

/// Whether `word` stands at this offset, and is not part of a longer word.
fn is_whole(text: &str, at: usize, word: &str) -> bool {
    let is_letter = |c: char| c.is_alphanumeric() || c == '_';
    text[at..].starts_with(word)
        && !(word.starts_with(is_letter) && text[..at].ends_with(is_letter))
        && !(word.ends_with(is_letter) && text[at + word.len()..].starts_with(is_letter))
}

/// Whether `text` has this word, and not only as a part of a longer one.
pub(crate) fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| is_whole(text, at, word))
}

/// Replaces the first text of each pair with the second. The longest match wins, and a replacement
/// is not searched again.
pub(crate) fn replace(text: &str, pairs: &[(String, String)]) -> String {
    let mut result = String::with_capacity(text.len());
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        let found = pairs.iter().filter(|(from, _)| !from.is_empty() && is_whole(text, at, from));
        if let Some((from, to)) = found.max_by_key(|(from, _)| from.len()) {
            result.push_str(to);
            at += from.len();
        } else {
            result.push(next);
            at += next.len_utf8();
        }
    }
    result
}

/// The words in `text` that a reader must replace, such as `<node1-ip>`, `YOUR_TOKEN` or `db_ip`.
pub(crate) fn placeholders(text: &str) -> impl Iterator<Item = &str> {
    static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
        let address = r"(?<address>\b[A-Za-z]\w*(?i:_ip|_ip_addr|_ip_address)\b)";
        Regex::new(&format!(r"<[A-Za-z](?:[\w .-]{{0,40}}\w)?>|\b(?i:your)_\w+|{address}"))
            .expect("a constant")
    });
    // Variables, flags and settings have such names too.
    let is_name = move |word: Match<'_>| {
        text[..word.start()].ends_with(['$', '{', '-', '.'])
            || text[..word.start()].ends_with("{{ ")
            || text[word.end()..].trim_start_matches([' ', '"']).starts_with('=')
            || text[word.end()..].trim_start_matches('"').starts_with(": ")
    };
    let found = PLACEHOLDER
        .captures_iter(text)
        .filter(move |found| !found.name("address").is_some_and(is_name))
        .filter_map(|found| found.get(0))
        .filter(|it| !text[..it.start()].ends_with('<'));
    let is_tag =
        |word: &&str| text.contains(&format!("</{}", word[1..].split(' ').next().unwrap_or("")));
    found.map(|it| it.as_str()).filter(move |word| !is_tag(word))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn filled(table: &str, argument: &str, text: &str) -> Result<String, String> {
        let mut values = Values::parse(&table.parse().unwrap())?;
        values.set(argument);
        let pairs = values.in_text(text, "web", &|node| format!("address of {node}"))?;
        Ok(replace(text, &pairs))
    }

    #[test]
    fn placeholder_gets_the_value_of_its_node() {
        let table = "{ IP = '${address}', IP2 = '${db.address}', '<n>' = '${node} IP', \
                     '<id>' = { web = 1, db = 2 }, '<a=b>' = 'c', DB = { db = 'x' } }";
        let text = filled(table, "<a=b>=d=e", "IP, IP2, VIP, <n>, x<id>, <a=b>");
        assert_eq!(text.unwrap(), "address of web, address of db, VIP, web IP, x1, d=e");
        assert_eq!(filled(table, "", "DB"), Err("DB has no value on web".to_owned()));
    }
}
