//! Completes a block with commands after the whole page has been read, because a later `output` or
//! `expect` can still change what the block expects.

use super::patterns;
use crate::document::syntax::{Command, Login};
use crate::document::{
    Action, Block, Console, Pattern, Place, Problem, Role, Source, Step, digest, retired,
};

/// Completes the expected output and the digest, and reports the commands that cannot work.
pub(super) fn finish_block(source: &Source, block: &mut Block) -> Vec<Problem> {
    let mut problems = Vec::new();
    let Action::Console(console) = &mut block.action else { return problems };

    let has_one_node = block.place == Place::Survivor
        || matches!(&block.place, Place::Nodes(nodes) if nodes.len() == 1);
    if !has_one_node && console.page.prompt.is_some() {
        problems.push(Problem::new(block.at.clone(), "`prompt` needs exactly one node"));
    }

    // The real output is masked before it is compared, so the expected lines must be masked too.
    for line in console.steps.iter_mut().flat_map(|step| &mut step.expected) {
        *line = block.rules.masked(&retired::mark_varying(line, &console.page.vary));
    }
    if let Err(pattern) = patterns::apply(console, &block.rules) {
        let line = console.page.expectation.map_or(block.span.0, |(first, _)| first);
        let text = format!("`{pattern}` matches no further line of the output above; correct it");
        problems.push(Problem::new(source.at(line), text));
    }

    // The digest covers the placeholders of `vary`, so it is taken before they become wildcards.
    block.digest = complete_digest(&block.digest, console);

    let must_be_silent = console.page.is_exact && console.page.output.is_none();
    for step in &mut console.steps {
        step.is_checked |= must_be_silent;
        if !console.page.vary.is_empty() {
            retired::ignore_varying(&mut step.expected);
        }
        check_step(source, step, &mut problems);
    }
    problems
}

/// Adds the commands, their expected output and the way of comparing it to a block's digest.
fn complete_digest(initial_digest: &str, console: &Console) -> String {
    let how = ["exact", "subset", "unordered", "json"][console.match_mode as usize];
    let mut parts = vec![initial_digest.to_owned(), how.to_owned()];
    parts.extend(console.page.vary.iter().map(|regex| regex.as_str().to_owned()));
    for step in &console.steps {
        parts.push(format!("$ {}", step.command));
        parts.extend(step.expected.iter().map(|line| patterns::without_widths(line)));
    }
    digest(&parts)
}

/// Reports an invalid pattern, and a command that logs in as another user or on another node.
fn check_step(source: &Source, step: &Step, problems: &mut Vec<Problem>) {
    if let Err((line, why)) = Pattern::parse(&step.expected) {
        problems.push(Problem::new(source.at(step.line_of(line)), why));
    }

    let may_succeed = step.role == Role::Command && step.exit.is_none_or(|exit| exit == 0);
    if may_succeed && let Some(login) = Command::of(&step.command).login() {
        let word = if login == Login::User { "user" } else { "node" };
        let text = format!(
            "the next commands would not run in this new shell; put it into a block with \
             `skip`, and mark them with `run {word}=NAME`"
        );
        problems.push(Problem::new(source.at(step.line), text));
    }
}
