//! Names the programs under test, with their versions.

use std::collections::BTreeMap;

use crate::document::{Block, Chapter, Header, printable};
use lab::project::{AGENT, VERSION};

/// Gives the first line that a command prints on a node, if it succeeds.
pub(crate) type Ask<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A system, a package or a program on the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSoftware {
    name: String,
    version: Option<String>,
}

impl NodeSoftware {
    fn new(name: &str, version: Option<String>) -> NodeSoftware {
        NodeSoftware { name: name.to_owned(), version }
    }

    fn package(name: &str, ask: Ask<'_>) -> NodeSoftware {
        let query = format!("dpkg-query -W -f '${{source:Upstream-Version}}' {name}");
        NodeSoftware::new(name, ask(&query))
    }
}

/// What the nodes have from their start, or in their repository. Stored records name this,
/// without versions.
pub(crate) fn of_image(header: &Header, ask: Ask<'_>) -> Vec<NodeSoftware> {
    let debian = NodeSoftware::new("Debian", Some("13".to_owned()));
    let Some(machines) = &header.machines else {
        let version = ask(VERSION).and_then(|line| Some(line.split_once(' ')?.1.to_owned()));
        let system = header.debian.iter().map(|_| debian.clone());
        return system.chain([NodeSoftware::new(AGENT, version)]).collect();
    };
    if let Some(image) = &machines.image {
        return vec![NodeSoftware::new(&format!("the image {image}"), None)];
    }

    let mut all = vec![debian];
    all.extend(machines.packages.iter().map(|name| NodeSoftware::package(name, ask)));
    all.extend(machines.package_files.iter().map(|path| NodeSoftware::new(file_name(path), None)));
    all
}

/// The project's own programs, and the packages that the blocks install. Ask for these after the
/// run, because a program that does not know `--version` may change its node.
pub(crate) fn added(chapter: &Chapter, ask: Ask<'_>) -> Vec<NodeSoftware> {
    let Some(machines) = &chapter.header.machines else { return Vec::new() };
    let mut all = Vec::new();

    let mut known = machines.packages.clone();
    known.retain(|name| !machines.offered.contains(name));
    for name in chapter.blocks.iter().flat_map(Block::installed_packages) {
        if !known.contains(&name) {
            all.extend(Some(NodeSoftware::package(&name, ask)).filter(|it| it.version.is_some()));
            known.push(name);
        }
    }

    for name in machines.programs.iter().map(|path| file_name(path)) {
        let program = lab::quoted(&format!("/usr/local/bin/{name}"));
        let line = ask(&format!("{program} --version </dev/null"));
        all.push(NodeSoftware::new(name, line.as_deref().and_then(version_in)));
    }
    all
}

/// Joins [`of_image`] and [`added`], which has the versions of the packages that blocks install.
pub(crate) fn joined(mut all: Vec<NodeSoftware>, added: Vec<NodeSoftware>) -> Vec<NodeSoftware> {
    for new in added {
        match all.iter_mut().find(|old| old.name == new.name && old.version.is_none()) {
            Some(old) => *old = new,
            None => all.push(new),
        }
    }
    all
}

/// The first word of a line that looks like a version, without a leading `v`.
fn version_in(line: &str) -> Option<String> {
    let words = line.split([' ', '/', ',', '=']).map(|word| word.trim_start_matches('v'));
    let mut numbers = words.filter(|word| word.starts_with(|c: char| c.is_ascii_digit()));
    numbers.find(|word| word.contains('.')).map(printable)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// A list for readers, such as "Debian 13 and nginx 1.26.3".
pub(crate) fn listed(all: &[NodeSoftware]) -> String {
    let mut parts = Vec::new();
    for NodeSoftware { name, version } in all {
        parts.push(version.as_ref().map_or_else(|| name.clone(), |it| format!("{name} {it}")));
    }
    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() { last } else { format!("{} and {last}", parts.join(", ")) }
}

/// The known versions, by name.
pub(crate) fn versions(all: &[NodeSoftware]) -> BTreeMap<String, String> {
    all.iter().filter_map(|it| Some((it.name.clone(), it.version.clone()?))).collect()
}
