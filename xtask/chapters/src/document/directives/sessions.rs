//! Joins the blocks that type into the same client.

use regex::Regex;

use crate::document::console::Client;
use crate::document::markup::{Part, is_blank_or_comment};
use crate::document::step::is_left_open;
use crate::document::{Action, Block, Console, Role, Step};

/// The last block with this prompt, if its client is still there.
pub(super) fn with_prompt<'b>(blocks: &'b [Block], prompt: &Regex) -> Option<&'b Block> {
    let has_prompt = |console: &Console| {
        let own = console.page.prompt.as_ref();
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
    let name = |client: &Client| client.session.clone().unwrap_or_default();
    let is_same = |other: &Console| {
        other.user() == console.user()
            && other
                .client()
                .is_some_and(|it| it.command == client.command && name(it) == name(client))
    };
    let at = earlier
        .iter()
        .rposition(|it| it.place == block.place && it.console().is_some_and(is_same))?;
    is_left_open(&earlier[at].console()?.steps).then_some(at)
}

fn client_of(block: &mut Block) -> Option<&mut Client> {
    let Action::Console(console) = &mut block.action else { return None };
    console.page.client.as_mut()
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

/// The steps that start a client, and type a block without prompts into it.
pub(super) fn typed_into(command: &str, code: &Part) -> Vec<Step> {
    let step = |role, text: &str, line| Step {
        role,
        exit: None,
        is_checked: false,
        ..Step::new(text.to_owned(), line)
    };
    let mut steps = vec![step(Role::Dialogue, command, code.span.0)];
    for (line, text) in (code.span.0 + 1..).zip(statements(code)) {
        steps.push(step(Role::Typed, text, line));
    }
    steps
}

/// The lines of a block, without the comments and the empty lines at its end.
pub(crate) fn statements(code: &Part) -> &[String] {
    let is_code =
        |line: &String| !is_blank_or_comment(line) && !line.trim_start().starts_with("--");
    let body = &code.frame.body;
    &body[..body.iter().rposition(is_code).map_or(0, |last| last + 1)]
}
