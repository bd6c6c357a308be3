//! Makes the output of different runs comparable. Values that vary, such as times and IDs, are
//! replaced with placeholders.
//!
//! Within a chapter, the same value always gets the same placeholder, such as `[ID1]`. The
//! redaction rules are applied to a line repeatedly, until no rule matches. A rule never changes an
//! existing placeholder.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use regex::Regex;
use serde::Deserialize;

use super::{colour, sum};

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
    /// Whether pages and records keep the placeholder, because the value is secret.
    hide: bool,
    /// Whether the rule comes from this tool, not from the book.
    is_built_in: bool,
}

/// A part of a line after redaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The text that is compared with the chapter.
    pub(crate) compared: String,
    /// The text that readers see.
    pub(crate) shown: String,
    pub(crate) kind: PieceKind,
}

/// The kinds of [`Piece`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PieceKind {
    /// Text that no rule has matched.
    Text,
    /// Text that looks like a placeholder. No rule changes it.
    Placeholder,
    /// A value that a rule has replaced.
    Value,
}

impl Piece {
    fn of(text: &str, kind: PieceKind) -> Piece {
        Piece { compared: text.to_owned(), shown: text.to_owned(), kind }
    }
}

/// All rules, in order.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    rules: Arc<[Rule]>,
    placeholder: Arc<Regex>,
    /// The chapter and the block. A rule that is limited to another one is skipped.
    places: Vec<String>,
    /// A digest of the file.
    pub(crate) sum: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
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
    #[serde(default)]
    hide: bool,
}

/// The redaction state of one chapter: which value got which number (the 1 in `[ID1]`), and which
/// rules have matched so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Memory {
    numbers: BTreeMap<(String, String), usize>,
    used: BTreeMap<String, usize>,
    /// How often each rule has matched. The key is the rule's name.
    pub(crate) match_counts: BTreeMap<String, usize>,
}

impl Rules {
    /// The rules in the text of a `redactions.toml`, and then the built-in ones. Errors say which
    /// rule is wrong and why.
    pub(crate) fn parse(text: &str) -> Result<Rules, String> {
        // All pages of a book have the same rules, whose expressions are slow to compile.
        static KNOWN: Mutex<BTreeMap<String, Rules>> = Mutex::new(BTreeMap::new());
        let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(rules) = known.get(text) {
            return Ok(rules.clone());
        }

        let rules = [Rules::read(text, false)?, Rules::read(include_str!("rules.toml"), true)?];
        let rules: Arc<[Rule]> = rules.into_iter().flatten().collect();
        let stems = Vec::from_iter(rules.iter().map(|rule| rule.stem.as_str())).join("|");
        let placeholder =
            Regex::new(&format!(r"\[({stems})[0-9]*\]")).map_err(|error| error.to_string())?;
        let (placeholder, sum) = (Arc::new(placeholder), sum(text.as_bytes()));
        let rules = Rules { rules, placeholder, places: Vec::new(), sum };
        known.insert(text.to_owned(), rules.clone());
        Ok(rules)
    }

    /// Also applies the rules that are limited to this chapter or block.
    pub(crate) fn within(&self, place: &str) -> Rules {
        let mut rules = self.clone();
        rules.places.push(place.to_owned());
        rules
    }

    /// A line of a page, as it is compared. Its values get no numbers, because a page does not show
    /// all output.
    pub(crate) fn masked(&self, line: &str) -> String {
        if line.trim() == "..." {
            return "...".to_owned();
        }
        let text = |piece: Piece| match piece.kind {
            PieceKind::Value => self.without_numbers(piece.compared.trim_end()),
            PieceKind::Text | PieceKind::Placeholder => piece.compared,
        };
        self.pieces(line.trim_end(), &mut Memory::default()).into_iter().map(text).collect()
    }

    /// A line with `[ID]` for each `[ID1]`.
    pub(crate) fn without_numbers(&self, line: &str) -> String {
        self.placeholder.replace_all(line, "[$1]").into_owned()
    }

