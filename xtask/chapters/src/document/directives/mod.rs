//! Turns the text of a page into a [`Chapter`]. This is the first step of every command.
//!
//! A page is ordinary Markdown with comments of the form `<!-- quorate: … -->`. The first one is
//! the *header*, which describes the nodes. Each later one is a *directive*, such as
//! `run node=db` or `skip "REASON"`: a name followed by *words*, which usually apply to the code
//! below it. A shell block without a directive runs with default settings.
//!
//! `chain` loads the page together with the pages that run before it. `scan` walks over their
//! lines and passes each directive to `dispatch`, which adds blocks to a `PageReader`. This
//! file then runs the steps that need to see all blocks.

mod chain;
mod clients;
mod commands;
pub(crate) mod comments;
mod dispatch;
pub(crate) mod editors;
mod files;
mod finish;
pub(crate) mod includes;
mod output;
pub(crate) mod patterns;
pub(crate) mod places;
mod reader;
mod scan;
pub(crate) mod sessions;
pub(crate) mod shared;
pub(crate) mod steps;
#[cfg(test)]
mod tests;
mod words;

use self::chain::Chain;
pub(crate) use self::chain::{keys_of, relative};
use self::reader::PageReader;
use super::source::Read;
use super::{Action, Block, Chapter, Header, Need, Problem, sequence};

/// Parses the page at `path`, and reports all its mistakes in the order of their lines.
///
/// `read_file` loads the shared settings, and the pages that run before this one. A page without a
/// header is valid, but runs nothing.
pub fn read(path: &str, text: &str, read_file: Read<'_>) -> Result<Chapter, Vec<Problem>> {
    read_as(path, path, text, read_file)
}

/// Like [`read`], but with the shared settings that a page at `settings_path` would have.
pub(crate) fn read_as(
    path: &str,
    settings_path: &str,
    text: &str,
    read_file: Read<'_>,
) -> Result<Chapter, Vec<Problem>> {
    let Chain { source, links, setup, rules, settings_files } =
        chain::load(path, settings_path, text, read_file)?;

    let mut reader = PageReader::new(&source, &rules, read_file, setup);
    for link in links {
        reader.scan_page(link)?;
    }
    let PageReader { mut header, mut blocks, skipped, mut problems, .. } = reader;

    // Several blocks may type into one running client, such as `psql`.
    sessions::join(&mut blocks);
    // A block with a mistake is missing from the list, so the order of the others proves nothing.
    if problems.is_empty() {
        problems = sequence::resolve(&header, &mut blocks);
    }

    for block in &mut blocks {
        block.at = source.at(block.first_line());
        problems.extend(finish::finish_block(&source, block));
    }
    // A key is derived from the digest, which is complete only after `finish_block`.
    assign_record_keys(&mut blocks, path);
    problems.extend(check_recordings(&blocks));

    add_needs_of_events(&mut header, &blocks);
    offer_installed_packages(&mut header, &blocks);

    if !problems.is_empty() {
        problems.sort_by(|left, right| left.at.cmp(&right.at));
        return Err(problems);
    }
    let name = path.to_owned();
    Ok(Chapter { name, header, source, blocks, skipped, rules, settings_files, is_recorded: false })
}

/// Gives a [`Block::key`] to each block of the page at `path` whose output can be recorded.
fn assign_record_keys(blocks: &mut [Block], path: &str) {
    let mut earlier_digests = Vec::new();
    for block in blocks {
        let needs_key = block.action.has_output() && (!block.hide || block.id.is_some());
        if !needs_key || *block.at.file != *path {
            continue;
        }

        // Equal blocks are told apart by a number. No ID has an underscore, so a generated key
        // cannot collide with an ID.
        let number = earlier_digests.iter().filter(|digest| **digest == block.digest).count();
        let generated_key = format!("_{}{number}", &block.digest[..8]);
        block.key = Some(block.id.clone().unwrap_or(generated_key));
        earlier_digests.push(block.digest.clone());
    }
}

/// A `recording` animates the earlier blocks between its `from` and `to`. Reports each one that
/// selects no such blocks.
fn check_recordings(blocks: &[Block]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for block in blocks {
        if let Action::Recording(clip) = &block.action
            && let Err(problem) = clip.blocks(blocks, block)
        {
            problems.push(problem);
        }
    }
    problems
}

/// Adds the features that the machine must have to cause the page's events.
fn add_needs_of_events(header: &mut Header, blocks: &[Block]) {
    for block in blocks {
        if let Action::Event { event, .. } = &block.action
            && let Some(need) = Need::of_event(event.kind)
            && !header.needs.contains(&need)
        {
            header.needs.push(need);
        }
    }
}

/// Notes which of the header's packages the reader installs in a visible block. These are not
/// preinstalled, but only offered in the nodes' package repository.
fn offer_installed_packages(header: &mut Header, blocks: &[Block]) {
    let Some(machines) = &mut header.machines else { return };

    // A hidden `apt install` only says that the test needs the package, on any node.
    let visible_blocks = blocks.iter().filter(|block| !block.hide);
    let installed = visible_blocks.flat_map(Block::installed_packages);
    machines.offered = installed.filter(|name| machines.packages.contains(name)).collect();
}
