//! Chooses the mark of each block, and the keys of the header.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use super::clients::Session;
use super::machines::{self, Machines};
use super::network;
use super::programs::{self, Kind};
use super::scan::{self, Code, Page};
use super::site::Site;
use crate::document::databases::{Database, ends_statement};
use crate::document::marks::editors::{self, Opened, Section};
use crate::document::marks::places::nodes_in_comment;
use crate::document::marks::sessions;
use crate::document::markup::{self, FOR_CLIENTS, NamedPrompt};
use crate::document::syntax::{self, Command};
use crate::document::values::placeholders;
use crate::document::{Role, Step, attributes};

/// The nodes of a page, and the marks for them. A page that only speaks of several machines, but
/// uses one, gets one.
pub(super) fn with_machines(page: &Page<'_>, site: &Site) -> (Machines, Vec<Option<String>>) {
    let mut machines = machines::of(page);
    let marks = of(page, &machines, site);

    let is_placed = |mark: &String| mark.contains(" node=") || mark.contains(" split");
    let mut code = page.codes.iter().flat_map(|code| &code.part.frame.body);
    let named = machines.named_in(&commands(page, &marks).join("\n").replace('.', " "));
    let uses_others = marks.iter().flatten().any(is_placed)
        || code.any(|line| NamedPrompt::of(line).is_some())
        || named.iter().any(|node| *node != machines.names[0]);
    if !uses_others && machines.names != page.defaults.names {
        machines.merge();
    }
    (machines, marks)
}

/// Whether a page has anything that a reader would run.
pub(super) fn has_commands(page: &Page<'_>, marks: &[Option<String>]) -> bool {
    page.codes.iter().any(|code| code.commands.is_some() || code.has_mark)
        || marks.iter().flatten().any(|mark| mark.starts_with("run"))
}

/// The commands that run with these marks, including those that start a client.
pub(super) fn commands(page: &Page<'_>, marks: &[Option<String>]) -> Vec<String> {
    let mut commands = Vec::new();
    for (code, mark) in page.codes.iter().zip(marks) {
        let mark = mark.as_deref().unwrap_or("run");
        if mark.starts_with("run") {
            commands.extend(code.steps().iter().map(|step| step.command.clone()));
            commands.extend(client_in(mark));
        }
    }
    commands
}

fn client_in(mark: &str) -> Option<String> {
    attributes::split(mark)?.iter().find_map(|word| word.strip_prefix("into=")).map(str::to_owned)
}

/// The mark for each block that needs one.
fn of(page: &Page<'_>, machines: &Machines, site: &Site) -> Vec<Option<String>> {
    let text = page.lines.join(" ").to_lowercase();
    let sql_client = if text.contains("postgres") {
        "user=postgres into='psql -v ON_ERROR_STOP=1'"
    } else {
        "into=mysql"
    };
    let mut author = Author {
        machines,
        site,
        sql_client,
        place: None,
        edited: None,
        servers: 0,
        has_new_server: false,
        clients: BTreeMap::new(),
    };

    let mut marks = Vec::new();
    let mut lacks_output = false;
    for (index, code) in page.codes.iter().enumerate() {
        let mut mark = author.mark(code);
        if author.note_client_for(code, page.codes.get(index + 1)) {
            mark = Some(skip("the next block starts this client"));
        } else if lacks_output && mark.is_none() && is_output(code) {
            mark = Some("output".to_owned());
        }

        let runs = !code.has_mark && mark.as_ref().is_none_or(|it| it.starts_with("run"));
        lacks_output = runs
            && !code.has_expectation
            && code.all_steps().first().is_some_and(|step| !step.is_checked);
        marks.push(mark.filter(|_| !code.has_mark));
    }
    share_sessions(page, &mut marks);
    marks
}

/// Whether the text presents a block as the output of the one before it.
fn is_output(code: &Code) -> bool {
    static INTRODUCTION: LazyLock<Regex> = LazyLock::new(|| {
        let words = "outputs?|prints?|results?|returns?|shows|lists|produces?|(?:should|will) see";
        Regex::new(&format!(r"(?i)\b(?:{words})\b")).expect("a constant")
    });
    let is_near = code.heading.is_none() && !code.prose.trim().contains("\n\n");
    let is_data =
        code.part.is_bare() || ["json", "output"].contains(&code.part.language().as_str());
    is_near && is_data && code.commands.is_none() && INTRODUCTION.is_match(&code.prose)
}

