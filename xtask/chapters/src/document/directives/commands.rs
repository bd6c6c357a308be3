//! Reads code that runs: the directives `run` and `setup`, and shell blocks without a directive.
//!
//! The code is a script, or a *transcript* in which prompts set the commands apart from their
//! output. In a *dialogue*, some lines are typed at the prompt of a program that a command has
//! started. Code that addresses several nodes is divided into *shares*, with one block for each.

use regex::Regex;

use super::places::{self, Divider, Share};
use super::reader::PageReader;
use super::steps::{self, Prompt};
use super::words::Words;
use crate::document::console::{Client, Failure, InPage};
use crate::document::markup::{self, Part, Skipped, after_dollar};
use crate::document::{Problem, Role, Step};

/// The words that apply only to the last share of divided code.
const WORDS_OF_LAST_SHARE: [&str; 4] = ["exit", "capture", "answers", "id"];

impl PageReader<'_> {
    /// Adds one or more blocks that run `code`.
    pub(super) fn add_commands(
        &mut self,
        mut words: Words,
        code: &Part,
    ) -> Result<(), Vec<Problem>> {
        let code = &code.unindented();
        let user = take_user(&mut words)?;
        let custom_prompt = words.take_regex("prompt", "^")?;
        let vary = Vec::from_iter(words.take_regex("vary", "")?);
        let is_fenced = Part::fence(&self.source.lines, code.span.0).is_some();
        let code_start = Some(code.span.0 + usize::from(!is_fenced));
        let mut page = InPage { user, code_start, vary, ..InPage::default() };

        if let Some(client) = self.find_client(&mut words, code, custom_prompt.as_ref(), &mut page)
        {
            page.prompt = custom_prompt;
            return self.add_client_input(words, code, &client, page);
        }
        if words.has("session") {
            return Err(words.problem("`session` needs `into=COMMAND`"));
        }
        self.add_shell_commands(words, code, custom_prompt.as_ref(), page)
    }

    /// Adds code for a shell. `custom_prompt` is the word `prompt` of its directive.
    fn add_shell_commands(
        &mut self,
        mut words: Words,
        code: &Part,
        custom_prompt: Option<&Regex>,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        let is_node = |host: &str| self.header.node_called(host).is_some();
        let prompt = Prompt::of(code, custom_prompt, &is_node);
        // If the first command has the custom prompt, that is the shell's. Otherwise it belongs to
        // a program that one of the commands starts.
        if !matches!(prompt, Prompt::Own(_)) {
            page.prompt = custom_prompt.cloned();
        }

        let steps = steps::of(code, &prompt, page.prompt.as_ref())
            .map_err(|(line, why)| self.problem_at(line, why))?;
        if page.prompt.is_some() {
            if steps.iter().all(|step| step.role != Role::Typed) {
                return Err(words.problem("no line below a `$ ` command starts with this `prompt`"));
            }
            words.check_dialogue()?;
        }

        let divider = self.choose_divider(&mut words, code, &steps, &prompt);
        let is_undivided = divider == Divider::Nothing;
        let uses_root_shell = page.prompt.is_none() && page.user.is_none();
        page.is_split = divider == Divider::Sentences;
        page.has_prompts = !matches!(prompt, Prompt::None);
        page.is_plain_transcript =
            is_undivided && uses_root_shell && has_only_dollar_commands(code, &steps);
        if page.has_prompts {
            page.announced_failure = shown_failure(&words);
        }

        if is_undivided {
            let nodes = self.nodes_of(&words);
            let ignored = places::ignored_comment(code, &steps, &self.header, &nodes);
            page.masked_failures.extend(ignored);
        }
        if matches!(prompt, Prompt::Dollar) {
            self.note_root_commands(code, &steps);
        }

        let shares = places::divide(code, steps, &self.header, divider)
            .map_err(|(line, why)| self.problem_at(line, why))?;
        self.add_shares(&words, code, shares, page)
    }

    /// Decides what assigns the commands to nodes. `node=` overrides prompts and comments.
    fn choose_divider(
        &self,
        words: &mut Words,
        code: &Part,
        steps: &[Step],
        prompt: &Prompt<'_>,
    ) -> Divider {
        let has_node_comments = !places::comments(code, steps, &self.header, false).is_empty();
        if words.take("split").is_some() {
            Divider::Sentences
        } else if words.has("node") {
            Divider::Nothing
        } else if matches!(prompt, Prompt::Named(_)) {
            Divider::Prompts
        } else if has_node_comments && self.header.names.len() > 1 {
            Divider::Comments
        } else {
            Divider::Nothing
        }
    }

    /// Notes the commands after root's prompt `# `, which a `$ ` transcript takes for comments.
    fn note_root_commands(&mut self, code: &Part, steps: &[Step]) {
        for (line, text) in (code.span.0 + 1..).zip(&code.frame.body) {
            let covers_line =
                |step: &Step| (step.line..step.first + step.expected.len()).contains(&line);
            if let Some(command) = text.strip_prefix("# ")
                && markup::looks_like_command(command)
                && !steps.iter().any(covers_line)
            {
                self.skipped.push(Skipped {
                    at: self.source.at(line),
                    command: command.to_owned(),
                    why: "a line after `# ` is a comment",
                });
            }
        }
    }

    /// Adds a block for each share. Together, their spans cover `code`.
    fn add_shares(
        &mut self,
        words: &Words,
        code: &Part,
        mut shares: Vec<Share>,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        for share in shares.iter_mut().filter(|share| share.nodes.is_empty()) {
            share.nodes = self.nodes_of(words);
        }
        let is_divided = shares.len() > 1;
        let closing_line = code.span.1;
        let mut code = code.clone();
        let mut has_shown_output = false;

        let mut shares = shares.into_iter();
        while let Some(Share { mut steps, nodes, user }) = shares.next() {
            let later = shares.as_slice();
            let is_last = later.is_empty();

            let mut words = words_for_share(words, &nodes, later);
            if is_divided || nodes != self.nodes_of(&words) {
                words = words.with("node", Some(&nodes.join(",")));
            }
            if words.has("bg") {
                remove_final_ampersand(&mut steps);
            }

            let dialogue = steps.iter().rfind(|step| step.role == Role::Dialogue);
            let may_be_in_other_block = has_shown_output || !is_last;
            has_shown_output |= steps.iter().any(Step::expects_text);
            let share_page = InPage {
                client: dialogue.map(|step| Client::shown(&step.command)),
                announced_failure: page
                    .announced_failure
                    .map(|failure| Failure { may_be_in_other_block, ..failure }),
                code_start: if is_last { page.code_start } else { None },
                is_user_optional: page.user.is_none(),
                user: page.user.clone().or(user),
                // Only the first share gets them, so that each is reported once.
                masked_failures: std::mem::take(&mut page.masked_failures),
                ..page.clone()
            };

            let next_start = later.first().map(|next| next.steps[0].line);
            code.span.1 = next_start.map_or(closing_line, |start| start - 1);
            self.add_console(words, &code, steps, share_page)?;
            code.span.0 = next_start.unwrap_or(closing_line);
        }
        Ok(())
    }
}

