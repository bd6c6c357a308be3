//! Describes the world as the keys and values that the page draws. `page/model.js` has the fields.

use serde_json::{Value, json};

use super::world::{Deploy, Host, World, sorted};
use super::{DashboardEntries, buttons};
use crate::view::collected::{FILES_MAX, FileExcerpt};
use crate::view::observation::{Banner, Power, Role, VERSION, plain};

/// A longer banner would push the dashboard far down. The terminal has all of it.
const BANNER_LINES_MAX: usize = 40;

/// Everything except the resources.
pub(super) fn cluster(world: &World, has_buttons: bool) -> DashboardEntries {
    let mut entries = DashboardEntries::new();
    let mut put = |key: String, mut value: Value| {
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|_, field| ![Value::Null, json!(false), json!([])].contains(field));
        }
        entries.insert(key, value);
    };
    let is_foreign = !world.settings.foreign.is_empty() && !world.has_store();
    for (name, host) in &world.hosts {
        let election = match &world.leader {
            Some(leader) if leader == name => Some("leader"),
            _ => world.candidates.contains(name).then_some("candidate"),
        };
        let status = &host.status;
        let is_down = if world.has_store() { !host.is_alive() } else { !world.is_running(name) };
        let role = match status.role {
            Role::Starting | Role::NoAgent if is_foreign && !is_down => "running",
            _ if is_down && world.is_real() => "offline",
            _ => role(host),
        };
        let is_isolated = if world.has_store() {
            world.cut_count(name) > 0 && !world.reaches_store(name)
        } else {
            world.cut_count(name) * 2 >= world.hosts.len()
        };
        let reason = status.reason.as_ref().filter(|_| !is_down && status.role != Role::Waiting);
        put(
            format!("host/{name}"),
            json!({
                "role": role,
                "election": election,
                "reason": reason,
                "down": is_down,
                "isolated": is_isolated,
                "votes": world.members.get(name) == Some(&Role::Voter),
                "trouble": is_down || host.lacks_quorum || status.role == Role::Blocked,
                "more": Some(status.more).filter(|more| *more > 0),
                "buttons": has_buttons.then(|| buttons::of_host(world, name)),
            }),
        );
        let runs =
            json!({"id": status.deploy, "file": status.has_file, "rejected": status.rejected});
        put(format!("runs/{name}"), runs);
        put(format!("site/{name}"), site(world, name, host));
    }
    if let Some(Banner { tone, title, text }) = &world.banner {
        let mut lines = text.lines().map(plain);
        let mut shown = Vec::from_iter(lines.by_ref().take(BANNER_LINES_MAX));
        shown.extend(lines.next().map(|_| "…".to_owned()));
        put("banner".to_owned(), json!({"tone": tone, "title": plain(title), "lines": shown}));
    }
    for (id, one) in &world.deploys {
        put(format!("deploy/{id}"), deploy(one));
    }
    for (from, id) in world.unlisted_exports() {
        put(format!("export/{from}/{id}"), json!({"from": from, "id": id}));
    }
    for export in &world.exports {
        let from = world.node(&export.from);
        let row = json!({
            "from": from,
            "id": export.id,
            "value": export.value,
            "private": export.value.is_none(),
            "lifetime": export.lifetime,
            "permanent": export.lifetime.is_none(),
            "expires": world.expiry(export),
        });
        put(format!("export/{from}/{}", export.id), row);
    }
    for (one, other) in &world.cuts {
        put(format!("link/{one}/{other}"), json!({"cut": true}));
    }
    let is_up = |name: &&String| {
        let host = world.hosts.get(*name).filter(|host| host.is_alive());
        let is_apart = |host: &Host| host.lacks_quorum && world.leader.is_some();
        host.is_some_and(|host| host.status.role != Role::Starting && !is_apart(host))
    };
    put(
        "cluster".to_owned(),
        json!({
            "v": VERSION,
            "name": world.settings.name,
            "storeless": !world.has_store(),
            "foreign": is_foreign,
            "contact": world.contact,
            "why": world.contact_error,
            "leader": world.leader,
            "voters": [world.voters().filter(is_up).count(), world.voters().count()],
            "lacks_quorum": !world.is_real() && !world.has_quorum(),
            "focus": world.focus,
            "page": has_buttons && buttons::runs_first_site(world, "h1"),
            "buttons": has_buttons.then(|| buttons::of_cluster(world)),
        }),
    );
    entries
}

