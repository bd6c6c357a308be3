//! Plans the change of one setting in a file with one setting per line.
//!
//! Such files have no standard. This module knows `key = value`, `key: value` and `key value`,
//! comments after `#` or `;`, sections in brackets, and the blocks `Match` and `Host` of OpenSSH.
//! It learns the style of new text from the lines that are already there.

use std::ops::Range;

use super::{CHANGED, REMOVED, append_section, insert_lines, splice};
use crate::kind::edit::{Edit, Plan};
use crate::kind::line_end;

/// Whether a line with this key would be read as a setting with this key.
pub(super) fn is_key(key: &str) -> bool {
    !key.is_empty()
        && !key.starts_with(['#', ';', '['])
        && !key.ends_with(':')
        && !key.contains(|c: char| c == '=' || c.is_control())
}

/// Sets `key` to `value`, or removes it if `value` is `None`.
pub(in crate::kind) fn plan(
    old: &[u8],
    section: Option<&str>,
    key: &str,
    value: Option<&str>,
) -> Plan {
    let file = Document::parse(old);
    let lines: Vec<&Line<'_>> = file.lines.iter().filter(|line| line.is_in(section)).collect();
    let found: Vec<_> =
        settings(lines.iter().copied()).filter(|(_, entry)| entry.has_key(key)).collect();
    let Some(value) = value else { return file.remove(&found) };
    if found.is_empty() {
        let edit = file.add(&lines, section, key, value)?;
        return verified(edit, section, key, value);
    }
    if found.iter().all(|(line, entry)| entry.has_value(line.text, value)) {
        return Ok(None);
    }
    if let [(first, _), (second, _), ..] = found[..] {
        return Err(format!(
            "`{key}` is set in the lines {} and {}; remove one of them, or use `line` resources \
             for a key that may be repeated",
            first.number, second.number
        ));
    }
    verified(file.change(found[0].0, found[0].1, value)?, section, key, value)
}

/// Fails unless the edited file has the setting. Otherwise each run would edit the file again.
fn verified(edit: Edit, section: Option<&str>, key: &str, value: &str) -> Plan {
    let file = Document::parse(&edit.content);
    let works = settings(file.lines.iter().filter(|line| line.is_in(section)))
        .any(|(line, entry)| entry.has_key(key) && entry.has_value(line.text, value));
    if !works {
        return Err(format!("`{key}` does not fit the syntax of this file; use a `line` resource"));
    }
    Ok(Some(edit))
}

/// What stands between a key and its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Separator {
    Space,
    Colon,
    Equals,
}

/// The parts of a setting in its line.
#[derive(Debug)]
struct Entry<'a> {
    indent: &'a [u8],
    key: &'a [u8],
    separator: Separator,
    /// The separator with its white space. It is empty if the line has only a key.
    gap: &'a [u8],
    /// The value with its quotes, but without a comment.
    value: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Splits a line that is no comment. In a file of the style `Equals`, keys may contain spaces.
    fn parse(text: &'a [u8], style: Separator) -> Self {
        let (indent, rest) = text.split_at(blanks(text));
        let word = rest.iter().take_while(|byte| !b" \t=".contains(byte)).count();
        let equals = rest[..value_length(rest)].iter().position(|byte| *byte == b'=');
        let equals = equals.filter(|at| {
            *at == word + blanks(&rest[word..])
                || (style == Separator::Equals && !rest[..word].ends_with(b":"))
        });
        let (separator, key, after) = match equals {
            Some(at) => (Separator::Equals, rest[..at].trim_ascii_end(), at + 1),
            None if rest[..word].ends_with(b":") => (Separator::Colon, &rest[..word - 1], word),
            None => (Separator::Space, &rest[..word], word),
        };
        let mut start = after + blanks(&rest[after..]);
        let length = value_length(&rest[start..]);
        if length == 0 && (start < rest.len() || separator == Separator::Space) {
            // The white space belongs to the comment.
            start = after;
        }
        let value = &rest[start..start + length];
        Entry { indent, key, separator, gap: &rest[key.len()..start], value }
    }

    fn value_range(&self) -> Range<usize> {
        let start = self.indent.len() + self.key.len() + self.gap.len();
        start..start + self.value.len()
    }

    /// Most programs ignore the case of keys. Shells and systemd, with their `KEY=value`, do not.
    fn has_key(&self, key: &str) -> bool {
        self.key == key.as_bytes()
            || (self.gap != b"=" && self.key.eq_ignore_ascii_case(key.as_bytes()))
    }

    fn has_value(&self, line: &[u8], value: &str) -> bool {
        if let Some((_, inner)) = unquote(self.value)
            && inner == value.as_bytes()
        {
            return true;
        }
        // The wanted value may itself contain something that looks like a comment.
        let value = value.as_bytes().trim_ascii();
        let rest = line[self.value_range().start..].trim_ascii_start().strip_prefix(value);
        value.len() >= self.value.len()
            && rest.is_some_and(|rest| rest.is_empty() || value.is_empty() || blanks(rest) > 0)
            && rest.is_some_and(|rest| rest.trim_ascii().is_empty() || is_comment(rest))
    }
}

