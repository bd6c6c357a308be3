//! Splits a file into its headers, settings and remarks.

use std::ops::Range;

use super::dialect::{Comments, Continuation, Dialect, GENERAL, Keys, Sections, assignment};
use super::foreign::Nesting;
use super::quoting::Quoting;
use quorate_machine::line_end;

/// How many bytes a quoted value can have. After these, its quote counts as not closed.
const QUOTED_MAX: usize = 64 << 10;

/// What stands between a key and its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Separator {
    Space,
    Colon,
    Equals,
}

/// The parts of a setting in its line.
#[derive(Debug)]
pub(super) struct Entry<'a> {
    /// The white space before the key, and a shell's `export`.
    pub(super) indent: &'a [u8],
    pub(super) key: &'a [u8],
    pub(super) separator: Separator,
    /// The separator with its white space. It is empty if the line has only a key.
    pub(super) gap: &'a [u8],
    /// The value with its quotes, but without a comment.
    pub(super) value: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Splits a line that is no comment. Returns `None` for a command of a shell.
    fn parse(text: &'a [u8], dialect: &Dialect, style: Separator) -> Option<Self> {
        if dialect.quoting == Quoting::Shell {
            return Entry::of_shell(text);
        }
        let (indent, rest) = text.split_at(blanks(text));
        let word = rest.iter().take_while(|byte| !b" \t=".contains(byte)).count();
        let equals = rest[..value_length(rest, dialect)].iter().position(|byte| *byte == b'=');
        let has_spaced_keys = dialect.is_general() && style == Separator::Equals;
        let equals = equals.filter(|at| {
            *at == word + blanks(&rest[word..])
                || (has_spaced_keys && !rest[..word].ends_with(b":"))
        });
        let (separator, key, after) = match equals.filter(|_| dialect.quoting != Quoting::Redis) {
            Some(at) => (Separator::Equals, rest[..at].trim_ascii_end(), at + 1),
            None if rest[..word].ends_with(b":") => (Separator::Colon, &rest[..word - 1], word),
            None => (Separator::Space, &rest[..word], word),
        };
        let mut start = after + blanks(&rest[after..]);
        let length = value_length(&rest[start..], dialect);
        if length == 0 && (start < rest.len() || separator == Separator::Space) {
            // The white space belongs to the comment.
            start = after;
        }
        let value = &rest[start..start + length];
        Some(Entry { indent, key, separator, gap: &rest[key.len()..start], value })
    }

    /// Further words count as a part of the value, as they do for systemd's `EnvironmentFile`. A
    /// further variable or command does not.
    fn of_shell(text: &'a [u8]) -> Option<Self> {
        let (start, end) = assignment(text)?;
        let rest = &text[end + 1..];
        let is_next = |text: &[u8]| {
            assignment(text).is_some() || text.starts_with(b" && ") || text.starts_with(b" || ")
        };
        let word = shell_length(rest, b" \t;").filter(|at| is_next(&rest[*at..]));
        let length = word.or_else(|| shell_length(rest, b";")).unwrap_or(rest.len());
        Some(Entry {
            indent: &text[..start],
            key: &text[start..end],
            separator: Separator::Equals,
            gap: b"=",
            value: rest[..length].trim_ascii_end(),
        })
    }

    pub(super) fn value_range(&self) -> Range<usize> {
        let start = self.indent.len() + self.key.len() + self.gap.len();
        start..start + self.value.len()
    }

    pub(super) fn has_key(&self, key: &str, dialect: &Dialect) -> bool {
        self.key == key.as_bytes()
            || match dialect.keys {
                Keys::Exact => false,
                Keys::Unknown => self.gap != b"=" && self.key.eq_ignore_ascii_case(key.as_bytes()),
                Keys::Folded(_) => {
                    dialect.folded(&String::from_utf8_lossy(self.key)) == dialect.folded(key)
                }
            }
    }
}

pub(super) fn blanks(text: &[u8]) -> usize {
    text.iter().take_while(|byte| b" \t".contains(byte)).count()
}

