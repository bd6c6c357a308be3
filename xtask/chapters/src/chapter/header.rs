//! Reads the header of a chapter: TOML in an HTML comment on its first line.

use std::time::Duration;

use crate::problem::{At, Problem};
use lab::project::CHAPTER_HEADER;
use lab::{Agent, Debian};

/// The keys of a header.
pub(crate) const KEYS: [&str; 11] = [
    "language",
    "nodes",
    "voters",
    "agent",
    "os",
    "packages",
    "cluster",
    "isolation",
    "needs",
    "timeout",
    "title",
];
/// The version of the syntax for chapter headers and block attributes. Adding a keyword does not
/// need a new version.
pub(crate) const LANGUAGE: u8 = 1;
/// The valid values for `agent` in a chapter's header. Each value is paired with its meaning.
const AGENTS: [(&str, Agents); 3] =
    [("auto", Agents::Running), ("empty", Agents::Empty), ("manual", Agents::Manual)];
/// Time limit for a whole chapter, unless its header sets another one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(90);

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

    /// The feature's name in a chapter header.
    pub fn name(self) -> &'static str {
        Need::ALL.iter().find(|(_, need)| *need == self).map_or("", |(name, _)| name)
    }
}

/// The requirements of a chapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Number of nodes.
    pub nodes: u8,
    /// Number of voters.
    pub voters: u8,
    /// How the agents are started.
    pub agents: Agents,
    /// The settings of Debian, if the nodes run it.
    pub debian: Option<Debian>,
    /// How the cluster is created.
    pub(crate) making: Making,
    /// Features that the machine must have. On other machines, the chapter is not run.
    pub needs: Vec<Need>,
    /// Time limit for the whole chapter.
    pub(crate) timeout: Duration,
}

/// Reads the first line of a chapter. A chapter without a header has nothing to run.
pub fn parse(line: &str, at: &At) -> Result<Header, Vec<Problem>> {
    let mut header = Header {
        nodes: 1,
        voters: 1,
        agents: Agents::Running,
        debian: None,
        making: Making::Nothing,
        needs: Vec::new(),
        timeout: DEFAULT_TIMEOUT,
    };
    let Some(rest) = line.trim_start().strip_prefix(CHAPTER_HEADER) else { return Ok(header) };
    let one = |message: String| vec![Problem::new(at.clone(), message)];
    let Some(body) = rest.trim_end().strip_suffix("-->") else {
        return Err(one("the chapter header does not end with `-->` on its line".into()));
    };
    let table = inline_table(body).map_err(|error| one(format!("chapter header: {error}")))?;
    header.making = Making::Fresh;
    let mut problems = Vec::new();
    let mut voters = None;
    let mut offered = Vec::new();
    for (key, value) in &table {
        let wrong = match key.as_str() {
            "nodes" => count(value).map(|n| header.nodes = n),
            "voters" => count(value).map(|n| voters = Some(n)),
            "agent" => word(value, &AGENTS).map(|agents| header.agents = agents),
            "os" => word(value, &[("debian", ())]),
            "packages" => packages(value).map(|names| offered = names),
            // `cluster` and `isolation` are two names for the same setting.
            "cluster" | "isolation" => {
                word(value, &[("fresh", Making::Fresh), ("page", Making::Page)])
                    .map(|making| header.making = making)
            }
            "needs" => needs(value).map(|needs| header.needs = needs),
            "language" => language(value),
            "timeout" => duration(value).map(|timeout| header.timeout = timeout),
            "title" => Ok(()),
            other => {
                problems.push(Problem::unknown(at.clone(), "header key", other, &KEYS));
                Ok(())
            }
        };
        if let Err(why) = wrong {
            problems.push(Problem::new(at.clone(), format!("header key `{key}`: {why}")));
        }
    }
    if table.contains_key("cluster") && table.contains_key("isolation") {
        let text = "header keys `cluster` and `isolation` mean the same; remove one";
        problems.push(Problem::new(at.clone(), text));
    }
    if table.contains_key("os") {
        header.debian = Some(Debian { packages: offered });
    } else if table.contains_key("packages") {
        problems.push(Problem::new(at.clone(), "header key `packages` needs `os = \"debian\"`"));
    }
    header.voters = voters.unwrap_or(header.nodes.min(5));
    if header.voters > header.nodes {
        let text = format!("`voters` ({}) exceeds `nodes` ({})", header.voters, header.nodes);
        problems.push(Problem::new(at.clone(), text));
    }
    if problems.is_empty() { Ok(header) } else { Err(problems) }
}

fn inline_table(body: &str) -> Result<toml::Table, String> {
    let text = format!("header = {{ {} }}", body.trim());
    let whole: toml::Table =
        text.parse().map_err(|error: toml::de::Error| error.message().to_owned())?;
    match whole.get("header") {
        Some(toml::Value::Table(table)) if whole.len() == 1 => Ok(table.clone()),
        _ => Err("expected `key = value, ...`".to_owned()),
    }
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

fn packages(value: &toml::Value) -> Result<Vec<String>, String> {
    const EXPECTED: &str = "expected a list, like [\"postgresql\"]";
    let list = value.as_array().ok_or(EXPECTED)?;
    list.iter().map(|name| lab::package_name(name.as_str().ok_or(EXPECTED)?)).collect()
}

fn language(value: &toml::Value) -> Result<(), String> {
    match value.as_integer() {
        Some(version) if version == i64::from(LANGUAGE) => Ok(()),
        _ => Err(format!("only chapter format {LANGUAGE} is supported")),
    }
}

fn duration(value: &toml::Value) -> Result<Duration, String> {
    let text = value.as_str().ok_or("expected a duration in quotes, like \"90s\"")?;
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn read(line: &str) -> Result<Header, Vec<String>> {
        let at = At { file: Arc::from("book/src/a.md"), line: 1 };
        parse(line, &at).map_err(|problems| problems.iter().map(Problem::to_string).collect())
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
    fn header_lists_requirements_and_language() {
        let text = "<!-- quorate: language = 1, isolation = \"page\", needs = [\"partition\", \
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
            ("<!-- quorate: timeout = 3 -->", "expected a duration in quotes"),
            ("<!-- quorate: needs = \"loss\" -->", "`needs`: expected a list"),
            (
                "<!-- quorate: needs = [\"gain\"] -->",
                "expected engine or partition or delay or loss or rate",
            ),
            ("<!-- quorate: os = \"fedora\" -->", "header key `os`: expected debian"),
            ("<!-- quorate: packages = [\"cron\"] -->", "`packages` needs `os = \"debian\"`"),
            ("<!-- quorate: os = \"debian\", packages = \"cron\" -->", "expected a list"),
            ("<!-- quorate: os = \"debian\", packages = [\"-o\"] -->", "not the name of a"),
            ("<!-- quorate: language = 2 -->", "only chapter format 1 is supported"),
            (
                "<!-- quorate: cluster = \"page\", isolation = \"page\" -->",
                "`cluster` and `isolation` mean the same; remove one",
            ),
            ("<!-- quorate: nodes = 3", "does not end with `-->`"),
            ("<!-- quorate: nodes = -->", "chapter header: "),
        ] {
            let problems = read(line).expect_err(line);
            assert!(problems.iter().any(|text| text.contains(expected)), "{line}: {problems:?}");
            assert!(problems.iter().all(|text| text.starts_with("book/src/a.md:1: ")));
        }
    }
}
