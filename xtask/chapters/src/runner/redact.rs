//! Makes the output of different runs comparable. Values that vary, such as times and IDs, are
//! replaced with placeholders.
//!
//! Within a chapter, the same value always gets the same placeholder, such as `[ID1]`. The
//! redaction rules are applied to a line repeatedly, until no rule matches. A rule never changes an
//! existing placeholder.

use std::collections::BTreeMap;

use regex::Regex;
use serde::Deserialize;

/// One rule of `book/redactions.toml`.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    /// The rule's name. It appears in messages and in the chapters' record files.
    pub name: String,
    /// A regular expression whose only capture group matches the text to redact.
    regex: Regex,
    /// The word that the rule's placeholders show. For example, with the stem `ID`, the rule
    /// replaces the redacted text with a placeholder such as `[ID1]`.
    pub(crate) stem: String,
    /// Whether each distinct value gets its own number, as in `[ID1]` and `[ID2]`. Otherwise, all
    /// placeholders of the rule are the same.
    numbered: bool,
    /// The chapter or block that the rule is limited to.
    scope: Option<String>,
}

/// All rules, in order.
#[derive(Clone, Debug)]
pub struct Rules {
    rules: Vec<Rule>,
    placeholder: Regex,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    rule: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    regex: String,
    stem: String,
    #[serde(default)]
    numbered: bool,
    scope: Option<String>,
}

/// The redaction state of one chapter: which value got which number (the 1 in `[ID1]`), and which
/// rules have matched so far.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    numbers: BTreeMap<(String, String), usize>,
    used: BTreeMap<String, usize>,
    /// How often each rule has matched. The key is the rule's name.
    pub(crate) fired: BTreeMap<String, usize>,
}

impl Rules {
    /// Reads the rule file. Errors say which rule is wrong and why.
    pub fn parse(text: &str) -> Result<Rules, String> {
        let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
        let mut rules = Vec::new();
        for entry in file.rule {
            let bad = |why: String| format!("rule `{}`: {why}", entry.name);
            let regex = Regex::new(&entry.regex).map_err(|error| bad(error.to_string()))?;
            if regex.captures_len() != 2 {
                return Err(bad("needs exactly one capture group, around the value".into()));
            }
            if entry.stem.is_empty() || !entry.stem.chars().all(|c| c.is_ascii_uppercase()) {
                return Err(bad("`stem` must be upper-case letters".into()));
            }
            let Entry { name, stem, numbered, scope, .. } = entry;
            rules.push(Rule { name, regex, stem, numbered, scope });
        }
        Rules::new(rules)
    }

    fn new(rules: Vec<Rule>) -> Result<Rules, String> {
        let stems: Vec<&str> = rules.iter().map(|rule| rule.stem.as_str()).collect();
        // Without rules, there are no placeholders, so use a character class that matches nothing.
        let stems = if stems.is_empty() { "[^\\s\\S]".into() } else { stems.join("|") };
        let placeholder =
            Regex::new(&format!(r"\[(?:{stems})[0-9]*\]")).map_err(|error| error.to_string())?;
        Ok(Rules { rules, placeholder })
    }

    /// The names of the rules that are not limited to a chapter or block, in order. When the whole
    /// book is verified, each of these rules must match some output.
    pub(crate) fn general(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().filter(|rule| rule.scope.is_none()).map(|rule| rule.name.as_str())
    }

    /// Returns a regular expression that matches the placeholders of these rules, such as `[ID1]`.
    pub(crate) fn placeholder(&self) -> &Regex {
        &self.placeholder
    }

    /// Redacts one line. `places` holds the names of the current chapter and block. A rule that is
    /// limited to another chapter or block is skipped.
    pub fn line(&self, line: &str, places: &[&str], memory: &mut Memory) -> String {
        let mut text = line.to_owned();
        loop {
            let mut changed = false;
            for rule in &self.rules {
                if rule.scope.as_deref().is_none_or(|scope| places.contains(&scope)) {
                    changed |= self.apply(rule, &mut text, memory);
                }
            }
            // This loop cannot run forever. Each match turns some original text into a placeholder,
            // and rules never match inside a placeholder.
            if !changed {
                return text;
            }
        }
    }

