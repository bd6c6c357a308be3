//! Fills values into the text of a block: those that the header gives for the page's placeholders,
//! and those that `capture=` has taken from earlier output.

use super::{Runner, addresses, captured_values};
use crate::document::values;

impl Runner<'_> {
    /// Replaces each `${NAME}` in `text` with its captured value.
    pub(super) fn fill_in_captures(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, value) in &self.state.captured {
            text = text.replace(&format!("${{{name}}}"), value);
        }
        text
    }

    /// The placeholders in `text`, each with its value on this node.
    pub(super) fn placeholders_in(
        &self,
        text: &str,
        node: &str,
    ) -> anyhow::Result<Vec<(String, String)>> {
        let header = &self.chapter.header;
        let address = |node: &str| addresses::in_text(header, node);
        header.values.in_text(text, node, &address).map_err(anyhow::Error::msg)
    }

    /// Replaces the placeholders in `text`. Captured values stay as `${NAME}`.
    pub(super) fn fill_in_placeholders(&self, text: &str, node: &str) -> anyhow::Result<String> {
        let pairs = self.placeholders_in(text, node)?;
        for (placeholder, value) in &pairs {
            if let Some(name) = captured_values::missing(value, &self.state.captured) {
                anyhow::bail!(
                    "{placeholder} has no value yet; an earlier block must capture {name}"
                );
            }
        }
        Ok(values::replace(text, &pairs))
    }
}
