//! Guesses the machines of a tutorial, and which of them a sentence means.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::LazyLock;

use regex::Regex;

use super::network;
use super::scan::Page;
use crate::document::markup::NamedPrompt;

/// Words for any machine. With a number, they all mean the same one.
const KINDS: &str = "node|host|machine|server|vm|instance|peer|member";
/// Words for the task of a machine.
const ROLES: &str = "primary|secondary|standby|replica|master|slave|leader|follower|manager|worker|\
    controller|client|backup|lighthouse";
const ORDINALS: [&str; 5] = ["first", "second", "third", "fourth", "fifth"];
/// A draft has at most so many nodes.
const NODES_MAX: usize = 9;

fn regex(text: &str) -> Regex {
    Regex::new(text).expect("a constant")
}

static ADDRESS: LazyLock<Regex> = LazyLock::new(|| regex(r"\b\d+(?:\.\d+){3}\b"));
static NUMBERED: LazyLock<Regex> = LazyLock::new(|| {
    regex(&format!(r"(?i)\b({KINDS}|{ROLES}|db|web|pg)([-_ ]?)(0?[1-9])(?:\b|_)"))
});

/// The nodes of a page.
#[derive(Debug, Default)]
pub(super) struct Machines {
    pub(super) names: Vec<String>,
    /// Other names and addresses, each with its node.
    pub(super) hosts: BTreeMap<String, String>,
}

/// The nodes of the header. Without one, those that the prompts name, or else the text.
pub(super) fn of(page: &Page<'_>) -> Machines {
    let shared = Some(&page.defaults).filter(|header| header.names != ["h1"]);
    if let Some(header) = page.header.as_ref().or(shared) {
        let hosts = header.machines.as_ref().map(|it| it.hosts.clone()).unwrap_or_default();
        return Machines { names: header.names.clone(), hosts };
    }
    let mut machines = Machines::default();
    let code = Vec::from_iter(page.codes.iter().flat_map(|code| &code.part.frame.body));
    for prompt in code.iter().filter_map(|line| NamedPrompt::of(line)) {
        if prompt.user.is_some() || NUMBERED.is_match(prompt.host) {
            machines.add(prompt.host);
        }
    }
    let text = page.lines.join("\n");
    let floating = network::floating_addresses(&text);
    for line in &code {
        if !ADDRESS.find(line).is_some_and(|address| floating.contains(&address.as_str())) {
            machines.read_hosts_line(line);
        }
    }
    if machines.names.is_empty() {
        machines.add_numbered(&text);
        // `client1` and `client2` need their server, but `node1` may be the primary.
        if !machines.names.iter().any(|name| is_kind(name)) {
            machines.add_roles(&page.lines.join(" "));
        }
    }
    machines.add_addresses(page, &code, &floating);
    if machines.names.is_empty() {
        // "On all my servers" is an anecdote, and no instruction.
        let instructs = |text: &str| {
            EVERY
                .find_iter(text)
                .any(|it| !it.as_str().contains(" my ") && !it.as_str().contains(" our "))
        };
        let mut commands = page.codes.iter().filter(|code| code.commands.is_some());
        let count =
            if commands.any(|code| instructs(&code.prose.replace('\n', " "))) { 3 } else { 1 };
        machines.names = (1..=count).map(|number| format!("node{number}")).collect();
    }
    machines.join_network_of(&floating);
    machines
}

static EVERY: LazyLock<Regex> = LazyLock::new(|| {
    let all = "each|every|all|both|two|three";
    regex(&format!(r"(?i)\bon (?:{all})(?: \w+){{0,3}}? (?:{KINDS})s?\b"))
});

impl Machines {
    /// Keeps only the first node, which also gets the names of the others.
    pub(super) fn merge(&mut self) {
        let first = &self.names[0];
        self.hosts.retain(|host, node| node == first || host.parse::<Ipv4Addr>().is_err());
        self.hosts.values_mut().for_each(|node| node.clone_from(first));
        self.names.truncate(1);
    }

