//! Joins the blocks that type into the same client.

use regex::Regex;

use crate::document::block::Client;
use crate::document::{Action, Block, Console, Role, Step};

/// After one of these lines, no block can continue the session.
const LAST_LINES: [&str; 8] = ["exit", "quit", "logout", "\\q", ":q", ":quit", ".quit", ".exit"];

/// Whether the client is still at its prompt after these steps.
pub(crate) fn is_left_open(steps: &[Step]) -> bool {
    let Some(last) = steps.iter().rfind(|step| step.role != Role::Output) else { return false };
    let line = last.command.trim().trim_end_matches([';', '(', ')']).to_lowercase();
    last.role == Role::Typed && !LAST_LINES.contains(&line.as_str())
}

/// The last block with this prompt, if its client is still there.
pub(super) fn with_prompt<'b>(blocks: &'b [Block], prompt: &Regex) -> Option<&'b Block> {
    let has_prompt = |console: &Console| {
        let own = console.page.as_ref().and_then(|page| page.prompt.as_ref());
        own.is_some_and(|own| own.as_str() == prompt.as_str())
    };
    let block = blocks.iter().rfind(|block| block.console().is_some_and(has_prompt))?;
    is_left_open(&block.console()?.steps).then_some(block)
}

/// Lets each block without its client's command continue the last session of that client, on the
/// same node and as the same user.
pub(super) fn join(blocks: &mut [Block]) {
    for index in 0..blocks.len() {
        let earlier = continued(&blocks[..index], &blocks[index]);
        let mut since = index;
        if let Some(client) = earlier.and_then(|at| client_of(&mut blocks[at])) {
            client.stays_open = true;
            since = client.since;
        }
        if let Some(client) = client_of(&mut blocks[index]) {
            client.since = since;
        }
    }
}

fn continued(earlier: &[Block], block: &Block) -> Option<usize> {
    let console = block.console()?;
    // A block that shows the client's greeting starts it anew.
    let client = console.client().filter(|it| it.is_implied && !console.steps[0].expects_text())?;
    let is_same = |other: &Console| {
        other.user() == console.user()
            && other.client().is_some_and(|it| it.command == client.command)
    };
    let at = earlier
        .iter()
        .rposition(|it| it.place == block.place && it.console().is_some_and(is_same))?;
    is_left_open(&earlier[at].console()?.steps).then_some(at)
}

fn client_of(block: &mut Block) -> Option<&mut Client> {
    let Action::Console(console) = &mut block.action else { return None };
    console.page.as_mut()?.client.as_mut()
}

/// Where a run must start so that the blocks from `first` on have their whole sessions.
pub(crate) fn start_for(blocks: &[Block], mut first: usize) -> usize {
    for (index, block) in blocks.iter().enumerate().rev() {
        if index >= first
            && let Some(client) = block.console().and_then(Console::client)
        {
            first = first.min(client.since);
        }
    }
    first
}
