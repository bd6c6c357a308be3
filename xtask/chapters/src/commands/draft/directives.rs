//! Chooses the directive of each block. Where the page does not state it, asks a question instead.
//! The block then gets a `skip` with that question, so that only what is settled runs.
//!
//! | The page has | The draft writes |
//! |---|---|
//! | a prompt, a comment or an instruction that names a machine | `node`, unless the block has it |
//! | "Create", "Add to" or "Change" with one path | `file`, with `append` or `replace` |
//! | `apt install`, or a well-known program | `packages` in the header |
//! | commands in a block that is no shell block | `run` |
//! | "It prints" before a block | `output` |
//! | a shell block with configuration, an editor, a download or a synopsis | `skip` |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use super::clients::Session;
use super::files::{self, Destination};
use super::header;
use super::machines::{Machines, Place};
use super::programs::{self, Kind};
use super::prose::{self, has_word, regex};
use super::scan::{Code, Page};
use super::site::Site;
use crate::document::databases::{Database, ends_statement};
use crate::document::directives::{comments, editors, sessions};
use crate::document::markup::{self, FOR_CLIENTS, NamedPrompt};
use crate::document::step;
use crate::document::syntax::{self, Command};
use crate::document::values::placeholders;
use crate::document::{Role, Step, attributes};

const SKIP: &str = "skip \"REASON\"";
const POSTGRES: &str = "user=postgres into='psql -v ON_ERROR_STOP=1'";
const MYSQL: &str = "into=mysql";

/// What a draft says about a block.
#[derive(Clone, Debug, Default)]
pub(super) struct Proposal {
    /// While a question holds the block, this is only a guess. The header still follows it.
    pub(super) directive: Option<String>,
    pub(super) question: Option<OpenQuestion>,
}

/// Something that only the author knows.
#[derive(Clone, Debug)]
pub(super) struct OpenQuestion {
    pub(super) text: String,
    /// The directives, or keys of the header, that would answer it.
    pub(super) choices: Vec<String>,
    /// Whether the block must not run before the question is answered.
    holds_block: bool,
}

impl Proposal {
    fn of(directive: String) -> Proposal {
        Proposal { directive: Some(directive), question: None }
    }

    fn skip(reason: &str) -> Proposal {
        Proposal::of(format!("skip \"{reason}\""))
    }

    fn ask(text: &str, choices: Vec<String>) -> Proposal {
        Proposal::default().asking(text, choices)
    }

    /// Adds a question, unless one holds the block already.
    fn asking(mut self, text: &str, choices: Vec<String>) -> Proposal {
        if !self.is_held() {
            self.question =
                Some(OpenQuestion { text: text.to_owned(), choices, holds_block: true });
        }
        self
    }

    /// Like [`Self::asking`], for a question that is not about where or how a step runs.
    fn suggesting(mut self, text: &str, choices: Vec<String>) -> Proposal {
        let text = text.to_owned();
        self.question.get_or_insert(OpenQuestion { text, choices, holds_block: false });
        self
    }

    pub(super) fn is_held(&self) -> bool {
        self.question.as_ref().is_some_and(|question| question.holds_block)
    }

    /// The directive for the page. The reason of a held block keeps the guess, for the author to
    /// copy.
    pub(super) fn written(&self) -> Option<String> {
        let Some(question) = self.question.as_ref().filter(|question| question.holds_block) else {
            return self.directive.clone();
        };
        let guess = self
            .directive
            .as_ref()
            .filter(|directive| *directive != "run" && !directive.starts_with("skip"));
        let reason = match guess {
            Some(guess) => format!("{} ({guess})", question.text),
            None => question.text.clone(),
        };
        Some(format!("skip {}", comments::quoted(&reason)))
    }

    /// Keeps a block from running, although a check would run it without a directive.
    fn stopping(mut self, code: &Code, reason: &str) -> Proposal {
        if self.directive.is_none() && code.runs_without_directive() {
            self.directive = Proposal::skip(reason).directive;
        }
        self
    }

    /// Takes the place of a proposal that a check rejects for the reason `why`. `was_held` says
    /// that even a `skip` is rejected.
    pub(super) fn after_rejection(code: &Code, why: &str, was_held: bool) -> Proposal {
        let choices = vec!["run node=NAME".to_owned(), SKIP.to_owned()];
        if code.runs_without_directive() || !was_held {
            Proposal::ask(why, choices).stopping(code, why)
        } else {
            Proposal::default().suggesting(why, choices)
        }
    }