    /// Adds a node for a host name, unless there is one. Returns the node.
    fn add(&mut self, host: &str) -> Option<String> {
        let short = host.split('.').next()?.to_lowercase().replace(['_', ' '], "-");
        let is_valid = short.len() <= 20 && short != "localhost" && short != "all";
        if !self.names.contains(&short) {
            if !is_valid || self.names.len() == NODES_MAX {
                return None;
            }
            self.names.push(short.clone());
        }
        if host != short && !host.contains(' ') {
            self.hosts.insert(host.to_owned(), short.clone());
        }
        Some(short)
    }

    fn has_address(&self, node: &str) -> bool {
        self.hosts.iter().any(|(host, other)| other == node && host.parse::<Ipv4Addr>().is_ok())
    }

    /// Reads a line like `10.0.0.1 web.test web`.
    fn read_hosts_line(&mut self, line: &str) {
        let words = Vec::from_iter(line.split('#').next().unwrap_or(line).split_whitespace());
        let [address, names @ ..] = &words[..] else { return };
        let is_name = |name: &&str| {
            name.starts_with(char::is_alphabetic)
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
        };
        if !is_of_machine(address) || !(1..=2).contains(&names.len()) || !names.iter().all(is_name)
        {
            return;
        }
        let Some(node) = self.add(names[0]).filter(|node| !self.has_address(node)) else { return };
        let others = [address].into_iter().chain(names).filter(|name| **name != node);
        self.hosts.extend(others.map(|name| ((*name).to_owned(), node.clone())));
    }

    /// Adds names like `node1`, `machine 2` and `worker-1`.
    fn add_numbered(&mut self, text: &str) {
        // Prose writes `node 1`, and commands have the name that must resolve.
        let mut all = Vec::from_iter(NUMBERED.captures_iter(text));
        all.sort_by_key(|found| &found[2] == " ");
        for found in all {
            let name = format!("{}{}{}", &found[1], found[2].trim(), &found[3]).to_lowercase();
            let is_version = text[found.get_match().end()..].starts_with('.') && &found[2] == " ";
            match self.called(&name) {
                Some(node) if &found[2] != " " && node != name && !name.contains('_') => {
                    self.hosts.insert(name, node);
                }
                None if !is_version => drop(self.add(&name.replace('_', ""))),
                _ => {}
            }
        }
        self.names.sort_by_key(|name| number(name));
    }

    /// Adds the machines of phrases like `on the primary` and `Master (10.0.0.1)`, before the
    /// others.
    fn add_roles(&mut self, text: &str) {
        static ROLE: LazyLock<Regex> = LazyLock::new(|| {
            regex(&format!(r"(?i)\bon (?:the |your )?[*_`]*({ROLES}|server)\b|\b({ROLES}) \(\d"))
        });
        let numbered = self.names.len();
        for found in ROLE.captures_iter(text).filter_map(|found| found.get(1).or(found.get(2))) {
            let role = found.as_str().to_lowercase();
            if !self.names.iter().any(|name| name.starts_with(&role)) {
                self.add(&role);
            }
        }
        self.names.rotate_left(numbered);
    }

    /// Gives each address in the code to the node that its line names, or to the next free one.
    fn add_addresses(&mut self, page: &Page<'_>, code: &[&String], floating: &[&str]) {
        let is_of_node = |address: &str| is_of_machine(address) && !floating.contains(&address);
        for line in page.lines {
            let found = Vec::from_iter(ADDRESS.find_iter(line).map(|it| it.as_str()));
            if let ([address], [node]) = (&found[..], &self.named_in(line)[..])
                && is_of_node(address)
                && !self.hosts.contains_key(*address)
                && !self.has_address(node)
            {
                self.hosts.insert((*address).to_owned(), node.clone());
            }
        }
        let may_add = self.names.is_empty();
        for found in code.iter().flat_map(|line| ADDRESS.find_iter(line)) {
            if is_of_node(found.as_str()) && !self.hosts.contains_key(found.as_str()) {
                let free = self.names.iter().find(|node| !self.has_address(node)).cloned();
                let next = format!("node{}", self.names.len() + 1);
                let node = if may_add { self.add(&next) } else { free };
                self.hosts.extend(node.map(|node| (found.as_str().to_owned(), node)));
            }
        }
    }