    fn read(text: &str, is_built_in: bool) -> Result<Vec<Rule>, String> {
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
            let Entry { name, stem, numbered, scope, hide, .. } = entry;
            rules.push(Rule { name, regex, stem, numbered, scope, hide, is_built_in });
        }
        Ok(rules)
    }

    /// The names of the rules that are not limited to a chapter or block, in order. When the whole
    /// book is verified, each of these rules must match some output.
    pub(crate) fn general(&self) -> impl Iterator<Item = &str> {
        let is_general = |rule: &&Rule| rule.scope.is_none() && !rule.is_built_in;
        self.rules.iter().filter(is_general).map(|rule| rule.name.as_str())
    }

    /// The book's rules that are limited to a chapter or block, as name and scope.
    pub(crate) fn scoped(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = self.rules.iter().filter(|rule| !rule.is_built_in);
        own.filter_map(|rule| Some((rule.name.as_str(), rule.scope.as_deref()?)))
    }

    /// Whether equal values of this rule mean the same thing throughout a chapter.
    pub(crate) fn is_numbered(&self, name: &str) -> bool {
        self.rules.iter().any(|rule| rule.name == name && rule.numbered && !rule.hide)
    }

    /// Whether the line has a value that no page may show.
    pub(crate) fn finds_secret(&self, line: &str) -> bool {
        self.shown(line) != line
    }

    /// Drops the colours of a line if they keep a rule from hiding a value.
    pub(crate) fn safely_coloured(&self, line: &str) -> String {
        let plain = colour::plain(line);
        let is_safe = plain == line || colour::plain(&self.shown(line)) == self.shown(&plain);
        if is_safe { line.to_owned() } else { plain }
    }

    /// The line as readers see it.
    pub(crate) fn shown(&self, line: &str) -> String {
        if !self.rules.iter().any(|rule| rule.hide) {
            return line.to_owned();
        }
        let pieces = self.pieces(line, &mut Memory::default());
        pieces.into_iter().map(|piece| piece.shown).collect()
    }

    /// Redacts one line.
    pub(crate) fn line(&self, line: &str, memory: &mut Memory) -> String {
        self.pieces(line, memory).into_iter().map(|piece| piece.compared).collect()
    }

    /// Like [`Rules::line`], but keeps the real values too.
    pub(crate) fn pieces(&self, line: &str, memory: &mut Memory) -> Vec<Piece> {
        let mut pieces = Vec::new();
        let mut done = 0;
        for found in self.placeholder.find_iter(line) {
            pieces.push(Piece::of(&line[done..found.start()], PieceKind::Text));
            pieces.push(Piece::of(found.as_str(), PieceKind::Placeholder));
            done = found.end();
        }
        pieces.push(Piece::of(&line[done..], PieceKind::Text));
        let applies = |rule: &&Rule| {
            rule.scope.as_ref().is_none_or(|it| self.places.iter().any(|own| own == it))
        };
        // Each match turns some text into a value, so this loop ends.
        loop {
            let before = pieces.len();
            for rule in self.rules.iter().filter(applies) {
                pieces = pieces.into_iter().flat_map(|piece| rule.split(piece, memory)).collect();
            }
            if pieces.len() == before {
                return pieces;
            }
        }
    }
}

impl Rule {
    /// Splits a piece of text at the values that the rule matches.
    fn split(&self, piece: Piece, memory: &mut Memory) -> Vec<Piece> {
        let text = &piece.compared;
        if piece.kind != PieceKind::Text || !self.regex.is_match(text) {
            return vec![piece];
        }
        let mut pieces = Vec::new();
        let mut done = 0;
        for found in self.regex.captures_iter(text) {
            let Some(value) = found.get(1).filter(|value| !value.is_empty()) else { continue };
            let name = memory.name(self, value.as_str());
            // In a table, a placeholder is as wide as its value, so that the next column stays.
            let is_cell = text[value.end()..].starts_with("  ");
            let width = if is_cell { value.as_str().chars().count() } else { 0 };
            let padded = format!("{name:width$}");
            pieces.push(Piece::of(&text[done..value.start()], PieceKind::Text));
            pieces.push(Piece {
                shown: if self.hide { padded.clone() } else { value.as_str().to_owned() },
                compared: if self.numbered { padded } else { name },
                kind: PieceKind::Value,
            });
            done = value.end();
        }
        pieces.push(Piece::of(&text[done..], PieceKind::Text));
        pieces
    }
}

