//! Finds the machines that a page names in its prompts, comments and instructions. Logs, outputs
//! and configuration name no machine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::LazyLock;

use regex::Regex;

use super::network;
use super::programs::has;
use super::prose::{self, has_word, regex};
use super::scan::{Code, Page};
use crate::document::directives::places::nodes_in_comment;
use crate::document::markup::NamedPrompt;

/// Words for any machine. With a number, they all mean the same one.
const KINDS: &str = "node host machine server vm instance peer member";
/// Words for the task of a machine.
const ROLES: &str = "primary secondary standby replica master slave leader follower manager worker \
    controller client server";
/// With a number, these words name something else.
const NO_MACHINES: &str = "arm br centos debian el eno enp ens eth fedora http ipv md port python \
    rhel sda sdb step tap tty tun ubuntu utf v vlan wg win windows wlan x";
/// Before one of these words, a name is not that of a machine.
const OTHER_THINGS: &str = "branch bridge database device directory disk file interface key \
    partition pool port process table volume";
/// After `# on`, these words name a system or an occasion.
const NO_HOSTS: &str = "alpine arch boot bsd centos debian demand error errors exit failure fedora \
    freebsd linux mac macos reboot restart rhel shutdown start startup success suse ubuntu unix \
    windows";
const ORDINALS: [&str; 5] = ["first", "second", "third", "fourth", "fifth"];
/// A draft has at most so many nodes.
const NODES_MAX: usize = 9;

static ADDRESS: LazyLock<Regex> = LazyLock::new(|| regex(r"\b\d+(?:\.\d+){3}\b"));

/// The nodes of a page.
#[derive(Debug, Default)]
pub(super) struct Machines {
    pub(super) names: Vec<String>,
    /// Other names and addresses, each with its node.
    pub(super) hosts: BTreeMap<String, String>,
}

/// What follows the `on` of an instruction.
enum Target {
    Named(Vec<String>),
    /// Each machine. The text may say how many there are.
    All(Option<usize>),
    /// "The other nodes" and the like.
    Unclear,
}

/// The nodes of the header. Without one, those that the page names.
pub(super) fn of(page: &Page<'_>) -> Machines {
    let shared = Some(&page.defaults).filter(|header| header.names != ["h1"]);
    if let Some(header) = page.header.as_ref().or(shared) {
        let hosts = header.machines.as_ref().map(|nodes| nodes.hosts.clone()).unwrap_or_default();
        return Machines { names: header.names.clone(), hosts };
    }

    let mut machines = Machines::default();
    for host in page.codes.iter().flat_map(prompted_hosts) {
        machines.add(host);
    }
    for host in commented_hosts(page) {
        machines.add_unless_known(&host);
    }
    for code in page.codes.iter().filter(|code| shows_hosts_file(code)) {
        code.part.frame.body.iter().for_each(|line| machines.read_hosts_line(line));
    }

    for code in &page.codes {
        machines.read_table(&code.prose);
    }

    let mut named = Vec::new();
    let mut count = None;
    for text in page.codes.iter().flat_map(|code| code.heading.iter().chain([&code.prose])) {
        for target in targets(text, &|word| machines.called(word).is_some()) {
            match target {
                Target::Named(names) => named.extend(names),
                Target::All(said) => count = count.or(said),
                Target::Unclear => {}
            }
        }
    }

    // Beside real names, "the first host" and "the primary" mean one of those.
    let had_names = !machines.names.is_empty();
    let (numbered, roles): (Vec<_>, Vec<_>) = named.iter().partition(|name| stem(name).is_some());
    let (general, own): (Vec<_>, Vec<_>) = numbered.into_iter().partition(|name| is_kind(name));
    own.iter().chain(&general).for_each(|name| machines.add_unless_known(name));
    let is_real = |name: &&String| stem(name).is_some_and(|stem| !has(ROLES, stem));
    let has_real_names = had_names || machines.names.iter().filter(is_real).count() > 1;
    if !has_real_names {
        roles.iter().for_each(|name| machines.add_unless_known(name));
    }
    // "The server" beside a primary and a secondary is one of those.
    if machines.names.len() > 2 && !machines.names.iter().any(|name| name.starts_with("client")) {
        machines.names.retain(|name| name != "server" || has_real_names);
    }

    if machines.names.is_empty() {
        machines.names = (1..=count.unwrap_or(1)).map(|number| format!("node{number}")).collect();
    } else {
        machines.add_siblings(page);
    }
    machines.add_addresses(page);
    machines
}