pub(super) fn is_comment(text: &[u8]) -> bool {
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
pub(super) fn unquote(value: &[u8]) -> Option<(u8, &[u8])> {
    (quoted_length(value)? == value.len()).then(|| (value[0], &value[1..value.len() - 1]))
}

/// The length of a shell's text up to a comment or one of `ends`, outside of quotes and brackets.
/// `None` if one of those is not closed.
pub(super) fn shell_length(text: &[u8], ends: &[u8]) -> Option<usize> {
    let mut closers = Vec::new();
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        let previous = text[..at].last();
        let is_comment = *byte == b'#' && previous.is_some_and(u8::is_ascii_whitespace);
        match (closers.last(), byte) {
            (None, _) if is_comment || ends.contains(byte) => break,
            (Some(closer), _) if closer == byte => drop(closers.pop()),
            (Some(b'\''), _) => {}
            (_, b'\\') => at += 1 + usize::from(text[at..].starts_with(b"\\\r\n")),
            (_, b'(') if previous == Some(&b'$') => closers.push(b')'),
            (_, b'{') if previous == Some(&b'$') => closers.push(b'}'),
            (Some(b'"'), _) => {}
            _ if is_comment => at += text[at..].iter().position(|byte| *byte == b'\n')?,
            (_, b'(') => closers.push(b')'),
            (_, b'"' | b'\'' | b'`') => closers.push(*byte),
            _ => {}
        }
        at += 1;
    }
    (closers.is_empty() && at <= text.len()).then_some(at)
}

/// The length of `text` without a trailing comment.
fn value_length(text: &[u8], dialect: &Dialect) -> usize {
    let mut at = 0;
    while let rest @ [first, ..] = &text[at..] {
        let starts_word = at == 0 || b" \t=".contains(&text[at - 1]);
        let quoted = starts_word.then(|| quoted_length(rest)).flatten();
        match dialect.comments {
            Comments::At(sign) if *first == sign => break,
            Comments::AfterBlank(signs) => {
                let has_sign = |at: usize| rest.get(at).is_some_and(|it| signs.contains(it));
                // `#fff` at the start is a value.
                let is_alone = at == 0 && rest.get(1).is_none_or(u8::is_ascii_whitespace);
                if (blanks(rest) > 0 || is_alone) && has_sign(blanks(rest)) {
                    break;
                }
                if let Some(length) = quoted.filter(|length| has_sign(*length)) {
                    return at + length;
                }
            }
            Comments::At(_) | Comments::Nowhere => {}
        }
        at += quoted.unwrap_or(blanks(rest).max(1));
    }
    text[..at].trim_ascii_end().len()
}

/// Whether a value is a word or a number, which needs quotes in no file.
pub(super) fn is_plain(value: &[u8]) -> bool {
    let is_word = value.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let is_number = str::from_utf8(value).is_ok_and(|text| text.parse::<f64>().is_ok());
    !value.is_empty() && (is_word || is_number)
}

#[derive(Debug)]
pub(super) enum Role<'a> {
    /// An empty line or a comment.
    Remark,
    Header,
    Setting(Entry<'a>),
    /// A command of a shell, or in the general dialect a line after a backslash.
    Other,
}

/// A line, with the further lines of its value if the dialect knows them.
#[derive(Debug)]
pub(super) struct Line<'a> {
    /// The first line has the number 1.
    pub(super) number: usize,
    /// The place in the file, with the line ending.
    pub(super) range: Range<usize>,
    /// The line without its ending.
    pub(super) text: &'a [u8],
    pub(super) section: Option<&'a [u8]>,
    pub(super) role: Role<'a>,
}

impl Line<'_> {
    pub(super) fn is_in(&self, section: Option<&str>) -> bool {
        fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
            text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
        }
        match (self.section, section) {
            (Some(ours), Some(wanted)) => {
                let mut others = words(wanted.as_bytes());
                words(ours)
                    .all(|word| others.next().is_some_and(|it| it.eq_ignore_ascii_case(word)))
                    && others.next().is_none()
            }
            (ours, wanted) => ours.is_none() && wanted.is_none(),
        }
    }

    pub(super) fn is_remark(&self) -> bool {
        matches!(self.role, Role::Remark)
    }
}

pub(super) type Found<'a> = (&'a Line<'a>, &'a Entry<'a>);

pub(super) fn settings<'a>(
    lines: impl IntoIterator<Item = &'a Line<'a>>,
) -> impl Iterator<Item = Found<'a>> {
    lines.into_iter().filter_map(|line| match &line.role {
        Role::Setting(entry) => Some((line, entry)),
        _ => None,
    })
}

