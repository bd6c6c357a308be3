//! Finds the blocks that pass, but do not test what their author may believe.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use super::syntax::Command;
use super::{Action, Chapter, Console, Lifetime, Mode, Problem, Role, markup};

/// These are only warnings, because a chapter with such a command can be right.
pub(crate) fn of(chapter: &Chapter) -> Vec<Problem> {
    static NAMES: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(\$\{?)?([A-Za-z_][A-Za-z0-9_]*)").expect("a constant"));
    let mut found = curly_quotes(chapter);
    if chapter.header.dialect.shell == Lifetime::Page {
        found.extend(output_in_comment(chapter));
        return found;
    }

    // The block and the line of each plain variable. `None` after an `export`.
    let mut variables: BTreeMap<String, Option<(usize, usize)>> = BTreeMap::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let Action::Console(console) = &block.action else { continue };
        for step in &console.steps {
            let mut warn =
                |text: &str| found.push(Problem::new(chapter.source.at(step.line), text));
            let command = Command::of(&step.command);
            if command.login().is_some() && step.exit == Some(0) && console.mode == Mode::Run {
                warn(
                    "this shell ends at once, so the next commands run as root on the same node; \
                     give each of them to `sudo -u NAME`, or use `node=`",
                );
            }
            for name in command.assigned() {
                let own = (index, step.line);
                variables
                    .entry(name.to_owned())
                    .or_insert(Some(own))
                    .iter_mut()
                    .for_each(|it| *it = own);
            }
            let exports = step.command.contains("export ");
            for word in NAMES.captures_iter(&step.command) {
                let (name, is_read) = (&word[2], word.get(1).is_some());
                if exports && !is_read {
                    variables.insert(name.to_owned(), None);
                } else if let Some(&Some((_, line))) =
                    variables.get(name).filter(|it| it.is_some_and(|(block, _)| block < index))
                {
                    // Without a `$`, a loop or `read` sets the variable again.
                    variables.remove(name);
                    if is_read {
                        let at = chapter.source.at(line);
                        warn(&format!("`{name}` is empty in this block; `export` it at {at}"));
                    }
                }
            }
        }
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