fn blanks(text: &[u8]) -> usize {
    text.iter().take_while(|byte| b" \t".contains(byte)).count()
}

fn is_comment(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start(), [b'#' | b';', ..])
}

/// The length of the quoted text at the start of `text`, with both quotes.
fn quoted_length(text: &[u8]) -> Option<usize> {
    let quote = *text.first().filter(|byte| b"'\"".contains(byte))?;
    let mut at = 1;
    loop {
        match (*text.get(at)?, text.get(at + 1)) {
            (b'\\', _) => at += 2,
            (byte, Some(next)) if byte == quote && *next == quote => at += 2,
            (byte, _) if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

/// The quote and the text inside it, if the whole value is quoted.
fn unquote(value: &[u8]) -> Option<(u8, &[u8])> {
    (quoted_length(value)? == value.len()).then(|| (value[0], &value[1..value.len() - 1]))
}

/// The length of `text` without a trailing comment. `#fff` at the start is a value.
fn value_length(text: &[u8]) -> usize {
    if matches!(text, [b'#' | b';'] | [b'#' | b';', b' ' | b'\t', ..]) {
        return 0;
    }
    let mut at = 0;
    while at < text.len() {
        let rest = &text[at..];
        if blanks(rest) > 0 && is_comment(rest) {
            break;
        }
        let starts_word = at == 0 || b" \t=".contains(&text[at - 1]);
        match starts_word.then(|| quoted_length(rest)).flatten() {
            Some(length) if is_comment(&rest[length..]) => return at + length,
            Some(length) => at += length,
            None => at += blanks(rest).max(1),
        }
    }
    text[..at].trim_ascii_end().len()
}

/// Whether a value is a word or a number, which needs quotes in no file.
fn is_plain(value: &[u8]) -> bool {
    let is_word = value.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let is_number = str::from_utf8(value).is_ok_and(|text| text.parse::<f64>().is_ok());
    !value.is_empty() && (is_word || is_number)
}

#[derive(Debug)]
enum Role<'a> {
    /// An empty line or a comment.
    Remark,
    Header,
    Setting(Entry<'a>),
    /// The line before this one ends in a backslash.
    Continuation,
}

#[derive(Debug)]
struct Line<'a> {
    /// The first line has the number 1.
    number: usize,
    /// The place in the file, with the line ending.
    range: Range<usize>,
    /// The line without its ending.
    text: &'a [u8],
    section: Option<&'a [u8]>,
    role: Role<'a>,
}

impl Line<'_> {
    fn is_in(&self, section: Option<&str>) -> bool {
        match (self.section, section) {
            (Some(ours), Some(wanted)) => ours.eq_ignore_ascii_case(wanted.as_bytes()),
            (ours, wanted) => ours.is_none() && wanted.is_none(),
        }
    }
}

type Found<'a> = (&'a Line<'a>, &'a Entry<'a>);

fn settings<'a>(lines: impl IntoIterator<Item = &'a Line<'a>>) -> impl Iterator<Item = Found<'a>> {
    lines.into_iter().filter_map(|line| match &line.role {
        Role::Setting(entry) => Some((line, entry)),
        _ => None,
    })
}

/// Whether this line starts a block in a file of OpenSSH.
fn starts_block(text: &[u8]) -> bool {
    let word = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    word.eq_ignore_ascii_case(b"match") || word == b"Host"
}

/// The name of the section that starts in this line.
fn header(text: &[u8], style: Separator) -> Option<&[u8]> {
    if let Some(rest) = text.trim_ascii_start().strip_prefix(b"[") {
        return Some(rest[..rest.iter().position(|byte| *byte == b']')?].trim_ascii());
    }
    (style == Separator::Space && starts_block(text)).then(|| &text[..value_length(text)])
}

/// The setting in a comment such as `#port = 5432`.
fn disabled(text: &[u8], style: Separator) -> Option<Entry<'_>> {
    let [b'#' | b';', rest @ ..] = text.trim_ascii_start() else { return None };
    // Without a separator, only the missing space tells a setting from a sentence.
    let rest = rest.strip_prefix(b" ").filter(|_| style != Separator::Space).unwrap_or(rest);
    let entry = rest.first()?.is_ascii_alphabetic().then(|| Entry::parse(rest, style))?;
    (entry.separator == style).then_some(entry)
}