    /// Whether a check runs the commands of the block.
    pub(super) fn runs(&self, code: &Code) -> bool {
        self.directive
            .as_ref()
            .map_or(code.part.is_shell(), |directive| directive.starts_with("run"))
    }
}

/// Whether a page has anything that a reader would run.
pub(super) fn has_commands(page: &Page<'_>, directives: &[Proposal]) -> bool {
    let mut blocks = page.codes.iter().zip(directives);
    blocks.any(|(code, directive)| {
        code.commands.is_some()
            || code.has_directive
            || directive.directive.as_ref().is_some_and(|directive| directive.starts_with("run"))
    })
}

/// The commands that run with these directives, including those that start a client.
pub(super) fn commands(page: &Page<'_>, directives: &[Proposal]) -> Vec<String> {
    let mut commands = Vec::new();
    for (code, proposal) in
        page.codes.iter().zip(directives).filter(|(code, directive)| directive.runs(code))
    {
        commands.extend(code.steps().iter().map(|step| step.command.clone()));
        commands.extend(proposal.directive.as_deref().and_then(client_in));
    }
    commands
}

pub(super) fn client_in(directive: &str) -> Option<String> {
    attributes::split(directive)?
        .iter()
        .find_map(|word| word.strip_prefix("into="))
        .map(str::to_owned)
}

/// The proposal for each block.
pub(super) fn of(page: &Page<'_>, machines: &Machines, site: &Site) -> Vec<Proposal> {
    let mut author = Author {
        page,
        machines,
        site,
        place: None,
        section: None,
        is_at_home: true,
        servers: 0,
        has_new_server: false,
        clients: BTreeMap::new(),
        unset: BTreeSet::new(),
    };

    let mut proposals: Vec<Proposal> = Vec::new();
    let mut lacks_output = false;
    for (index, code) in page.codes.iter().enumerate() {
        author.follow_text(code);
        let proposal = if author.note_client_for(code, page.codes.get(index + 1)) {
            Proposal::skip("the next block starts this client")
        } else if lacks_output && is_output(code) {
            let output = Proposal::of("output".to_owned());
            if proposals.last().is_some_and(Proposal::is_held) {
                output.asking("does the block before this one run?", vec!["output".to_owned()])
            } else {
                output
            }
        } else {
            author.propose(code, page.codes[..index].last(), lacks_output)
        };

        let proposal = author.with_placeholders(code, proposal);
        let proposal =
            if code.has_directive { proposal } else { author.with_variables(code, proposal) };

        // No later block can continue the session of a client that does not start.
        if let Some(session) = code.session.as_ref().filter(|_| proposal.is_held()) {
            author.clients.retain(|prompt, command| *prompt != session.prompt || command.is_some());
        }

        lacks_output = !code.has_directive
            && proposal.runs(code)
            && !code.has_expectation
            && code.all_steps().first().is_some_and(|step| !step.is_checked);
        proposals.push(if code.has_directive { Proposal::default() } else { proposal });
    }
    share_sessions(page, &mut proposals);
    proposals
}

/// Whether the page presents a block as the output of the one before it.
fn is_output(code: &Code) -> bool {
    let part = &code.part;
    let is_labelled = part.stated_language() == "output" || part.option("output-only").is_some();
    let is_data = part.is_bare() || part.is_shell() || part.stated_language() == "json";
    let is_announced = prose::announces_output(&code.prose);
    code.heading.is_none()
        && code.commands.is_none()
        && code.session.is_none()
        && ((is_labelled && code.prose.trim().is_empty())
            || ((is_labelled || is_data) && is_announced))
}

/// Goes through the blocks in their order.
struct Author<'m> {
    page: &'m Page<'m>,
    machines: &'m Machines,
    site: &'m Site,
    /// The command for each prompt. `None` if a block has started that client, and left it open.
    clients: BTreeMap<String, Option<String>>,
    /// The variables that only a block sets which does not run.
    unset: BTreeSet<String>,
    /// The nodes of the last instruction. They hold until the text turns to another machine.
    place: Option<Vec<String>>,
    /// The nodes that the last heading names.
    section: Option<Vec<String>>,
    /// Whether no command has changed the directory.
    is_at_home: bool,
    servers: usize,
    /// Whether the last block has started a server.
    has_new_server: bool,
}

