//! Finds the blocks that pass, but do not test what their author may believe.

use std::sync::LazyLock;

use regex::Regex;

use super::{Chapter, Console, Problem, Role, markup, migration};
use lab::surroundings::Hint;

/// These are only warnings, because a chapter with such a command can be right.
pub(crate) fn of(chapter: &Chapter) -> Vec<Problem> {
    let mut found = curly_quotes(chapter);
    found.extend(output_in_comment(chapter));
    if let Some(first) = migration::comment_edits(&chapter.source, false).into_iter().next() {
        let text = format!("the comments have words of version 0.10; run `{} convert`", Hint::Book);
        found.push(Problem::new(first.at, text));
    }
    found
}

/// Names the commands in which a word processor has replaced the quotes.
fn curly_quotes(chapter: &Chapter) -> Vec<Problem> {
    static TEXT: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"'[^']*'|"[^"]*"|\s#.*"#).expect("a constant"));
    let mut found = Vec::new();
    for step in chapter.blocks.iter().filter_map(|it| it.console()).flat_map(|it| &it.steps) {
        // Further lines may be the text of a here-document.
        let first = step.command.lines().next().filter(|_| step.role == Role::Command);
        if TEXT.replace_all(first.unwrap_or_default(), "").contains(['“', '”', '‘', '„']) {
            let text = "a shell takes curly quotes for ordinary letters; write \" or '";
            found.push(Problem::new(chapter.source.at(step.line), text));
        }
    }
    found
}

/// Names the first comment like `# => 42` in a block whose output nothing compares.
fn output_in_comment(chapter: &Chapter) -> Option<Problem> {
    let mut blocks = chapter.blocks.iter().filter(|block| {
        let is_compared = |console: &Console| console.steps.iter().any(|step| step.is_checked);
        let has_comment = block.frame.body.iter().any(|line| markup::shows_output(line));
        has_comment && block.console().is_some_and(|console| !is_compared(console))
    });
    let first = blocks.next()?;
    let others = match blocks.count() {
        0 => String::new(),
        count => format!(", in {} blocks of this page", count + 1),
    };
    let text = format!(
        "the output after `# =>` is a comment, and is not compared{others}; record the real \
         output with `accept --hidden`"
    );
    Some(Problem::new(first.at.clone(), text))
}
