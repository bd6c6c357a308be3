//! The buttons of the page. The page sends only the word and the node of a button that is on offer.

use serde::Serialize;

use super::world::{Host, World};
use crate::cluster::plan::names;
use crate::project::FIRST_SITE;
use crate::view::observation::Power;

/// The versions of the first site: the name of each graph, and its directory.
const FIRST: (&str, &str) = ("hello", FIRST_SITE);
const CHANGED: (&str, &str) = ("hello-changed", "examples/hello/changed");
const BROKEN: (&str, &str) = ("hello-broken", "examples/hello/broken");
/// The hosts of that site which export their address.
const WEB_SERVERS: [&str; 2] = ["h2", "h3"];
/// `quorate deploy` ends with this code if a host has failed.
const DEPLOY_FAILED: u8 = 6;

/// Something that the viewer can do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Button {
    /// Names the action in a request.
    pub word: &'static str,
    /// The node that it concerns. Empty for the whole cluster.
    pub node: String,
    label: &'static str,
    /// The arguments of `cargo xtask`. No argument contains a space.
    pub command: String,
    /// The exit code with which the command is meant to end.
    #[serde(skip)]
    pub exit: u8,
}

impl Button {
    /// The word of the button that starts a host from nothing.
    pub const REBUILD: &str = "rebuild";
    /// The word of the button that runs a host's failed resources again.
    pub const RETRY: &str = "retry";
}

fn button(
    world: &World,
    node: &str,
    word: &'static str,
    label: &'static str,
    verb: &str,
) -> Button {
    let command = format!("cluster{} {verb}", names::flag(&world.settings.name));
    Button { word, node: node.to_owned(), label, command, exit: 0 }
}

/// The name of the graph, if a host runs a version of the first site.
pub(super) fn example<'a>(world: &'a World, host: &str) -> Option<&'a str> {
    let status = &world.hosts.get(host).filter(|host| host.power == Power::Running)?.status;
    let graph = status.deploy.and(Some(status.graph.as_str()));
    graph.filter(|graph| [FIRST.0, CHANGED.0, BROKEN.0].contains(graph))
}

pub(super) fn of_host(world: &World, node: &str) -> Vec<Button> {
    let numbered = world.settings.foreign.get(node).map_or(node, String::as_str);
    let verb = |word, label| button(world, node, word, label, &format!("{word} {numbered}"));
    let mut buttons = vec![match world.hosts.get(node).map(|host| host.power) {
        Some(Power::Running) => verb("kill", "Kill"),
        Some(Power::Paused) => verb("unpause", "Unfreeze"),
        _ => verb("start", "Start"),
    }];
    let cuts = world.cut_count(node);
    if !world.settings.local && world.is_running(node) && cuts + 1 < world.hosts.len() {
        buttons.push(verb("isolate", "Cut off"));
    }
    // Of the two ends of a cut, the one that has lost more links gets the button.
    let mut lost = world.hosts.keys().filter(|other| world.is_cut(node, other));
    if lost.any(|other| world.cut_count(other) <= cuts) {
        buttons.push(verb("heal", "Heal"));
    }
    // Only `dev` has a banner, and it retries or rebuilds without a command.
    if world.banner.is_some() {
        let host = world.hosts.get(node).filter(|host| host.is_alive());
        if host.is_some_and(|host| host.failed().next().is_some()) {
            buttons.push(Button { command: String::new(), ..verb(Button::RETRY, "Retry") });
        }
        buttons.push(Button { command: String::new(), ..verb(Button::REBUILD, "Rebuild") });
    }
    if example(world, node).is_some() && (node == "h1" || WEB_SERVERS.contains(&node)) {
        let command = format!("exec {node} -- rm /tmp/hello-{node}/index.html");
        buttons.push(button(world, node, "delete", "Delete its page", &command));
    }
    buttons
}

/// Whether a host runs the empty graph file of a new node.
fn is_idle(host: &Host) -> bool {
    let status = &host.status;
    let is_empty = status.resources.is_empty() && status.exports == 0 && status.rejected.is_none();
    status.has_file && status.graph == "site" && is_empty
}

/// With `has_both`, the list has both changes. The page may still show the earlier one.
pub(super) fn of_cluster(world: &World, has_both: bool) -> Vec<Button> {
    // An example must not replace the site that the user is editing.
    if world.banner.is_some() {
        return Vec::new();
    }

    if world.has_store() && !world.settings.manual && world.hosts.values().all(is_idle) {
        let command = format!("deploy {FIRST_SITE}");
        return vec![button(world, "", "deploy", "Deploy the example site", &command)];
    }

    let running = world
        .hosts
        .iter()
        .filter_map(|(name, host)| Some((example(world, name)?, host.status.deploy)));
    let Some((graph, _)) = running.max_by_key(|(_, id)| *id) else { return Vec::new() };
    let deploy = |word, label, (_, directory)| {
        button(world, "", word, label, &format!("deploy {directory} --steps 1,all --again"))
    };

    let mut buttons = Vec::new();
    if has_both || graph != CHANGED.0 {
        buttons.push(deploy("change", "Deploy a change", CHANGED));
    }
    if has_both || graph == CHANGED.0 {
        buttons.push(deploy("revert", "Deploy a change", FIRST));
    }
    // Only a web server can notice that the change is broken.
    let can_fail = |host: &&str| {
        example(world, host).is_some() && world.cut_count(host) * 2 < world.hosts.len()
    };
    if WEB_SERVERS.iter().any(can_fail) {
        let broken = deploy("break", "Deploy a broken change", BROKEN);
        buttons.push(Button { exit: DEPLOY_FAILED, ..broken });
    }
    buttons
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_the_first_site_differ_in_one_line() {
        let lines = |(graph, directory): (&str, &str)| {
            let file = crate::paths::root().join(directory).join("site.yaml");
            let text = std::fs::read_to_string(file).unwrap();
            let text = text.replace(&format!("graph: {graph}\n"), "");
            Vec::from_iter(text.lines().map(str::to_owned))
        };
        let first = lines(FIRST);
        for other in [lines(CHANGED), lines(BROKEN)] {
            assert_eq!(other.len(), first.len());
            assert_eq!(other.iter().zip(&first).filter(|(new, old)| new != old).count(), 1);
        }
    }
}