impl Author<'_> {
    /// Notes where the text before a block, or its first comment, sends the reader.
    fn follow_text(&mut self, code: &Code) {
        if let Some(heading) = &code.heading {
            self.section = self.machines.place_of_section(heading);
            self.place.clone_from(&self.section);
        }
        match self.machines.place_in(&code.prose) {
            Place::Stated(nodes) => self.place = Some(nodes),
            // An instruction for several machines is about one step.
            Place::Mentioned(_)
                if self.place.as_ref().is_some_and(|nodes| nodes.len() > 1)
                    && !code.prose.trim().is_empty() =>
            {
                self.place.clone_from(&self.section);
            }
            Place::Mentioned(nodes) => {
                let is_other =
                    |node: &String| self.place.as_ref().is_some_and(|own| !own.contains(node));
                if nodes.iter().any(is_other) && self.place != self.section {
                    self.place = None;
                }
            }
            Place::Unclear => self.place = None,
        }

        let first = code.part.frame.body.iter().find(|line| !line.trim().is_empty());
        let comment = first.and_then(|line| line.strip_prefix('#').or(line.strip_prefix("--")));
        if let Some(nodes) = comment.and_then(|comment| self.machines.place_in_comment(comment)) {
            self.place = Some(nodes);
        }
    }

    /// `may_be_output` says that the block before this one shows no output.
    fn propose(&mut self, code: &Code, previous: Option<&Code>, may_be_output: bool) -> Proposal {
        if let Some(destination) = files::below_editor(code) {
            let others = code.steps().into_iter().filter(|step| !programs::opens_editor(step));
            let proposal = match reason_to_skip(&Vec::from_iter(others.cloned())) {
                Some(reason) if code.has_prompts => Proposal::skip(reason),
                _ => self.file(&destination, false),
            };
            return proposal.stopping(code, "it is interactive");
        }
        if let Some(session) = code.session.as_ref().filter(|session| session.is_implied) {
            return self.dialogue(code, session).stopping(code, "it is a dialogue");
        }

        let first = Command::of(&markup::first_command(&code.part.frame.body));
        if code.commands.is_none()
            && first.calls().any(|words| editors::edited_file(words).is_some())
        {
            return Proposal::skip("it is interactive");
        }

        match &code.commands {
            Some(Ok(steps)) => self.commands(code, steps),
            Some(Err(why)) => {
                let reason = why.split(';').next().unwrap_or(why);
                Proposal::ask(why, vec![SKIP.to_owned()]).stopping(code, reason)
            }
            None if code.part.is_bare_sql() => self.query(code),
            None if FOR_CLIENTS.contains(&code.part.stated_language().as_str()) => self.query(code),
            None if code.part.is_container() => Proposal::default(),
            None => {
                let destination = files::of(self.page, code, previous, self.is_at_home);
                self.file(&destination, may_be_output)
                    .stopping(code, "it has lines that are no commands")
            }
        }
    }

    /// Adds the node to a directive. On a page with several nodes, the text must have named it.
    fn placed(&self, directive: &str, words: &[String]) -> Proposal {
        let names = &self.machines.names;
        let with_node = |node: Option<String>| {
            let node = node.map(|node| format!("node={node}"));
            let all = [directive.to_owned()].into_iter().chain(node).chain(words.iter().cloned());
            Vec::from_iter(all).join(" ")
        };
        match &self.place {
            _ if names.len() == 1 => Proposal::of(with_node(None)),
            Some(nodes) if nodes == names => Proposal::of(with_node(Some("all".to_owned()))),
            Some(nodes) => Proposal::of(with_node(Some(nodes.join(",")))),
            None => {
                let choice = with_node(Some(format!("{}|all", names.join("|"))));
                Proposal::of(with_node(None))
                    .asking("which node is this block for?", vec![choice, SKIP.to_owned()])
            }
        }
    }

    fn file(&self, destination: &Destination, may_be_output: bool) -> Proposal {
        match destination.directive() {
            Some(directive) if destination.has_host => return Proposal::of(directive),
            Some(directive) => return self.placed(&directive, &[]),
            None => {}
        }

        let names = &self.machines.names;
        let node = match &self.place {
            _ if names.len() == 1 => String::new(),
            Some(nodes) => format!(" node={}", nodes.join(",")),
            None => format!(" node={}", names.join("|")),
        };
        let saved = |path: &str| format!("file to={path}{node} [append|replace]");
        let mut choices = Vec::from_iter(destination.paths.iter().map(|path| saved(path)));
        if choices.is_empty() {
            choices.extend([saved("/PATH"), "run".to_owned()]);
        }
        choices.extend(may_be_output.then(|| "output".to_owned()));
        choices.push(SKIP.to_owned());
        Proposal::ask("what should a check do with this block?", choices)
    }

    /// For a block of SQL or for Redis.
    fn query(&self, code: &Code) -> Proposal {
        let text = self.page.lines.join(" ").to_lowercase();
        let is_postgres = text.contains("postgres") || text.contains("psql");
        let is_mysql = text.contains("mysql") || text.contains("mariadb");
        let client = match code.part.stated_language().as_str() {
            _ if has_client_prompt(code) || code.part.is_bare() => None,
            "redis" => Some("into='redis-cli -e'"),
            "psql" | "pgsql" => Some(POSTGRES),
            "mysql" => Some(MYSQL),
            _ if is_postgres == is_mysql => None,
            _ => Some(if is_postgres { POSTGRES } else { MYSQL }),
        };
        let Some(client) = client else {
            let choices = [POSTGRES, MYSQL, "into=COMMAND"].map(|client| format!("run {client}"));
            return Proposal::ask("which client gets this block?", choices.to_vec());
        };
        self.placed("run", &[client.to_owned()])
    }

    /// For a block that starts at the prompt of a client.
    fn dialogue(&mut self, code: &Code, session: &Session) -> Proposal {
        let prompt = format!("prompt='{}'", session.prompt);
        if !self.clients.contains_key(&session.prompt) {
            // A project with a language of its own names its fences after its program.
            let own = self.site.names.get(&code.part.language()).cloned();
            let Some(command) = session.command_in(code).or(own).or(session.usual_command()) else {
                let choices = vec![format!("run into=COMMAND {prompt}"), SKIP.to_owned()];
                return Proposal::ask("which command starts this client?", choices);
            };
            self.clients.insert(session.prompt.clone(), Some(command));
        }
        let client =
            self.clients[&session.prompt].as_ref().map(|command| format!("into='{command}'"));
        self.placed("run", &Vec::from_iter(client.into_iter().chain([prompt])))
    }

    fn commands(&mut self, code: &Code, steps: &[Step]) -> Proposal {
        if let Some(reason) = reason_to_skip(steps) {
            return Proposal::skip(reason);
        }
        self.is_at_home &= !steps.iter().any(|step| Command::of(&step.command).runs_any(&["cd"]));

        let mut words = Vec::from_iter(code.prompt.map(|prompt| format!("prompt='{prompt}'")));
        if let Some(session) = &code.session {
            words.push(format!("prompt='{}'", session.prompt));
            if step::is_left_open(steps) {
                self.clients.insert(session.prompt.clone(), None);
            } else {
                self.clients.remove(&session.prompt);
            }
        }
        let server = steps.last().filter(|_| code.session.is_none()).and_then(server_of);
        if let Some(name) = &server {
            self.servers += 1;
            words.push(format!("bg={name}-{}", self.servers));
        }

        let mut proposal = self.placed_commands(code, steps, &words);
        let directive = proposal.directive.clone().unwrap_or_default();
        if directive == "run" && code.part.is_shell() {
            proposal.directive = None;
        }

        if steps.iter().any(asks_for_password) {
            let choices = vec![format!("{directive} answers=FIRST,SECOND"), SKIP.to_owned()];
            proposal = proposal.asking("what does a reader type at its prompts?", choices);
        }

        let starts_job = steps.iter().any(|step| Command::of(&step.command).has_job());
        let follows_server =
            std::mem::replace(&mut self.has_new_server, server.is_some() || starts_job);
        if follows_server && !self.has_new_server {
            let choices = vec![format!("{directive} eventually")];
            proposal = proposal.asking("must this block wait for the server?", choices);
        }
        self.with_doubts(code, steps, proposal)
    }

    /// Prompts and comments in a block go before the text around it.
    fn placed_commands(&mut self, code: &Code, steps: &[Step], words: &[String]) -> Proposal {
        let unplaced = |first: &str| {
            let all = [first].into_iter().chain(words.iter().map(String::as_str));
            Proposal::of(Vec::from_iter(all).join(" "))
        };
        if self.machines.names.len() == 1 {
            return self.placed("run", words);
        }

        let is_place = |comment: &&str| self.machines.place_in_comment(comment).is_some();
        if let Some(last) = code.comments().into_iter().rfind(is_place) {
            self.place = self.machines.place_in_comment(last);
            return unplaced("run");
        }
        let prompts = steps.iter().filter_map(|step| NamedPrompt::of(code.line(step.line)?));
        let nodes = Vec::from_iter(prompts.map(|prompt| self.machines.called(prompt.host)));
        if nodes.is_empty() || nodes.iter().all(Option::is_none) {
            return self.placed("run", words);
        }
        self.place = None;
        unplaced("run")
    }

    /// Holds a block that would send a placeholder without a value to a node.
    fn with_placeholders(&self, code: &Code, mut proposal: Proposal) -> Proposal {
        let directive = proposal.directive.as_deref().unwrap_or_default();
        let mut texts = Vec::new();
        if directive.starts_with("file") || client_in(directive).is_some() {
            texts.push(code.part.frame.body.join("\n"));
        } else if proposal.runs(code) {
            texts.extend(code.all_steps().iter().map(|step| step.command.clone()));
        }

        let header = self.page.header.as_ref().unwrap_or(&self.page.defaults);
        for text in &texts {
            let has_value = |name: &&str| {
                header.values.has(name)
                    || (self.page.header.is_none() && header::value(name, self.machines).is_some())
            };
            if let Some(name) = placeholders(text).find(|name| !has_value(name)) {
                let key = format!("in the header: values = {{ \"{name}\" = \"...\" }}");
                proposal = proposal.asking(&format!("what is {name}?"), vec![key, SKIP.to_owned()]);
            }
        }
        proposal
    }

    /// Asks for what the commands of a block lack.
    fn with_doubts(&self, code: &Code, steps: &[Step], mut proposal: Proposal) -> Proposal {
        let named = steps.iter().flat_map(|step| self.machines.unknown_addresses(&step.command));
        let addresses = Vec::from_iter(BTreeSet::from_iter(named));
        if !addresses.is_empty() {
            let pairs = Vec::from_iter(addresses.iter().map(|it| format!("\"{it}\" = \"NODE\"")));
            let key = format!("in the header: hosts = {{ {} }}", pairs.join(", "));
            let text = format!("does a node have {}?", addresses.join(" or "));
            proposal = proposal.asking(&text, vec![key]);
        }
        if self.machines.names.len() == 1 && Machines::are_several_in(&code.prose) {
            let choices = vec!["in the header: nodes = 3, and here: run node=all".to_owned()];
            proposal = proposal.asking("how many machines does the page mean?", choices);
        }
        let has_output = code.has_expectation || steps.iter().any(|step| step.is_checked);
        if !has_output && code.part.frame.body.iter().any(|line| markup::shows_output(line)) {
            let choices = vec!["expect, below the block; `accept --hidden` writes it".to_owned()];
            proposal =
                proposal.suggesting("`# =>` is not compared; should a check compare it?", choices);
        }
        proposal
    }

    /// Holds a block that needs a variable from a block that does not run.
    fn with_variables(&mut self, code: &Code, mut proposal: Proposal) -> Proposal {
        static SET: LazyLock<Regex> = LazyLock::new(|| regex(r"^(?:export\s+)?(\w+)="));
        static READ: LazyLock<Regex> = LazyLock::new(|| regex(r"\$\{?(\w+)"));

        let runs = proposal.runs(code);
        let mut own: BTreeSet<String> = BTreeSet::new();
        for step in code.steps() {
            for found in READ.captures_iter(&step.command) {
                let name = &found[1];
                if runs && self.unset.contains(name) && !own.contains(name) {
                    let text = format!("does the block that sets {name} run?");
                    proposal = proposal.asking(&text, vec!["adopt that block first".to_owned()]);
                }
            }
            own.extend(SET.captures(&step.command).map(|found| found[1].to_owned()));
        }

        if proposal.is_held() || !runs {
            self.unset.extend(own);
        } else {
            self.unset.retain(|name| !own.contains(name));
        }
        proposal
    }

    /// Notes the command of a block that only starts the client of the next one. Else false.
    fn note_client_for(&mut self, code: &Code, next: Option<&Code>) -> bool {
        let session = next.and_then(|next| next.session.as_ref()).filter(|it| it.is_implied);
        let (Some(session), [step]) = (session, code.all_steps()) else { return false };
        let starts = session.is_started_by(&step.command)
            && !step.command.contains(['\'', '"', '<', '\n'])
            && !step.command.ends_with(" -p");
        if starts {
            self.clients.insert(session.prompt.clone(), Some(step.command.clone()));
        }
        starts
    }
}