/// The part that a host plays in the user's system.
fn site(world: &World, name: &str, host: &Host) -> Value {
    let status = &host.status;
    let sources = status.collects_from.iter().map(|source| world.node(source));
    let sources = sources.filter(|source| source != name && world.hosts.contains_key(source));
    let ports = world.ports.iter().filter(|it| it.host == name);

    json!({
        "files": files(host),
        "roles": status.roles,
        "groups": status.groups,
        "sources": Vec::from_iter(sources),
        "drained": status.drained,
        "paused": status.paused,
        "busy": status.busy,
        "problem": status.problem,
        "waits": status.waits,
        "ports": Vec::from_iter(ports),
    })
}

/// The files that a host collects. Until it has listed them, and in a recording of 0.10, its status
/// has at least their IDs.
fn files(host: &Host) -> Vec<FileExcerpt> {
    if !host.collected.files.is_empty() {
        return host.collected.files.clone();
    }
    let mut files = Vec::new();
    for (id, resource) in &host.status.resources {
        if let (Some(name), Some(from)) = (id.strip_circumfix("file[", "]"), &resource.from) {
            files.push(FileExcerpt {
                id: id.clone(),
                path: name.to_owned(),
                from: vec![from.clone()],
                others: resource.others,
                ..FileExcerpt::default()
            });
        }
    }
    files.truncate(FILES_MAX);
    files
}

/// The resources of one host.
pub(super) fn resources(world: &World, host: &str) -> DashboardEntries {
    let resources = world.hosts.get(host).into_iter().flat_map(|it| &it.status.resources);
    resources.map(|(id, resource)| (format!("resource/{host}/{id}"), json!(resource))).collect()
}

fn role(host: &Host) -> &'static str {
    match (host.power, host.status.role) {
        (Power::Killed, _) => "killed",
        (Power::Stopped | Power::Removed, _) => "shut down",
        (Power::Paused, _) => "frozen",
        (_, Role::Waiting) if host.lacks_quorum => "no quorum",
        (_, Role::Voter | Role::Waiting) => "voter",
        (_, Role::Learner) => "learner",
        (_, Role::Volunteer) => "spare",
        (_, Role::Client) => "client",
        (_, Role::Standalone) => "standalone",
        (_, Role::Starting) => "starting",
        (_, Role::Leaving) => "leaving",
        (_, Role::Removed) => "removed",
        (_, Role::Blocked) => "blocked",
        (_, Role::NoAgent) => "no agent",
    }
}

fn state(deploy: &Deploy) -> &'static str {
    match deploy {
        Deploy { is_rolled_back: true, .. } => "rolled back",
        _ if deploy.shown_failure().is_some() => "failed",
        Deploy { step: (step, steps), .. } if step < steps || !deploy.awaited.is_empty() => {
            "running"
        }
        _ => "done",
    }
}

fn deploy(deploy: &Deploy) -> Value {
    let hosts = |step| sorted(deploy.hosts.iter().filter(|(_, it)| **it == step).map(|it| it.0));
    let error = deploy.shown_failure().map(|failure| {
        let resource = failure.resource.as_ref().map(|id| format!("{id} on "));
        format!("{}{}: {}", resource.unwrap_or_default(), failure.host, failure.error)
    });
    json!({
        "message": deploy.message,
        "step": deploy.step.0,
        "steps": Vec::from_iter((1..=deploy.step.1).map(hosts)),
        "state": state(deploy),
        "error": error,
    })
}

/// Describes the world without what differs between runs, such as the name of the leader.
pub(super) fn outcome(world: &World) -> Vec<String> {
    let host = |(name, host): (&String, &Host)| {
        let deploy = host.status.deploy.map(|id| format!(", deploy {id}")).unwrap_or_default();
        let failed: String = host.failed().flat_map(|id| [", failed ", id]).collect();
        format!("{name}: {}{deploy}{failed}", role(host))
    };
    let deploys = world.deploys.iter().map(|(id, it)| format!("deploy {id}: {}", state(it)));
    let leader = if world.leader.is_some() { "a leader" } else { "no leader" };
    world.hosts.iter().map(host).chain(deploys).chain([leader.to_owned()]).collect()
}
