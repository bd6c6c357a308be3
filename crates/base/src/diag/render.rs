//! Formats diagnostics for users: the message, its position, the marked source line and a hint.
//!
//! Control characters are replaced, so that a graph file cannot send escape sequences to the
//! terminal.

use unicode_width::UnicodeWidthChar;

use super::{Diagnostic, Severity, Sources, Span, secret};

/// The maximum width of a source line. A longer line is shortened to the part near the error.
const SHOWN_COLUMNS: usize = 100;

/// When a long source line is shortened, at most this many columns remain to the left of the error.
const LEAD_COLUMNS: usize = 30;

/// How many bytes to search for a line break on each side of an error. The limit is needed because
/// a whole file can be one line.
const NEAR_BYTES: usize = 4_000;

/// The maximum number of diagnostics in the output. Each diagnostic quotes a line of the file, so
/// the output could otherwise be very large.
const RENDERED_MAX: usize = 100;

const TAB: &str = "    ";

/// Formats diagnostics about `text`, with an empty line between them. A diagnostic with line number
/// 0 is shown without a position.
pub fn render(file_name: &str, text: &str, diagnostics: &[Diagnostic], colour: bool) -> String {
    render_all(&|span| (file_name, text, span), diagnostics, Style { colour, secret: false })
}

/// Formats diagnostics for a log, without colours and without values that may be secret.
pub fn render_for_log(file_name: &str, text: &str, diagnostics: &[Diagnostic]) -> String {
    render_all(&|span| (file_name, text, span), diagnostics, Style { colour: false, secret: true })
}

impl Sources {
    /// Like [`render`], for diagnostics about several files.
    pub fn render(&self, diagnostics: &[Diagnostic], colour: bool) -> String {
        render_all(&|span| self.locate(span), diagnostics, Style { colour, secret: false })
    }

    /// Like [`render_for_log`], for diagnostics about several files.
    pub fn render_for_log(&self, diagnostics: &[Diagnostic]) -> String {
        render_all(&|span| self.locate(span), diagnostics, Style { colour: false, secret: true })
    }
}

/// Finds the name and the text of the file that has a span, and the span within that file.
type Locate<'a, 'f> = &'a dyn Fn(Span) -> (&'f str, &'f str, Span);

#[derive(Clone, Copy)]
struct Style {
    colour: bool,
    /// Leave out values that may be secret.
    secret: bool,
}

fn render_all(locate: Locate<'_, '_>, diagnostics: &[Diagnostic], style: Style) -> String {
    let shown = &diagnostics[..diagnostics.len().min(RENDERED_MAX)];
    let mut blocks: Vec<String> =
        shown.iter().map(|diagnostic| render_one(locate, diagnostic, style)).collect();
    if diagnostics.len() > RENDERED_MAX {
        let rest = diagnostics.len() - RENDERED_MAX;
        blocks.push(format!("... and {rest} more problems\n"));
    }
    blocks.join("\n")
}

fn render_one(locate: Locate<'_, '_>, diagnostic: &Diagnostic, style: Style) -> String {
    let paint = Paint { colour: style.colour };
    let (word, tint) = match diagnostic.severity {
        Severity::Error => ("error", RED),
        Severity::Mistake | Severity::Warning => ("warning", YELLOW),
    };
    let mut out = format!(
        "{}: {}\n",
        paint.with(tint, word),
        without_control_characters(&diagnostic.message)
    );
    let gutter = diagnostic
        .related
        .iter()
        .map(|(span, _)| span.line)
        .chain([diagnostic.span.line])
        .max()
        .map_or(1, |line| line.to_string().len());
    let mut write = |arrow, span, mark, tint, label| {
        let (file_name, text, span) = locate(span);
        let place = Snippet { file_name, text, gutter, paint, secret: style.secret };
        place.write(&mut out, arrow, span, mark, tint, label);
    };
    if diagnostic.span.line > 0 {
        write("-->", diagnostic.span, "^", tint, "");
    }
    for (span, label) in &diagnostic.related {
        write(":::", *span, "-", BLUE, label);
    }
    if let Some(help) = &diagnostic.help {
        let label = paint.with(BLUE, "help:");
        let lead = if diagnostic.span.line > 0 { gutter + 1 } else { 1 };
        out.push_str(&format!("{:lead$}= {label} {}\n", "", without_control_characters(help)));
    }
    out
}

#[derive(Clone, Copy)]
struct Snippet<'a> {
    file_name: &'a str,
    text: &'a str,
    gutter: usize,
    paint: Paint,
    secret: bool,
}

