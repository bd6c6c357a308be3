//! Reads the header of a page: TOML in its first comment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use super::values::Values;
use super::{At, Problem, retired};
use lab::{Agent, Debian, EventKind};

/// The keys of a header.
pub(crate) const KEYS: [&str; 21] = [
    "fences",
    "nodes",
    "packages",
    "image",
    "systemd",
    "internet",
    "net_admin",
    "ssh",
    "programs",
    "directory",
    "hosts",
    "timeout",
    "lenient",
    "values",
    "after",
    "needs",
    "agent",
    "voters",
    "os",
    "cluster",
    "isolation",
];

/// The keys that ask for quorate's own nodes.
const AGENT_KEYS: [&str; 5] = ["agent", "voters", "os", "cluster", "isolation"];
/// The keys that only nodes without an agent have.
const MACHINE_KEYS: [&str; 8] =
    ["image", "systemd", "internet", "net_admin", "ssh", "programs", "directory", "hosts"];

/// What the key `fences` says about the blocks with one name after their fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FenceKind {
    Run,
    Output,
    File,
}

/// The settings of nodes without an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Machines {
    /// Names of Debian's packages.
    pub(crate) packages: Vec<String>,
    /// Those of them that the page installs itself, so that only the nodes' repository has them.
    pub(crate) offered: BTreeSet<String>,
    /// Paths of the project's own packages.
    pub(crate) package_files: Vec<String>,
    /// The image to use instead of Debian.
    pub(crate) image: Option<String>,
    /// Whether systemd is the first process.
    pub(crate) systemd: bool,
    /// Whether the nodes can reach other networks.
    pub(crate) internet: bool,
    /// Whether the nodes may change their own addresses, routes and firewalls.
    pub(crate) net_admin: bool,
    /// Whether the nodes can log in to each other.
    pub(crate) ssh: bool,
    /// Paths of the project's own programs.
    pub(crate) programs: Vec<String>,
    /// The path of the project's directory that each node gets.
    pub(crate) directory: Option<String>,
    /// The tutorial's own host names and addresses, each with the name of its node.
    pub(crate) hosts: BTreeMap<String, String>,
}

/// The valid values for `agent` in a chapter's header. Each value is paired with its meaning.
const AGENTS: [(&str, Agents); 3] =
    [("auto", Agents::Running), ("empty", Agents::Empty), ("manual", Agents::Manual)];
/// Time limit of a command, unless its block or the header sets another one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// How the agents of a chapter are started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agents {
    /// Each node starts its agent with a graph file that declares no resources.
    Running,
    /// Each node starts its agent without a graph file. Such an agent gets its graph from
    /// `quorate deploy`.
    Empty,
    /// The chapter starts the agents itself, with commands in its code blocks.
    Manual,
}

impl Agents {
    /// Converts this value to the [`Agent`] variant of the same name, which configures a node.
    pub fn of_node(self) -> Agent {
        match self {
            Agents::Running => Agent::Running,
            Agents::Empty => Agent::Empty,
            Agents::Manual => Agent::Manual,
        }
    }
}

/// How the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Making {
    /// The runner creates the cluster before it runs the chapter's first code block.
    Fresh,
    /// The chapter creates the cluster itself, with `cargo xtask` commands in its `host` blocks.
    /// The runner still removes the cluster at the end.
    Page,
    /// There is no cluster: the chapter has nothing to run.
    Nothing,
}

/// A feature that a chapter may need from the machine that runs it. Some machines lack the feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// A container engine, which is needed to run the nodes in containers.
    Engine,
    /// Network partitions between nodes.
    Partition,
    /// Network delay.
    Delay,
    /// Packet loss.
    Loss,
    /// Limited bandwidth.
    Rate,
}

impl Need {
    /// All features. Each comes with the name that a chapter header uses for it.
    pub(crate) const ALL: [(&str, Need); 5] = [
        ("engine", Need::Engine),
        ("partition", Need::Partition),
        ("delay", Need::Delay),
        ("loss", Need::Loss),
        ("rate", Need::Rate),
    ];

