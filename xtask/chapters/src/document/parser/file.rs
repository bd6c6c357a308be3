//! Parses the words of the directive `file`.

use regex::Regex;

use super::BlockParser;
use crate::document::block::WriteMode;
use crate::document::{Place, Shown, source};

impl BlockParser<'_> {
    pub(super) fn take_file(&mut self, place: &Place) -> Shown {
        let written_path = self.words.remove("file").flatten();
        let is_inline = written_path.is_none();
        if written_path.as_ref().is_some_and(|path| path.starts_with('/')) {
            self.report("`file` must be relative to the page");
        }
        let path = match written_path {
            Some(path) => source::beside(&self.at.file, &path),
            None => self.source.at(self.span.0).to_string(),
        };
        let lines = self.take_line_range();

        // Without `to`, the words `mode` and `user` are left over, and reported as meaningless.
        let to = self.take_text("to");
        let mut mode = None;
        let mut owner = None;
        if let Some(destination) = &to {
            if !destination.starts_with('/') {
                self.report("`to` must be an absolute path in the node");
            }
            if *place == Place::Nowhere {
                self.report("`to` needs `node=`");
            }
            mode = self.take_file_mode();
            owner = self.take_text("user");
        }

        Shown { path, is_inline, to, lines, mode, owner, saving: self.take_saving() }
    }

    /// Reads `lines=FIRST..LAST`.
    fn take_line_range(&mut self) -> Option<(usize, usize)> {
        let text = self.take_text("lines")?;
        if let Some((first, last)) = text.split_once("..")
            && let (Ok(first), Ok(last)) = (first.parse(), last.parse())
            && (1..=last).contains(&first)
        {
            return Some((first, last));
        }
        self.report("`lines` must be FIRST..LAST, counted from 1");
        None
    }

    fn take_file_mode(&mut self) -> Option<String> {
        let mode = self.take_text("mode")?;
        let is_octal = mode.chars().all(|digit| digit.is_digit(8));
        if !is_octal || !(3..=4).contains(&mode.len()) {
            self.report("`mode` must be three or four octal digits, like 755");
        }
        Some(mode)
    }

    /// Reads the words `append` and `replace`.
    fn take_saving(&mut self) -> WriteMode {
        match (self.take_flag("append"), self.words.remove("replace")) {
            (false, None) => WriteMode::Whole,
            (true, None) => WriteMode::Append,
            (false, Some(None)) => WriteMode::ReplaceSettings,
            (false, Some(Some(regex))) => {
                if let Err(error) = Regex::new(&regex) {
                    self.report(&format!("`replace`: {error}"));
                }
                WriteMode::ReplaceMatch(regex)
            }
            (true, Some(_)) => {
                self.report("a block cannot have both `append` and `replace`");
                WriteMode::Whole
            }
        }
    }
}
