//! The sentences of the steps, and the labels of what travels. A sentence is complete without the
//! dashboard.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::world::{World, sorted};
use crate::ui::counted;
use crate::view::observation::{Cause, Power, Role};
use quorate_protocol::snapshot::Contact;

/// A longer list of hosts is replaced by their number.
const HOSTS_MAX: usize = 5;
/// A longer list of resources is replaced by their number.
const RESOURCES_MAX: usize = 3;
/// A shorter time without a leader is a handover, in milliseconds.
const NOTICEABLE: u64 = 100;

/// Something that is worth a sentence. A step tells its news in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum News {
    /// The sentence about the first snapshot of a real cluster.
    Opening(String),
    Contact(Contact),
    /// Whether the agent of a real host is connected to the store.
    Online(bool),
    /// The state of a node, and its state before.
    Power(Power, Option<Power>),
    Link {
        is_cut: bool,
        other: String,
    },
    NoQuorum,
    NoLeader,
    /// A new role, with the reason.
    Role(Role, Option<String>),
    VotesAgain,
    HasQuorum,
    AsksForVotes,
    VotesFor(String),
    Founds,
    /// Holds the milliseconds without a leader.
    Leads(Option<u64>),
    /// The number of a deploy, its step, and the number of its steps.
    Stored(u64, (u32, u32)),
    Applies(u64, (u32, u32)),
    /// A restarted agent applies the deploy that it had.
    AppliesAgain(u64),
    RolledBack(u64),
    Returns(u64),
    NeverRan(u64),
    OutOfReach,
    Rejects(u64, String),
    RejectsFile(String),
    Pauses(bool),
    Fails(String, String),
    WorksAgain(String),
    /// Whether the export is published or withdrawn, and its ID.
    Exports(bool, String),
    /// The ID of a resource that has drifted.
    Restores(String),
    Changes(Option<Cause>, String),
    /// Why hosts collect. The host of this news is the one that the reason is about.
    Because(Reason),
    /// An export has brought this resource or file.
    Collects(String),
    /// The exports have changed the gathered file with this name.
    Gathers(String),
    /// The loss of an export has changed this resource or file.
    Updates(String),
    Leaves(String),
}

/// Why a host collects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Expired,
    Withdrawn,
    Stored,
    Changed,
    /// The collecting host itself has been out of touch.
    Reconnected,
}

/// Something that travels along the line between a host and the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Travel {
    host: String,
    way: Way,
    label: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Way {
    /// A deploy comes from the store.
    Deploy,
    /// An export goes to the store.
    Export,
    /// Exports come from the store.
    Collect,
}

/// A sentence, without its hosts and its objects.
#[derive(Default, PartialEq)]
struct Phrase {
    before: String,
    /// The words after one host, and after several. `None` if the sentence names no host.
    verb: Option<(&'static str, &'static str)>,
    after: String,
}

impl News {
    /// Whether a command is the usual cause.
    pub(super) fn follows_a_command(&self) -> bool {
        matches!(
            self,
            News::Power(..)
                | News::Link { .. }
                | News::Stored(..)
                | News::Applies(..)
                | News::AppliesAgain(_)
                | News::RolledBack(_)
                | News::RejectsFile(_)
                | News::Pauses(_)
                | News::Fails(..)
                | News::Exports(..)
                | News::Restores(..)
                | News::Changes(Some(Cause::Edit), _)
        )
    }

    /// Whether the sentence of `other` already covers this news.
    fn is_part_of(&self, other: &News) -> bool {
        match self {
            News::Stored(_, step) => matches!(other, News::Applies(_, at) if at.1 == step.1),
            News::Changes(..) | News::WorksAgain(_) => {
                matches!(other, News::Applies(..) | News::AppliesAgain(_) | News::Returns(_))
            }
            News::NoLeader => *other == News::NoQuorum,
            _ => false,
        }
    }