/// Whether this line starts a block as in a file of OpenSSH.
pub(super) fn starts_block(text: &[u8], dialect: &Dialect, style: Separator) -> bool {
    let is_ssh = dialect.sections == Sections::Blocks;
    let text = if is_ssh { text.trim_ascii_start() } else { text };
    let word = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    let is_host = word == b"Host" || (is_ssh && word.eq_ignore_ascii_case(b"host"));
    style == Separator::Space && (is_host || word.eq_ignore_ascii_case(b"match"))
}

/// The name of the section that starts in this line.
fn header<'a>(text: &'a [u8], dialect: &Dialect, style: Separator) -> Option<&'a [u8]> {
    if dialect.sections == Sections::Never {
        return None;
    }
    if let Some(rest) = text.trim_ascii_start().strip_prefix(b"[") {
        return Some(rest[..rest.iter().position(|byte| *byte == b']')?].trim_ascii());
    }
    starts_block(text, dialect, style).then(|| text[..value_length(text, dialect)].trim_ascii())
}

/// The setting in a comment such as `#port = 5432` or `#verbose`.
pub(super) fn disabled<'a>(
    text: &'a [u8],
    dialect: &Dialect,
    style: Separator,
) -> Option<Entry<'a>> {
    let [b'#' | b';', whole @ ..] = text.trim_ascii_start() else { return None };
    // Without a separator, only the missing space tells a setting from a sentence.
    let rest = whole.strip_prefix(b" ").filter(|_| style != Separator::Space).unwrap_or(whole);
    let entry =
        rest.first()?.is_ascii_alphabetic().then(|| Entry::parse(rest, dialect, style))??;
    (entry.separator == style || (entry.gap.is_empty() && rest == whole)).then_some(entry)
}

/// The separator that most settings use. Disabled settings count if there are no others.
pub(super) fn style_of(old: &[u8]) -> Separator {
    const STYLES: [Separator; 3] = [Separator::Space, Separator::Colon, Separator::Equals];
    // For each style: the active settings, and the disabled ones.
    let mut counts = [(0, 0); STYLES.len()];
    for text in crate::shared::lines::of(old).into_iter().map(<[u8]>::trim_ascii) {
        let used = separator_of(text);
        for (style, (active, commented)) in STYLES.into_iter().zip(&mut counts) {
            let entry = disabled(text, &GENERAL, style).filter(|_| text.get(1) != Some(&b' '));
            *active += usize::from(used == Some(style));
            *commented += usize::from(entry.is_some_and(|entry| !entry.gap.is_empty()));
        }
    }
    let most = STYLES.into_iter().zip(counts).max_by_key(|(_, counts)| *counts);
    most.map_or(Separator::Equals, |(style, _)| style)
}

/// The separator of a line that is evidently a setting. The items of a list in YAML are none.
fn separator_of(text: &[u8]) -> Option<Separator> {
    if is_comment(text) || matches!(text, [b'[' | b'!', ..] | [.., b'{'] | [b'-', b' ', ..]) {
        return None;
    }
    let entry = Entry::parse(text, &GENERAL, Separator::Space)?;
    match entry.separator {
        Separator::Space if entry.value.windows(2).any(|pair| pair == b" =") => {
            Some(Separator::Equals)
        }
        Separator::Space if entry.value.is_empty() => None,
        separator => Some(separator),
    }
}

fn is_remark(line: &[u8]) -> bool {
    line.trim_ascii().is_empty() || is_comment(line)
}

/// The length of the first line of `text`, with the further lines of its value.
/// Each quote that is not closed halves `limit`, so that the work stays linear.
fn line_length(text: &[u8], dialect: &Dialect, limit: &mut usize) -> usize {
    let mut lines = text.split_inclusive(|byte| *byte == b'\n');
    let mut last = lines.next().unwrap_or_default();
    let mut length = last.len();
    if is_remark(last) {
        return length;
    }
    let quoted_end = match (dialect.continuation, dialect.quoting) {
        (Continuation::OpenQuote, Quoting::Shell) => assignment(last).and_then(|_| {
            let end = shell_length(&text[..text.len().min(length + *limit)], b"\n");
            *limit >>= usize::from(end.is_none());
            end
        }),
        (Continuation::OpenQuote, _) => last.iter().position(|it| *it == b'=').and_then(|at| {
            let start = at + 1 + blanks(&last[at + 1..]);
            let value = &text[start..text.len().min(start + QUOTED_MAX)];
            Some(start + quoted_length(value).filter(|_| value.starts_with(b"\""))?)
        }),
        _ => None,
    };
    let mut end = length;
    for next in lines {
        let backslashes = line_end::without(last).iter().rev().take_while(|it| **it == b'\\');
        let (is_skipped, goes_on) = match dialect.continuation {
            Continuation::Backslash => (is_comment(next), backslashes.count() % 2 == 1),
            Continuation::Indentation => (is_remark(next), blanks(next) > 0),
            _ => (false, quoted_end.is_some_and(|quoted| quoted > end)),
        };
        end += next.len();
        match (is_skipped, goes_on) {
            (true, _) => {}
            (false, true) => (length, last) = (end, next),
            (false, false) => break,
        }
    }
    length
}

