//! Reads the directive `file`. With `file=PATH`, it shows a file of the project. Otherwise the code
//! below it is an *inline* file, whose text exists only in the page and is saved on the nodes.

use super::editors::{self, Opened, Section};
use super::reader::PageReader;
use super::words::Words;
use crate::document::markup::Part;
use crate::document::{Action, Block, Problem};

impl PageReader<'_> {
    pub(super) fn add_project_file(
        &mut self,
        words: Words,
        code: &Part,
    ) -> Result<(), Vec<Problem>> {
        let Some(path) = words.value("file").filter(|path| !path.is_empty()) else {
            return Err(words.problem("`hide` and `lines` need `file=PATH`"));
        };

        let mut code = code.clone();
        // Without a fence to name the language, the file's extension does.
        if self.code_line.is_none() {
            let (_, extension) = path.rsplit_once('.').unwrap_or_default();
            extension.clone_into(&mut code.info);
        }
        self.add_block(words, &code)
    }

    /// Adds an inline file. If the code shows how an editor opens that file, only the text below
    /// that command is saved, and the other commands run.
    pub(super) fn add_inline_file(
        &mut self,
        words: &Words,
        code: &Part,
    ) -> Result<(), Vec<Problem>> {
        let file_name = words.value("to").unwrap_or_default().rsplit('/').next();
        let sections = editors::divide(code);
        let mut opened_files = sections.iter().filter_map(|section| section.file.as_ref());
        let Some(target) = opened_files.find(|file| file.path.rsplit('/').next() == file_name)
        else {
            return self.add_block(words.clone().with("file", None), code);
        };

        // The other words, such as `mode`, describe only the file that the directive names.
        let mut only_node = words.clone();
        only_node.values.retain(|key, _| key == "node");

        let mut start = code.span.0;
        for Section { part, file } in &sections {
            let new_block = self.blocks.len();
            match file {
                Some(file) if file.path == target.path => {
                    self.add_opened_file(words.clone(), file, part)?;
                }
                Some(file) => {
                    let words = only_node.clone().with("to", Some(&file.path));
                    self.add_opened_file(words, file, part)?;
                }
                None => self.add_commands(only_node.clone(), part)?,
            }

            self.blocks[new_block].span.0 = start;
            self.blocks[new_block].extent.0 = start;
            start = part.span.1 + 1;

            // No comment `expect` can follow these commands, since they end within the fence.
            if let Some(Block { action: Action::Console(console), .. }) = self.blocks.last_mut() {
                console.page.code_start = None;
                console.page.is_plain_transcript = false;
            }
        }
        Ok(())
    }

    /// Adds the text below an editor's command. By default, that command's prompt names the node.
    fn add_opened_file(
        &mut self,
        mut words: Words,
        file: &Opened,
        text: &Part,
    ) -> Result<(), Vec<Problem>> {
        if let Some(host) = &file.host
            && self.header.names.len() > 1
        {
            let node = self.header.node_called(host).unwrap_or(host);
            words.values.entry("node".to_owned()).or_insert(Some(node.clone()));
        }
        self.add_block(words.with("file", None), text)
    }
}
