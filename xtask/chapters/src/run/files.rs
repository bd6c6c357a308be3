//! Saves the text of a block, or a file of the project, on nodes.

use anyhow::{Context as _, anyhow, ensure};
use regex::Regex;

use super::{Cluster, Runner};
use crate::document::block::WriteMode;
use crate::document::directives::includes;
use crate::document::{Block, Shown, sum};
use crate::record;

/// The container engine mounts these files, so nothing can take their place.
const MOUNTED: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];
/// Holds the new text of a file that is written in place.
const NEW_TEXT: &str = "/tmp/.quorate-book-file";

/// In a part of a file, such a line stands for the lines that the page leaves out.
const GAPS: [&str; 4] = ["...", "…", ". . .", "[...]"];

/// A file as it was before a block changed a part of it. The block would give another result if it
/// ran again on its own result.
#[derive(Clone)]
pub(super) struct EditedFile {
    /// The position of that block.
    pub(super) block: usize,
    node: String,
    path: String,
    /// `None` if there was no such file.
    lines: Option<Vec<String>>,
}

impl EditedFile {
    /// Undoes the edit.
    pub(super) fn restore(&self, cluster: &dyn Cluster) -> anyhow::Result<()> {
        let file = lab::quoted(&self.path);
        let mut command = format!("rm -f {file}");
        if let Some(lines) = &self.lines {
            let text = String::from_iter(lines.iter().flat_map(|line| [line, "\n"]));
            cluster.upload(&self.node, NEW_TEXT, text.as_bytes())?;
            command = format!("cat {NEW_TEXT} >{file} && rm {NEW_TEXT}");
        }
        let output = cluster.exec(&self.node, &command, lab::STEP_LIMIT)?;
        ensure!(output.exit == 0, "cannot restore {}: {}", self.path, output.lines.join(" "));
        Ok(())
    }
}

impl Runner<'_> {
    pub(super) fn file(&mut self, block: &Block, shown: &Shown) -> anyhow::Result<()> {
        let is_inline = shown.is_inline;
        let is_gap =
            |line: &&String| shown.saving != WriteMode::Whole && GAPS.contains(&line.trim());
        let lines = block.frame.body.iter().filter(|line| !is_gap(line));
        let bytes = match is_inline {
            true => lines.flat_map(|line| line.bytes().chain(*b"\n")).collect(),
            false => (self.options.read)(&shown.path)
                .map_err(|error| anyhow!("cannot read {}: {error}", shown.path))?,
        };
        // A record keeps its own copy, and `accept` updates the listing from it.
        if !self.chapter.is_recorded && !is_inline && block.shown_at.is_some() {
            let text = String::from_utf8_lossy(&bytes);
            includes::check_listing(&self.chapter.source, block, shown, &text)?;
        }

        let Some(to) = &shown.to else { return Ok(()) };
        let text = str::from_utf8(&bytes).ok().filter(|_| record::is_text(&bytes));
        for node in self.nodes(block) {
            let to = &self.fill_in_captures(&self.fill_in_placeholders(to, &node)?);
            if let Some(text) = text {
                let text = self.cluster.localise(&self.fill_in_placeholders(text, &node)?);
                let text = if is_inline { self.fill_in_captures(&text) } else { text };
                self.save(&node, to, shown, &text)?;
            } else {
                self.upload(&node, to, shown, &bytes)?;
            }
            // A change of the owner clears the set-user-ID bit, so the mode comes second.
            for (program, value) in [("chown", &shown.owner), ("chmod", &shown.mode)] {
                if let Some(value) = value {
                    self.ask(
                        &node,
                        &format!("{program} -- {} {}", lab::quoted(value), lab::quoted(to)),
                    )?;
                }
            }
        }
        Ok(())
    }

    fn save(&mut self, node: &str, to: &str, shown: &Shown, text: &str) -> anyhow::Result<()> {
        if shown.saving == WriteMode::Whole && !MOUNTED.contains(&to) {
            return self.upload(node, to, shown, text.as_bytes());
        }
        let file = lab::quoted(to);
        let old = match shown.saving {
            WriteMode::Whole => None,
            // This may create the file.
            WriteMode::Append => self.ask(node, &format!("cat {file}")).ok(),
            WriteMode::ReplaceMatch(_) | WriteMode::ReplaceSettings => {
                Some(self.ask(node, &format!("cat {file}"))?)
            }
        };
        if shown.saving != WriteMode::Whole {
            self.state.edited_files.push(EditedFile {
                block: self.index,
                node: node.to_owned(),
                path: to.to_owned(),
                lines: old.clone(),
            });
        }

        let old = old.unwrap_or_default();
        let (new, write) = match &shown.saving {
            WriteMode::Whole => (text.to_owned(), format!("cat {NEW_TEXT} >{file}")),
            WriteMode::Append => (
                text.to_owned(),
                format!(
                    "{{ [ ! -s {file} ] || [ -z \"$(tail -c 1 {file})\" ] || echo; \
                         cat {NEW_TEXT}; }} >>{file}"
                ),
            ),
            WriteMode::ReplaceMatch(regex) => {
                let new = replace_match(&old, &Regex::new(&self.cluster.localise(regex))?, text);
                let new =
                    new.with_context(|| format!("no line of {to} on {node} matches `{regex}`"));
                (new?, format!("cat {NEW_TEXT} >{file}"))
            }
            WriteMode::ReplaceSettings => {
                (replace_settings(old, text), format!("cat {NEW_TEXT} >{file}"))
            }
        };
        // Written in place, the file keeps its owner and its mode.
        self.cluster.upload(node, NEW_TEXT, new.as_bytes())?;
        self.ask(node, &format!("{write} && rm {NEW_TEXT}")).map(drop)
    }

    /// Copies a file to a node, and compares its checksum there.
    fn upload(&self, node: &str, to: &str, shown: &Shown, bytes: &[u8]) -> anyhow::Result<()> {
        self.cluster.upload(node, to, bytes)?;
        let lines = self
            .cluster
            .exec(node, &format!("sha256sum {}", lab::quoted(to)), lab::STEP_LIMIT)?
            .lines;
        let is_there = lines.first().is_some_and(|line| line.starts_with(&sum(bytes)));
        ensure!(is_there, "{to} in {node} differs from {}: {}", shown.path, lines.join(" "));
        Ok(())
    }

    /// Runs a command that must succeed, and returns its lines.
    fn ask(&self, node: &str, command: &str) -> anyhow::Result<Vec<String>> {
        let output = self.cluster.exec(node, command, lab::STEP_LIMIT)?;
        ensure!(output.exit == 0, "{}", output.lines.join(" "));
        Ok(output.lines)
    }
}

