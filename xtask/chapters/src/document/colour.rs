//! Keeps the ANSI colour codes in the output of a terminal, or removes them.

/// A part of a line: either plain text, or the parameters of an ANSI colour sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece<'a> {
    Text(&'a str),
    Colours(&'a str),
}

/// Splits a line into parts. Drops escape sequences that do not change colours.
pub(crate) fn pieces(line: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut rest = line;
    while let Some(at) = rest.find('\u{1b}') {
        if at > 0 {
            pieces.push(Piece::Text(&rest[..at]));
        }
        rest = &rest[at + 1..];
        let Some(inner) = rest.strip_prefix('[') else {
            rest = after_sequence(rest).unwrap_or(rest);
            continue;
        };
        let end = inner.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(inner.len());
        let numbers = &inner[..end];
        let letter = inner[end..].chars().next();
        if letter == Some('m') && numbers.chars().all(|c| c.is_ascii_digit() || c == ';') {
            pieces.push(Piece::Colours(numbers));
        }
        rest = &inner[end + letter.map_or(0, char::len_utf8)..];
    }
    if !rest.is_empty() {
        pieces.push(Piece::Text(rest));
    }
    pieces
}

/// Skips the choice of a character set, such as `(B`, or a command such as a window's title.
/// `text` starts after the escape character.
fn after_sequence(text: &str) -> Option<&str> {
    if let Some(set) = text.strip_prefix(['(', ')']) {
        return set.get(1..);
    }
    let command = text.strip_prefix(']')?;
    let end = &command[command.find(['\u{7}', '\u{1b}'])?..];
    end.strip_prefix('\u{7}').or_else(|| end.strip_prefix("\u{1b}\\"))
}

/// Splits terminal output into lines. Keeps the text and the colour codes, and removes all other
/// escape sequences.
pub(crate) fn lines_with_colours_only(text: &str) -> Vec<String> {
    let line = |line: &str| -> String {
        let kept = pieces(line.trim_end_matches('\r')).into_iter().map(|piece| match piece {
            Piece::Text(text) => text.replace('\r', ""),
            Piece::Colours(numbers) => format!("\u{1b}[{numbers}m"),
        });
        kept.collect()
    };
    text.lines().map(line).collect()
}

/// The text of a line without its colours.
pub(crate) fn plain(line: &str) -> String {
    let text = pieces(line).into_iter().filter_map(|piece| match piece {
        Piece::Text(text) => Some(text),
        Piece::Colours(_) => None,
    });
    text.collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn colours_are_kept_and_cursor_movements_removed() {
        let text = "\u{1b}[?25l\u{1b}[1;31merror\u{1b}[0m: no\u{1b}[2K x\r\n\u{1b}]0;t\u{7}ok\r\n";
        let lines = lines_with_colours_only(text);
        assert_eq!(lines[0], "\u{1b}[1;31merror\u{1b}[0m: no x");
        assert_eq!(plain(&lines[0]), "error: no x");
        assert_eq!(lines[1..], ["ok"]);
        assert_eq!(plain("\u{1b}]8;;url\u{1b}\\hi\u{1b}(B\u{1b}[m"), "hi");
    }
}