/// Whether a transcript shows that a command fails.
fn shows_error(step: &Step) -> bool {
    static ERROR: LazyLock<Regex> = LazyLock::new(|| {
        let causes = "No such file or directory|Permission denied|command not found";
        Regex::new(&format!(r"^(?:\S+: )?(?i:error|fatal)\b|: (?:{causes})$")).expect("a constant")
    });
    step.role == Role::Command && step.expected.iter().any(|line| ERROR.is_match(line))
}

/// Goes through the blocks in their order.
struct Author<'m> {
    machines: &'m Machines,
    site: &'m Site,
    /// The command for each prompt. `None` if a block has started that client, and left it open.
    clients: BTreeMap<String, Option<String>>,
    /// The nodes that the text has named last. They hold until the next heading.
    place: Option<Vec<String>>,
    /// The words for a block of SQL.
    sql_client: &'static str,
    /// The file that the last block has opened in an editor.
    edited: Option<String>,
    servers: usize,
    /// Whether no block has waited for the last server yet.
    has_new_server: bool,
}

impl Author<'_> {
    fn mark(&mut self, code: &Code) -> Option<String> {
        if let Some(heading) = &code.heading {
            self.place = Some(self.machines.named_in(heading)).filter(|nodes| !nodes.is_empty());
        }
        let last_paragraph = code.prose.trim_end().rsplit("\n\n").next().unwrap_or_default();
        let named = self.machines.place_in(last_paragraph);
        self.place = named.clone().or(self.machines.place_in(&code.prose)).or(self.place.take());
        let commands = Vec::from_iter(code.steps().iter().map(|step| Command::of(&step.command)));
        let opened = commands.iter().flat_map(Command::calls).find_map(programs::edited_file);
        let edited = std::mem::replace(&mut self.edited, opened.cloned());
        let node = self.node_word(self.place.clone()).map(|word| format!(" {word}"));
        let (node, language) = (node.unwrap_or_default(), code.part.language());
        if let Some(mark) = file_below_editor(code, last_paragraph, &node) {
            self.edited = None;
            return Some(mark);
        }
        if let Some(session) = code.session.as_ref().filter(|session| session.is_implied) {
            return Some(format!("run{node} {}", self.session_words(code, session)));
        }
        let steps = match &code.commands {
            None if FOR_CLIENTS.contains(&language.as_str()) && has_client_prompt(code) => {
                return Some(skip("it is a dialogue"));
            }
            None if language == "redis" => return Some(format!("run{node} into='redis-cli -e'")),
            None if FOR_CLIENTS.contains(&language.as_str()) => {
                return Some(format!("run{node} {}", self.sql_client));
            }
            None => {
                // A pattern names no single file.
                let mark = file(code, last_paragraph, edited)
                    .filter(|it| !it.contains(['*', '?', '[', '{', '$', '~', '<']));
                let instead = || code.part.is_shell().then(|| skip("it shows a file"));
                return mark.map(|mark| mark + &node).or_else(instead);
            }
            Some(Err(why)) => return Some(skip(why.split(';').next().unwrap_or(why))),
            Some(Ok(steps)) => steps,
        };
        if let Some(reason) = reason_to_skip(steps) {
            return Some(skip(reason));
        }
        let mut words = Vec::new();
        let server = steps.last().filter(|_| code.session.is_none()).and_then(server_of);
        let own = steps.last().filter(|_| server.is_some() && named.is_none());
        let own = own.and_then(|step| self.machines.with_address_in(&step.command));
        let has_prompts = code.part.frame.body.iter().any(|it| NamedPrompt::of(it).is_some());
        if self.has_places_in_comments(code) {
            words.push("split".to_owned());
        } else if !has_prompts {
            words.extend(self.node_word(own.map(|node| vec![node]).or(self.place.clone())));
        }
        if code.has_root_prompt {
            words.push("prompt='# '".to_owned());
        }
        if let Some(session) = &code.session {
            words.push(format!("prompt='{}'", session.prompt));
            if sessions::is_left_open(steps) {
                self.clients.insert(session.prompt.clone(), None);
            } else {
                self.clients.remove(&session.prompt);
            }
        }
        let may_fail = server.is_none() && steps.iter().any(shows_error);
        if may_fail {
            words.push("exit=any".to_owned());
        }
        let starts_job = steps.iter().any(|step| Command::of(&step.command).has_job());
        if let Some(name) = &server {
            self.servers += 1;
            words.push(format!("bg={name}-{}", self.servers));
        } else if self.has_new_server && !starts_job && !may_fail {
            words.push("eventually=20s".to_owned());
        }
        if server.is_none() && !may_fail && code.session.is_none() && asks_after_change(steps) {
            words.push("wait=20s".to_owned());
        }
        self.has_new_server = server.is_some() || starts_job;
        let needs_mark = !words.is_empty() || !code.part.is_shell();
        needs_mark.then(|| format!("run {}", words.join(" ")).trim_end().to_owned())
    }

    /// The words for a block that starts at the prompt of a client.
    fn session_words(&mut self, code: &Code, session: &Session) -> String {
        let guess = || {
            // A project with a language of its own names its fences after its program.
            let own = self.site.names.get(&code.part.language()).cloned();
            session.command_in(code).or(own).or(Some(session.usual_command().to_owned()))
        };
        match self.clients.entry(session.prompt.clone()).or_insert_with(guess) {
            Some(command) => format!("into='{command}' prompt='{}'", session.prompt),
            None => format!("prompt='{}'", session.prompt),
        }
    }

    /// Notes the command of a block that only starts the client of the next one. Else false.
    fn note_client_for(&mut self, code: &Code, next: Option<&Code>) -> bool {
        let session = next.and_then(|next| next.session.as_ref()).filter(|it| it.is_implied);
        let (Some(session), [step]) = (session, code.all_steps()) else { return false };
        let starts =
            session.is_started_by(&step.command) && !step.command.contains(['\'', '"', '<', '\n']);
        if starts {
            self.clients.insert(session.prompt.clone(), Some(step.command.clone()));
        }
        starts
    }

    fn has_places_in_comments(&self, code: &Code) -> bool {
        let names = &self.machines.names;
        let called = |word: &str| names.iter().find(|name| *name == word).cloned();
        let mut comments = code.part.frame.body.iter().filter_map(|it| it.trim().strip_prefix('#'));
        !code.has_root_prompt
            && comments.any(|text| nodes_in_comment(text, names, &called).is_some())
    }

    /// `None` for the first node, which is the default.
    fn node_word(&self, nodes: Option<Vec<String>>) -> Option<String> {
        let names = &self.machines.names;
        let nodes = nodes.filter(|nodes| *nodes != names[..1])?;
        Some(format!("node={}", if nodes == *names { "all".to_owned() } else { nodes.join(",") }))
    }
}

