//! Reads code that is the input of a *client* such as `psql`, whose command the code does not show.
//!
//! The word `into=COMMAND` names the client. Without that word, code continues an earlier client's
//! session if it starts with the same `prompt`.

use regex::Regex;

use super::reader::PageReader;
use super::sessions;
use super::steps::{self, Prompt};
use super::words::Words;
use crate::document::console::{Client, InPage};
use crate::document::databases::{self, Database};
use crate::document::markup::Part;
use crate::document::{MaskedFailure, Place, Problem, Role};

impl PageReader<'_> {
    /// Returns the command of the client that `code` is meant for, or `None` for a shell. Code that
    /// continues a session inherits that session's node in `words`, and its user in `page`.
    pub(super) fn find_client(
        &self,
        words: &mut Words,
        code: &Part,
        prompt: Option<&Regex>,
        page: &mut InPage,
    ) -> Option<String> {
        if let Some(command) = words.take("into") {
            return Some(command);
        }
        let Prompt::Own(prompt) = Prompt::of(code, prompt, &|_| false) else { return None };
        let earlier = sessions::with_prompt(&self.blocks, prompt)?;
        let session = &earlier.console()?.page;

        if let Place::Nodes(nodes) = &earlier.place {
            words.values.entry("node".to_owned()).or_insert(Some(nodes.join(",")));
        }
        if page.user.is_none() {
            page.user.clone_from(&session.user);
            page.is_user_optional = session.is_user_optional;
        }
        session.client.as_ref().map(|client| client.command.clone())
    }

    /// Adds a block for the client `command`. With a prompt, its lines are typed one by one.
    /// Otherwise the client gets them as its standard input.
    pub(super) fn add_client_input(
        &mut self,
        words: Words,
        code: &Part,
        command: &str,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        if command.trim().is_empty() {
            return Err(words.problem("`into` needs a command"));
        }
        if words.has("session") {
            return self.add_to_session(words, code, command, page);
        }
        let Some(prompt) = &page.prompt else {
            return self.add_console(words, code, vec![steps::fed(code, command)], page);
        };

        let steps = steps::of(code, &Prompt::Client(command), Some(prompt))
            .map_err(|(line, why)| self.problem_at(line, why))?;
        if steps[0].role != Role::Dialogue {
            return Err(words.problem("with `into`, the first command must follow the `prompt`"));
        }
        words.check_dialogue()?;

        page.client = Some(Client::implied(command, None));
        self.add_console(words, code, steps, page)
    }

    /// Adds a block without prompts, whose lines are typed into a client that stays open.
    fn add_to_session(
        &mut self,
        mut words: Words,
        code: &Part,
        command: &str,
        mut page: InPage,
    ) -> Result<(), Vec<Problem>> {
        words.check_dialogue()?;
        let database = Database::of(command);
        page.prompt = page.prompt.or(database.map(|database| database.prompt.clone()));
        if page.prompt.is_none() {
            return Err(words.problem("a `session` of this client needs its `prompt='REGEX'`"));
        }
        if self.nodes_of(&words).len() > 1 {
            return Err(words.problem("`session` needs exactly one node"));
        }

        // The first step only starts the client.
        let steps = sessions::typed_into(command, code);
        let [_, .., last] = &steps[..] else {
            return Err(words.problem("the block has nothing to type"));
        };
        if database.is_some_and(|database| database.needs_semicolon)
            && !databases::ends_statement(&last.command)
        {
            let text = "the client does not run this statement, because it has no end".to_owned();
            page.masked_failures.push(MaskedFailure::new(last.line, text, "add a semicolon"));
        }

        page.client = Some(Client::implied(command, words.take("session")));
        self.add_console(words, code, steps, page)
    }
}
