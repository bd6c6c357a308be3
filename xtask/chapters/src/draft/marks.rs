//! Chooses the mark of each block, and the keys of the header.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use super::machines::Machines;
use super::placeholders;
use super::programs::{self, Kind};
use super::scan::{self, Code, Page};
use crate::chapter::block::Step;
use crate::chapter::markup::{FOR_CLIENTS, NamedPrompt};
use crate::chapter::page::places::nodes_in_comment;
use crate::chapter::syntax::{self, Command};

/// The mark for each block that needs one.
pub(super) fn of(page: &Page<'_>, machines: &Machines) -> Vec<Option<String>> {
    let text = page.lines.join(" ").to_lowercase();
    let sql_client = if text.contains("postgres") {
        "user=postgres into='psql -v ON_ERROR_STOP=1'"
    } else {
        "into=mysql"
    };
    let (place, edited) = (None, None);
    let mut author =
        Author { machines, sql_client, place, edited, servers: 0, has_new_server: false };
    let mark = |code: &Code| author.mark(code).filter(|_| !code.has_mark);
    page.codes.iter().map(mark).collect()
}

/// Goes through the blocks in their order.
struct Author<'m> {
    machines: &'m Machines,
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
        let steps = match &code.commands {
            None if FOR_CLIENTS.contains(&language.as_str()) && has_client_prompt(code) => {
                return Some(skip("it is a dialogue"));
            }
            None if language == "redis" => return Some(format!("run{node} into='redis-cli -e'")),
            None if FOR_CLIENTS.contains(&language.as_str()) => {
                return Some(format!("run{node} {}", self.sql_client));
            }
            None => return Some(file(code, last_paragraph, edited)? + &node),
            Some(Err(why)) => return Some(skip(why.split(';').next().unwrap_or(why))),
            Some(Ok(steps)) => steps,
        };
        if let Some(reason) = reason_to_skip(steps) {
            return Some(skip(reason));
        }
        let mut words = Vec::new();
        let server = steps.last().and_then(server_of);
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
        let starts_job = steps.iter().any(|step| Command::of(&step.command).has_job());
        if let Some(name) = &server {
            self.servers += 1;
            words.push(format!("bg={name}-{}", self.servers));
        } else if self.has_new_server && !starts_job {
            words.push("eventually=20s".to_owned());
        }
        self.has_new_server = server.is_some() || starts_job;
        let needs_mark = !words.is_empty() || !code.part.is_shell();
        needs_mark.then(|| format!("run {}", words.join(" ")).trim_end().to_owned())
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
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        let path = r"/etc/[\w./-]*\w|/(?:opt|srv|usr/local|root)/[\w/-]*\.\w+";
        Regex::new(&format!("[`*_ ]({path})")).expect("a constant")
    });
    if let Some(name) = scan::file_in_comment(&code.part).filter(|_| edited.is_none()) {
        let directory = if name.starts_with('/') { "" } else { "/root/" };
        return Some(format!("file to={directory}{name}"));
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

/// Whether a line starts like `mysql>` or `postgres=#`.
fn has_client_prompt(code: &Code) -> bool {
    let mut firsts = code.part.frame.body.iter().filter_map(|line| line.split(' ').next());
    firsts.any(|word| word.len() > 1 && (word.ends_with('>') || word.ends_with("=#")))
}

fn skip(reason: &str) -> String {
    format!("skip reason=\"{reason}\"")
}

fn reason_to_skip(steps: &[Step]) -> Option<&'static str> {
    let commands = Vec::from_iter(steps.iter().map(|step| Command::of(&step.command)));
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
) -> Vec<String> {
    let (mut packages, mut values) = (BTreeSet::new(), BTreeSet::new());
    let mut has_systemd = false;
    for (code, mark) in page.codes.iter().zip(marks) {
        let mark = mark.as_deref().unwrap_or_default();
        let runs = !mark.starts_with("skip");
        for step in code.steps() {
            let command = Command::of(&step.command);
            let calls = command.calls().filter(|it| runs || programs::kind(it) == Kind::Install);
            packages.extend(calls.flat_map(programs::packages).map(str::to_owned));
            has_systemd |= runs && command.runs_any(&["systemctl", "journalctl"]);
            values.extend(placeholders(&step.command).filter(|_| runs).map(str::to_owned));
        }
        if mark.starts_with("file") || mark.contains("into=") {
            values.extend(placeholders(&code.part.frame.body.join("\n")).map(str::to_owned));
        }
    }
    let table = |pairs: Vec<String>| format!("{{ {} }}", pairs.join(", "));
    let mut keys = vec![format!("nodes = {:?}", machines.names), "strict = true".to_owned()];
    if !packages.is_empty() {
        keys.push(format!("packages = {:?}", Vec::from_iter(packages)));
    }
    if has_systemd {
        keys.extend(["systemd = true", "command_timeout = \"60s\""].map(str::to_owned));
    }
    if has_systemd || marks.len() > 10 {
        keys.push("timeout = \"10m\"".to_owned());
    }
    if !machines.hosts.is_empty() {
        let pairs = machines.hosts.iter().map(|(host, node)| format!("{host:?} = {node:?}"));
        keys.push(format!("hosts = {}", table(pairs.collect())));
    }
    if !values.is_empty() {
        let pairs = values.iter().map(|it| format!("{it:?} = {:?}", value(it, machines)));
        keys.push(format!("values = {}", table(pairs.collect())));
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