    /// Replaces the matches of one rule in `text`, and leaves existing placeholders as they are.
    /// Returns whether anything was replaced.
    fn apply(&self, rule: &Rule, text: &mut String, memory: &mut Memory) -> bool {
        let mut result = String::with_capacity(text.len());
        let mut fired = false;
        let mut start = 0;
        let mut held: Vec<(usize, usize)> =
            self.placeholder.find_iter(text).map(|found| (found.start(), found.end())).collect();
        held.push((text.len(), text.len()));
        for (from, to) in held {
            let piece = &text[start..from];
            let mut done = 0;
            for found in rule.regex.captures_iter(piece) {
                let Some(value) = found.get(1).filter(|value| !value.is_empty()) else { continue };
                result.push_str(&piece[done..value.start()]);
                let name = memory.name(rule, value.as_str());
                let after = &piece[value.end()..];
                result.push_str(&name);
                // Numbered placeholders can appear in tables. Pad the placeholder to keep the next
                // column aligned.
                if rule.numbered && after.starts_with("  ") {
                    let gap = value.as_str().chars().count().saturating_sub(name.len());
                    result.push_str(&" ".repeat(gap));
                }
                done = value.end();
                fired = true;
            }
            result.push_str(&piece[done..]);
            result.push_str(&text[from..to]);
            start = to;
        }
        *text = result;
        fired
    }
}

impl Memory {
    fn name(&mut self, rule: &Rule, value: &str) -> String {
        *self.fired.entry(rule.name.clone()).or_default() += 1;
        if !rule.numbered {
            return format!("[{}]", rule.stem);
        }
        let next = self.used.entry(rule.stem.clone()).or_default();
        let number =
            self.numbers.entry((rule.stem.clone(), value.to_owned())).or_insert_with(|| {
                *next += 1;
                *next
            });
        format!("[{}{number}]", rule.stem)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use proptest::prelude::*;

    use super::*;

    const RULES: &str = r#"
        [[rule]]
        name = "time"
        regex = '(\d{4}-\d\d-\d\dT[0-9:.]+Z)'
        stem = "TIME"
        [[rule]]
        name = "start"
        regex = '^(x+)'
        stem = "START"
        [[rule]]
        name = "id"
        regex = '\b([0-9a-f]{16})\b'
        stem = "ID"
        numbered = true
        [[rule]]
        name = "digit"
        regex = '([0-9])s'
        stem = "DURATION"
        [[rule]]
        name = "here"
        regex = '(secret)'
        stem = "SECRET"
        scope = "one"
    "#;

    fn rules() -> &'static Rules {
        static PARSED: OnceLock<Rules> = OnceLock::new();
        PARSED.get_or_init(|| Rules::parse(RULES).expect("good rules"))
    }

    #[test]
    fn equal_values_get_equal_numbers_and_columns_stay() {
        let mut memory = Memory::default();
        let mut redact = |line: &str| rules().line(line, &["two"], &mut memory);
        assert_eq!(redact("a 8e9e05c52164694d  voter"), "a [ID1]             voter");
        assert_eq!(redact("b 0123456789abcdef."), "b [ID2].");
        assert_eq!(redact("c 8e9e05c52164694d"), "c [ID1]");
        assert_eq!(redact("at 2026-01-02T03:04:05.6Z secret"), "at [TIME] secret");
        assert_eq!(memory.fired.get("id"), Some(&3));
        assert_eq!(rules().line("secret", &["one"], &mut memory), "[SECRET]");
    }

    #[test]
    fn a_bad_rule_is_refused_by_name() {
        for (regex, stem, expected) in [
            ("(", "A", "rule `r`: regex parse error"),
            ("a", "A", "rule `r`: needs exactly one capture group"),
            ("(a)", "a1", "rule `r`: `stem` must be upper-case letters"),
        ] {
            let text = format!("[[rule]]\nname = 'r'\nregex = '{regex}'\nstem = '{stem}'\n");
            let why = Rules::parse(&text).expect_err("refused");
            assert!(why.contains(expected), "{why}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]
        #[test]
        fn redaction_is_idempotent(
            line in "(\\[ID1\\]|\\[|\\]|ID|x|5s|[0-9a-f]{16}|  | |é|2026-01-02T03:04:05Z){0,12}"
        ) {
            let rules = rules();
            let mut memory = Memory::default();
            let once = rules.line(&line, &[], &mut memory);
            let twice = rules.line(&once, &[], &mut memory);
            prop_assert_eq!(&once, &twice);
            let again = rules.line(&once, &[], &mut Memory::default());
            prop_assert_eq!(once, again);
        }
    }
}