/// The mark for a block without commands, if its first line, an editor or the text before it says
/// where to save it.
fn file(code: &Code, text: &str, edited: Option<String>) -> Option<String> {
    static TITLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"title="([\w./-]*\.[a-z]+)""#).expect("a constant"));
    static SAVED: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?i)\b(?:save|create)\b[^.`]*`(\w[\w/-]*\.[a-z]+)`").expect("a constant")
    });
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        let path = r"/etc/[\w./-]*\w(?:[/.-][*<{$])?|/(?:opt|srv|usr/local|root)/[\w/-]*\.\w+";
        Regex::new(&format!("[`*_ ]({path})")).expect("a constant")
    });
    if let Some(name) = scan::file_in_comment(&code.part).filter(|_| edited.is_none()) {
        let directory = if name.starts_with('/') { "" } else { "/root/" };
        return Some(format!("file to={directory}{name}"));
    }
    if let Some(name) = TITLE.captures(&code.part.info).or_else(|| SAVED.captures(text)) {
        let directory = if name[1].starts_with('/') { "" } else { "/root/" };
        return Some(format!("file to={directory}{}", &name[1]));
    }
    let named = || PATH.captures_iter(text).last().map(|found| found[1].to_owned());
    let (is_edited, lower) = (edited.is_some(), text.to_lowercase());
    let path = edited.or_else(named)?;
    let has = |words: &[&str]| words.iter().any(|word| lower.contains(word));
    let how = if has(&["create", "save", "following content"]) {
        ""
    } else if has(&["change", "edit", "uncomment", "set "]) && path != "/etc/hosts" {
        " replace"
    } else if is_edited || has(&["add", "append", "edit"]) {
        " append"
    } else {
        return None;
    };
    Some(format!("file to={path}{how}"))
}

