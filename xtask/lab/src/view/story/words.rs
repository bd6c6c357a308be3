//! The sentences of the steps, and the labels of what travels. A sentence is complete without the
//! picture.

use std::collections::{BTreeMap, BTreeSet};

use super::world::{World, sorted};
use crate::ui::counted;
use crate::view::observation::{Cause, Power, Role};
use quorate_protocol::snapshot::Contact;

/// Stands for the store. The picture has it at the leader.
const STORE: &str = "store";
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
    /// A new role, with the reason.
    Role(Role, Option<String>),
    VotesAgain,
    HasQuorum,
    NoLeader,
    AsksForVotes,
    VotesFor(String),
    Founds,
    /// Holds the milliseconds without a leader.
    Leads(Option<u64>),
    /// The number of a deploy, its step, and the number of its steps.
    Stored(u64, (u32, u32)),
    Applies(u64, (u32, u32)),
    RolledBack(u64),
    Returns(u64),
    NeverRan(u64),
    OutOfReach,
    Rejects(u64, String),
    RejectsFile(String),
    Pauses(bool),
    Fails(String, String),
    /// Whether the export is published or withdrawn, and its ID.
    Exports(bool, String),
    /// The ID of a resource, and what the run has done.
    Restores(String, String),
    Changes(Option<Cause>, String),
    /// The exports have changed a gathered file.
    Gathers(String),
    Leaves(String),
    WorksAgain(String),
    /// Whether the host collects from another one again, or no longer.
    CollectsFrom(bool, String),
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
                matches!(other, News::Applies(..) | News::Returns(_))
            }
            _ => false,
        }
    }

    /// The resource or the other host that the sentence names after its verb.
    fn object(&self) -> Option<&String> {
        match self {
            News::Link { other: it, .. }
            | News::Exports(_, it)
            | News::CollectsFrom(_, it)
            | News::Restores(it, _)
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
        let step = |(step, steps): (u32, u32)| match steps {
            1 => String::new(),
            _ => format!("Step {step} of {steps}: "),
        };
        match self {
            News::Opening(sentence) => alone(sentence.trim_end_matches('.').to_owned()),
            News::Contact(Contact::Live) => alone("The cluster is reachable and has quorum".into()),
            News::Contact(Contact::NoQuorum) => {
                alone("The cluster has lost quorum and cannot accept writes".into())
            }
            News::Contact(Contact::Lost) => alone("The connection to the cluster is lost".into()),
            News::Online(true) => of("is", "are", " online"),
            News::Online(false) => of("is", "are", " offline"),
            News::CollectsFrom(true, _) => of("collects from", "collect from", " again"),
            News::CollectsFrom(false, _) => of("stops collecting from", "stop collecting from", ""),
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
                "has lost quorum: it cannot reach a majority of the voters. Its files stay \
                 in place",
                "have lost quorum: they cannot reach a majority of the voters. Their files stay \
                 in place",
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
            News::NoLeader => alone("The cluster has no leader and cannot accept writes".into()),
            News::AsksForVotes => of("asks", "ask", " for votes"),
            News::VotesFor(candidate) => of("votes", "vote", &format!(" for {candidate}")),
            News::Founds => of("creates", "create", " the cluster and becomes its leader"),
            News::Leads(Some(pause @ NOTICEABLE..)) => {
                let tenths = (pause + 50) / 100;
                let seconds = format!("{}.{}\u{a0}s", tenths / 10, tenths % 10);
                let after = format!(" the leader. The cluster had no leader for {seconds}");
                of("becomes", "become", &after)
            }
            News::Leads(_) => of("becomes", "become", " the leader"),
            News::Stored(id, (_, 1)) => alone(format!("Deploy {id} is in the store")),
            News::Stored(id, (step, steps)) => {
                alone(format!("Deploy {id} begins step {step} of {steps}"))
            }
            News::Applies(id, at) => {
                Phrase { before: step(*at), ..of("applies", "apply", &format!(" deploy {id}")) }
            }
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
            News::Exports(true, _) => of("exports", "export", ""),
            News::Exports(false, _) => of("withdraws", "withdraw", ""),
            News::Restores(..) => of("restores", "restore", ""),
            News::Changes(Some(Cause::Export), _) => of("collects", "collect", ""),
            News::Gathers(_) => of("rewrites", "rewrite", " from the current exports"),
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

/// Tells the news of one step. Equal news of several hosts share a sentence.
pub(super) fn sentence(news: &[(News, String)], world: &World) -> String {
    let all = BTreeSet::from_iter(news);
    let is_main = |news: &&News| matches!(news, News::Applies(..) | News::Returns(_));
    let main = all.iter().map(|(news, _)| news).find(is_main);
    let mut phrases: Vec<(Phrase, Vec<&(News, String)>)> = Vec::new();
    for one in all.into_iter().filter(|(news, _)| !main.is_some_and(|it| news.is_part_of(it))) {
        let phrase = one.0.phrase();
        match phrases.last_mut().filter(|(last, _)| *last == phrase) {
            Some((_, same)) => same.push(one),
            None => phrases.push((phrase, vec![one])),
        }
    }
    let sentences = phrases.into_iter().map(|(phrase, same)| fill(phrase, &same, world));
    sentences.collect::<Vec<_>>().join(" ")
}

fn fill(Phrase { before, verb, after }: Phrase, news: &[&(News, String)], world: &World) -> String {
    let Some((one, many)) = verb else { return format!("{before}.") };
    let hosts = sorted(news.iter().map(|(_, host)| host));
    let is_all = hosts.len() > 2 && hosts == sorted(world.hosts.keys());
    let subject = match (is_all, before.is_empty()) {
        (true, true) => "All hosts".to_owned(),
        (true, false) => "all hosts".to_owned(),
        (false, _) => list(&hosts, HOSTS_MAX, "host"),
    };
    let objects = sorted(news.iter().filter_map(|(news, _)| news.object()));
    let objects = match news {
        [(News::Link { .. } | News::CollectsFrom(..), _), ..] => list(&objects, HOSTS_MAX, "host"),
        // The detail of a command names only its program, which is usually a shell.
        [(News::Restores(id, _), _)] if id.starts_with("exec[") => {
            format!("{id} by running its command again")
        }
        [(News::Restores(id, detail), _)] => format!("{id}: {detail}"),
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
    let words = [subject.as_str(), if hosts.len() == 1 { one } else { many }, &objects];
    let words = Vec::from_iter(words.into_iter().filter(|word| !word.is_empty()));
    format!("{before}{}{}.", words.join(" "), after.trim_end_matches(['.', ':', ' ']))
}

/// The sentence of the first step.
pub(super) fn opening(world: &World) -> String {
    let hosts = counted(world.hosts.len(), "host");
    match &world.leader {
        _ if world.hosts.is_empty() => "The cluster has no hosts yet.".to_owned(),
        _ if !world.has_store() => format!("Watching {}.", counted(world.hosts.len(), "node")),
        Some(leader) => format!("The cluster has {hosts}, and {leader} is the leader."),
        None if world.is_real() => format!("The cluster has {hosts}."),
        None => format!("The cluster has {hosts} but no leader."),
    }
}

/// Lists what travels in a step: from where, to where, and its label.
pub(super) fn travels(news: &[(News, String)], world: &World) -> Vec<(String, String, String)> {
    let mut ways: BTreeMap<(&str, &str), BTreeSet<String>> = BTreeMap::new();
    for (news, host) in news {
        let (from, to, label): (&str, Vec<&str>, String) = match news {
            News::AsksForVotes => {
                let hears =
                    |it: &&String| *it != host && world.is_running(it) && !world.is_cut(host, it);
                (host, sorted(world.voters().filter(hears)), "vote?".into())
            }
            News::VotesFor(candidate) => (host, vec![candidate], "yes".into()),
            News::Applies(id, _) | News::Returns(id) => (STORE, vec![host], format!("deploy {id}")),
            // An export travels between two hosts. The store is only its way.
            News::Changes(Some(Cause::Export), id) => {
                let resource = world.hosts.get(host).and_then(|it| it.status.resources.get(id));
                let exporter = resource.and_then(|resource| resource.from.as_deref());
                let Some(exporter) = exporter.filter(|exporter| exporter != host) else { continue };
                (exporter, vec![host], id.clone())
            }
            _ => continue,
        };
        for to in to {
            ways.entry((from, to)).or_default().insert(label.clone());
        }
    }
    let way = |((from, to), labels): ((&str, &str), BTreeSet<String>)| {
        let label = list(&Vec::from_iter(labels.iter().map(String::as_str)), 1, "export");
        (from.to_owned(), to.to_owned(), label)
    };
    ways.into_iter().map(way).collect()
}
