//! Reads one line of a file: a header, a setting or a remark.

use std::ops::Range;
use std::sync::Arc;

use super::dialect::{Comments, Continuation, Dialect, GENERAL, Keys, Sections, assignment};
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
#[derive(Clone, Copy, Debug)]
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

    pub(super) fn is_exported(&self) -> bool {
        self.indent.trim_ascii() == b"export"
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

/// An [`Entry`] without its text: the lengths of its parts, which follow one another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    indent: usize,
    key: usize,
    separator: Separator,
    gap: usize,
    value: usize,
}

impl From<Entry<'_>> for Layout {
    fn from(Entry { indent, key, separator, gap, value }: Entry<'_>) -> Layout {
        let [indent, key, gap, value] = [indent, key, gap, value].map(<[u8]>::len);
        Layout { indent, key, separator, gap, value }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// An empty line or a comment.
    Remark,
    Header,
    Setting(Layout),
    /// A command of a shell, or in the general dialect a line after a backslash.
    Other,
}

/// A line, with the further lines of its value if the dialect knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The first line has the number 1.
    pub(super) number: usize,
    /// The place in the file, with the line ending.
    pub(super) range: Range<usize>,
    /// The line without its ending.
    pub(super) text: Vec<u8>,
    section: Option<Arc<[u8]>>,
    pub(super) role: Role,
}

/// Reads the lines of one content.
pub(super) struct LineReader<'a> {
    bytes: &'a [u8],
    dialect: &'a Dialect,
    style: Separator,
    /// How far a shell's quote can reach. Each quote that is not closed halves this, so that the
    /// work stays linear.
    quoted_max: usize,
    /// Whether one of the lines so far has a quote that is not closed.
    pub(super) has_open_quote: bool,
}

impl Line {
    pub(super) fn section(&self) -> Option<&[u8]> {
        self.section.as_deref()
    }

    /// The parts of the line, if it is a setting.
    pub(super) fn entry(&self) -> Option<Entry<'_>> {
        let Role::Setting(layout) = self.role else { return None };
        let (indent, rest) = self.text.split_at(layout.indent);
        let (key, rest) = rest.split_at(layout.key);
        let (gap, rest) = rest.split_at(layout.gap);
        Some(Entry { indent, key, separator: layout.separator, gap, value: &rest[..layout.value] })
    }

    pub(super) fn is_in(&self, section: Option<&str>) -> bool {
        fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
            text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
        }
        match (self.section(), section) {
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

pub(super) type Found<'a> = (&'a Line, Entry<'a>);

pub(super) fn settings<'a>(
    lines: impl IntoIterator<Item = &'a Line>,
) -> impl Iterator<Item = Found<'a>> {
    lines.into_iter().filter_map(|line| Some((line, line.entry()?)))
}

/// The text of a setting without its comment.
pub(super) fn code((line, entry): Found<'_>) -> &[u8] {
    line.text[..entry.value_range().end].trim_ascii()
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

/// The separator of a line that is evidently a setting. The items of a list in YAML are none.
pub(super) fn separator_of(text: &[u8]) -> Option<Separator> {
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

impl<'a> LineReader<'a> {
    pub(super) fn new(bytes: &'a [u8], dialect: &'a Dialect, style: Separator) -> Self {
        LineReader { bytes, dialect, style, quoted_max: QUOTED_MAX, has_open_quote: false }
    }

    /// Reads the line after `previous`, or the first line. `None` at the end of the file.
    pub(super) fn line_after(&mut self, previous: Option<&Line>) -> Option<Line> {
        let LineReader { bytes, dialect, style, .. } = *self;
        let start = previous.map_or(0, |line| line.range.end);
        if start == bytes.len() {
            return None;
        }
        let range = start..start + self.line_length(&bytes[start..]);
        let text = line_end::without(&bytes[range.clone()]);
        let number =
            previous.map_or(1, |line| line.number + line.text.split(|byte| *byte == b'\n').count());

        let mut section = previous.and_then(|line| line.section.clone());
        let is_continued = dialect.continuation == Continuation::Unknown
            && previous.is_some_and(|line| !line.is_remark() && line.text.ends_with(b"\\"));
        let role = if is_continued {
            Role::Other
        } else if is_remark(text) {
            Role::Remark
        } else if let Some(name) = header(text, dialect, style) {
            section = Some(name.into());
            Role::Header
        } else {
            let entry = Entry::parse(text, dialect, style);
            entry.map_or(Role::Other, |entry| Role::Setting(entry.into()))
        };
        Some(Line { number, range, text: text.to_vec(), section, role })
    }

    /// The length of the first line of `text`, with the further lines of its value.
    fn line_length(&mut self, text: &[u8]) -> usize {
        let dialect = self.dialect;
        let mut lines = text.split_inclusive(|byte| *byte == b'\n');
        let mut last = lines.next().unwrap_or_default();
        let mut length = last.len();
        if is_remark(last) {
            return length;
        }
        let quoted_end = match (dialect.continuation, dialect.quoting) {
            (Continuation::OpenQuote, Quoting::Shell) => assignment(last).and_then(|_| {
                let end = shell_length(&text[..text.len().min(length + self.quoted_max)], b"\n");
                if end.is_none() {
                    self.quoted_max /= 2;
                    self.has_open_quote = true;
                }
                end
            }),
            (Continuation::OpenQuote, _) => last.iter().position(|it| *it == b'=').and_then(|at| {
                let start = at + 1 + blanks(&last[at + 1..]);
                let value = &text[start..text.len().min(start + QUOTED_MAX)];
                if !value.starts_with(b"\"") {
                    return None;
                }
                let quoted = quoted_length(value);
                self.has_open_quote |= quoted.is_none();
                Some(start + quoted?)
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
}