/// The mark for a block that shows an editor's command, and below it the text of the file.
fn file_below_editor(code: &Code, text: &str, node: &str) -> Option<String> {
    let sections = editors::divide(&code.part);
    let is_command = |line: &String| markup::looks_like_command(line.trim_start_matches("# "));
    let first = code.part.frame.body.iter().find(|line| !line.trim().is_empty())?;
    let has_prompts = code.part.is_transcript() || NamedPrompt::of(first).is_some();
    for Section { part, file } in &sections {
        let body = &part.frame.body;
        let is_unclear = if file.is_some() {
            let is_script = code.part.is_shell() && !first.starts_with("# ");
            body.is_empty() || (!has_prompts && (is_script || body.iter().any(is_command)))
        } else {
            let mut steps = code.all_steps().to_vec();
            steps.retain(|step| (part.span.0 + 1..=part.span.1).contains(&step.line));
            reason_to_skip(&steps).is_some()
        };
        if is_unclear {
            return None;
        }
    }

    let Opened { path, host } = sections.iter().find_map(|section| section.file.as_ref())?;
    let has = |words: &[&str]| has_word(text, words);
    let how = if path == "/etc/hosts" || (has(&["add", "append"]) && !has(&["create"])) {
        " append"
    } else if has(&["change", "uncomment"]) {
        " replace"
    } else {
        ""
    };
    let node = if host.is_some() { "" } else { node };
    let is_plain = !path.contains(['*', '?', '[', '{', '$', '~', '<', ' ', '\'', '"']);
    is_plain.then(|| format!("file to={path}{how}{node}"))
}

fn has_word(text: &str, words: &[&str]) -> bool {
    let mut own = text.split(|c: char| !c.is_alphanumeric());
    own.any(|own| words.iter().any(|word| word.eq_ignore_ascii_case(own)))
}

/// Whether a block changes a cluster, and then asks for a result that may take a while.
fn asks_after_change(steps: &[Step]) -> bool {
    const CHANGES: [&str; 10] = [
        "join",
        "meet",
        "probe",
        "add",
        "start",
        "restart",
        "promote",
        "failover",
        "replicaof",
        "slaveof",
    ];
    const QUESTIONS: [&str; 11] = [
        "status", "list", "ls", "members", "nodes", "peers", "info", "health", "show", "role",
        "active",
    ];
    let [earlier @ .., last] = steps else { return false };
    let changes = |step: &Step| has_word(&step.command, &CHANGES);
    earlier.iter().any(changes) && !changes(last) && has_word(&last.command, &QUESTIONS)
}

/// Lets the blocks for one client on one node share a session. A restart of a server ends it.
fn share_sessions(page: &Page<'_>, marks: &mut [Option<String>]) {
    let mut sessions: BTreeMap<(usize, String), Vec<usize>> = BTreeMap::new();
    let mut number = 1;
    for (index, (code, mark)) in page.codes.iter().zip(&*marks).enumerate() {
        let restarts = code.steps().iter().any(|it| has_word(&it.command, &["restart", "stop"]));
        number += usize::from(restarts && sessions.keys().any(|(used, _)| *used == number));

        let Some(mark) = mark.as_ref().filter(|_| code.session.is_none()) else { continue };
        let Some(database) = client_in(mark).and_then(|it| Database::of(&it)) else { continue };
        let last = sessions::statements(&code.part).last();
        let is_whole = last.is_some_and(|it| !database.needs_semicolon || ends_statement(it));
        if is_whole && !mark.contains("node=all") && !mark.contains(',') {
            sessions.entry((number, mark.clone())).or_default().push(index);
        }
    }

    for ((number, mark), blocks) in sessions.into_iter().filter(|(_, blocks)| blocks.len() > 1) {
        let name = if number == 1 { String::new() } else { format!("={number}") };
        for index in blocks {
            marks[index] = Some(format!("{mark} session{name}"));
        }
    }
}

/// Whether a line starts like `mysql>` or `postgres=#`.
fn has_client_prompt(code: &Code) -> bool {
    let mut firsts = code.part.frame.body.iter().filter_map(|line| line.split(' ').next());
    firsts.any(|word| word.len() > 1 && (word.ends_with('>') || word.ends_with("=#")))
}

fn skip(reason: &str) -> String {
    format!("skip reason=\"{reason}\"")
}