/// The machines in the prompts of a block.
fn prompted_hosts(code: &Code) -> Vec<&str> {
    let lines = code.steps().into_iter().filter_map(|step| code.line(step.line));
    let prompts = lines.filter_map(NamedPrompt::of);
    let is_machine =
        |prompt: &NamedPrompt<'_>| prompt.user.is_some() || stem(prompt.host).is_some();
    prompts.filter(is_machine).map(|prompt| prompt.host).collect()
}

/// The machines in comments such as `# on db2`.
fn commented_hosts(page: &Page<'_>) -> Vec<String> {
    static ONLY_PLACE: LazyLock<Regex> =
        LazyLock::new(|| regex(r"^\s*(?i:run )?[oO]n ([a-z][a-z-]+):?\s*$"));
    let mut hosts = Vec::new();
    let mut unnumbered = Vec::new();
    for comment in page.codes.iter().flat_map(Code::comments) {
        let words =
            Vec::from_iter(joined(&comment.to_lowercase()).split(is_sign).map(str::to_owned));
        let has_on = has_word(comment, "on");
        let mut names = words.clone();
        names.retain(|word| is_machine(word) && (has_on || is_kind(word) && stem(word).is_some()));
        let called = |word: &str| names.iter().find(|name| *name == word).cloned();
        hosts.extend(nodes_in_comment(comment, &names, &called).unwrap_or_default());

        let name = ONLY_PLACE.captures(comment).map(|found| found[1].to_owned());
        unnumbered.extend(name.filter(|name| !has(NO_HOSTS, name) && !has("all each both", name)));
    }
    // One `# on call` may be anything. `# on web` and `# on db` are machines.
    if !hosts.is_empty() || unnumbered.iter().any(|name| *name != unnumbered[0]) {
        hosts.extend(unnumbered);
    }
    hosts
}

fn shows_hosts_file(code: &Code) -> bool {
    let mut lines = code.part.frame.body.iter();
    prose::last_paragraph(&code.prose).contains("/etc/hosts")
        || lines.any(|line| line.contains("/etc/hosts"))
}

fn is_sign(c: char) -> bool {
    !c.is_alphanumeric() && c != '-'
}

/// A text in which `node 1` is `node1`.
fn joined(text: &str) -> String {
    static APART: LazyLock<Regex> = LazyLock::new(|| {
        let words = format!("{KINDS} {ROLES}").replace(' ', "|");
        regex(&format!(r"(?i)\b({words}) (0?[1-9])($|[^\w.]|\.\D|\.$)"))
    });
    APART.replace_all(text, "$1$2$3").into_owned()
}

/// The `db` of `db2` and `db-02`. `None` unless the word has the shape of a numbered machine.
fn stem(word: &str) -> Option<&str> {
    let name = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let stem = name.trim_end_matches('-');
    let is_name = stem.len() > 1 && stem.chars().all(|c| c.is_ascii_alphabetic() || c == '-');
    let is_numbered = (1..=2).contains(&(word.len() - name.len()));
    (is_name && is_numbered && !has(NO_MACHINES, &stem.to_lowercase())).then_some(stem)
}

fn is_machine(word: &str) -> bool {
    has(ROLES, word) || stem(word).is_some()
}

/// The targets of the instructions in a text, like "On the primary, …" and "Run this on db2".
/// `is_known` says whether another word is the name of a machine.
fn targets(text: &str, is_known: &dyn Fn(&str) -> bool) -> Vec<Target> {
    static INSTRUCTION: LazyLock<Regex> = LazyLock::new(|| {
        let lead = "(?:(?:and|back|finally|first|next|now|then|so|still|let.s|\
                    (?:you|we) (?:must|need to|can|should|will)),? )*";
        let verb = "add|check|configure|create|do|edit|enable|enter|execute|generate|install|\
                    perform|repeat|restart|run|set|start|stop|type|verify";
        let login = "(?:log ?in|log on|ssh|switch)(?: back)? (?:to|into)|log into";
        let purpose = "(?:to [^,]*, )?";
        let words = r"(?:[^\s,;]+(?:, | |,?$)){0,6}[^\s,;]*";
        regex(&format!(r"(?i)^{purpose}{lead}(?:on|from|{login}|(?:{verb})\b[^,]*? on) ({words})"))
    });
    let mut found = Vec::new();
    for sentence in prose::sentences(text) {
        let sentence = joined(&sentence.replace(['`', '"'], "")).to_lowercase();
        let sentence = sentence.trim_start_matches(|c: char| !c.is_alphabetic());
        found.extend(INSTRUCTION.captures(sentence).and_then(|words| target(&words[1], is_known)));
    }
    found
}

