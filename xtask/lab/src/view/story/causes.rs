//! Sorts a burst of observations into groups. Each group has one cause, and becomes one step.
//!
//! Each agent stamps its own events, so an effect on one host can seem older than its cause on
//! another. An effect therefore reserves a place for its cause.

use std::collections::{BTreeMap, BTreeSet};

use super::world::World;
use crate::view::observation::{Action, Cause, Event, Kind, Observation, Power, What};

/// An observation in a group.
pub(super) struct Member<'a> {
    pub(super) observation: &'a Observation,
    /// Whether later events have changed the resources that this status lists.
    pub(super) is_outdated: bool,
}

/// What the observations of a group have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Cluster,
    Power(Power),
    Cuts,
    Role(&'a str),
    /// A part of the election of a member.
    Election(Action, &'a str),
    /// One step of a deploy.
    Deploy(&'a str, Option<u32>),
    Rollback,
    /// Events with the same text.
    Same(&'a str),
    Export,
    Change(Option<Cause>),
}

#[derive(Default)]
struct Groups<'a> {
    groups: Vec<Vec<Member<'a>>>,
    /// The last group of each key.
    newest: BTreeMap<Key<'a>, usize>,
    /// The last group of each host and topic. Observations about one topic keep their order.
    order: BTreeMap<(&'a str, &'a str), usize>,
    /// The deploy that each host runs, if the burst has changed it.
    deploys: BTreeMap<&'a str, Option<u64>>,
}

/// The topics that are not resources.
const NODE: &str = "node";
const DEPLOY: &str = "deploy";
const ELECTION: &str = "election";
/// The topic of the last change of any resource.
const ANY: &str = "any";

/// Groups a burst. The last group has the newest status of each host.
pub(super) fn groups<'a>(burst: &'a [Observation], world: &World) -> Vec<Vec<Member<'a>>> {
    let mut groups = Groups::default();
    let (mut statuses, mut outdated) = (BTreeMap::new(), BTreeSet::new());
    let mut collected = Vec::new();
    // A command records the end of a cut only after the hosts have noticed it.
    let heals = |observation: &Observation| match &observation.what {
        What::Cuts(cuts) => *cuts != world.cuts && cuts.is_subset(&world.cuts),
        _ => false,
    };
    if burst.iter().any(heals) {
        groups.place(Key::Cuts, 0);
    }
    for observation in burst {
        let host = observation.host.as_str();
        let place = match &observation.what {
            What::Status(_) => {
                statuses.insert(host, observation);
                outdated.remove(host);
                continue;
            }
            What::Collected(_) | What::Exports(_) => {
                collected.push(Member { observation, is_outdated: false });
                continue;
            }
            What::Cluster(_)
            | What::Command(_)
            | What::Store(_)
            | What::Banner(_)
            | What::Ports(_) => groups.place(Key::Cluster, 0),
            What::Cuts(_) => {
                // A command records its cuts one by one. Only the result counts.
                let place = groups.place(Key::Cuts, 0);
                groups.groups[place].clear();
                place
            }
            What::Power(power) => {
                statuses.remove(host);
                groups.in_order(Key::Power(*power), host, NODE)
            }
            What::Event(event) => {
                if matches!(event.kind.known(), Some(Kind::Resource | Kind::Deploy)) {
                    outdated.insert(host);
                }
                groups.of_event(host, event, world)
            }
        };
        groups.groups[place].push(Member { observation, is_outdated: false });
    }
    let status = |(host, observation)| Member { observation, is_outdated: outdated.contains(host) };
    groups.groups.push(statuses.into_iter().map(status).chain(collected).collect());
    groups.groups
}

impl<'a> Groups<'a> {
    /// Finds the group of a key at `earliest` or later, or adds one.
    fn place(&mut self, key: Key<'a>, earliest: usize) -> usize {
        if let Some(place) = self.newest.get(&key).filter(|place| **place >= earliest) {
            return *place;
        }
        self.newest.insert(key, self.groups.len());
        self.groups.push(Vec::new());
        self.groups.len() - 1
    }

    fn last(&self, host: &str, topic: &str) -> Option<usize> {
        self.order.get(&(host, topic)).copied()
    }

    fn in_order(&mut self, key: Key<'a>, host: &'a str, topic: &'a str) -> usize {
        // A host reports its new role at about the time of an election, in either order.
        let node = self.last(host, NODE).filter(|_| topic != ELECTION);
        let earliest = self.last(host, topic).max(node);
        let place = self.place(key, earliest.unwrap_or_default());
        self.order.insert((host, topic), place);
        place
    }

    fn of_event(&mut self, host: &'a str, event: &'a Event, world: &World) -> usize {
        let subject = event.subject.as_str();
        let started = self.last(host, NODE).unwrap_or_default();
        match (event.kind.known(), event.action.known()) {
            (Some(Kind::Role), _) => self.in_order(Key::Role(subject), host, NODE),
            (Some(Kind::Election), Some(Action::Candidate | Action::Voted | Action::Elected)) => {
                // Rivals ask for votes in one step, which comes before the victory of either.
                let asking = self.place(Key::Election(Action::Candidate, ""), 0);
                if event.action == Action::Candidate {
                    return asking;
                }
                let voting = self.place(Key::Election(Action::Voted, subject), 0);
                if event.action == Action::Voted {
                    return voting;
                }
                self.in_order(Key::Election(Action::Elected, subject), host, ELECTION)
            }
            (Some(Kind::Deploy), Some(Action::RolledBack)) => {
                self.in_order(Key::Rollback, host, DEPLOY)
            }
            (Some(Kind::Deploy), Some(Action::Stored | Action::Applied)) => {
                let mut key = Key::Deploy(subject, event.step.map(|(step, _)| step));
                if event.action == Action::Applied {
                    let id = subject.parse().ok();
                    let before = self.deploys.insert(host, id);
                    if id < before.unwrap_or_else(|| world.hosts.get(host)?.status.deploy) {
                        key = Key::Rollback;
                    }
                }
                self.in_order(key, host, DEPLOY)
            }
            (Some(Kind::Export), _) => {
                self.place(Key::Export, self.last(host, DEPLOY).unwrap_or(started))
            }
            (Some(Kind::Resource), _) => {
                let place = self.of_resource(host, event);
                self.order.insert((host, subject), place);
                place
            }
            _ => self.place(Key::Same(&event.text), started),
        }
    }

    /// A change belongs to the step of its cause. A failure always has its own step.
    fn of_resource(&mut self, host: &'a str, event: &'a Event) -> usize {
        let [own, deploy, node] = [&event.subject, DEPLOY, NODE].map(|it| self.last(host, it));
        let mut earliest = own.max(deploy).max(node).unwrap_or_default();
        if event.action == Action::Failed {
            return self.place(Key::Same(&event.text), earliest);
        }
        let cause = match event.known_cause() {
            Some(Cause::Deploy | Cause::Start) => deploy,
            Some(Cause::Refresh) => self.last(host, ANY).max(deploy),
            Some(Cause::Export) => {
                earliest = earliest.max(self.place(Key::Export, 0));
                None
            }
            _ => None,
        };
        let cause = cause.filter(|place| Some(*place) >= own);
        let place = cause.unwrap_or_else(|| self.place(Key::Change(event.known_cause()), earliest));
        self.order.insert((host, ANY), place);
        place
    }
}