    /// The feature without which a machine cannot cause this event.
    pub(super) fn of_event(kind: EventKind) -> Option<Need> {
        match kind {
            EventKind::Isolate | EventKind::Partition => Some(Need::Partition),
            EventKind::Delay(_) => Some(Need::Delay),
            EventKind::Loss(_) => Some(Need::Loss),
            EventKind::Power(_) | EventKind::Heal => None,
        }
    }

    /// The feature's name in a chapter header.
    pub fn name(self) -> &'static str {
        Need::ALL.iter().find(|(_, need)| *need == self).map_or("", |(name, _)| name)
    }
}

/// The requirements of a chapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The kind of the blocks with each name, in lower case.
    pub(crate) fences: BTreeMap<String, FenceKind>,
    /// Number of nodes.
    pub nodes: u8,
    /// The host name of each node.
    pub(crate) names: Vec<String>,
    /// The settings of the nodes, if they have no agent.
    pub(crate) machines: Option<Machines>,
    /// Number of voters.
    pub voters: u8,
    /// How the agents are started.
    pub agents: Agents,
    /// The settings of Debian, if the nodes run it.
    pub debian: Option<Debian>,
    /// Whether nodes with an agent are cut off from other networks, by `internet = false`.
    pub is_internal: bool,
    /// How the cluster is created.
    pub(crate) making: Making,
    /// Features that the machine must have. On other machines, the chapter is not run.
    pub needs: Vec<Need>,
    /// Time limit for each command whose block sets none.
    pub(crate) timeout: Duration,
    /// Whether a masked failure fails the check. Otherwise it is a warning.
    pub(crate) is_strict: bool,
    /// What the placeholders in the text stand for.
    pub(crate) values: Values,
}

impl Header {
    /// Whether the chapter needs nodes that only `cargo xtask book` can start.
    pub(crate) fn needs_toolkit(&self) -> bool {
        self.making != Making::Nothing && self.machines.is_none()
    }

    /// The node that the text calls `host`, by its name or by a name in `hosts`.
    pub(crate) fn node_called(&self, host: &str) -> Option<&String> {
        let alias = self.machines.as_ref().and_then(|machines| machines.hosts.get(host));
        let short = host.split('.').next().unwrap_or(host);
        alias.or_else(|| self.names.iter().find(|name| name.eq_ignore_ascii_case(short)))
    }

    /// Whether nodes for this header would be like those for the other one.
    pub(crate) fn has_nodes_of(&self, other: &Header) -> bool {
        let Header { fences, needs, timeout, is_strict, values, .. } = other.clone();
        *other == Header { fences, needs, timeout, is_strict, values, ..self.clone() }
    }

    /// Whether the nodes get the right `NET_ADMIN`.
    pub(crate) fn has_net_admin(&self) -> bool {
        self.machines.as_ref().is_some_and(|machines| machines.net_admin)
    }

    /// Whether the nodes get the right `SYS_ADMIN`, with which they could control the machine.
    pub(crate) fn has_systemd(&self) -> bool {
        self.machines.as_ref().map_or(self.debian.is_some(), |machines| machines.systemd)
    }
}

/// Reads the keys in the header of a page.
pub(crate) fn keys_of_page(keys: &str, at: &At) -> Result<toml::Table, Vec<Problem>> {
    let one = |why: &str| vec![Problem::new(at.clone(), format!("header: {why}"))];
    as_toml(keys).parse::<toml::Table>().map_err(|error| one(error.message()))
}

/// Puts a line break in place of each comma between two keys.
pub(super) fn as_toml(keys: &str) -> String {
    let (mut depth, mut quote) = (0, None);
    let parted = |c: char| {
        match (quote, c) {
            (Some(end), _) if c == end => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '#') => quote = Some('\n'),
            (None, '[' | '{') => depth += 1,
            (None, ']' | '}') => depth -= 1,
            (None, ',') if depth == 0 => return '\n',
            _ => {}
        }
        c
    };
    keys.chars().map(parted).collect()
}

