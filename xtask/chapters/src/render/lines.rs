//! Lays out the lines of an output, so that they can be read on screens of any width.
//!
//! This module does not change the recorded text. It only adds HTML tags that control where a line
//! may wrap.

/// The width of the terminals on which help texts are recorded.
const TERMINAL: usize = 80;
/// How many characters of a table row fit on a desktop screen.
const ROW: usize = 90;
/// The maximum indentation for the wrapped part of a line, in spaces.
///
/// Two or more spaces divide a line into cells: `--flag  Description` has two cells. When a line
/// wraps, the wrapped part is normally indented to where the last cell starts. If that indentation
/// would exceed this maximum, the wrapped part starts at the left margin instead.
const DEEPEST: usize = 60;
/// On a phone's screen, the wrapped part of a line may be indented by up to this many spaces. If
/// the indentation is deeper, the line gets the CSS class `far`. That class reduces the indentation
/// on narrow screens. Table rows never get this class.
const NEAR: usize = 18;

/// Renders the lines as HTML. Calls the function `inline` to convert each piece of a line to HTML.
/// It gets the piece, and its offset in the text of all lines, with a line break after each.
pub(crate) fn html(lines: &[String], help: bool, inline: &dyn Fn(&str, usize) -> String) -> String {
    let mut html = String::new();
    let mut rest = lines;
    let mut next = 0;
    while let Some(first) = rest.first() {
        let start = first.trim_end().rfind("  ").map_or(0, |at| at + 2);
        let wrapped = |pair: &&[String]| help && continues(first, start, &pair[0], &pair[1]);
        let more = rest.windows(2).take_while(wrapped).count();
        let (own, others) = rest.split_at(more + 1);
        rest = others;
        let line = own.join("\n");
        let offset = next;
        next += line.len() + 1;
        let cells = first.trim().split("  ").filter(|cell| !cell.is_empty()).count();
        let coloured = first.contains('\u{1b}');
        let sentence = first[start..].trim_end().contains(' ');
        // A row of a table is normally not wrapped: the reader scrolls sideways instead. A row is
        // wrapped only if it is long, has no colours, and has several words in its last cell.
        let table = cells > 2 && (coloured || first.chars().count() <= ROW || !sentence);
        if cells == 0 || table {
            html.push_str(&format!("{}\n", inline(&line, offset)));
            continue;
        }
        let column = first[..start].chars().count();
        if coloured || column == 0 && own.len() == 1 || column > DEEPEST {
            html.push_str(&format!("<span class=\"wraps\">{}</span>\n", inline(&line, offset)));
            continue;
        }
        let class = match (cells, column > NEAR) {
            (3.., _) => "wraps row",
            (_, true) => "wraps far",
            _ => "wraps",
        };
        let (before, text) = line.split_at(start);
        let before = match cells {
            1 => format!("<span class=\"indent\">{before}</span>"),
            _ => inline(before, offset),
        };
        html.push_str(&format!(
            "<span class=\"{class}\" style=\"--hang: {column}\">{before}<span \
             class=\"text\">{}</span></span>\n",
            inline(text, offset + start)
        ));
    }
    html
}

/// Whether a command prints a help text. Help texts are wrapped at the width of the terminal.
pub(super) fn is_help(command: &str) -> bool {
    command.split_whitespace().last().is_some_and(|word| ["-h", "--help"].contains(&word))
}

/// Guesses whether `next` continues `line` in a wrapped help text. Two conditions must hold. First,
/// `next` is indented like the paragraph. Second, the first word of `next` is too long to fit at
/// the end of `line`.
///
/// The parameter `first` is the first line of the paragraph, such as `--flag  Description`. The
/// parameter `start` is the offset at which the description begins in that line.
fn continues(first: &str, start: usize, line: &str, next: &str) -> bool {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let item = first.trim_start().starts_with("- ").then(|| indent(first) + 2);
    // In a list of example commands, all lines have the same indentation, so the indentation does
    // not show where a new example begins. Instead, assume that `next` begins a new example in two
    // cases:
    // - `next` starts with the same word as `first`. That word is normally the program name.
    // - `next` contains a double space, which separates a command from its description.
    let program = |line: &str| line.split_whitespace().next().map(str::to_owned);
    let entry = next.trim().contains("  ") || program(next) == program(first);
    let example = (!entry).then(|| indent(first));
    let place = [Some(start), item, example].contains(&Some(indent(next)));
    let word = next.split_whitespace().next().map(|word| word.chars().count());
    place && word.is_some_and(|word| line.chars().count() + 1 + word > TERMINAL)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn shown(text: &str, help: bool) -> Vec<String> {
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let html = html(&lines, help, &|text, _| text.to_owned());
        let tags = regex::Regex::new("<[^>]*>").expect("a valid pattern");
        assert_eq!(tags.replace_all(&html, ""), format!("{text}\n"), "the text stays as it is");
        html.split("</span>\n").map(str::to_owned).collect()
    }

    #[test]
    fn text_wraps_below_its_own_start() {
        let html = shown("role  voter of a cluster\n    deep", false);
        let text = "<span class=\"wraps\" style=\"--hang: 6\">role  <span class=\"text\">voter of";
        assert!(html[0].starts_with(text), "{html:?}");
        assert!(html[1].contains("--hang: 4\"><span class=\"indent\">    </span>"), "{html:?}");
        assert_eq!(shown("error: x", false)[0], "<span class=\"wraps\">error: x");
    }

    #[test]
    fn only_long_sentences_wrap_in_tables() {
        let row = "h1  voter  up";
        assert_eq!(shown(row, false), [format!("{row}\n")]);
        let long = format!("h1  failed  {}", "no such file ".repeat(8).trim_end());
        assert!(shown(&long, false)[0].starts_with("<span class=\"wraps row\" style=\"--hang: 12"));
        let link = format!("h1  failed  {}", "x".repeat(100));
        assert_eq!(shown(&link, false), [format!("{link}\n")]);
    }

    #[test]
    fn wrapped_lines_of_a_help_text_are_joined() {
        assert!(is_help("quorate run -h") && is_help("quorate --help") && !is_help("ls -h /"));
        let full = format!("  graph  {}", "word ".repeat(14));
        let full = full.trim_end();
        let text = format!("{full}\n         runs\n  help   Print\n{full}\n  next   Print");
        assert_eq!(shown(&text, true).len(), 5, "four texts and the end");
        assert_eq!(shown(&text, false).len(), 6, "other outputs keep their lines");
        let example = format!("  quorate check  {}", "word ".repeat(12).trim_end());
        let text = format!("{example}\n  continues\n{example}\n  quorate run");
        assert_eq!(shown(&text, true).len(), 4, "three examples and the end");
    }
}