    /// The words that join this news to the one before it, if that is its cause or a second cause.
    fn link_to(&self, before: &News) -> Option<&'static str> {
        match (before, self) {
            (News::Because(_), News::Because(_)) => Some(", and "),
            (News::Because(_), News::Collects(_) | News::Gathers(_) | News::Updates(_))
            | (News::Power(..) | News::Link { .. }, News::NoLeader | News::NoQuorum)
            | (News::RolledBack(_), News::Returns(_)) => Some(", so "),
            _ => None,
        }
    }

    /// The resource or the other host that the sentence names after its verb.
    fn object(&self) -> Option<&String> {
        match self {
            News::Link { other: it, .. }
            | News::Exports(_, it)
            | News::Collects(it)
            | News::Updates(it)
            | News::Restores(it)
            | News::Changes(_, it)
            | News::Gathers(it)
            | News::Leaves(it) => Some(it),
            _ => None,
        }
    }

    fn phrase(&self) -> Phrase {
        let of = |one, many, after: &str| Phrase {
            before: String::new(),
            verb: Some((one, many)),
            after: after.to_owned(),
        };
        let on = |before, after: &str| Phrase { before, ..of("", "", after) };
        let alone = |before| Phrase { before, ..Phrase::default() };
        match self {
            News::Opening(sentence) => alone(sentence.trim_end_matches('.').to_owned()),
            News::Contact(Contact::Live) => alone("The cluster is reachable and has quorum".into()),
            News::Contact(Contact::NoQuorum) | News::NoQuorum => alone(
                "The store has lost its quorum: it accepts no writes, and no export expires".into(),
            ),
            News::Contact(Contact::Lost) => alone("The connection to the cluster is lost".into()),
            News::Online(true) => of("is", "are", " online"),
            News::Online(false) => of("is", "are", " offline"),
            News::Power(Power::Running, None) => of("starts", "start", ""),
            News::Power(Power::Running, Some(Power::Paused)) => {
                of("is unfrozen", "are unfrozen", "")
            }
            News::Power(Power::Running, _) => of("starts again", "start again", ""),
            News::Power(Power::Killed, _) => of("is killed", "are killed", ""),
            News::Power(Power::Stopped, _) => of("has shut down", "have shut down", ""),
            News::Power(Power::Paused, _) => of("is frozen", "are frozen", ""),
            News::Power(Power::Removed, _) => of("is removed", "are removed", ""),
            News::Link { is_cut: true, .. } => of("is cut off from", "are cut off from", ""),
            News::Link { .. } => of("can reach", "can reach", " again"),
            News::Role(Role::Voter, _) => of("joins as a voter", "join as voters", ""),
            News::Role(Role::Volunteer, _) => of("is a spare", "are spares", ", without a vote"),
            News::Role(Role::Waiting, _) => of(
                "cannot reach a majority of the voters, so it keeps its files as they are",
                "cannot reach a majority of the voters, so they keep their files as they are",
                "",
            ),
            News::Role(Role::Leaving, _) => of("leaves", "leave", " the cluster"),
            News::Role(Role::Removed, _) => of("is no longer", "are no longer", " in the cluster"),
            News::Role(Role::Blocked, why) => {
                of("is blocked", "are blocked", &format!(": {}", why.as_deref().unwrap_or("?")))
            }
            News::Role(Role::NoAgent, _) => on("No agent is responding on ".into(), ""),
            News::Role(Role::Standalone, _) => of("runs", "run", " without a cluster"),
            News::Role(..) => of("is a client", "are clients", " of the cluster"),
            News::VotesAgain => of("is a voter", "are voters", " again"),
            News::HasQuorum => of("regains", "regain", " quorum"),
            News::NoLeader => alone("The store has no leader and accepts no writes".into()),
            News::AsksForVotes => of("asks", "ask", " for votes"),
            News::VotesFor(candidate) => of("votes", "vote", &format!(" for {candidate}")),
            News::Founds => of("creates", "create", " the cluster and becomes its leader"),
            News::Leads(Some(pause @ NOTICEABLE..)) => {
                let tenths = (pause + 50) / 100;
                let seconds = format!("{}.{}\u{a0}s", tenths / 10, tenths % 10);
                let after = format!(" the leader, after {seconds} without one");
                of("becomes", "become", &after)
            }
            News::Leads(_) => of("becomes", "become", " the leader"),
            News::Stored(id, (_, 1)) => alone(format!("Deploy {id} is in the store")),
            News::Stored(id, (step, steps)) => {
                alone(format!("Deploy {id} begins step {step} of {steps}"))
            }
            News::Applies(id, (_, 1)) => Phrase {
                before: format!("Deploy {id} is in the store, so "),
                ..of("applies", "apply", " it")
            },
            News::Applies(id, (step, steps)) => Phrase {
                before: format!("Step {step} of {steps}: "),
                ..of("applies", "apply", &format!(" deploy {id}"))
            },
            News::AppliesAgain(id) => of("applies", "apply", &format!(" deploy {id} again")),
            News::RolledBack(id) => alone(format!("Deploy {id} is rolled back")),
            News::Returns(id) => of("returns", "return", &format!(" to deploy {id}")),
            News::NeverRan(id) => of("never ran", "never ran", &format!(" deploy {id}")),
            News::OutOfReach => of("is", "are", " unreachable"),
            News::Rejects(id, why) => of("rejects", "reject", &format!(" deploy {id}: {why}")),
            News::RejectsFile(why) => {
                of("rejects its graph file", "reject their graph files", &format!(": {why}"))
            }
            News::Pauses(true) => of("pauses its repairs", "pause their repairs", ""),
            News::Pauses(false) => of("resumes its repairs", "resume their repairs", ""),
            News::Fails(id, why) => on(format!("{id} fails on "), &format!(": {why}")),
            News::WorksAgain(id) => on(format!("{id} recovers on "), ""),
            News::Exports(true, _) => of("exports", "export", " to the store"),
            News::Exports(false, _) => of("withdraws", "withdraw", " from the store"),
            News::Restores(..) => of("restores", "restore", ""),
            News::Because(Reason::Expired) => of("has", "have", " expired"),
            News::Because(Reason::Withdrawn) => of("has", "have", " left the store"),
            News::Because(Reason::Stored) => of("is", "are", " in the store"),
            News::Because(Reason::Changed) => of("has", "have", " changed"),
            News::Because(Reason::Reconnected) => of("reads", "read", " the store again"),
            News::Collects(_) => of("collects", "collect", ""),
            News::Gathers(_) => of("rewrites", "rewrite", ""),
            News::Updates(_) => of("updates", "update", ""),
            News::Changes(Some(Cause::Refresh), _) => of("refreshes", "refresh", ""),
            News::Changes(..) => of("applies", "apply", ""),
            News::Leaves(_) => {
                of("detects drift in", "detect drift in", ", but nothing is changed")
            }
        }
    }
}