/// Removes the word `user` and checks its value. Root is the default, and gives `None`.
fn take_user(words: &mut Words) -> Result<Option<String>, Vec<Problem>> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    match words.take("user") {
        Some(user) if user == "root" => Ok(None),
        Some(user) if user.is_empty() || !user.chars().all(is_allowed) => {
            Err(words.problem("`user` needs the name of a user"))
        }
        user => Ok(user),
    }
}

/// Whether the code has only commands after a bare `$ ` and their output, without comments.
fn has_only_dollar_commands(code: &Part, steps: &[Step]) -> bool {
    let body = &code.frame.body;
    let starts_with_dollar = body.first().is_some_and(|line| line.starts_with("$ "));
    let has_environment_prompt =
        |line: &String| line.starts_with('(') && after_dollar(line).is_some();
    let has_comment = |step: &Step| step.remarks.iter().any(|line| line.starts_with('#'));
    starts_with_dollar && !body.iter().any(has_environment_prompt) && !steps.iter().any(has_comment)
}

/// In a transcript, a single code in `exit` may belong to any of the commands.
fn shown_failure(words: &Words) -> Option<Failure> {
    match words.value("exit") {
        Some(exit) if !words.has("bg") && !exit.contains(',') => {
            Some(Failure { code: exit.parse().ok(), may_be_in_other_block: false })
        }
        _ => None,
    }
}

/// The words that apply to a share on `nodes`. `bg` belongs to the last share of each node.
fn words_for_share(words: &Words, nodes: &[String], later: &[Share]) -> Words {
    let mut words = words.clone();
    if !later.is_empty() {
        words.values.retain(|key, _| !WORDS_OF_LAST_SHARE.contains(&key.as_str()));
    }
    if later.iter().flat_map(|share| &share.nodes).any(|node| nodes.contains(node)) {
        words.values.remove("bg");
    }
    words
}

/// With its `&`, a background command would end at once, and nobody would notice its failure.
fn remove_final_ampersand(steps: &mut [Step]) {
    if let Some(last) = steps.last_mut()
        && let Some(command) = last.command.trim_end().strip_suffix(" &")
    {
        last.command = command.to_owned();
    }
}
