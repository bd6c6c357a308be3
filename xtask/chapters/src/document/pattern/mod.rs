//! Parses the patterns in expected output, and matches them against real output.
//!
//! A line that contains only `...` matches any number of lines. `[..]` matches any text within a
//! line. `[NAME]` matches the redaction placeholders `[NAME]`, `[NAME1]`, `[NAME2]` and so on.
//! `{{re: REGEX}}` matches a regular expression. Column widths in tables vary, so all sequences of
//! two or more spaces count as equal. A tab equals the spaces that a terminal makes of it, and
//! trailing spaces are ignored. All other text matches literally.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::OnceLock;

use regex::Regex;

/// How expected and actual lines are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Match {
    /// The expected and actual lines are compared one by one, in order.
    #[default]
    Exact,
    /// The expected lines occur in this order. Other lines may lie between them.
    Subset,
    /// Each expected line occurs once, in any order. Other lines are allowed only if the pattern
    /// contains a `...` line.
    Unordered,
    /// The expected and the actual output are parsed as JSON. Both are then formatted with
    /// indentation and sorted keys, and compared as text.
    Json,
}

/// How a line of the actual output is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checked {
    /// Any line could stand here.
    Not,
    /// The expected line with this index matches it.
    By(usize),
    /// The output is compared as a whole.
    Whole,
}

/// The start of the names of the groups that stand for wildcards.
const WILDCARD: &str = "wildcard_";

/// One expected line.
#[derive(Clone, Debug)]
enum Item {
    Gap,
    Line(Regex),
}

/// Expected lines.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    items: Vec<Item>,
    texts: Vec<String>,
    /// See [`Pattern::for_each_node`].
    labels: Vec<String>,
}

/// One step in a diff between the expected and the actual lines. The numbers are line indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// The expected line matches the actual line.
    Keep(usize, usize),
    /// The expected line is the wildcard `...`, and matches a range of output lines. The fields are
    /// the index of the wildcard, the start of the range, and its exclusive end.
    Gap(usize, usize, usize),
    /// The expected line was replaced by another line.
    Replace(usize, usize),
    /// The expected line is missing.
    Drop(usize),
    /// The actual line was not expected.
    Insert(usize),
}

impl Pattern {
    /// Parses the expected lines. An error contains the index of the invalid line and the reason.
    pub(crate) fn parse(lines: &[String]) -> Result<Pattern, (usize, String)> {
        let items = lines
            .iter()
            .enumerate()
            .map(|(index, line)| item(line).map_err(|why| (index, why)))
            .collect::<Result<_, _>>()?;
        Ok(Pattern { items, texts: lines.to_vec(), labels: Vec::new() })
    }

    /// Makes a line below one of these labels match only a line below the same label.
    pub(crate) fn for_each_node(self, labels: &[String]) -> Pattern {
        Pattern { labels: labels.to_vec(), ..self }
    }

    /// For each line, the index of the label that it is below. A label that comes again is output.
    fn nodes(&self, lines: &[String]) -> Vec<Option<usize>> {
        let mut passed = Vec::new();
        let node = |line: &String| {
            let label = self.labels.iter().position(|label| label == line.trim_end());
            passed.extend(label.filter(|label| !passed.contains(label)));
            passed.last().copied()
        };
        lines.iter().map(node).collect()
    }

    /// Returns a function that says whether an expected line matches an actual one, by their
    /// indices.
    fn matcher(&self, actual: &[String]) -> impl Fn(usize, usize) -> bool {
        let (wanted, found) = (self.nodes(&self.texts), self.nodes(actual));
        move |at, line| {
            (wanted[at].is_none() || wanted[at] == found[line]) && self.fits(at, &actual[line])
        }
    }

    /// Whether the actual lines match the expected lines.
    pub(crate) fn matches(&self, actual: &[String], how: Match) -> bool {
        self.pairs(actual, how).is_some()
    }

    /// Says for each actual line how it is checked. `None` if the lines do not match.
    pub(crate) fn pairs(&self, actual: &[String], how: Match) -> Option<Vec<Checked>> {
        match how {
            Match::Exact => self.exact(actual),
            Match::Subset => self.subset(actual),
            Match::Unordered => self.unordered(actual),
            Match::Json => {
                // With a wildcard in place of a number, the expected lines are not JSON.
                let pattern = Pattern::parse(json(&self.texts).as_ref().unwrap_or(&self.texts));
                pattern.ok()?.exact(&json(actual)?).map(|_| vec![Checked::Whole; actual.len()])
            }
        }
    }