/// Reads the words after `on`.
fn target(text: &str, is_known: &dyn Fn(&str) -> bool) -> Option<Target> {
    let words = text.split([' ', ',']).map(|word| word.trim_matches(['(', ')', '_', '.']));
    let mut words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    words.retain(|word| !has("the your our of only", word));
    let is_plural = |word: &&str| word.strip_suffix('s').is_some_and(is_any_machine);
    let first = *words.first()?;
    let speaks_of_machines =
        words.iter().take(4).any(|word| is_any_machine(word) || is_plural(word));

    let mut names = Vec::new();
    for word in words.iter().skip_while(|word| **word == "both") {
        let is_new_role = has(ROLES, word) && (names.is_empty() || *word != "server");
        let is_name = stem(word).is_some() || ends_with_role(word);
        if is_known(word) && *word != "server" || is_name || is_new_role {
            names.push((*word).to_owned());
        } else if has(OTHER_THINGS, word) && names.len() == 1 {
            return None;
        } else if *word != "and" && !has(KINDS, word) {
            break;
        }
    }
    // In "the master node1", the role only describes the machine.
    if names.len() == 2 && has(ROLES, &names[0]) && stem(&names[1]).is_some() && words[1] != "and" {
        names.remove(0);
    }
    if !names.is_empty() {
        return Some(Target::Named(names));
    }
    if !speaks_of_machines {
        return None;
    }

    let is_subset = words.iter().take(3).any(|word| {
        has("other remaining", word)
            || (has(ROLES, word.trim_end_matches('s')) && !word.starts_with("server"))
    });
    if has("each every all both", first) && !is_subset && words.get(1) != Some(&"my") {
        let count = if first == "both" || words.get(1) == Some(&"two") { Some(2) } else { None };
        return Some(Target::All(count.or((words.get(1) == Some(&"three")).then_some(3))));
    }
    let position = ORDINALS.iter().position(|ordinal| *ordinal == first);
    Some(position.map_or(Target::Unclear, |at| Target::Named(vec![format!("node{}", at + 1)])))
}

/// Whether a word is a name like `db-replica`. A `name-server` or a `non-leader` is only a kind.
fn ends_with_role(word: &str) -> bool {
    let Some((start, role)) = word.rsplit_once('-') else { return false };
    has(ROLES, role) && !has("server client", role) && !has("non read", start)
}

fn is_any_machine(word: &str) -> bool {
    has(KINDS, word) || has(ROLES, word)
}

/// What a text says about the place of the next blocks.
pub(super) enum Place {
    /// It gives an instruction for these nodes.
    Stated(Vec<String>),
    /// It speaks of these nodes, but gives no instruction.
    Mentioned(Vec<String>),
    Unclear,
}

impl Machines {
    /// Adds a node for a host name, unless there is one. Returns the node.
    fn add(&mut self, host: &str) -> Option<String> {
        let short = host.split('.').next()?.to_lowercase().replace('_', "-");
        let is_valid = short.len() <= 20 && short != "localhost" && short != "all";
        if !self.names.contains(&short) {
            if !is_valid || self.names.len() == NODES_MAX {
                return None;
            }
            self.names.push(short.clone());
        }
        if host != short {
            self.hosts.insert(host.to_owned(), short.clone());
        }
        Some(short)
    }

    fn add_unless_known(&mut self, host: &str) {
        let is_twin = |node: &String| node.starts_with(host) && has(ROLES, host);
        if self.called(host).is_none() && !self.names.iter().any(is_twin) {
            self.add(host);
        }
    }