/// The header of a page that has none.
pub(crate) fn without_nodes() -> Header {
    Header {
        fences: BTreeMap::new(),
        nodes: 1,
        names: numbered(1),
        machines: None,
        voters: 1,
        agents: Agents::Running,
        debian: None,
        is_internal: false,
        making: Making::Nothing,
        needs: Vec::new(),
        timeout: DEFAULT_TIMEOUT,
        is_strict: true,
        values: Values::default(),
    }
}

/// The keys that would contradict the nodes that a header asks for.
pub(super) fn excluded_by(own: &toml::Table) -> Vec<&'static str> {
    let has_any = |keys: &[&str]| keys.iter().any(|key| own.contains_key(*key));
    let mut excluded = Vec::new();
    if has_any(&AGENT_KEYS) {
        excluded.extend(MACHINE_KEYS.into_iter().chain(["packages"]));
    }
    if has_any(&MACHINE_KEYS) {
        excluded.extend(AGENT_KEYS);
    }
    if has_any(&["image"]) {
        excluded.extend(["packages", "systemd", "ssh"]);
    }
    if has_any(&["packages", "systemd"]) {
        excluded.push("image");
    }
    excluded
}

/// Reports the mistakes in keys that several pages share.
pub(super) fn check_defaults(keys: &toml::Table, at: &At) -> Result<(), Vec<Problem>> {
    // `hosts` and `values` may name nodes that only the pages have.
    let mut alone = keys.clone();
    alone.retain(|key, _| key != "hosts" && key != "values");
    of_table(&alone, at).map(drop)
}

/// Reads the keys of a header.
pub(crate) fn of_table(table: &toml::Table, at: &At) -> Result<Header, Vec<Problem>> {
    let mut header = Header { making: Making::Fresh, ..without_nodes() };
    let mut machines = Machines::default();
    let mut problems = Vec::new();
    let mut voters = None;
    for (key, value) in &retired::current_keys(table) {
        let wrong = match key.as_str() {
            "nodes" => names(value).map(|names| header.names = names),
            "voters" => count(value).map(|n| voters = Some(n)),
            "agent" => word(value, &AGENTS).map(|agents| header.agents = agents),
            "os" => word(value, &[("debian", ())]),
            "packages" => packages(value, &mut machines),
            "image" => image(value).map(|name| machines.image = Some(name)),
            "systemd" => switch(value).map(|on| machines.systemd = on),
            "internet" => switch(value).map(|on| machines.internet = on),
            "net_admin" => switch(value).map(|on| machines.net_admin = on),
            "ssh" => switch(value).map(|on| machines.ssh = on),
            "programs" => programs(value).map(|paths| machines.programs = paths),
            "directory" => directory(value).map(|path| machines.directory = Some(path)),
            "hosts" => hosts(value).map(|hosts| machines.hosts = hosts),
            // `cluster` and `isolation` are two names for the same setting.
            "cluster" | "isolation" => {
                word(value, &[("fresh", Making::Fresh), ("page", Making::Page)])
                    .map(|making| header.making = making)
            }
            "needs" => needs(value).map(|needs| header.needs = needs),
            "fences" => fences(value).map(|fences| header.fences = fences),
            "timeout" => duration(value).map(|timeout| header.timeout = timeout),
            "lenient" => switch(value).map(|on| header.is_strict = !on),
            "values" => Values::parse(value).map(|values| header.values = values),
            "after" => Err("only the header of a page can have it".to_owned()),
            other => {
                problems.push(Problem::unknown(at.clone(), "header key", other, &KEYS));
                Ok(())
            }
        };
        if let Err(why) = wrong {
            problems.push(Problem::new(at.clone(), format!("header key `{key}`: {why}")));
        }
    }
    header.nodes = u8::try_from(header.names.len()).unwrap_or(u8::MAX);
    header.voters = voters.unwrap_or(header.nodes.min(5));
    let conflicts = conflicts(table, &header, &machines);
    problems.extend(conflicts.into_iter().map(|text| Problem::new(at.clone(), text)));
    if !has_agent(table) {
        header.machines = Some(machines);
    } else if table.contains_key("os") {
        header.is_internal = table.contains_key("internet") && !machines.internet;
        header.debian = Some(Debian { packages: machines.packages });
    }
    if problems.is_empty() { Ok(header) } else { Err(problems) }
}