    /// Whether the expected line at index `at` matches `line`.
    pub(crate) fn fits(&self, at: usize, line: &str) -> bool {
        matches!(self.items.get(at), Some(Item::Line(regex)) if regex.is_match(line))
    }

    /// The parts of `line` that the wildcards of the expected line at index `at` match.
    pub(crate) fn wildcards(&self, at: usize, line: &str) -> Vec<Range<usize>> {
        let Some(Item::Line(regex)) = self.items.get(at) else { return Vec::new() };
        let Some(found) = regex.captures(line) else { return Vec::new() };
        let names = regex.capture_names().flatten().filter(|name| name.starts_with(WILDCARD));
        names.filter_map(|name| Some(found.name(name)?.range())).collect()
    }

    /// Matches line by line with backtracking. After a mismatch, the most recent `...` consumes one
    /// more line, and matching resumes from there.
    fn exact(&self, actual: &[String]) -> Option<Vec<Checked>> {
        let mut pairs = Vec::new();
        let mut at = 0;
        let mut retry = None;
        while let Some(line) = actual.get(pairs.len()) {
            match self.items.get(at) {
                Some(Item::Gap) => {
                    retry = Some((at, pairs.len()));
                    at += 1;
                }
                Some(Item::Line(regex)) if regex.is_match(line) => {
                    pairs.push(Checked::By(at));
                    at += 1;
                }
                _ => {
                    let (gap, taken) = retry?;
                    pairs.truncate(taken);
                    pairs.push(Checked::Not);
                    retry = Some((gap, pairs.len()));
                    at = gap + 1;
                }
            }
        }
        self.items[at..].iter().all(|item| matches!(item, Item::Gap)).then_some(pairs)
    }

    /// The expected lines other than `...`, each with its index.
    fn lines(&self) -> impl Iterator<Item = (usize, &Regex)> {
        self.items.iter().enumerate().filter_map(|(at, item)| match item {
            Item::Gap => None,
            Item::Line(regex) => Some((at, regex)),
        })
    }

    fn subset(&self, actual: &[String]) -> Option<Vec<Checked>> {
        let mut pairs = vec![Checked::Not; actual.len()];
        let fits = self.matcher(actual);
        let mut rest = 0..actual.len();
        for (at, _) in self.lines() {
            pairs[rest.find(|line| fits(at, *line))?] = Checked::By(at);
        }
        Some(pairs)
    }

    /// The index of the first expected line that no line matches, in its place. An empty line says
    /// little, so it counts only if all others are there.
    pub(crate) fn first_missing(&self, actual: &[String], how: Match) -> Option<usize> {
        let fits = self.matcher(actual);
        let among = |wanted: &[usize]| {
            let mut rest = 0..actual.len();
            wanted.iter().copied().find(|at| match how {
                Match::Unordered => !(0..actual.len()).any(|line| fits(*at, line)),
                _ => !rest.any(|line| fits(*at, line)),
            })
        };

        let all = Vec::from_iter(self.lines().map(|(at, _)| at));
        let mut with_text = all.clone();
        with_text.retain(|at| !self.texts[*at].trim().is_empty());
        among(&with_text).or_else(|| among(&all))
    }

    fn unordered(&self, actual: &[String]) -> Option<Vec<Checked>> {
        // A line of plain text chooses first, so that a wildcard rarely has to give way.
        let mut wanted: Vec<(usize, &Regex)> = self.lines().collect();
        wanted.sort_by_key(|(_, regex)| regex.as_str().contains(".*"));
        let has_gap = wanted.len() < self.items.len();
        if !has_gap && wanted.len() != actual.len() {
            return None;
        }

        let fits = self.matcher(actual);
        let depth = |line: &str| line.len() - line.trim_start().len();
        let mut candidates = vec![Vec::new(); self.items.len()];
        let mut pairs = vec![Checked::Not; actual.len()];
        for (at, _) in wanted {
            candidates[at].extend((0..actual.len()).filter(|line| fits(at, *line)));
            // A partner with another indentation would be a masked failure.
            candidates[at].sort_by_key(|line| depth(&actual[*line]) != depth(&self.texts[at]));
            if !assign(at, &candidates, &mut pairs, &mut vec![false; actual.len()]) {
                return None;
            }
        }
        Some(pairs)
    }

