//! Brings a line of output into the form that the text has: with its placeholders, and with the
//! columns that its own addresses would give a table.

use crate::document::{Capture, Pattern, node_values, values};

/// Replaces the values that differ between runs, as the rules do.
type Mask<'m> = &'m dyn Fn(&str) -> String;

/// The signs of which a horizontal line in a table consists.
const RULES: [char; 5] = ['-', '=', '─', '━', '═'];

/// The expected lines of a command on one node.
pub(super) struct AsWritten {
    expected: Vec<String>,
    pattern: Pattern,
    /// The expected lines with their values, and without their widths.
    loose: Pattern,
    /// From each value to its placeholder.
    placeholders: Vec<(String, String)>,
    is_table: bool,
    /// From each captured node in the output to its `${NAME}`.
    elected: Vec<(String, String)>,
    /// What captures a node from this output.
    captures: Vec<Capture>,
}

impl AsWritten {
    /// `values` has each placeholder with its value. `None` if a line is no pattern.
    pub(super) fn new(
        expected: &[String],
        values: &[(String, String)],
        mask: Mask<'_>,
    ) -> Option<AsWritten> {
        let has_rule =
            |line: &String| RULES.iter().any(|it| line.contains(&it.to_string().repeat(4)));
        let is_table = expected.iter().any(has_rule);
        let loose = |line: &String| without_widths(&mask(&values::replace(line, values)), is_table);
        Some(AsWritten {
            expected: expected.to_vec(),
            pattern: Pattern::parse(expected).ok()?,
            loose: Pattern::parse(&Vec::from_iter(expected.iter().map(loose))).ok()?,
            placeholders: values.iter().map(|(from, to)| (to.clone(), from.clone())).collect(),
            is_table,
            elected: Vec::new(),
            captures: Vec::new(),
        })
    }

    pub(super) fn with_elected(
        self,
        elected: Vec<(String, String)>,
        captures: Vec<Capture>,
    ) -> Self {
        AsWritten { elected, captures, ..self }
    }

    /// A captured node gets its `${NAME}` unless the text calls it by name. So neither `accept` nor
    /// a record keeps the winner of one election.
    pub(super) fn line(&self, text: &str, mask: Mask<'_>) -> String {
        let fitting = |line: &str| {
            let masked = mask(line);
            Vec::from_iter((0..self.expected.len()).filter(|at| self.pattern.fits(*at, &masked)))
        };
        let written = self.with_placeholders(text, mask);
        let general = self.without_elected(text);
        let fits = fitting(&written);
        if general != text && (fits.is_empty() || fits == fitting(&general)) {
            return general;
        }
        written
    }

    fn without_elected(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for capture in &self.captures {
            if let Some(value) = capture.regex.captures(&text).and_then(|found| found.get(1)) {
                text.replace_range(value.range(), &node_values::reference(&capture.name));
            }
        }
        values::replace(&text, &self.elected)
    }

    fn with_placeholders(&self, text: &str, mask: Mask<'_>) -> String {
        let general = values::replace(text, &self.placeholders);
        let (masked, loose) = (mask(text), without_widths(&mask(text), self.is_table));
        let (all, masked_general) = (0..self.expected.len(), mask(&general));
        let needs_placeholders =
            |at: usize| self.pattern.fits(at, &masked_general) && !self.pattern.fits(at, &masked);
        if all.clone().any(needs_placeholders) {
            return general;
        }
        if all.clone().any(|at| self.pattern.fits(at, &masked)) {
            return text.to_owned();
        }
        let is_same = |at: &usize| {
            self.loose.fits(*at, &loose) && self.pattern.fits(*at, &self.expected[*at])
        };
        all.clone().find(is_same).map_or(general, |at| self.expected[at].clone())
    }
}

/// Shortens each run of spaces to one. Only in a table, also the indentation and each rule.
fn without_widths(line: &str, is_table: bool) -> String {
    let text = line.trim();
    let indentation = if is_table { "" } else { &line[..line.len() - line.trim_start().len()] };
    let mut signs: Vec<char> = text.chars().collect();
    signs.dedup_by(|one, other| one == other && (*one == ' ' || (is_table && RULES.contains(one))));
    indentation.chars().chain(signs).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn written(expected: &str, printed: &str) -> String {
        let expected = Vec::from_iter(expected.lines().map(str::to_owned));
        let values = [("<name>".to_owned(), "web".to_owned())];
        let written = AsWritten::new(&expected, &values, &str::to_owned).unwrap();
        Vec::from_iter(printed.lines().map(|line| written.line(line, &str::to_owned))).join("\n")
    }

    #[test]
    fn output_gets_the_placeholders_and_widths_of_the_text() {
        for (expected, printed) in [
            ("I am <name>\na web server", "I am web\na web server"),
            ("<name> is a web server", "web is a web server"),
            ("+------+\n| ip |\n| 1.1 |", "+--------+\n|   ip   |\n| 1.1 |"),
            (" addr | a\n------+--\n 1.1 | b", "  addr  | a\n--------+--\n 1.1 | b"),
        ] {
            assert_eq!(written(expected, printed), expected);
        }
        assert_eq!(written("<name> is up", "web is down"), "<name> is down");
        assert_eq!(written("a:\n  b: 1.1", "a:\nb: 1.1"), "a:\nb: 1.1");
    }
}