impl Snippet<'_> {
    fn write(self, out: &mut String, arrow: &str, span: Span, mark: &str, tint: &str, label: &str) {
        let Snippet { file_name, gutter, paint, .. } = self;
        let (source, lead, width) = self.window(span);
        let bar = paint.with(BLUE, "|");
        let file_name = without_control_characters(file_name);
        let arrow = paint.with(BLUE, arrow);
        let number = paint.with(BLUE, &format!("{:>gutter$}", span.line));
        let marks = paint.with(
            tint,
            format!("{} {}", mark.repeat(width), without_control_characters(label)).trim_end(),
        );
        let pad = " ".repeat(gutter);
        out.push_str(&format!("{pad}{arrow} {file_name}:{}:{}\n", span.line, span.column));
        out.push_str(&format!("{pad} {bar}\n"));
        out.push_str(format!("{number} {bar} {source}").trim_end());
        out.push_str(&format!("\n{pad} {bar} {}{marks}\n", " ".repeat(lead)));
    }

    /// Returns three values: the visible part of the line, the underline's offset, and the
    /// underline's width. Both numbers are in columns.
    fn window(self, span: Span) -> (String, usize, usize) {
        let text = self.text;
        let start = char_boundary(text, span.start);
        let near = char_boundary(text, start.saturating_sub(NEAR_BYTES));
        let line_start = text[near..start].rfind('\n').map_or(near, |at| near + at + 1);
        let far = char_boundary(text, start.saturating_add(NEAR_BYTES));
        let line_end = text[start..far].find(['\n', '\r']).map_or(far, |at| start + at);
        let end = char_boundary(text, span.end).clamp(start, line_end);
        // Any line of mcl can be inside a string.
        let is_mcl = self.file_name.ends_with(".mcl");
        if self.secret
            && let Some(hidden) = is_mcl
                .then_some(line_start)
                .or_else(|| secret::secret_start(text, (line_start, line_end)))
        {
            // The rest of the line may be secret, so show `…` instead. If the error is in the
            // hidden part, underline the `…`.
            let (from, to) = (start.min(hidden), end.min(hidden));
            let lead = columns(&displayed(&text[line_start..from])) + usize::from(start >= hidden);
            let shown = displayed(&text[line_start..hidden]) + " …";
            return (shown, lead, columns(&displayed(&text[from..to])).max(1));
        }
        let before = displayed(&text[line_start..start]);
        let marked = displayed(&text[start..end]);
        let after = displayed(&text[end..line_end]);
        let (lead, width) = (columns(&before), columns(&marked).max(1));
        if lead + columns(&marked) + columns(&after) <= SHOWN_COLUMNS {
            return (before + &marked + &after, lead, width);
        }
        let mut shown = String::new();
        let mut lead = lead;
        if lead > LEAD_COLUMNS {
            shown.push_str("...");
            shown.push_str(&last_columns(&before, LEAD_COLUMNS - 3));
            lead = columns(&shown);
        } else {
            shown.push_str(&before);
        }
        let rest = first_columns(&(marked + &after), SHOWN_COLUMNS - lead - 3);
        let width = width.min(columns(&rest)).max(1);
        (shown + &rest + "...", lead, width)
    }
}

fn char_boundary(text: &str, at: usize) -> usize {
    text.floor_char_boundary(at.min(text.len()))
}

/// Formats a part of the source for display. Tabs become spaces, and control characters become `�`.
fn displayed(part: &str) -> String {
    without_control_characters(&part.replace('\t', TAB))
}

fn without_control_characters(text: &str) -> String {
    text.chars()
        .map(|c| if controls_terminal(c) { char::REPLACEMENT_CHARACTER } else { c })
        .collect()
}

fn controls_terminal(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn columns(shown: &str) -> usize {
    shown.chars().map(|c| c.width().unwrap_or(0)).sum()
}

fn first_columns(shown: &str, room: usize) -> String {
    let mut used = 0;
    shown
        .chars()
        .take_while(|c| {
            used += c.width().unwrap_or(0);
            used <= room
        })
        .collect()
}

fn last_columns(shown: &str, room: usize) -> String {
    let mut used = 0;
    let tail: Vec<char> = shown
        .chars()
        .rev()
        .take_while(|c| {
            used += c.width().unwrap_or(0);
            used <= room
        })
        .collect();
    tail.into_iter().rev().collect()
}

const RED: &str = "\u{1b}[1;31m";
const YELLOW: &str = "\u{1b}[1;33m";
const BLUE: &str = "\u{1b}[1;34m";
const PLAIN: &str = "\u{1b}[0m";

#[derive(Clone, Copy)]
struct Paint {
    colour: bool,
}

impl Paint {
    fn with(self, tint: &str, text: &str) -> String {
        if self.colour { format!("{tint}{text}{PLAIN}") } else { text.to_owned() }
    }
}