    /// Pairs expected lines with actual lines, so that as few lines as possible are dropped or
    /// inserted. Diffs use these pairs. `accept` also uses them, to keep the expected lines
    /// that still match.
    pub(crate) fn align(&self, actual: &[String]) -> Vec<Op> {
        let (rows, columns) = (self.items.len(), actual.len());
        let fits = self.matcher(actual);
        let mut cost = vec![vec![0_u32; columns + 1]; rows + 1];
        for at in (0..=rows).rev() {
            for line in (0..=columns).rev() {
                cost[at][line] = self.cheapest(&cost, at, line, &fits).0;
            }
        }
        let mut ops = Vec::new();
        let (mut at, mut line) = (0, 0);
        while at < rows || line < columns {
            let (_, op) = self.cheapest(&cost, at, line, &fits);
            match op {
                Some(Op::Keep(..) | Op::Replace(..)) => (at, line) = (at + 1, line + 1),
                Some(Op::Drop(_)) => at += 1,
                Some(Op::Insert(_)) => line += 1,
                Some(Op::Gap(_, from, to)) => {
                    if to == from {
                        at += 1
                    } else {
                        line += 1
                    }
                }
                None => break,
            }
            ops.extend(op);
        }
        merge_gaps(ops)
    }

    /// Finds the diff with the lowest edit cost. The diff starts at index `at` of the expected
    /// lines, and at index `line` of the actual lines. Returns the total cost and the first step of
    /// that diff.
    ///
    /// The wildcard `...` has a small cost for each line that it matches. Without this cost, the
    /// wildcard could also absorb a neighbouring line that has changed. The diff would then show
    /// that line as deleted, although it was replaced.
    fn cheapest(
        &self,
        cost: &[Vec<u32>],
        at: usize,
        line: usize,
        fits: &dyn Fn(usize, usize) -> bool,
    ) -> (u32, Option<Op>) {
        let (rows, columns) = (self.items.len(), cost[at].len() - 1);
        let mut best: (u32, Option<Op>) = (u32::MAX, None);
        let mut offer = |price: u32, op: Op| {
            if price < best.0 {
                best = (price, Some(op));
            }
        };
        if at == rows && line == columns {
            return (0, None);
        }
        match self.items.get(at) {
            Some(Item::Line(_)) => {
                if line < columns && fits(at, line) {
                    offer(cost[at + 1][line + 1], Op::Keep(at, line));
                } else if line < columns {
                    offer(cost[at + 1][line + 1] + 100, Op::Replace(at, line));
                }
                offer(cost[at + 1][line] + 100, Op::Drop(at));
            }
            Some(Item::Gap) => {
                offer(cost[at + 1][line], Op::Gap(at, line, line));
                if line < columns {
                    offer(cost[at][line + 1] + 1, Op::Gap(at, line, line + 1));
                }
            }
            None => {}
        }
        if line < columns {
            offer(cost[at][line + 1] + 2, Op::Insert(line));
        }
        best
    }
}

/// Gives the expected line `at` one of its candidates among the actual lines. If all are taken,
/// moves the expected line that has one of them to another candidate.
fn assign(at: usize, candidates: &[Vec<usize>], pairs: &mut [Checked], tried: &mut [bool]) -> bool {
    if let Some(free) = candidates[at].iter().find(|line| pairs[**line] == Checked::Not) {
        pairs[*free] = Checked::By(at);
        return true;
    }
    for &line in &candidates[at] {
        if !std::mem::replace(&mut tried[line], true)
            && let Checked::By(owner) = pairs[line]
            && assign(owner, candidates, pairs, tried)
        {
            pairs[line] = Checked::By(at);
            return true;
        }
    }
    false
}

/// Merges consecutive `Gap` steps that belong to the same wildcard.
fn merge_gaps(ops: Vec<Op>) -> Vec<Op> {
    let mut merged: Vec<Op> = Vec::new();
    for op in ops {
        match (merged.last_mut(), op) {
            (Some(Op::Gap(at, _, end)), Op::Gap(other, _, to)) if *at == other => *end = to,
            _ => merged.push(op),
        }
    }
    merged
}

