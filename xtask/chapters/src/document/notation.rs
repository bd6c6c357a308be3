//! The names of the directives, and the words that each of them accepts.

/// Each directive with its words. Those from `topology` on, and the word `host`, need quorate's
/// nodes.
pub(crate) const DIRECTIVES: [(&str, &str); 16] = [
    (
        "run",
        "node exit eventually timeout match stderr capture bg prompt answers user into lenient \
         session tty id hide host",
    ),
    ("output", "match"),
    ("expect", "match"),
    ("file", "file to node mode user append replace lines hide id"),
    ("picture", "node caption id"),
    ("provenance", ""),
    ("skip", "reason id"),
    (
        "setup",
        "node exit eventually timeout match stderr capture bg answers user lenient tty id host",
    ),
    ("event", "event"),
    ("stop", "stop signal exit timeout match node capture lenient id hide"),
    ("topology", "node caption id"),
    ("timeline", "node caption id"),
    ("recording", "from to of caption id"),
    ("commands", "node caption id"),
    ("schema", "schema node caption id"),
    ("graph", "graph node caption id"),
];

pub(crate) fn is_directive(text: &str) -> bool {
    let (name, _) = name_and_words(text.trim_start());
    DIRECTIVES.iter().any(|(mark, _)| *mark == name)
}

/// Divides the text of a directive after its name. `file=PATH` is both the name and a word.
pub(crate) fn name_and_words(text: &str) -> (&str, &str) {
    let (first, rest) = text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()));
    match first.split_once('=') {
        Some((name @ ("file" | "schema" | "graph"), _)) => (name, text),
        _ => (first, rest),
    }
}

/// The end of a line that only plain Markdown shows. [`crate::render::plain`] writes such lines.
pub(crate) const PLAIN_ONLY_SUFFIX: &str = " <!-- plain -->";
