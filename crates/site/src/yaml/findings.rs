//! Collects the mistakes in a file, each with its position.

use super::tree::node::Key;
use super::tree::syntax_errors;
use quorate_base::diag::{Diagnostic, Span, suggest};
use quorate_template::matching::Finding;

/// The maximum number of messages to keep. With this limit, a file with many mistakes cannot fill
/// the memory.
pub(crate) const FOUND_MAX: usize = 2_000;

/// The approximate length limit of a message, in characters. Messages need a limit because they
/// quote names, which can have any length.
pub(crate) const MESSAGE_MAX: usize = 2_000;

/// The maximum number of messages that get a "did you mean" hint. Hints are expensive, because each
/// one compares a name with all known names.
const HINTS_MAX: usize = 50;

/// The diagnostics of one file.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) found: Vec<Diagnostic>,
    pub(crate) errors: usize,
    hints: usize,
    /// Whether a part of a template that can only fail is an error. An agent only warns, because
    /// the template may never reach that part, and stored graph files must stay valid.
    pub(crate) is_strict: bool,
    /// Whether the values come from a site, whose templates are already checked.
    pub(crate) is_expanded: bool,
}

impl Findings {
    pub(crate) fn strict() -> Self {
        Findings { is_strict: true, ..Findings::default() }
    }

    pub(crate) fn expanded() -> Self {
        Findings { is_expanded: true, ..Findings::default() }
    }

    /// Adds the findings about the template or expression at `span`.
    pub(crate) fn add_template(&mut self, lead: &str, span: Span, findings: Vec<Finding>) {
        for Finding { line, message, always_fails, .. } in findings {
            let line = if line > 1 { format!(" (template line {line})") } else { String::new() };
            let message = format!("{lead}: {message}{line}");
            self.add(match always_fails && self.is_strict {
                true => Diagnostic::error(span, message),
                false => Diagnostic::warning(span, message),
            });
        }
    }

    pub(crate) fn add(&mut self, mut diagnostic: Diagnostic) {
        self.errors += usize::from(diagnostic.is_error());
        if self.found.len() < FOUND_MAX {
            if let Some(named) = syntax_errors::named(&diagnostic.message) {
                diagnostic.message = syntax_errors::shown(&diagnostic.message);
                let there = format!("the text contains {named}");
                diagnostic.help =
                    Some(match diagnostic.help.as_deref().map(syntax_errors::shown) {
                        Some(help) if help.ends_with('?') => format!("{help} {}", capital(&there)),
                        Some(help) => format!("{help}; {there}"),
                        None => there,
                    });
            }
            shorten(&mut diagnostic.message);
            diagnostic.help.as_mut().map(shorten);
            self.found.push(diagnostic);
        }
    }

    /// Replaces the help of the error that was just added, for a caller that knows a better one.
    pub(crate) fn advise(&mut self, help: &str) {
        if self.found.len() < FOUND_MAX
            && let Some(last) = self.found.last_mut()
        {
            shorten(last.help.insert(help.to_owned()));
        }
    }

    /// The number of errors so far. Callers compare it before and after a step to find out whether
    /// the step reported an error.
    pub(crate) fn mark(&self) -> usize {
        self.errors
    }

    /// Adds `diagnostic`, and calls `hint` to compute its help text. Only the first [`HINTS_MAX`]
    /// calls of this method compute a hint.
    pub(crate) fn add_with_hint(
        &mut self,
        diagnostic: Diagnostic,
        hint: impl FnOnce() -> Option<String>,
    ) {
        self.hints += 1;
        let help = if self.hints <= HINTS_MAX { hint() } else { None };
        self.add(Diagnostic { help: help.or(diagnostic.help), ..diagnostic });
    }

    /// Adds an error about a key that is not in `known`. The message starts with the text `lead`.
    /// It ends with the text `place`, such as " in an edge".
    pub(crate) fn unknown_key<'a>(
        &mut self,
        lead: &str,
        key: &Key,
        place: &str,
        known: impl IntoIterator<Item = &'a str> + Clone,
    ) {
        let message = format!("{lead}unknown key `{}`{place}", key.text);
        let found = Diagnostic::error(key.span, message);
        self.add_with_hint(found, || suggest(&key.text, known, "known keys"));
    }
}

fn capital(sentence: &str) -> String {
    let mut letters = sentence.chars();
    letters.next().map_or_default(|first| first.to_uppercase().chain(letters).collect())
}

/// Removes the middle of a text that is too long. The end stays, because it often describes the
/// mistake.
fn shorten(text: &mut String) {
    const END: usize = MESSAGE_MAX / 4;
    let Some((start, _)) = text.char_indices().nth(MESSAGE_MAX - END) else { return };
    let Some((end, _)) = text.char_indices().nth_back(END - 1) else { return };
    if start < end {
        *text = format!("{}...{}", &text[..start], &text[end..]);
    }
}