    /// Adds `db1`, if the text or a command has that name and `db2` is a node.
    fn add_siblings(&mut self, page: &Page<'_>) {
        let stems =
            Vec::from_iter(self.names.iter().filter_map(|name| stem(name)).map(str::to_owned));
        for code in &page.codes {
            let commands = code.steps().into_iter().map(|step| step.command.as_str());
            for text in commands.chain([code.prose.as_str()]) {
                let words = text.split_whitespace().filter(|word| !word.contains("/dev/"));
                for word in joined(&Vec::from_iter(words).join(" ")).split(is_sign) {
                    // A placeholder such as `<node1-ip>` names its machine too.
                    let word = word.trim_suffix("-ip");
                    if stem(word).is_some_and(|own| stems.iter().any(|stem| stem == own)) {
                        self.add_unless_known(word);
                    }
                }
            }
        }
        if let [first, ..] = &stems[..]
            && self.names.iter().all(|name| stem(name) == Some(first))
        {
            self.names.sort_by_key(|name| number(name));
        }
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

    /// Reads the rows of a table like `| infra0 | 10.0.1.10 | infra0.example.com |`.
    fn read_table(&mut self, prose: &str) {
        let mut rows = Vec::new();
        for line in prose.lines().filter(|line| line.contains('|')) {
            let cells = line.split('|').map(|cell| cell.trim_matches([' ', '`', '*']));
            let (addresses, others): (Vec<_>, Vec<_>) = cells.partition(|it| is_of_machine(it));
            let is_name = |cell: &&&str| {
                cell.starts_with(|c: char| c.is_ascii_lowercase()) && !cell.contains([' ', '/'])
            };
            let mut names = others.iter().filter(is_name);
            if let ([address], Some(name)) = (&addresses[..], names.next()) {
                let is_full = |other: &&&str| other.starts_with(&format!("{name}."));
                rows.push(format!("{address} {name} {}", names.find(is_full).unwrap_or(&"")));
            }
        }
        // One such row may be the default of a setting.
        if rows.len() > 1 {
            rows.iter().for_each(|row| self.read_hosts_line(row));
        }
    }

    /// Gives an address to a node if a line of the text has only these two.
    fn add_addresses(&mut self, page: &Page<'_>) {
        let text = page.lines.join("\n");
        let floating = network::floating_addresses(&text);
        for line in page.codes.iter().flat_map(|code| code.prose.lines()) {
            let found = Vec::from_iter(ADDRESS.find_iter(line).map(|address| address.as_str()));
            if let ([address], [node]) = (&found[..], &self.named_in(line)[..])
                && is_of_machine(address)
                && !floating.contains(address)
                && !self.hosts.contains_key(*address)
                && !self.has_address(node)
            {
                self.hosts.insert((*address).to_owned(), node.clone());
            }
        }
    }

    /// The addresses of machines in a command that belong to no node. A floating address that the
    /// command adds needs none.
    pub(super) fn unknown_addresses<'c>(&self, command: &'c str) -> Vec<&'c str> {
        let floating = network::floating_addresses(command);
        let is_known = |text: &str| self.hosts.contains_key(text) || floating.contains(&text);
        let addresses = ADDRESS.find_iter(command).map(|address| address.as_str());
        addresses.filter(|text| is_of_machine(text) && !is_known(text)).collect()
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
        let text = joined(text);
        let named = Vec::from_iter(text.split(is_sign).filter_map(|word| self.called(word)));
        self.names.iter().filter(|node| named.contains(node)).cloned().collect()
    }

    /// The place that a heading gives to its section, as "On the client" and "Primary server" do.
    pub(super) fn place_of_section(&self, heading: &str) -> Option<Vec<String>> {
        const FILLERS: &str = "configuration configure configuring install installation \
            installing machine node host on server set setting setup side the up";
        if let Place::Stated(nodes) = self.place_in(heading) {
            return Some(nodes);
        }
        let text = joined(heading);
        let words = text.split(is_sign).filter(|word| word.contains(char::is_alphabetic));
        let mut others = words.filter(|word| self.called(word).is_none());
        let is_only_name = others.all(|word| has_word(word, FILLERS));
        Some(self.named_in(heading)).filter(|nodes| is_only_name && nodes.len() == 1)
    }

    /// What the last instruction in a text says.
    pub(super) fn place_in(&self, text: &str) -> Place {
        match targets(text, &|word| self.called(word).is_some()).pop() {
            Some(Target::All(count)) if count.is_none_or(|count| count == self.names.len()) => {
                Place::Stated(self.names.clone())
            }
            Some(Target::Named(names)) if names.iter().all(|name| self.called(name).is_some()) => {
                Place::Stated(self.named_in(&names.join(" ")))
            }
            Some(_) => Place::Unclear,
            None => Place::Mentioned(self.named_in(text)),
        }
    }

    /// Whether a text gives an instruction for several machines.
    pub(super) fn are_several_in(text: &str) -> bool {
        targets(text, &|_| false).iter().any(|target| matches!(target, Target::All(_)))
    }

    /// The nodes that a comment such as `on db2` names.
    pub(super) fn place_in_comment(&self, comment: &str) -> Option<Vec<String>> {
        let called = |word: &str| {
            self.names.iter().find(|name| *name == word).or(self.hosts.get(word)).cloned()
        };
        nodes_in_comment(comment, &self.names, &called)
    }
}

fn is_kind(name: &str) -> bool {
    KINDS.split(' ').any(|kind| name.starts_with(kind))
}

fn number(name: &str) -> Option<u8> {
    name[name.trim_end_matches(|c: char| c.is_ascii_digit()).len()..].parse().ok()
}

/// Whether this is an address that a tutorial would give to a machine, and not to a network.
fn is_of_machine(text: &str) -> bool {
    let is_own = |address: Ipv4Addr| address.is_private() || address.is_documentation();
    text.parse().is_ok_and(is_own) && !text.ends_with(".0") && !text.ends_with(".255")
}
