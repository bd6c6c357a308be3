//! Indents the lines that continue a quoted text, a `[…]` or a `{…}` too far to the left.
//!
//! YAML forbids such lines, but Ansible reads them. Their indentation is not part of any value.

use saphyr_parser::Parser;

/// Each correction parses the text again. This limits the bytes of all rounds together.
const PARSED_BYTES_MAX: usize = 4 << 20;
/// How far one round moves a line. A line that needs more gets another round.
const STEP: &str = "        ";
/// Ends the search early if indenting does not help.
const ROUNDS_MAX: usize = 200;

/// The text with these lines indented, if that makes an invalid text valid.
pub(crate) fn indented(text: &str) -> Option<String> {
    let mut text = text.to_owned();
    let mut parsed_bytes = 0;
    for round in 0..ROUNDS_MAX {
        parsed_bytes += text.len();
        if parsed_bytes > PARSED_BYTES_MAX {
            break;
        }
        let Some(error) = Parser::new_from_str(&text).find_map(Result::err) else {
            return (round > 0).then_some(text);
        };

        let (at, _) = text.char_indices().nth(error.marker().index())?;
        let lines = match error.info() {
            "invalid indentation in quoted scalar" => at..at + quoted_length(&text[at..])?,
            "invalid indentation" | "invalid indentation in flow construct" => {
                text[..at].rfind('\n')?..at
            }
            _ => break,
        };
        let moved = text[lines.clone()].replace('\n', &format!("\n{STEP}"));
        text.replace_range(lines, &moved);
    }
    None
}

/// The number of bytes before the quote that closes the one at the start.
fn quoted_length(text: &str) -> Option<usize> {
    let quote = *text.as_bytes().first().filter(|sign| b"\"'".contains(sign))?;
    let mut at = 1;
    loop {
        match (quote, text.as_bytes().get(at..)?) {
            (b'"', [b'\\', ..]) | (b'\'', [b'\'', b'\'', ..]) => at += 2,
            (_, [sign, ..]) if *sign == quote => return Some(at),
            _ => at += 1,
        }
    }
}