/// Puts `text` in place of the first line that matches, and drops the others that do.
fn replace_match(old: &[String], regex: &Regex, text: &str) -> Option<String> {
    let first = old.iter().position(|line| regex.is_match(line))?;
    let mut new = String::new();
    for (at, line) in old.iter().enumerate() {
        if at == first {
            new.push_str(text);
        } else if !regex.is_match(line) {
            new.extend([line, "\n"]);
        }
    }
    Some(new)
}

/// Puts each line of `text` in place of the line with the same first word, even one that is
/// commented out. Without such a line, adds it at the end. Below a line like `[main]`, only that
/// section counts.
fn replace_settings(lines: Vec<String>, text: &str) -> String {
    let key = |line: &str| line.trim().split([' ', '\t', '=', ':']).next().map(str::to_owned);
    let is_title = |line: &str| line.starts_with('[') && line.trim_end().ends_with(']');
    // Each line has a flag that says whether it comes from `text`.
    let mut lines = Vec::from_iter(lines.into_iter().map(|line| (line, false)));
    let mut title = None;
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        if is_title(line) {
            title = lines.iter().position(|(old, _)| old.trim_end() == line.trim_end());
            if title.is_none() {
                title = Some(lines.len());
                lines.push((line.to_owned(), true));
            }
            continue;
        }
        let start = title.map_or(0, |at| at + 1);
        let next_title = (start..lines.len()).find(|at| title.is_some() && is_title(&lines[*at].0));
        let end = next_title.unwrap_or(lines.len());
        let old = || (start..end).filter(|at| !lines[*at].1);
        let is_remark = |at: &usize| {
            lines[*at].0.trim_start().strip_prefix(['#', ';']).and_then(key) == key(line)
        };
        match old().find(|at| key(&lines[*at].0) == key(line)).or_else(|| old().find(is_remark)) {
            Some(at) => lines[at] = (line.to_owned(), true),
            None => lines.insert(end, (line.to_owned(), true)),
        }
    }
    lines.iter().flat_map(|(line, _)| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn block_replaces_only_its_lines() {
        let old = ["# port 1", "port 80", "#listen = 'a'", "listener x"].map(str::to_owned);
        let new = replace_settings(old.to_vec(), "listen = '*'\nport 81\nport 82\nuser: a\n");
        assert_eq!(new, "port 82\nport 81\nlisten = '*'\nlistener x\nuser: a\n");
        let new = |regex| replace_match(&old, &Regex::new(regex).unwrap(), "a\nb\n");
        assert_eq!(new("port").unwrap(), "a\nb\n#listen = 'a'\nlistener x\n");
        assert_eq!(new("none"), None);

        let old = ["[a]", "port = 1", "[b]", "  # port = 2", "[c]"].map(str::to_owned);
        let new = replace_settings(old.to_vec(), "[b]\nport = 3\nx = 4\n[d]\nport = 5\n");
        assert_eq!(new, "[a]\nport = 1\n[b]\nport = 3\nx = 4\n[c]\n[d]\nport = 5\n");
    }
}
