//! Regular expressions for lines, and contents that refer to their groups, as Python writes both.

use regex::bytes::{Captures, Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};
use thiserror::Error;

use quorate_machine::line_end;

/// The largest compiled pattern, in bytes. It bounds the time for each byte of a file.
const COMPILED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Error)]
pub(crate) enum PatternError {
    #[error("{0}")]
    Syntax(String),
    #[error("it repeats a repetition")]
    Repeated,
    #[error("it is too large")]
    TooLarge,
}

/// A pattern that is searched in one line at a time, without the line's ending.
#[derive(Clone, Debug)]
pub struct LinePattern {
    regex: Regex,
    /// See [`LinePattern::required_text`].
    required_text: Vec<u8>,
}

impl PartialEq for LinePattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for LinePattern {}

impl LinePattern {
    pub(crate) fn parse(text: &str) -> Result<Self, PatternError> {
        // A block of YAML ends in a line break, which no line contains.
        let text = text.trim_end_matches(['\r', '\n']);
        let source = quorate_template::python_pattern(text).ok_or(PatternError::Repeated)?;

        // Without Unicode, a dot also matches the bytes of a file in another encoding.
        let is_unicode = !text.is_ascii();
        match RegexBuilder::new(&source).unicode(is_unicode).size_limit(COMPILED_BYTES_MAX).build()
        {
            Ok(regex) => {
                let tree =
                    ParserBuilder::new().unicode(is_unicode).utf8(false).build().parse(&source);
                let required_text = tree.as_ref().map(longest_required_text).unwrap_or_default();
                Ok(LinePattern { regex, required_text: required_text.to_vec() })
            }
            Err(regex::Error::Syntax(report)) => {
                let cause = report.lines().last().unwrap_or_default();
                Err(PatternError::Syntax(cause.trim_start_matches("error: ").to_owned()))
            }
            Err(_) => Err(PatternError::TooLarge),
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        self.regex.as_str()
    }

    /// A text that each matching line contains. It may be empty. Searching a file for it is much
    /// faster than trying the pattern on each line.
    pub(crate) fn required_text(&self) -> &[u8] {
        &self.required_text
    }

    pub(crate) fn matches(&self, line: &[u8]) -> bool {
        self.regex.is_match(line_end::without(line))
    }

    /// The line that replaces `line`, or `None` if that does not match.
    pub(crate) fn rewrite(&self, line: &[u8], template: &LineTemplate) -> Option<Vec<u8>> {
        Some(template.fill(&self.regex.captures(line_end::without(line))?))
    }

    fn group(&self, name: &str) -> Option<usize> {
        match name.parse() {
            Ok(number) => (number < self.regex.captures_len()).then_some(number),
            Err(_) => self.regex.capture_names().position(|own| own == Some(name)),
        }
    }
}

/// The longest literal that is neither optional nor one of several alternatives.
fn longest_required_text(pattern: &Hir) -> &[u8] {
    match pattern.kind() {
        HirKind::Literal(literal) => &literal.0,
        HirKind::Capture(group) => longest_required_text(&group.sub),
        HirKind::Concat(parts) => {
            let texts = parts.iter().map(longest_required_text);
            texts.max_by_key(|text| text.len()).unwrap_or_default()
        }
        _ => &[],
    }
}

/// The messages do not quote the content, which may be secret.
#[derive(Debug, Error)]
pub(crate) enum TemplateError {
    #[error("`content` refers to a group that `regexp` does not have")]
    UnknownGroup,
    #[error("`content` has an escape that `backrefs` does not support")]
    UnknownEscape,
}

/// A line that can contain groups of a pattern.
#[derive(Clone, Debug)]
pub(crate) struct LineTemplate(Vec<Piece>);

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Group(usize),
}

impl LineTemplate {
    pub(crate) fn literal(text: &str) -> Self {
        LineTemplate(vec![Piece::Text(text.to_owned())])
    }

    /// Reads a text with references such as `\1` and `\g<name>`.
    pub(crate) fn parse(mut text: &str, pattern: &LinePattern) -> Result<Self, TemplateError> {
        let group = |name| pattern.group(name).map(Piece::Group).ok_or(TemplateError::UnknownGroup);
        let mut pieces = Vec::new();
        while let Some((before, escape)) = text.split_once('\\') {
            let digits = escape.bytes().take(2).take_while(u8::is_ascii_digit).count();
            let named = escape.strip_prefix("g<").and_then(|rest| rest.split_once('>'));
            let (piece, rest) = match escape.chars().next() {
                _ if let Some((name, rest)) = named => (group(name)?, rest),
                Some('1'..='9') => (group(&escape[..digits])?, &escape[digits..]),
                Some('t') => (Piece::Text("\t".to_owned()), &escape[1..]),
                Some('\\') => (Piece::Text("\\".to_owned()), &escape[1..]),
                Some(sign) if !sign.is_ascii_alphanumeric() => {
                    (Piece::Text("\\".to_owned()), escape)
                }
                _ => return Err(TemplateError::UnknownEscape),
            };
            pieces.extend([Piece::Text(before.to_owned()), piece]);
            text = rest;
        }

        pieces.push(Piece::Text(text.to_owned()));
        Ok(LineTemplate(pieces))
    }

    fn fill(&self, groups: &Captures<'_>) -> Vec<u8> {
        let mut line = Vec::new();
        for piece in &self.0 {
            line.extend(match piece {
                Piece::Text(text) => text.as_bytes(),
                Piece::Group(number) => groups.get(*number).map_or(&[][..], |it| it.as_bytes()),
            });
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_text_is_in_every_match() {
        for (pattern, required) in [
            (r"^#?\s*Port\s", "Port"),
            (r"^(a\.b)=(.*)$", "a.b"),
            ("^é+ café?", " caf"),
            ("(long)?a", "a"),
            ("one|two", ""),
            ("(?i)port", ""),
        ] {
            let parsed = LinePattern::parse(pattern).unwrap();
            assert_eq!(parsed.required_text(), required.as_bytes(), "{pattern}");
        }
    }
}
