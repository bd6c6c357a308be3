//! Colours for a terminal. Pipes, files and users with `NO_COLOR` get plain text.

use std::fmt::Display;
use std::io;

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};

/// What a piece of output means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// A success, or something that is added.
    Good,
    /// A change, a warning, or something that is not finished.
    Changed,
    /// A failure.
    Bad,
}

impl Tone {
    fn style(self) -> Style {
        match self {
            Tone::Good => AnsiColor::Green.on_default(),
            Tone::Changed => AnsiColor::Yellow.on_default(),
            Tone::Bad => AnsiColor::Red.on_default().bold(),
        }
    }
}

/// Colours the text for one stream. Remove the control characters of a text before you paint it.
#[derive(Clone, Copy, Debug)]
pub struct Palette {
    has_colour: bool,
}

impl Palette {
    pub const PLAIN: Palette = Palette { has_colour: false };

    pub fn stdout() -> Palette {
        Palette::of(AutoStream::choice(&io::stdout()))
    }

    pub fn stderr() -> Palette {
        Palette::of(AutoStream::choice(&io::stderr()))
    }

    fn of(choice: ColorChoice) -> Palette {
        // The result of a unit test must not depend on the terminal in which it runs.
        Palette { has_colour: choice != ColorChoice::Never && !cfg!(test) }
    }

    pub fn has_colour(self) -> bool {
        self.has_colour
    }

    pub fn paint(self, tone: Tone, text: impl Display) -> String {
        self.styled(tone.style(), text.to_string())
    }

    /// Colours a line of a diff or of a plan by the sign with which it starts.
    pub fn diff_line(self, line: &str) -> String {
        let style = match line.trim_start().as_bytes() {
            [b'+', ..] => Tone::Good.style(),
            [b'-', ..] => AnsiColor::Red.on_default(),
            [b'~', ..] => Tone::Changed.style(),
            [b'@', b'@', ..] => AnsiColor::Cyan.on_default(),
            _ => return line.to_owned(),
        };
        self.styled(style, line.to_owned())
    }

    /// Like [`Palette::diff_line`], for a diff that is not indented. There, a leading space marks
    /// an unchanged line, whatever follows it.
    pub fn unified_line(self, line: &str) -> String {
        if line.starts_with(' ') { line.to_owned() } else { self.diff_line(line) }
    }

    /// Each line ends in plain text, so that lines can be dropped or mixed with others.
    fn styled(self, style: Style, text: String) -> String {
        if !self.has_colour {
            return text;
        }
        let paint = |line: &str| match line {
            "" => String::new(),
            _ => format!("{style}{line}{style:#}"),
        };
        text.split('\n').map(paint).collect::<Vec<_>>().join("\n")
    }
}

/// The number of characters that a painted text shows.
pub fn width(text: &str) -> usize {
    let mut parts = text.split('\x1b');
    let first = parts.next();
    let rest = parts.map(|part| part.split_once('m').map_or(part, |(_, shown)| shown));
    first.into_iter().chain(rest).map(|part| part.chars().count()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMINAL: Palette = Palette { has_colour: true };

    #[test]
    fn only_changed_lines_of_a_diff_have_colour() {
        assert_eq!(TERMINAL.unified_line("+a\n"), "\x1b[32m+a\x1b[0m\n");
        assert_eq!(TERMINAL.unified_line("-a"), "\x1b[31m-a\x1b[0m");
        assert_eq!(TERMINAL.unified_line(" - item"), " - item");
        assert_eq!(Palette::PLAIN.unified_line("+a"), "+a");
    }

    #[test]
    fn colour_takes_no_room() {
        assert_eq!(width(&format!("mä {} m", TERMINAL.paint(Tone::Bad, "am"))), 7);
    }
}
