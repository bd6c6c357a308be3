//! The buttons of the page. The page sends only the word and the node of a button that is on offer.

use serde::Serialize;

use super::world::{Host, World};
use crate::cluster::plan::names;
use crate::project::{FIRST_GRAPH, FIRST_SITE};
use crate::view::observation::Power;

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
    Button { word, node: node.to_owned(), label, command }
}

pub(super) fn runs_first_site(world: &World, host: &str) -> bool {
    let host = world.hosts.get(host).filter(|host| host.power == Power::Running);
    host.is_some_and(|host| host.status.deploy.is_some() && host.status.graph == FIRST_GRAPH)
}

pub(super) fn of_host(world: &World, node: &str) -> Vec<Button> {
    let numbered = world.settings.foreign.get(node).map_or(node, String::as_str);
    let verb = |word, label| button(world, node, word, label, &format!("{word} {numbered}"));
    // Without its only voter, a cluster has nothing left to show. `dev`, which has a banner, also
    // tries how a host comes back.
    let is_only_voter = world.voters().eq([node]) && world.banner.is_none();
    let mut buttons = match world.hosts.get(node).map(|host| host.power) {
        Some(Power::Running) if is_only_voter => Vec::new(),
        Some(Power::Running) => vec![verb("kill", "Kill")],
        Some(Power::Paused) => vec![verb("unpause", "Unfreeze")],
        _ => vec![verb("start", "Start")],
    };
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
    if runs_first_site(world, node) {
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

pub(super) fn of_cluster(world: &World) -> Vec<Button> {
    // `dev`, which has a banner, takes its hosts and its site from the user.
    if world.banner.is_some() || world.settings.manual || !world.has_store() {
        return Vec::new();
    }

    let mut buttons = Vec::new();
    if world.hosts.values().all(is_idle) {
        let command = format!("deploy {FIRST_SITE}");
        buttons.push(button(world, "", "deploy", "Deploy the example site", &command));
    }
    if world.has_quorum() && world.hosts.len() < usize::from(names::MOST_NODES) {
        buttons.push(button(world, "", "add", "Add a host", "node add"));
    }
    buttons
}