fn reason_to_skip(steps: &[Step]) -> Option<&'static str> {
    static SYNOPSIS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"^[^'"\#]* \[(?:--?\w|[A-Z]{3}|options|flags)"#).expect("a constant")
    });
    if steps.iter().any(|step| step.role == Role::Command && SYNOPSIS.is_match(&step.command)) {
        return Some("it only shows the syntax");
    }

    let alone = steps.iter().filter(|step| step.role == Role::Command);
    let commands = Vec::from_iter(alone.map(|step| Command::of(&step.command)));
    let kinds = Vec::from_iter(commands.iter().flat_map(Command::calls).map(programs::kind));
    if kinds.contains(&Kind::Download) {
        Some("it needs the internet")
    } else if !kinds.is_empty() && kinds.iter().all(|kind| *kind == Kind::Install) {
        Some("the header installs the packages")
    } else if kinds.contains(&Kind::Interactive) || commands.iter().any(|it| it.login().is_some()) {
        Some("it is interactive")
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

/// The keys of the header, for the blocks with these marks.
pub(super) fn header(
    page: &Page<'_>,
    machines: &Machines,
    marks: &[Option<String>],
) -> toml::Table {
    let (mut packages, mut values) = (BTreeSet::new(), BTreeSet::new());
    let mut has_systemd = false;
    let mut has_ssh = false;
    let mut has_net_admin = false;
    for (code, mark) in page.codes.iter().zip(marks) {
        let mark = mark.as_deref().unwrap_or_default();
        let runs = !mark.starts_with("skip");
        for step in code.steps() {
            let command = Command::of(&step.command);
            let calls = command.calls().filter(|it| runs || programs::kind(it) == Kind::Install);
            packages.extend(calls.flat_map(programs::packages).map(str::to_owned));
            has_systemd |= runs && command.runs_any(&["systemctl", "journalctl"]);
            has_systemd |= runs && command.calls().any(network::needs_mounts);
            has_ssh |= runs && command.calls().any(network::needs_ssh);
            has_net_admin |= runs && command.calls().any(network::needs_net_admin);
            values.extend(placeholders(&step.command).filter(|_| runs).map(str::to_owned));
        }
        if let Some(client) = client_in(mark).filter(|_| code.session.is_some()) {
            packages.extend(
                Command::of(&client).calls().flat_map(programs::packages).map(str::to_owned),
            );
        } else if mark.starts_with("file") || mark.contains("into=") {
            values.extend(placeholders(&code.part.frame.body.join("\n")).map(str::to_owned));
        }
    }

    let mut keys = toml::Table::new();
    let mut set = |key: &str, value: toml::Value| keys.insert(key.to_owned(), value);
    set("nodes", machines.names.clone().into());
    set("strict", true.into());
    if has_ssh {
        set("ssh", true.into());
        packages.retain(|package| !lab::SSH_PACKAGES.contains(&package.as_str()));
    }
    if has_net_admin {
        set("net_admin", true.into());
    }
    if !packages.is_empty() {
        set("packages", Vec::from_iter(packages).into());
    }
    if has_systemd {
        set("systemd", true.into());
        set("command_timeout", "60s".into());
    }
    if has_systemd || marks.len() > 10 {
        set("timeout", "10m".into());
    }
    if !machines.hosts.is_empty() {
        set("hosts", machines.hosts.clone().into());
    }
    values.retain(|placeholder| !page.defaults.values.has(placeholder));
    if !values.is_empty() {
        let pairs = values.iter().map(|it| (it.clone(), value(it, machines)));
        set("values", BTreeMap::from_iter(pairs).into());
    }
    keys
}

/// An address or a name if the placeholder asks for one, and else its own words.
fn value(placeholder: &str, machines: &Machines) -> String {
    let text = placeholder.trim_matches(['<', '>']).to_lowercase();
    let words = Vec::from_iter(text.split([' ', '-', '_', '.']));
    let has = |known: &[&str]| words.iter().any(|word| known.contains(word));
    let node = machines.named_in(&words.join(" ")).into_iter().next();
    match node {
        Some(node) if has(&["ip", "addr", "address"]) => format!("${{{node}.address}}"),
        None if has(&["ip", "addr", "address"]) => "${address}".to_owned(),
        Some(node) if !has(&["token", "id", "key", "password"]) => node,
        None if has(&["host", "hostname", "node"]) => "${node}".to_owned(),
        _ if has(&["port"]) => "8080".to_owned(),
        _ => words.join("-"),
    }
}