/// Joins names as in "a, b and c". Counts them if there are more than `most`.
fn list(names: &[&str], most: usize, noun: &str) -> String {
    match names {
        _ if names.len() > most => counted(names.len(), noun),
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// Tells the news of one step. Equal news of several hosts share a sentence, and so do a cause and
/// its effect.
pub(super) fn sentence(news: &[(News, String)], world: &World) -> String {
    let all = BTreeSet::from_iter(news);
    let is_main = |news: &&News| {
        matches!(
            news,
            News::Applies(..) | News::AppliesAgain(_) | News::Returns(_) | News::NoQuorum
        )
    };
    let main = all.iter().map(|(news, _)| news).find(is_main);
    let mut phrases: Vec<(Phrase, Vec<&(News, String)>)> = Vec::new();
    for one in all.into_iter().filter(|(news, _)| !main.is_some_and(|it| news.is_part_of(it))) {
        let phrase = one.0.phrase();
        match phrases.last_mut().filter(|(last, _)| *last == phrase) {
            Some((_, same)) => same.push(one),
            None => phrases.push((phrase, vec![one])),
        }
    }

    let mut text = String::new();
    let mut previous = None;
    for (phrase, same) in phrases {
        let clause = fill(phrase, &same, world);
        let (news, _) = same[0];
        match previous.replace(news).map(|before| news.link_to(before)) {
            None => text = clause,
            Some(None) => text = format!("{text}. {clause}"),
            Some(Some(link)) => text = format!("{text}{link}{}", within_sentence(&clause)),
        }
    }
    if previous.is_some() {
        text.push('.');
    }
    text
}

/// Only our own first words lose their capital, because a host's name may have one.
fn within_sentence(clause: &str) -> String {
    match clause.split_once(' ') {
        Some((first @ ("The" | "All"), rest)) => format!("{} {rest}", first.to_lowercase()),
        _ => clause.to_owned(),
    }
}

/// Makes a sentence without its full stop.
fn fill(Phrase { before, verb, after }: Phrase, news: &[&(News, String)], world: &World) -> String {
    let Some((one, many)) = verb else { return before };
    let hosts = sorted(news.iter().map(|(_, host)| host));
    let verb = if hosts.len() == 1 { one } else { many };
    let is_all = hosts.len() > 2 && hosts == sorted(world.hosts.keys());
    let names = if is_all { "all hosts".to_owned() } else { list(&hosts, HOSTS_MAX, "host") };
    let objects = sorted(news.iter().filter_map(|(news, _)| news.object()));

    let subject = match &news[0].0 {
        News::Restores(..) => {
            let drifted = list(&objects, RESOURCES_MAX, "resource");
            let (has, them) = if objects.len() == 1 { ("has", "it") } else { ("have", "them") };
            return format!("{drifted} {has} drifted, so {names} {verb} {them}");
        }
        News::Because(reason) if *reason != Reason::Reconnected => match hosts[..] {
            [host] => format!("{host}'s export"),
            _ => format!("The exports of {names}"),
        },
        _ if is_all && before.is_empty() => "All hosts".to_owned(),
        _ => names,
    };
    let objects = match news {
        [(News::Link { .. }, _), ..] => list(&objects, HOSTS_MAX, "host"),
        _ if objects.is_empty() || news.len() == hosts.len() * objects.len() => {
            list(&objects, RESOURCES_MAX, "resource")
        }
        // The hosts have different resources.
        _ => {
            let count = |host: &&str| news.iter().filter(|(_, it)| it == host).count();
            let counts = BTreeSet::from_iter(hosts.iter().map(count));
            let most = counted(counts.last().copied().unwrap_or_default(), "resource");
            if counts.len() == 1 {
                format!("{most} each")
            } else {
                format!("{} between them", counted(news.len(), "resource"))
            }
        }
    };
    let words = [subject.as_str(), verb, &objects];
    let words = Vec::from_iter(words.into_iter().filter(|word| !word.is_empty()));
    format!("{before}{}{}", words.join(" "), after.trim_end_matches(['.', ':', ' ']))
}

/// The sentence of the first step.
pub(super) fn opening(world: &World) -> String {
    let hosts = counted(world.hosts.len(), "host");
    let mut text = match &world.leader {
        _ if world.hosts.is_empty() => "The cluster has no hosts yet.".to_owned(),
        _ if !world.has_store() => format!("Watching {}.", counted(world.hosts.len(), "node")),
        Some(leader) => format!("The cluster has {hosts}, and {leader} is the leader."),
        None if world.is_real() => format!("The cluster has {hosts}."),
        None => format!("The cluster has {hosts} but no leader."),
    };

    let is_down = |name: &&String| !world.is_running(name);
    let is_cut_off =
        |name: &&String| !is_down(name) && world.cut_count(name) > 0 && !world.reaches_store(name);
    for (names, state) in [
        (sorted(world.hosts.keys().filter(is_down)), "down"),
        (sorted(world.hosts.keys().filter(is_cut_off)), "cut off"),
    ] {
        if !names.is_empty() {
            let verb = if names.len() == 1 { "is" } else { "are" };
            text += &format!(" {} {verb} {state}.", list(&names, HOSTS_MAX, "host"));
        }
    }
    text
}

/// Lists what travels in a step.
pub(super) fn travels(news: &[(News, String)]) -> Vec<Travel> {
    let mut labels: BTreeMap<(Way, &String), BTreeSet<String>> = BTreeMap::new();
    for (news, host) in news {
        let (way, label) = match news {
            News::Applies(id, _) | News::Returns(id) => (Way::Deploy, format!("deploy {id}")),
            News::Exports(true, id) => (Way::Export, id.clone()),
            // The host makes its files itself, so only exports travel.
            News::Collects(_) | News::Gathers(_) | News::Updates(_) => {
                (Way::Collect, "exports".to_owned())
            }
            _ => continue,
        };
        labels.entry((way, host)).or_default().insert(label);
    }

    let mut travels = Vec::new();
    for ((way, host), labels) in labels {
        let label = list(&Vec::from_iter(labels.iter().map(String::as_str)), 1, "export");
        travels.push(Travel { host: host.clone(), way, label });
    }
    travels
}
