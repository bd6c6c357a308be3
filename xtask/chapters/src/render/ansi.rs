//! Renders coloured output as HTML text, which readers can select.

use super::escape;
use crate::document::colour::{Piece, pieces};

/// The CSS class for each supported ANSI colour or style code.
const CLASSES: [(u8, &str); 19] = [
    (1, "bold"),
    (2, "faint"),
    (3, "italic"),
    (4, "underlined"),
    (30, "black"),
    (31, "red"),
    (32, "green"),
    (33, "yellow"),
    (34, "blue"),
    (35, "magenta"),
    (36, "cyan"),
    (37, "white"),
    (90, "black"),
    (91, "red"),
    (92, "green"),
    (93, "yellow"),
    (94, "blue"),
    (95, "magenta"),
    (96, "cyan"),
];

/// Converts a line to HTML. Calls the function `words` to convert the text between the colour
/// codes.
pub(crate) fn html(line: &str, words: &dyn Fn(&str) -> String) -> String {
    let mut html = String::new();
    let mut classes: Vec<&str> = Vec::new();
    for piece in pieces(line) {
        match piece {
            Piece::Text(text) if classes.is_empty() => html.push_str(&words(text)),
            Piece::Text(text) => {
                let names: Vec<String> = classes.iter().map(|name| format!("sgr-{name}")).collect();
                let (names, text) = (escape(&names.join(" ")), words(text));
                html.push_str(&format!("<span class=\"{names}\">{text}</span>"));
            }
            Piece::Colours(numbers) => change(&mut classes, numbers),
        }
    }
    html
}

fn change(classes: &mut Vec<&str>, numbers: &str) {
    for number in numbers.split(';') {
        let number: u8 = number.parse().unwrap_or(0);
        match (number, CLASSES.iter().find(|(known, _)| *known == number)) {
            (0, _) => classes.clear(),
            (22, _) => classes.retain(|name| !["bold", "faint"].contains(name)),
            (39, _) => classes
                .retain(|name| !CLASSES.iter().any(|(known, other)| *known >= 30 && other == name)),
            (_, Some((_, name))) if !classes.contains(name) => classes.push(name),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_page_gets_text_with_classes() {
        let words = |text: &str| escape(text);
        let line = "a \u{1b}[1m\u{1b}[31m<b>\u{1b}[39m c\u{1b}[m d";
        let wanted = "a <span class=\"sgr-bold sgr-red\">&lt;b&gt;</span>\
                      <span class=\"sgr-bold\"> c</span> d";
        assert_eq!(html(line, &words), wanted);
        assert_eq!(html("plain", &words), "plain");
    }
}
