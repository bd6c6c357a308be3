//! The buttons of the page. The page sends only the word and the node of a button that is on offer.

use serde::Serialize;

use super::world::{Host, World};
use crate::cluster::plan::names;
use crate::project::GRAPH;
use crate::view::observation::Power;

/// The directory that `cluster view` deploys to a new cluster.
pub const FIRST_DEPLOY: &str = "examples/hello/first";
/// The graphs of that example are named after their directories, such as `hello-first`.
const GRAPH_PREFIX: &str = "hello-";
/// The graph file that the page offers to nodes which have nothing to do.
const SHARING: &str = "examples/sharing/site.yaml";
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

/// The directory of the example `hello` that a host runs.
fn example<'a>(world: &'a World, host: &str) -> Option<&'a str> {
    let status = &world.hosts.get(host).filter(|it| it.power == Power::Running)?.status;
    let directory = status.deploy.and(status.graph.strip_prefix(GRAPH_PREFIX));
    directory.filter(|directory| ["first", "second", "broken"].contains(directory))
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
    if example(world, node).is_some() {
        let command = format!("exec {node} -- rm /tmp/hello-{node}/{node}");
        buttons.push(button(world, node, "delete", "Delete a file", &command));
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

    // Plain processes would write the files of the example on the user's own machine.
    let can_share = world.has_store() && !world.settings.local && !world.settings.manual;
    if can_share && world.hosts.values().all(is_idle) {
        let command = format!("cp {SHARING} all:{GRAPH}");
        return vec![button(world, "", "share", "Share a file between the hosts", &command)];
    }

    let running = world
        .hosts
        .iter()
        .filter_map(|(name, host)| Some((example(world, name)?, host.status.deploy)));
    let Some((directory, _)) = running.max_by_key(|(_, id)| *id) else { return Vec::new() };
    let deploy = |word, label, directory| {
        let command = format!("deploy examples/hello/{directory} --steps 1,2,all --again");
        button(world, "", word, label, &command)
    };
    let changes = [("change", "second"), ("revert", "first")].into_iter();
    let changes =
        changes.filter(|(_, next)| has_both || (*next == "first") == (directory == "second"));
    let changes = changes.map(|(word, next)| deploy(word, "Deploy a change", next));
    // The broken change fails only on h2. Without h2, it would reach all other hosts.
    let can_fail = example(world, "h2").is_some() && world.cut_count("h2") * 2 < world.hosts.len();
    let broken = deploy("break", "Deploy a broken change", "broken");
    changes.chain(can_fail.then_some(Button { exit: DEPLOY_FAILED, ..broken })).collect()
}