/// Lets the blocks for one client on one node share a session. A restart of a server ends it.
fn share_sessions(page: &Page<'_>, directives: &mut [Proposal]) {
    let mut sessions: BTreeMap<(usize, String), Vec<usize>> = BTreeMap::new();
    let mut number = 1;
    for (index, (code, directive)) in page.codes.iter().zip(&*directives).enumerate() {
        let restarts = code.steps().iter().any(|it| has_word(&it.command, "restart stop"));
        number += usize::from(restarts && sessions.keys().any(|(used, _)| *used == number));

        let Some(directive) = directive.directive.as_ref().filter(|_| code.session.is_none())
        else {
            continue;
        };
        let Some(database) = client_in(directive).and_then(|it| Database::of(&it)) else {
            continue;
        };
        let last = sessions::statements(&code.part).last();
        let is_whole = last.is_some_and(|it| !database.needs_semicolon || ends_statement(it));
        if is_whole && !directive.contains("node=all") && !directive.contains(',') {
            sessions.entry((number, directive.clone())).or_default().push(index);
        }
    }

    for ((number, directive), blocks) in sessions.into_iter().filter(|(_, blocks)| blocks.len() > 1)
    {
        let name = if number == 1 { String::new() } else { format!("={number}") };
        for index in blocks {
            directives[index].directive = Some(format!("{directive} session{name}"));
        }
    }
}