pub(super) struct Document<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) dialect: &'a Dialect,
    pub(super) style: Separator,
    pub(super) lines: Vec<Line<'a>>,
    pub(super) nesting: Nesting,
    pub(super) has_semicolons: bool,
}

impl<'a> Document<'a> {
    pub(super) fn parse(bytes: &'a [u8], dialect: &'a Dialect) -> Self {
        Document::with_style(bytes, dialect, dialect.separator)
    }

    /// Without a `style`, the lines decide.
    pub(super) fn with_style(
        bytes: &'a [u8],
        dialect: &'a Dialect,
        style: Option<Separator>,
    ) -> Self {
        let style = style.unwrap_or_else(|| style_of(bytes));
        let mut lines: Vec<Line<'a>> = Vec::new();
        let mut start = 0;
        let mut number = 1;
        let mut limit = QUOTED_MAX;
        while start < bytes.len() {
            let range = start..start + line_length(&bytes[start..], dialect, &mut limit);
            let text = line_end::without(&bytes[range.clone()]);
            let mut section = lines.last().and_then(|line| line.section);
            let is_continued = dialect.continuation == Continuation::Unknown
                && lines.last().is_some_and(|line| !line.is_remark() && line.text.ends_with(b"\\"));
            let role = if is_continued {
                Role::Other
            } else if is_remark(text) {
                Role::Remark
            } else if let Some(name) = header(text, dialect, style) {
                section = Some(name);
                Role::Header
            } else {
                Entry::parse(text, dialect, style).map_or(Role::Other, Role::Setting)
            };
            start = range.end;
            lines.push(Line { number, range, text, section, role });
            number += text.split(|byte| *byte == b'\n').count();
        }
        let file = Document {
            bytes,
            dialect,
            style,
            lines,
            nesting: Nesting::Flat,
            has_semicolons: false,
        };
        Document {
            nesting: file.find_nesting(),
            has_semicolons: file.ends_with_semicolons(),
            ..file
        }
    }

    /// The lines after `line`.
    pub(super) fn after(&self, line: &Line<'_>) -> &[Line<'a>] {
        &self.lines[self.lines.partition_point(|it| it.number <= line.number)..]
    }

    pub(super) fn has_sections(&self) -> bool {
        self.lines.last().is_some_and(|line| line.section.is_some())
    }

    /// The end of a comment line and of the indented comment lines that continue it.
    pub(super) fn end_of_comment(&self, line: &Line<'_>) -> usize {
        let following = self.after(line).iter();
        let continued = following
            .take_while(|next| is_comment(next.text) && blanks(next.text) > blanks(line.text));
        continued.last().map_or(line.range.end, |last| last.range.end)
    }

    /// The separator for a new setting. Every program that accepts `=` accepts it without spaces.
    pub(super) fn gap(&self) -> &'static [u8] {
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
    pub(super) fn usual_quote(&self) -> Option<u8> {
        let values = || settings(&self.lines).map(|(_, entry)| entry.value);
        let count = |quote| {
            let values = values().filter(|value| !value.is_empty() && !is_plain(value));
            values.filter(|value| unquote(value).map(|(quote, _)| quote) == quote).count()
        };
        [Some(b'"'), Some(b'\''), None].into_iter().max_by_key(|quote| count(*quote)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_of_a_list_do_not_choose_the_separator() {
        assert!(style_of(b"a: 1\nsteps:\n - one\n - two\n - three\n") == Separator::Colon);
    }
}