fn has_agent(table: &toml::Table) -> bool {
    AGENT_KEYS.iter().any(|key| table.contains_key(*key))
}

/// Describes the keys that contradict each other.
fn conflicts(table: &toml::Table, header: &Header, machines: &Machines) -> Vec<String> {
    let has = |key: &str| table.contains_key(key);
    let mut found = header.values.mistakes(&header.names);
    if has("cluster") && has("isolation") {
        found.push("header keys `cluster` and `isolation` mean the same; remove one".into());
    }
    if header.voters > header.nodes {
        found.push(format!("`voters` ({}) exceeds `nodes` ({})", header.voters, header.nodes));
    }
    if !has_agent(table) {
        for (host, node) in &machines.hosts {
            if !header.names.contains(node) {
                found.push(format!("header key `hosts`: there is no node `{node}` for {host}"));
            }
        }
        if has("image") && (has("packages") || machines.systemd) {
            found.push("header key `image` excludes `packages` and `systemd`; remove one".into());
        }
        if has("image") && machines.ssh {
            found.push("header key `ssh` needs Debian's packages; remove it or `image`".into());
        }
        return found;
    }
    let cause = "does not work on nodes with quorate's `agent`";
    let keys =
        MACHINE_KEYS.into_iter().filter(|key| has(key) && !(*key == "internet" && has("os")));
    found.extend(keys.map(|key| format!("header key `{key}` {cause}")));
    if header.names != numbered(header.nodes) {
        found.push(format!("a list of `nodes` {cause}"));
    }
    if !machines.package_files.is_empty() {
        found.push(format!("a file in `packages` {cause}"));
    } else if has("packages") && !has("os") {
        found.push("header key `packages` needs `os = \"debian\"`".into());
    }
    found
}

fn numbered(count: u8) -> Vec<String> {
    (1..=count).map(|number| format!("h{number}")).collect()
}

fn names(value: &toml::Value) -> Result<Vec<String>, String> {
    let Some(list) = value.as_array() else { return count(value).map(numbered) };
    let mut names: Vec<String> = Vec::new();
    for name in list {
        let name = name.as_str().ok_or("expected names in quotes, like [\"web\", \"db\"]")?;
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_valid = name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(is_plain)
            && !name.ends_with('-')
            && name.len() <= 20;
        if !is_valid || ["all", "localhost"].contains(&name) {
            return Err(format!(
                "{name:?} cannot name a node; use up to 20 of a-z, 0-9 and -, and start with a \
                 letter"
            ));
        }
        if names.iter().any(|other| other == name) {
            return Err(format!("`{name}` appears twice"));
        }
        names.push(name.to_owned());
    }
    if (1..=30).contains(&names.len()) { Ok(names) } else { Err("expected 1 to 30 names".into()) }
}

fn programs(value: &toml::Value) -> Result<Vec<String>, String> {
    let paths = value.clone().try_into::<Vec<String>>();
    let paths = paths.map_err(|_| "expected a list of files, like [\"target/debug/shop\"]")?;
    let mut names = BTreeMap::new();
    for path in &paths {
        if let Some(other) = names.insert(path.rsplit('/').next(), path) {
            return Err(format!("{other} and {path} have the same name"));
        }
    }
    Ok(paths)
}

