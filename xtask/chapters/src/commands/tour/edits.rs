//! Decides what a block saves in a file that the reader may have changed. Pure.
//!
//! A reader changes files in the editor, on the command line and in a shell of their own. So an
//! edit is any difference between the node's file and the text that the book alone would have left
//! there. A block keeps these differences. If it changes the same lines, the reader must choose.

use std::collections::BTreeMap;

use similar::TextMerge;

use super::protocol::Edit;

/// What is known about one file on one node. A missing file counts as empty.
#[derive(Default)]
pub(super) struct Versions {
    /// The text that the file would have without the reader.
    unedited: String,
    /// The last text that was applied with each block, by the block's position.
    applied: BTreeMap<usize, String>,
}

/// A block that saves a whole file.
#[derive(Clone, Copy)]
pub(super) struct FileBlock<'a> {
    pub(super) index: usize,
    /// The book's text.
    pub(super) text: &'a str,
}

impl Versions {
    /// Notes a change that the book has made, such as one of its `sed` commands.
    pub(super) fn follow(&mut self, before: &str, after: &str) {
        if let Some(text) = merge(before, &self.unedited, after) {
            self.unedited = text;
        }
    }

    pub(super) fn is_edited(&self, on_node: &str) -> bool {
        !on_node.is_empty() && on_node != self.unedited
    }

    /// The node's file. If the block has not run yet, its changes are added where they fit.
    pub(super) fn text_to_edit(&self, block: FileBlock<'_>, on_node: &str) -> String {
        if self.applied.contains_key(&block.index) && !on_node.is_empty() {
            return on_node.to_owned();
        }
        self.text_to_save(block, &Edit::default(), on_node).unwrap_or_else(|| on_node.to_owned())
    }

    /// `None` if a change on the node would be lost.
    pub(super) fn text_to_save(
        &self,
        block: FileBlock<'_>,
        edit: &Edit,
        on_node: &str,
    ) -> Option<String> {
        let wanted = edit.text.as_deref().unwrap_or(block.text);
        let applied = self.applied.get(&block.index);
        let is_untouched = on_node == block.text || (applied.is_none() && on_node == self.unedited);
        if edit.overwrites || on_node.is_empty() || is_untouched {
            return Some(wanted.to_owned());
        }

        let base = match edit.text {
            Some(_) => edit.base.as_ref().or(applied).unwrap_or(&self.unedited),
            None => &self.unedited,
        };
        merge(base, on_node, wanted)
    }

    pub(super) fn note_saved(&mut self, block: FileBlock<'_>, edited: Option<&str>) {
        let earlier = self.applied.insert(block.index, edited.unwrap_or(block.text).to_owned());
        // A further edit began with the node's file, which has the changes of later blocks too.
        if earlier.is_none() || edited.is_none() {
            block.text.clone_into(&mut self.unedited);
        }
    }
}

fn merge(base: &str, one: &str, other: &str) -> Option<String> {
    let merged = TextMerge::from_lines(base, one, other);
    (!merged.is_conflicted()).then(|| merged.to_string())
}

#[cfg(test)]
mod tests {

    use super::*;

    const FIRST: FileBlock<'_> = FileBlock { index: 0, text: "a\nb\nc\n" };
    const LATER: FileBlock<'_> = FileBlock { index: 1, text: "a\nb\nlater\n" };

    fn after_first_block() -> Versions {
        let mut versions = Versions::default();
        versions.note_saved(FIRST, None);
        versions
    }

    #[test]
    fn later_block_keeps_an_edit_or_needs_consent() {
        for (on_node, overwrites, wanted) in [
            ("", false, Some(LATER.text)),
            (FIRST.text, false, Some(LATER.text)),
            ("mine\nb\nc\n", false, Some("mine\nb\nlater\n")),
            ("a\nb\nmine\n", false, None),
            ("a\nb\nmine\n", true, Some(LATER.text)),
        ] {
            let edit = Edit { overwrites, ..Edit::default() };
            assert_eq!(after_first_block().text_to_save(LATER, &edit, on_node).as_deref(), wanted);
        }
    }

    #[test]
    fn command_of_the_book_is_no_edit() {
        let mut versions = after_first_block();
        versions.follow("mine\nb\nc\n", "mine\nb\nsed\n");
        let text = versions.text_to_save(LATER, &Edit::default(), "mine\nb\nsed\n");
        assert_eq!(text.unwrap(), "mine\nb\nlater\n");
    }

    #[test]
    fn editor_that_stayed_open_undoes_nothing() {
        let text = Some("mine\nb\nc\n".to_owned());
        let edit = Edit { text, base: Some(FIRST.text.to_owned()), overwrites: false };
        let saved = |on_node| after_first_block().text_to_save(FIRST, &edit, on_node);
        assert_eq!(saved("a\nb\nshell\n").unwrap(), "mine\nb\nshell\n");
        assert_eq!(saved("shell\nb\nc\n"), None);
    }

    #[test]
    fn second_edit_replaces_the_first() {
        let mut versions = after_first_block();
        versions.note_saved(FIRST, Some("one\n"));
        let edit = Edit { text: Some("two\n".to_owned()), ..Edit::default() };
        assert_eq!(versions.text_to_save(FIRST, &edit, "one\n").unwrap(), "two\n");
    }

    #[test]
    fn editor_gets_the_nodes_file_with_the_new_lines() {
        let versions = after_first_block();
        assert_eq!(versions.text_to_edit(FIRST, "mine\nb\nc\n"), "mine\nb\nc\n");
        assert_eq!(versions.text_to_edit(LATER, "mine\nb\nc\n"), "mine\nb\nlater\n");
        assert_eq!(versions.text_to_edit(LATER, "a\nb\nmine\n"), "a\nb\nmine\n");
    }
}
