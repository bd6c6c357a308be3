//! Splits a text into tokens, and a string into its parts.

use quorate_base::diag::{Diagnostic, Span};

/// A longer symbol comes before its start.
const SYMBOLS: [&str; 25] = [
    "<|>", "=>", "->", "?:", "==", "!=", "<=", ">=", "(", ")", "[", "]", "{", "}", ",", ";", ":",
    ".", "=", "<", ">", "+", "-", "*", "/",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    Word,
    /// A `$` with its path.
    Variable,
    Number,
    String,
    /// A string that lasts until the end of the file.
    Unclosed,
    Symbol,
    LineEnd,
    FileEnd,
}

#[derive(Clone, Copy)]
pub(super) struct Token<'t> {
    pub(super) sort: Sort,
    pub(super) text: &'t str,
    pub(super) span: Span,
}

/// The rest of a text, and the place at which it starts.
struct Cursor<'t> {
    rest: &'t str,
    place: Span,
}

impl<'t> Cursor<'t> {
    fn take(&mut self, bytes: usize) -> (&'t str, Span) {
        let (text, rest) = self.rest.split_at(bytes);
        let span = Span { end: self.place.start + bytes, ..self.place };
        self.rest = rest;
        self.place.start = span.end;
        for letter in text.chars() {
            self.place.line += usize::from(letter == '\n');
            self.place.column = if letter == '\n' { 1 } else { self.place.column + 1 };
        }
        (text, span)
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

fn is_in_path(letter: char) -> bool {
    is_in_word(letter) || letter == '.'
}

fn length(text: &str, goes_on: fn(char) -> bool) -> usize {
    text.find(|letter| !goes_on(letter)).unwrap_or(text.len())
}

fn string(text: &str) -> (Sort, usize) {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => return (Sort::String, at + 1),
            b'\\' => drop(bytes.next()),
            _ => {}
        }
    }
    (Sort::Unclosed, text.len())
}

/// The last token is [`Sort::FileEnd`]. Empty lines give no token.
pub(super) fn of(text: &str, file: Span) -> Vec<Token<'_>> {
    let rest = text.trim_start_matches('\u{feff}');
    let mut cursor =
        Cursor { rest, place: Span { start: file.start + text.len() - rest.len(), ..file } };
    let mut all: Vec<Token<'_>> = Vec::new();
    loop {
        cursor.take(length(cursor.rest, |letter| matches!(letter, ' ' | '\t')));
        if cursor.rest.starts_with('#') {
            cursor.take(length(cursor.rest, |letter| letter != '\n' && letter != '\r'));
            continue;
        }
        let rest = cursor.rest;
        let (sort, bytes) = match rest.chars().next() {
            None => (Sort::FileEnd, 0),
            Some('\n' | '\r') => (Sort::LineEnd, 1),
            Some('"') => string(rest),
            Some('$') => (Sort::Variable, 1 + length(&rest[1..], is_in_path)),
            Some('0'..='9') => (Sort::Number, length(rest, is_in_path)),
            Some(first) if is_in_word(first) => (Sort::Word, length(rest, is_in_word)),
            Some(first) => {
                let symbol = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol));
                (Sort::Symbol, symbol.map_or(first.len_utf8(), |symbol| symbol.len()))
            }
        };
        let (text, span) = cursor.take(bytes);
        let text = if sort == Sort::LineEnd { "\n" } else { text };
        if sort != Sort::LineEnd || all.last().is_some_and(|last| last.sort != sort) {
            all.push(Token { sort, text, span });
        }
        if sort == Sort::FileEnd {
            return all;
        }
    }
}

pub(super) enum Part<'t> {
    Text(String),
    /// The path in `${path}`.
    Variable(&'t str, Span),
}

/// Texts and variables alternate, with a text at each end.
pub(super) fn parts(string: Token<'_>) -> Result<Vec<Part<'_>>, Box<Diagnostic>> {
    let mut cursor = Cursor { rest: &string.text[..string.text.len() - 1], place: string.span };
    cursor.take(1);
    let mut all = Vec::new();
    let mut text = String::new();
    loop {
        text += cursor.take(length(cursor.rest, |letter| !matches!(letter, '\\' | '$' | '\r'))).0;
        match cursor.rest.as_bytes() {
            [] => break,
            [b'\r', b'\n', ..] => drop(cursor.take(1)),
            [b'\\', letter, ..] if let Some(meant) = unescaped(*letter) => {
                text.push(meant);
                cursor.take(2);
            }
            [b'\\', ..] => {
                let help =
                    r#"write `\\` for a backslash; the others are \a \b \f \n \r \t \v \" \$"#;
                let found = Diagnostic::error(cursor.take(1).1, "unknown escape in a string");
                return Err(found.with_help(help).into());
            }
            [b'$', b'{', ..] => {
                let (path, after) =
                    cursor.rest[2..].split_at(length(&cursor.rest[2..], is_in_path));
                if path.is_empty() || !after.starts_with('}') {
                    let message = "`${` must be followed by the name of a variable and `}`";
                    let help = r"compute the value in a variable, or write `\${` for the text";
                    return Err(Diagnostic::error(cursor.take(2).1, message)
                        .with_help(help)
                        .into());
                }
                all.push(Part::Text(std::mem::take(&mut text)));
                all.push(Part::Variable(path, cursor.take(path.len() + 3).1));
            }
            _ => text += cursor.take(1).0,
        }
    }
    all.push(Part::Text(text));
    Ok(all)
}

/// The character that a backslash and this letter stand for.
pub(in crate::mcl) fn unescaped(letter: u8) -> Option<char> {
    let at = b"abfnrtv\\\"$".iter().position(|known| *known == letter)?;
    Some(b"\x07\x08\x0c\n\r\t\x0b\\\"$"[at].into())
}
