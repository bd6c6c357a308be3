//! Chooses the labels in the output of several nodes, if captured values name some of them.

use super::Runner;
use crate::document::node_values::{self, OTHERS};
use crate::document::{Console, Step};
use crate::record::Line;

/// The output of one node, or of several that have printed the same.
pub(super) struct LabelledOutput {
    pub(super) label: String,
    pub(super) lines: Vec<Line>,
}

impl LabelledOutput {
    pub(super) fn compared(&self) -> Vec<String> {
        self.lines.iter().map(Line::compared).collect()
    }
}

impl Runner<'_> {
    /// Replaces the names of the nodes with labels that are the same after any election: a captured
    /// value, or [`OTHERS`]. Outputs stay as they are if the text calls all its nodes by name.
    pub(super) fn relabel(
        &self,
        console: &Console,
        step: &Step,
        outputs: Vec<LabelledOutput>,
    ) -> Vec<LabelledOutput> {
        let named = &self.state.named_nodes;
        let written = step.expected.iter().filter(|line| console.labels.contains(line));
        let mut words = Vec::from_iter(written.map(|label| label.trim_suffix(':').to_owned()));
        let is_name = |word: &String| word != OTHERS && !node_values::is_value(word);
        if named.is_empty() || (!words.is_empty() && words.iter().all(is_name)) {
            return outputs;
        }

        if words.is_empty() {
            if outputs.array_windows().all(|[one, other]| one.compared() == other.compared()) {
                return outputs.into_iter().take(1).collect();
            }
            let own = console.captures.iter().filter(|capture| capture.is_node);
            words.extend(own.map(|capture| node_values::reference(&capture.name)));
            words.extend(named.latest().cloned());
        }
        words.push(OTHERS.to_owned());

        let mut relabelled = Vec::new();
        for LabelledOutput { label: node, lines } in outputs {
            let label = named.word_for(&node, &words).map_or(OTHERS, String::as_str).to_owned();
            relabelled.push(LabelledOutput { label, lines });
        }
        let position = |label: &String| words.iter().position(|word| word == label);
        relabelled.sort_by_cached_key(|output| (position(&output.label), output.compared()));

        // Where the text has wildcards, the other nodes need not print exactly the same.
        let below_others = step.expected.iter().skip_while(|line| **line != format!("{OTHERS}:"));
        let lines = below_others.skip(1).take_while(|line| !console.labels.contains(line));
        let pattern = console.pattern(&Vec::from_iter(lines.cloned()));
        let fits = |output: &LabelledOutput| {
            pattern
                .as_ref()
                .is_some_and(|pattern| pattern.matches(&output.compared(), console.match_mode))
        };
        relabelled.dedup_by(|one, other| {
            one.label == other.label
                && (one.compared() == other.compared() || (fits(one) && fits(other)))
        });
        relabelled
    }
}