fn directory(value: &toml::Value) -> Result<String, String> {
    let path = value.as_str().filter(|path| !path.is_empty());
    Ok(path.ok_or("expected one path in quotes, like \"examples\" or \".\"")?.to_owned())
}

fn hosts(value: &toml::Value) -> Result<BTreeMap<String, String>, String> {
    let hosts = value.clone().try_into::<BTreeMap<String, String>>();
    let hosts = hosts.map_err(|_| "expected names in quotes, like { \"db.test\" = \"db\" }")?;
    let mut addresses = BTreeMap::new();
    for (host, node) in &hosts {
        if host.parse::<Ipv4Addr>().is_ok() {
            if let Some(other) = addresses.insert(node, host) {
                return Err(format!("`{node}` has only one address; remove {other} or {host}"));
            }
        } else if !host.contains(|c: char| c.is_ascii_alphabetic())
            || !host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        {
            return Err(format!("{host:?} is neither a host name nor an IPv4 address"));
        }
    }
    Ok(hosts)
}

fn switch(value: &toml::Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| "expected true or false, without quotes".into())
}

fn image(value: &toml::Value) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    let is_name = |name: &&str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(is_plain)
            && !name.contains("..")
    };
    let name = value.as_str().filter(is_name).ok_or("expected a name like \"app:dev\"")?;
    Ok(name.to_owned())
}

fn count(value: &toml::Value) -> Result<u8, String> {
    let number = value.as_integer().and_then(|n| u8::try_from(n).ok());
    number.filter(|n| (1..=30).contains(n)).ok_or_else(|| "expected a number from 1 to 30".into())
}

fn word<T: Copy>(value: &toml::Value, words: &[(&str, T)]) -> Result<T, String> {
    let found = value.as_str().and_then(|text| words.iter().find(|(word, _)| *word == text));
    let names: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    found.map(|(_, meaning)| *meaning).ok_or_else(|| format!("expected {}", names.join(" or ")))
}

fn needs(value: &toml::Value) -> Result<Vec<Need>, String> {
    let list = value.as_array().ok_or("expected a list, like [\"partition\"]")?;
    list.iter().map(|one| word(one, &Need::ALL)).collect()
}

fn packages(value: &toml::Value, machines: &mut Machines) -> Result<(), String> {
    const EXPECTED: &str = "expected a list, like [\"postgresql\"]";
    for name in value.as_array().ok_or(EXPECTED)? {
        match name.as_str().ok_or(EXPECTED)? {
            path if path.ends_with(".deb") => machines.package_files.push(path.to_owned()),
            name => machines.packages.push(lab::package_name(name)?),
        }
    }
    Ok(())
}

fn fences(value: &toml::Value) -> Result<BTreeMap<String, FenceKind>, String> {
    let fences = value.clone().try_into::<BTreeMap<String, FenceKind>>();
    let fences = fences.map_err(|_| "expected run, output or file, like { command = \"run\" }")?;
    Ok(fences.into_iter().map(|(name, kind)| (name.to_lowercase(), kind)).collect())
}

fn duration(value: &toml::Value) -> Result<Duration, String> {
    if let Some(seconds) = value.as_integer() {
        return parse_duration(&seconds.to_string());
    }
    let text = value.as_str().ok_or("expected a duration in quotes, like \"90s\"")?;
    parse_duration(text)
}

/// Reads a duration. Rejects one that is so long that a clock might overflow.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = lab::duration::parse(text)?;
    let is_short = duration <= Duration::from_hours(366 * 24);
    if is_short { Ok(duration) } else { Err("expected at most one year".into()) }
}