/// The separator that most settings use. Disabled settings count if there are no others.
fn style_of(old: &[u8]) -> Separator {
    let lines = || old.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let active = |style| {
        let lines = lines().filter(|text| !is_comment(text) && !text.starts_with(b"["));
        let separators = lines.filter_map(|text| {
            let entry = Entry::parse(text, Separator::Space);
            let has_spaced_key = entry.value.windows(2).any(|pair| pair == b" =");
            match entry.separator {
                Separator::Space if has_spaced_key => Some(Separator::Equals),
                Separator::Space if entry.value.is_empty() => None,
                separator => Some(separator),
            }
        });
        separators.filter(|separator| *separator == style).count()
    };
    let commented = |style| {
        let lines = lines().filter(|text| text.get(1) != Some(&b' '));
        lines.filter_map(|text| disabled(text, style)).count()
    };
    let styles = [Separator::Space, Separator::Colon, Separator::Equals].into_iter();
    styles.max_by_key(|style| (active(*style), commented(*style))).unwrap_or(Separator::Equals)
}

struct Document<'a> {
    bytes: &'a [u8],
    style: Separator,
    lines: Vec<Line<'a>>,
}

impl<'a> Document<'a> {
    fn parse(bytes: &'a [u8]) -> Self {
        let style = style_of(bytes);
        let mut lines: Vec<Line<'a>> = Vec::new();
        for whole in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = line_end::without(whole);
            let last = lines.last();
            let start = last.map_or(0, |line| line.range.end);
            let mut section = last.and_then(|line| line.section);
            let is_continued = last.is_some_and(|line| {
                !matches!(line.role, Role::Remark) && line.text.ends_with(b"\\")
            });
            let role = if is_continued {
                Role::Continuation
            } else if text.trim_ascii().is_empty() || is_comment(text) {
                Role::Remark
            } else if let Some(name) = header(text, style) {
                section = Some(name);
                Role::Header
            } else {
                Role::Setting(Entry::parse(text, style))
            };
            let range = start..start + whole.len();
            lines.push(Line { number: lines.len() + 1, range, text, section, role });
        }
        Document { bytes, style, lines }
    }

    /// Fails if the value goes on in the next line, after a backslash or with more indentation.
    fn check_single_line(&self, line: &Line<'_>, entry: &Entry<'_>) -> Result<(), String> {
        let goes_on = match self.lines.get(line.number).map(|next| &next.role) {
            Some(Role::Continuation) => true,
            Some(Role::Setting(next)) => {
                entry.separator != Separator::Space
                    && next.indent.len() > entry.indent.len()
                    && (entry.value.is_empty() || next.separator == Separator::Space)
            }
            _ => false,
        };
        if goes_on {
            let number = line.number;
            return Err(format!("the value in line {number} has several lines; join them first"));
        }
        Ok(())
    }

    fn remove(&self, found: &[Found<'_>]) -> Plan {
        let mut content = self.bytes.to_vec();
        for (line, entry) in found.iter().rev() {
            self.check_single_line(line, entry)?;
            content.drain(line.range.clone());
        }
        Ok((!found.is_empty()).then_some(Edit { content, step: REMOVED }))
    }

    fn change(&self, line: &Line<'_>, entry: &Entry<'_>, value: &str) -> Result<Edit, String> {
        self.check_single_line(line, entry)?;
        let value = self.quote(value, Some(entry))?;
        let gap = match entry.gap {
            b"" => self.gap(),
            b" =" if entry.value.is_empty() => b" = ",
            b":" => b": ",
            gap => gap,
        };
        let old = entry.value_range();
        let range = line.range.start + old.start - entry.gap.len()..line.range.start + old.end;
        Ok(splice(self.bytes, range, &[gap, &value].concat(), CHANGED))
    }

    /// Adds a setting to the section that consists of `lines`.
    fn add(
        &self,
        lines: &[&Line<'_>],
        section: Option<&str>,
        key: &str,
        value: &str,
    ) -> Result<Edit, String> {
        let model =
            lines.iter().filter(|line| matches!(line.role, Role::Remark)).find_map(|line| {
                Some((line, disabled(line.text, self.style).filter(|entry| entry.has_key(key))?))
            });
        let first = settings(lines.iter().copied()).next();
        if section.is_none() && first.is_none() && model.is_none() {
            self.check_no_section_has(key)?;
        }
        let entry = model.as_ref().map(|(_, entry)| entry);
        let indent = first.map_or(&b""[..], |(_, entry)| entry.indent);
        let gap = entry.filter(|entry| !entry.value.is_empty()).map_or(self.gap(), |e| e.gap);
        let new = [indent, key.as_bytes(), gap, &self.quote(value, entry)?].concat();
        let new = new.trim_ascii_end();
        let last = lines.iter().rfind(|line| !matches!(line.role, Role::Remark));
        let offset = match (model, last, section) {
            (Some((line, _)), ..) => self.end_of_comment(line),
            (None, Some(line), _) => line.range.end,
            (None, None, None) if lines.len() == self.lines.len() => self.bytes.len(),
            (None, None, None) => 0,
            (None, None, Some(name)) => {
                let is_block = self.style == Separator::Space && starts_block(name.as_bytes());
                let header = if is_block { name.to_owned() } else { format!("[{name}]") };
                return Ok(append_section(self.bytes, header.as_bytes(), new));
            }
        };
        Ok(insert_lines(self.bytes, offset, &[new]))
    }

    /// Catches a forgotten `section` in a file that has all its settings in sections.
    fn check_no_section_has(&self, key: &str) -> Result<(), String> {
        let has_key = |line: &&Line<'_>| match &line.role {
            Role::Setting(entry) => entry.has_key(key),
            _ => disabled(line.text, self.style).is_some_and(|entry| entry.has_key(key)),
        };
        let found = self.lines.iter().find(has_key).filter(|_| self.style != Separator::Space);
        let Some(section) = found.and_then(|line| line.section) else { return Ok(()) };
        let section = String::from_utf8_lossy(section);
        Err(format!("`{key}` belongs to a section; add `section: {section}`"))
    }

    /// The end of a comment line and of the indented comment lines that continue it.
    fn end_of_comment(&self, line: &Line<'_>) -> usize {
        let following = self.lines[line.number..].iter();
        let continued = following
            .take_while(|next| is_comment(next.text) && blanks(next.text) > blanks(line.text));
        continued.last().map_or(line.range.end, |last| last.range.end)
    }

    /// The separator for a new setting. Every program that accepts `=` accepts it without spaces.
    fn gap(&self) -> &'static [u8] {
        let gaps = || settings(&self.lines).map(|(_, entry)| entry.gap);
        let spaced = gaps().filter(|gap| gap.ends_with(b"= ")).count();
        match self.style {
            Separator::Space => b" ",
            Separator::Colon => b": ",
            Separator::Equals if spaced > gaps().filter(|gap| *gap == b"=").count() => b" = ",
            Separator::Equals => b"=",
        }
    }

    /// The quote that this file puts around most values that are not plain.
    fn usual_quote(&self) -> Option<u8> {
        let values = || settings(&self.lines).map(|(_, entry)| entry.value);
        let count = |quote| {
            let values = values().filter(|value| !value.is_empty() && !is_plain(value));
            values.filter(|value| unquote(value).map(|(quote, _)| quote) == quote).count()
        };
        [Some(b'"'), Some(b'\''), None].into_iter().max_by_key(|quote| count(*quote)).flatten()
    }

    /// The text for `value`, with the quotes that the old setting or the rest of the file suggests.
    fn quote(&self, value: &str, old: Option<&Entry<'_>>) -> Result<Vec<u8>, String> {
        let value = value.as_bytes();
        let old = old.map_or(&b""[..], |entry| entry.value);
        let quote = match unquote(old) {
            _ if unquote(value.trim_ascii()).is_some() => None,
            Some((quote, _)) => Some(quote),
            None if is_plain(value) || !(old.is_empty() || is_plain(old)) => None,
            // Quotes would join several arguments into one.
            None if self.style == Separator::Space => None,
            None => self.usual_quote(),
        };
        let Some(quote) = quote else { return Ok(value.trim_ascii().to_vec()) };
        let quoted = [&[quote], value, &[quote]].concat();
        if unquote(&quoted).is_none() {
            return Err("the value needs quotes, but contains a quote or ends in a backslash; \
                        write `value` with the quotes and escapes that the file needs"
                .to_owned());
        }
        Ok(quoted)
    }
}