/// Whether a line starts like `mysql>` or `postgres=#`.
fn has_client_prompt(code: &Code) -> bool {
    let mut firsts = code.part.frame.body.iter().filter_map(|line| line.split(' ').next());
    firsts.any(|word| word.len() > 1 && (word.ends_with('>') || word.ends_with("=#")))
}

/// Whether a command asks for a password, as its output shows or as its program is known to do.
fn asks_for_password(step: &Step) -> bool {
    static QUESTION: LazyLock<Regex> = LazyLock::new(|| {
        let sentence = r"(?:enter|new|retype)\b.*pass(?:word| ?phrase).*:";
        regex(&format!(r"(?i)^(?:{sentence}|(?:\S+ )?password(?: for \S+)?:[\s*]*$)"))
    });
    let is_known = |words: &[String]| programs::kind(words) == Kind::Password;
    step.expected.iter().any(|line| QUESTION.is_match(line))
        || (step.role == Role::Command && Command::of(&step.command).calls().any(is_known))
}

fn reason_to_skip(steps: &[Step]) -> Option<&'static str> {
    static SYNOPSIS: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"^[^'"\#]* \[(?:--?\w|[A-Z]{3}|options?|flags)"#));
    if steps.iter().any(|step| step.role == Role::Command && SYNOPSIS.is_match(&step.command)) {
        return Some("it only shows the syntax");
    }

    let alone = steps.iter().filter(|step| step.role == Role::Command);
    let commands = Vec::from_iter(alone.map(|step| Command::of(&step.command)));
    let kinds = Vec::from_iter(commands.iter().flat_map(Command::calls).map(programs::kind));
    let is_interactive = kinds.contains(&Kind::Interactive)
        || commands.iter().any(|command| command.login().is_some());

    if kinds.contains(&Kind::Foreign) {
        Some("it is not for Debian")
    } else if kinds.contains(&Kind::Containers) {
        Some("it needs containers or virtual machines")
    } else if kinds.contains(&Kind::Download) {
        Some("it needs the internet")
    } else if is_interactive {
        Some("it is interactive")
    } else if kinds.contains(&Kind::Power) {
        Some("it stops the machine")
    } else {
        None
    }
}

/// The program of a command that keeps running in the foreground.
fn server_of(step: &Step) -> Option<String> {
    let command = Command::of(&step.command);
    let server = command.calls().find(|words| programs::kind(words) == Kind::Server)?;
    let name = syntax::program(server).0.replace(|c: char| !c.is_alphanumeric() && c != '-', "");
    (!command.has_job()).then_some(name)
}