    /// If no node has an address, gives the first one an address beside a floating one. The other
    /// nodes could not reach that otherwise.
    fn join_network_of(&mut self, floating: &[&str]) {
        let Some((network, _)) = floating.first().and_then(|it| it.rsplit_once('.')) else {
            return;
        };
        if self.names.iter().any(|node| self.has_address(node)) {
            return;
        }

        let mut candidates = (11..255).map(|last| format!("{network}.{last}"));
        if let Some(address) =
            candidates.find(|it| is_of_machine(it) && !floating.contains(&it.as_str()))
        {
            self.hosts.insert(address, self.names[0].clone());
        }
    }

    /// The node with this name. `host2` also means `node2`.
    pub(super) fn called(&self, name: &str) -> Option<String> {
        let plain = |name: &str| name.to_lowercase().replace(['-', '_', ' '], "");
        let exact = self.names.iter().find(|node| plain(node) == plain(name));
        let is_twin = |node: &&String| number(name).is_some() && number(node) == number(name);
        let twins = Vec::from_iter(self.names.iter().filter(is_twin));
        let twin = twins.first().filter(|_| twins.len() == 1 && is_kind(&plain(name)));
        exact.or(self.hosts.get(name)).or(twin.copied()).cloned()
    }

    /// The nodes that a text names, in the order of the header.
    pub(super) fn named_in(&self, text: &str) -> Vec<String> {
        let is_sign = |c: char| !c.is_alphanumeric() && !"-.".contains(c);
        let words = text.split(is_sign).map(|word| word.trim_matches('.'));
        let numbered = NUMBERED.find_iter(text).map(|it| it.as_str().trim_end_matches('_'));
        let mut named = Vec::from_iter(words.chain(numbered).filter_map(|it| self.called(it)));
        for (ordinal, node) in ORDINALS.iter().zip(&self.names) {
            let has = |kind| text.to_lowercase().contains(&format!("{ordinal} {kind}"));
            named.extend(KINDS.split('|').any(has).then(|| node.clone()));
        }
        self.names.iter().filter(|node| named.contains(node)).cloned().collect()
    }

    /// The nodes of the last phrase like `on web` or `on each node` in a text.
    pub(super) fn place_in(&self, text: &str) -> Option<Vec<String>> {
        static PHRASE: LazyLock<Regex> =
            LazyLock::new(|| regex(r"(?i)\b(?:on|from|into) ((?:[^\s,:;.]+(?:\.\w+)* ?){1,4})"));
        let text = text.replace('\n', " ");
        let place = |found: regex::Captures<'_>| {
            let is_rest = ["other", "remaining"].iter().any(|word| found[1].contains(word));
            match self.named_in(found[1].split(" to ").next()?) {
                _ if is_rest && self.names.len() > 1 => Some(self.names[1..].to_vec()),
                _ if EVERY.is_match(&found[0]) => Some(self.names.clone()),
                named => Some(named).filter(|named| !named.is_empty()),
            }
        };

        // In "run this on web to log into db", the command runs on web.
        let mut last = None;
        for sentence in text.split(". ") {
            let (on, others): (Vec<_>, Vec<_>) =
                PHRASE.captures_iter(sentence).partition(|found| found[0].starts_with(['o', 'O']));
            last = others.into_iter().chain(on).rev().find_map(place).or(last);
        }
        last
    }

    /// The node whose address comes first in a command.
    pub(super) fn with_address_in(&self, command: &str) -> Option<String> {
        ADDRESS.find_iter(command).find_map(|address| self.hosts.get(address.as_str())).cloned()
    }
}

fn is_kind(name: &str) -> bool {
    KINDS.split('|').any(|kind| name.starts_with(kind))
}

fn number(name: &str) -> Option<u8> {
    name[name.trim_end_matches(|c: char| c.is_ascii_digit()).len()..].parse().ok()
}

/// Whether this is an address that a tutorial would give to a machine, and not to a network.
fn is_of_machine(text: &str) -> bool {
    let is_own = |it: Ipv4Addr| it.is_private() || it.is_documentation();
    text.parse().is_ok_and(is_own) && !text.ends_with(".0") && !text.ends_with(".255")
}
