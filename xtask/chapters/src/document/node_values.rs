//! A captured value such as `${LEADER}` can name a node, which is then known only while the page
//! runs. Readers must see the same page in each run, so they get a name such as "the leader".

/// In an output, this label stands for each node that no captured value names.
pub(crate) const OTHERS: &str = "others";

/// The `LEADER` of `${LEADER}`. `None` for the name of a node.
pub(crate) fn name_in(word: &str) -> Option<&str> {
    word.strip_circumfix("${", "}")
}

/// Whether a word is a captured value, and not the name of a node.
pub(crate) fn is_value(word: &str) -> bool {
    name_in(word).is_some()
}

/// How a page writes the captured value with this name.
pub(crate) fn reference(name: &str) -> String {
    format!("${{{name}}}")
}

/// A node in a sentence: "the new leader" for `${NEW_LEADER}`.
pub(crate) fn in_sentence(word: &str) -> String {
    match name_in(word) {
        Some(name) => format!("the {}", name.to_lowercase().replace('_', " ")),
        None => word.to_owned(),
    }
}

/// A node in a figure: `new-leader` for `${NEW_LEADER}`.
pub(crate) fn in_figure(word: &str) -> String {
    name_in(word).unwrap_or(word).to_lowercase().replace('_', "-")
}