impl Memory {
    fn name(&mut self, rule: &Rule, value: &str) -> String {
        *self.match_counts.entry(rule.name.clone()).or_default() += 1;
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
        let mut redact = |line: &str| rules().line(line, &mut memory);
        assert_eq!(redact("a 8e9e05c52164694d  voter"), "a [ID1]             voter");
        assert_eq!(redact("b 0123456789abcdef."), "b [ID2].");
        assert_eq!(redact("c 8e9e05c52164694d"), "c [ID1]");
        assert_eq!(redact("at 2026-01-02T03:04:05.6Z secret"), "at [TIME] secret");
        assert_eq!(memory.match_counts.get("id"), Some(&3));
        assert_eq!(rules().within("one").line("secret", &mut memory), "[SECRET]");
    }

    #[test]
    fn built_in_rules_replace_only_time_stamps_and_uuids() {
        let rules = Rules::parse("").unwrap();
        for (line, expected) in [
            ("Sun Mar  1 09:30:00 UTC 2026", "[TIME]"),
            ("Date: Sun, 01 Mar 2026 09:30:00 GMT", "Date: [TIME] GMT"),
            ("7:M 01 Mar 2026 09:30:00.123 * Ready", "7:M [TIME] * Ready"),
            ("a - - [01/Mar/2026:09:30:00 +0000] 200", "a - - [[TIME] +0000] 200"),
            ("2026/03/01 09:30:00 [notice]", "[TIME] [notice]"),
            ("at 2026-03-01T09:30:00.5+01:00.", "at [TIME]."),
            ("active since Sun 2026-03-01 09:30:00 UTC", "active since [DAY] [TIME] UTC"),
            ("-rw-r--r-- 1 root 5 Mar 11 09:30 a", "-rw-r--r-- 1 root 5 [TIME] a"),
            (" 09:30:00 up", " [TIME] up"),
            ("3f2b8c1e-0000-4000-8000-00000000abcd", "[UUID1]"),
            (
                "took 5 s, 12 MB, pid 7, 02:42:10:11:12:13",
                "took 5 s, 12 MB, pid 7, 02:42:10:11:12:13",
            ),
        ] {
            assert_eq!(rules.line(line, &mut Memory::default()), expected);
        }
    }

    #[test]
    fn colours_that_split_a_secret_are_dropped() {
        let rule = "[[rule]]\nname = 'r'\nregex = 'key: (\\w+)'\nstem = 'KEY'\nhide = true\n";
        let rules = Rules::parse(rule).unwrap();
        assert_eq!(rules.safely_coloured("key: ab\u{1b}[1mcd"), "key: abcd");
        assert_eq!(rules.safely_coloured("\u{1b}[1mkey: abcd"), "\u{1b}[1mkey: abcd");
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
        #![proptest_config(ProptestConfig::with_cases(1_000))]
        // tier: repeat with PROPTEST_CASES=10000
        #[test]
        fn redaction_is_idempotent(
            line in "(\\[ID1\\]|\\[|\\]|ID|x|5s|[0-9a-f]{16}|  | |é|2026-01-02T03:04:05Z){0,12}"
        ) {
            let rules = rules();
            let mut memory = Memory::default();
            let once = rules.line(&line, &mut memory);
            let twice = rules.line(&once, &mut memory);
            prop_assert_eq!(&once, &twice);
            let again = rules.line(&once, &mut Memory::default());
            prop_assert_eq!(once, again);
        }
    }
}