/// Formats the output as sorted, indented JSON. Returns `None` if the output is not JSON.
pub(crate) fn json(lines: &[String]) -> Option<Vec<String>> {
    let value: serde_json::Value = serde_json::from_str(&lines.join("\n")).ok()?;
    let text = serde_json::to_string_pretty(&sorted(value)).ok()?;
    Some(text.lines().map(str::to_owned).collect())
}

/// Sorts the keys of all JSON objects. `serde_json` sorts keys by default, but any crate can turn
/// that off with the feature `preserve_order`.
fn sorted(value: serde_json::Value) -> serde_json::Value {
    match value {
        serde_json::Value::Object(map) => {
            let mut entries: Vec<_> = map.into_iter().map(|(k, v)| (k, sorted(v))).collect();
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            serde_json::Value::Object(entries.into_iter().collect())
        }
        serde_json::Value::Array(items) => {
            serde_json::Value::Array(items.into_iter().map(sorted).collect())
        }
        other => other,
    }
}

fn item(line: &str) -> Result<Item, String> {
    if line == "..." {
        return Ok(Item::Gap);
    }
    let mut regex = String::from("^(?s:");
    let mut rest = line.trim_end();
    while !rest.is_empty() {
        rest = token(rest, &mut regex)?;
    }
    regex.push_str(")[ ]*$");
    Regex::new(&regex).map(Item::Line).map_err(|error| format!("bad pattern: {error}"))
}

/// Converts the first token of `rest` to a regular expression, and appends it to `regex`. Returns
/// the text after the token.
fn token<'a>(rest: &'a str, regex: &mut String) -> Result<&'a str, String> {
    if let Some(after) = rest.strip_prefix("[..]") {
        regex.push_str(&format!("(?P<{WILDCARD}{}>.*)", regex.len()));
        return Ok(after);
    }
    if let Some(after) = rest.strip_prefix("{{re:") {
        let end = after.find("}}").ok_or("`{{re:` without its `}}`")?;
        let inner = after[..end].trim();
        Regex::new(inner).map_err(|error| format!("bad regular expression `{inner}`: {error}"))?;
        let group = match is_escape(inner) {
            true => ":".to_owned(),
            false => format!("P<{WILDCARD}{}>", regex.len()),
        };
        regex.push_str(&format!("(?{group}{inner})"));
        return Ok(&after[end + 2..]);
    }
    if let Some(name) = class().captures(rest).and_then(|found| found.get(1)) {
        regex.push_str(&format!("\\[{}[0-9]*\\]", name.as_str()));
        return Ok(&rest[name.end() + 1..]);
    }
    let (gap, after) = rest.split_at(rest.len() - rest.trim_start_matches([' ', '\t']).len());
    if !gap.is_empty() {
        // Just before a tab stop, a tab is as wide as one space.
        regex.push_str(match gap {
            " " => r"[ \t]",
            "\t" => r"[ \t]+",
            _ => r"(?:[ \t]{2,}|\t)",
        });
        return Ok(after);
    }
    let mut chars = rest.chars();
    if let Some(first) = chars.next() {
        regex.push_str(&regex::escape(first.encode_utf8(&mut [0; 4])));
    }
    Ok(chars.as_str())
}

/// Whether a regular expression stands for fixed text that the chapter cannot write as it is: one
/// character, or a fence.
fn is_escape(regex: &str) -> bool {
    matches!(regex.as_bytes(), [b'[', _, b']'] | [b'\\', b'x', _, _])
        || regex.bytes().all(|byte| b"`~".contains(&byte))
}

/// The regular expression that recognizes a placeholder such as `[ID]` in a chapter's expected
/// output. A placeholder consists of capital letters in square brackets.
///
/// If a chapter expects `[ID]`, the actual output may contain `[ID1]`, `[ID2]` and so on. If a
/// chapter expects `[ID1]`, the actual output must contain exactly `[ID1]`.
fn class() -> &'static Regex {
    static CLASS: OnceLock<Regex> = OnceLock::new();
    CLASS.get_or_init(|| Regex::new(r"^\[([A-Z]+)\]").expect("a constant that compiles"))
}