/// What a page without a header lacks.
pub(crate) const NO_HEADER: &str = "the page has no header; add `<!-- quorate: nodes = 1 -->` \
    before its first directive and shell block, or let `draft` propose the comments";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::tests::page;

    fn read(line: &str) -> Result<Header, Vec<String>> {
        page(line).map(|page| page.header)
    }

    #[test]
    fn chapter_header_is_parsed_to_requirements() {
        let header =
            read("<!-- quorate: nodes = 3, voters = 2, agent = \"manual\", timeout = \"2m\" -->")
                .expect("parses");
        assert_eq!((header.nodes, header.voters), (3, 2));
        assert_eq!((header.agents, header.making), (Agents::Manual, Making::Fresh));
        assert_eq!(header.timeout, Duration::from_secs(120));
        assert_eq!(read("# Title").expect("none").making, Making::Nothing);
    }

    #[test]
    fn header_lists_requirements() {
        let text = "<!-- quorate: isolation = \"page\", needs = [\"partition\", \
                    \"delay\"] -->";
        let header = read(text).expect("parses");
        assert_eq!(header.needs, [Need::Partition, Need::Delay]);
        assert_eq!((header.making, header.needs[1].name()), (Making::Page, "delay"));
    }

    #[test]
    fn header_asks_for_debian_with_packages() {
        let header = read("<!-- quorate: packages = [\"cron\"], os = \"debian\" -->");
        assert_eq!(header.expect("parses").debian, Some(Debian { packages: vec!["cron".into()] }));
        assert_eq!(read("<!-- quorate: nodes = 2 -->").expect("parses").debian, None);
        assert!(
            read("<!-- quorate: os = \"debian\", internet = false -->")
                .expect("parses")
                .is_internal
        );
    }

    #[test]
    fn each_mistake_in_a_header_is_named() {
        for (line, expected) in [
            ("<!-- quorate: node = 3 -->", "unknown header key `node`; did you mean `nodes`?"),
            ("<!-- quorate: nodes = 31 -->", "header key `nodes`: expected a number from 1 to 30"),
            ("<!-- quorate: nodes = 1, voters = 3 -->", "`voters` (3) exceeds `nodes` (1)"),
            (
                "<!-- quorate: agent = \"none\" -->",
                "header key `agent`: expected auto or empty or manual",
            ),
            ("<!-- quorate: timeout = '2y' -->", "expected at most one year"),
            ("<!-- quorate: timeout = true -->", "expected a duration in quotes"),
            ("<!-- quorate: needs = \"loss\" -->", "`needs`: expected a list"),
            (
                "<!-- quorate: needs = [\"gain\"] -->",
                "expected engine or partition or delay or loss or rate",
            ),
            ("<!-- quorate: os = \"fedora\" -->", "header key `os`: expected debian"),
            (
                "<!-- quorate: voters = 1, packages = ['cron'] -->",
                "`packages` needs `os = \"debian\"`",
            ),
            ("<!-- quorate: os = \"debian\", packages = \"cron\" -->", "expected a list"),
            ("<!-- quorate: os = \"debian\", packages = [\"-o\"] -->", "not the name of a"),
            ("<!-- quorate: fences = { a = 'b' } -->", "expected run, output or file"),
            ("<!-- quorate: voters = 1, systemd = true -->", "`systemd` does not work on nodes"),
            ("<!-- quorate: nodes = ['a', 'a'] -->", "`a` appears twice"),
            ("<!-- quorate: nodes = ['all'] -->", "cannot name a node"),
            ("<!-- quorate: image = 'a', packages = [] -->", "`image` excludes"),
            ("<!-- quorate: image = 'a', ssh = true -->", "`ssh` needs Debian's"),
            (
                "<!-- quorate: cluster = \"page\", isolation = \"page\" -->",
                "`cluster` and `isolation` mean the same; remove one",
            ),
            ("<!-- quorate nodes = 3 -->", "starts with `<!-- quorate: `"),
            ("<!-- quorate: nodes = 3", "is not closed"),
            ("<!-- quorate: nodes = -->", "header: "),
        ] {
            let problems = read(line).expect_err(line);
            assert!(problems.iter().any(|text| text.contains(expected)), "{line}: {problems:?}");
            assert!(problems.iter().all(|text| text.starts_with("c.md:1: ")));
        }
    }
}
