//! Splits a script or a transcript into its commands.

use regex::Regex;

use crate::document::markup::{NamedPrompt, Part, after_dollar, is_blank_or_comment};
use crate::document::syntax::Command;
use crate::document::{Role, Step};

/// What stands before the commands of a block.
pub(crate) enum Prompt<'p> {
    /// Nothing: the block is a script.
    None,
    Dollar,
    /// The name of a machine. Without a user, the function must know that name.
    Named(&'p dyn Fn(&str) -> bool),
    /// What the author's regular expression matches.
    Own(&'p Regex),
    /// The prompt of the client that this command starts, although the block does not show it.
    Client(&'p str),
}

impl<'p> Prompt<'p> {
    /// The prompt of a block's first command. `own` is the word `prompt` of its directive.
    pub(crate) fn of(
        code: &Part,
        own: Option<&'p Regex>,
        is_node: &'p dyn Fn(&str) -> bool,
    ) -> Prompt<'p> {
        if code.is_transcript() {
            return Prompt::Dollar;
        }
        let mut lines = code.frame.body.iter().filter(|line| !line.trim().is_empty());
        if let Some(own) = own.filter(|own| lines.next().is_some_and(|it| own.is_match(it))) {
            return Prompt::Own(own);
        }
        let (named, first) =
            (Prompt::Named(is_node), code.frame.body.iter().find(|it| !is_blank_or_comment(it)));
        if first.is_some_and(|line| named.command(line).is_some()) { named } else { Prompt::None }
    }

    /// The command that starts in this line.
    fn command<'l>(&self, line: &'l str) -> Option<&'l str> {
        match self {
            Prompt::None => Some(line).filter(|line| !is_blank_or_comment(line)),
            Prompt::Dollar | Prompt::Client(_) => {
                after_dollar(line).filter(|rest| !rest.trim().is_empty())
            }
            Prompt::Named(is_node) => {
                let prompt =
                    NamedPrompt::of(line).filter(|it| it.user.is_some() || is_node(it.host));
                prompt.map(|prompt| prompt.command).or(Prompt::Dollar.command(line))
            }
            Prompt::Own(regex) => typed(regex, line),
        }
    }
}

/// The steps of a block. `dialogue` matches the prompt of a program. An error has the index of its
/// line.
pub(crate) fn of(
    code: &Part,
    prompt: &Prompt<'_>,
    dialogue: Option<&Regex>,
) -> Result<Vec<Step>, (usize, &'static str)> {
    let is_transcript = !matches!(prompt, Prompt::None);
    let mut steps: Vec<Step> = Vec::new();
    if let Prompt::Client(command) = prompt {
        steps.push(Step::new((*command).to_owned(), code.span.0));
    }
    let mut lines = (code.span.0 + 1..).zip(&code.frame.body);
    while let Some((index, line)) = lines.next() {
        let start = prompt.command(line);
        if start.is_some_and(|start| start.trim().is_empty()) {
            // A prompt that stands alone is no output.
            steps.last_mut().into_iter().for_each(|before| before.expected.push("$".to_owned()));
        } else if let Some(start) = start {
            let (mut step, mut command) = (Step::new(start.to_owned(), index), Command::of(start));
            while command.is_open() {
                let (index, line) = lines.next().ok_or((
                    index,
                    "the command is not complete; close its quote, bracket, loop or here-document",
                ))?;
                let bare = line.strip_prefix("> ").or((line == ">").then_some(""));
                let line = bare.filter(|_| is_transcript).unwrap_or(line);
                command.read(line);
                step.command.extend(["\n", line]);
                step.first = index + 1;
            }
            steps.last_mut().into_iter().for_each(|before| trim(before, true));
            steps.push(step);
        } else if let Some(before) = steps.last_mut().filter(|_| is_transcript) {
            // Python's second prompt looks like the wildcard, but it never follows an output.
            let is_gap = line.trim_end() == "..." && !before.expected.is_empty();
            let Some(typed) = dialogue.and_then(|prompt| typed(prompt, line)).filter(|_| !is_gap)
            else {
                before.expected.push(line.clone());
                continue;
            };
            // The exit code of a dialogue belongs to its last line.
            before.exit = None;
            if before.role == Role::Command {
                before.role = Role::Dialogue;
            }
            steps.push(Step { role: Role::Typed, ..Step::new(typed.to_owned(), index) });
        }
    }
    steps.iter_mut().for_each(|step| trim(step, false));
    let shows_output = steps.iter().any(|step| !step.expected.is_empty());
    steps.iter_mut().for_each(|step| step.is_checked = shows_output);
    if matches!(prompt, Prompt::Client(_)) {
        // A page need not show the client's greeting, or the remarks before the first prompt.
        trim(&mut steps[0], true);
        steps[0].is_checked = !steps[0].expected.is_empty();
    }
    let none = "the block has only comments; if `# ` is its prompt, mark it with \
                `run prompt='# '`, or else with `skip`";
    if steps.is_empty() { Err((code.span.0, none)) } else { Ok(steps) }
}

/// The step that gives the text of a block to a client, such as `psql`.
pub(super) fn fed(code: &Part, client: &str) -> Step {
    let text = code.frame.body.join("\n");
    let mut end = "END_OF_BLOCK".to_owned();
    while text.contains(&end) {
        end.push('_');
    }
    // Only braces give the text to the start of a pipeline or a list.
    let is_one = Command::of(client).calls().count() == 1;
    let client = if is_one { client.to_owned() } else { format!("{{ {client}; }}") };
    let step = Step::new(format!("{client} <<'{end}'\n{text}\n{end}"), code.span.0);
    Step { is_checked: false, ..step }
}

/// The text after a prompt. Editors remove the space after a prompt that stands alone.
fn typed<'l>(prompt: &Regex, line: &'l str) -> Option<&'l str> {
    let end = prompt.find(&format!("{line} "))?.end();
    Some(line.get(end..).unwrap_or_default())
}

/// Drops the lines around an output that need not be printed.
pub(crate) fn trim(step: &mut Step, is_before_command: bool) {
    let is_optional = |line: &mut String| {
        matches!(line.trim(), "" | "$") || (is_before_command && line.starts_with("# "))
    };
    while let Some(line) = step.expected.pop_if(is_optional) {
        step.remarks.push(line);
    }
    let empty = step.expected.iter().take_while(|line| line.trim().is_empty()).count();
    step.expected.drain(..empty);
    step.first += empty;
}
