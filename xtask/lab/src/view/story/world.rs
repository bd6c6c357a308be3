//! What is known about a cluster, and how each observation changes that.
//!
//! Events say what happens, and in which order. A status fills in the rest.

use std::collections::{BTreeMap, BTreeSet};

use super::exports::Exporter;
use super::words::{News, Reason};
use crate::view::collected::{Collected, FileExcerpt};
use crate::view::error_text::gist;
use crate::view::observation::{
    Action, Banner, Cause, Event, Kind, Observation, Port, Power, RESOURCES_MAX, Resource, Role,
    STATUS_LAG, Settings, State, Status, What,
};
use quorate_protocol::snapshot::{Contact, ExportReport};

/// How many deploys the dashboard has.
pub(super) const DEPLOYS_MAX: usize = 5;
/// More steps of one deploy are not shown. A test cluster has no more nodes.
const STEPS_MAX: u32 = 31;
/// A cluster has no more voters.
const VOTERS_MAX: usize = 7;
/// For this many milliseconds after a host has applied a deploy, a failed refresh counts as a
/// failure of the deploy. It is the time that `quorate deploy` waits by default.
const DEPLOY_WAIT: u64 = 60_000;
/// For this many milliseconds, the changes of a deploy need no sentence of their own.
const DEPLOY_MOMENT: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct World {
    pub(super) settings: Settings,
    pub(super) hosts: BTreeMap<String, Host>,
    pub(super) cuts: BTreeSet<(String, String)>,
    pub(super) deploys: BTreeMap<u64, Deploy>,
    /// The leader, while it reaches a majority.
    pub(super) leader: Option<String>,
    /// The hosts that ask for votes.
    pub(super) candidates: BTreeSet<String>,
    /// The host of the newest failure.
    pub(super) focus: Option<String>,
    /// Only a real cluster has this. Test nodes are watched directly.
    pub(super) contact: Option<Contact>,
    pub(super) contact_error: Option<String>,
    pub(super) banner: Option<Banner>,
    pub(super) ports: Vec<Port>,
    /// The role of each member.
    pub(super) members: BTreeMap<String, Role>,
    /// The node of each member ID, and of each name of an agent.
    nodes: BTreeMap<String, String>,
    /// The exporting host of each collected resource, from the statuses that are not applied yet.
    sources: BTreeMap<String, String>,
    /// Each file that some host makes from exports, by its ID.
    files: BTreeMap<String, FileExcerpt>,
    /// The last list of the exports in the store.
    pub(super) exports: Vec<ExportReport>,
    /// The exports at the end of the present burst, if it has a list of them.
    pub(super) upcoming_exports: Vec<ExportReport>,
    /// The hosts that each host collects from at the end of the present burst.
    upcoming_sources: BTreeMap<String, BTreeSet<String>>,
    /// The files of each host at the end of the present burst.
    upcoming_files: BTreeMap<String, Collected>,
    /// The time at which the leader has taken over.
    pub(super) leader_since: u64,
    desired: Option<usize>,
    /// The time since which the cluster has had no leader.
    lost: Option<u64>,
    last_election: Option<u64>,
    /// Whether the cluster is known to be older than its next election.
    has_past: bool,
    /// Whether some agent has been part of a cluster, or has tried to join one.
    has_clustered: bool,
}

#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) power: Power,
    /// The last status, and what events have changed since.
    pub(super) status: Status,
    pub(super) exporter: Exporter,
    pub(super) collected: Collected,
    /// Whether the dashboard shows that the host has no quorum.
    pub(super) lacks_quorum: bool,
    /// Whether its agent has ever sent a status.
    has_answered: bool,
    /// The time at which the host has applied its deploy.
    applied: Option<u64>,
    /// Whether that was a return to an earlier deploy.
    has_returned: bool,
    /// The failures that the story has told, by resource. A retry is no news.
    told: BTreeMap<String, String>,
    /// The resources that were failing when the host got its deploy, and have not recovered since.
    inherited_failures: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Deploy {
    pub(super) message: Option<String>,
    /// The step that the deploy has reached, and the number of its steps.
    pub(super) step: (u32, u32),
    /// The step in which each host has applied the deploy.
    pub(super) hosts: BTreeMap<String, u32>,
    pub(super) is_rolled_back: bool,
    pub(super) failure: Option<Failure>,
    /// For each host, an older failure that the deploy has not fixed.
    pub(super) unfixed: BTreeMap<String, Failure>,
    /// In a real cluster: the hosts that have yet to converge on the deploy.
    pub(super) awaited: BTreeSet<String>,
    /// In a real cluster: whether all hosts have done so. Later failures are not the deploy's.
    pub(super) has_succeeded: bool,
}

impl Deploy {
    pub(super) fn shown_failure(&self) -> Option<&Failure> {
        self.failure.as_ref().or_else(|| self.unfixed.values().next())
    }
}

/// The first failure of a deploy.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) host: String,
    /// `None` if the host has rejected the whole deploy.
    pub(super) resource: Option<String>,
    pub(super) error: String,
}

/// Sorts names of nodes by their numbers.
pub(super) fn sorted<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<&'a str> {
    let mut names = Vec::from_iter(names.into_iter().map(String::as_str));
    names.sort_by_key(|name| (name.len(), *name));
    names.dedup();
    names
}

impl World {
    /// Learns names from the statuses of a burst. The events before them need these names.
    pub(super) fn look_ahead(&mut self, burst: &[Observation]) {
        self.sources.clear();
        self.upcoming_sources.clear();
        self.upcoming_exports.clear();
        self.upcoming_files.clear();
        for Observation { host, what, .. } in burst {
            if let What::Collected(collected) = what {
                self.files.extend(collected.files.iter().map(|it| (it.id.clone(), it.clone())));
                self.upcoming_files.insert(host.clone(), collected.clone());
            }
            if let What::Exports(exports) = what {
                self.upcoming_exports.clone_from(exports);
            }
            let What::Status(status) = what else { continue };
            self.upcoming_sources.insert(host.clone(), status.collects_from.clone());
            self.nodes
                .extend((!status.name.is_empty()).then(|| (status.name.clone(), host.clone())));
            for (id, (name, _)) in status.members.iter().filter(|(_, it)| !it.0.is_empty()) {
                self.nodes.insert(id.clone(), self.node(name));
            }
            let source = |(id, it): (&String, &Resource)| Some((id.clone(), it.from.clone()?));
            self.sources.extend(status.resources.iter().filter_map(source));
        }
    }

    /// Forgets what the earlier events have left, but what is no longer true.
    pub(super) fn forget_history(&mut self) {
        let failed = self.hosts.iter().filter(|(_, host)| host.failed().next().is_some());
        self.focus = sorted(failed.map(|(name, _)| name)).first().map(|name| (*name).to_owned());
        self.candidates.clear();
        self.lost = None;
        for host in self.hosts.values_mut() {
            host.lacks_quorum = host.status.role == Role::Waiting;
        }
    }

    /// Whether all that is known comes from the store of a real cluster.
    pub(super) fn is_real(&self) -> bool {
        self.contact.is_some()
    }

    pub(super) fn node(&self, name: &str) -> String {
        self.nodes.get(name).map_or(name, String::as_str).to_owned()
    }

    /// Whether the hosts share a store. Without one, they cannot miss a leader or a quorum.
    pub(super) fn has_store(&self) -> bool {
        !self.hosts.is_empty() && (self.has_clustered || !self.settings.manual)
    }

    pub(super) fn is_running(&self, host: &str) -> bool {
        self.hosts.get(host).is_some_and(|it| it.power == Power::Running)
    }

    fn is_paused(&self, host: &str) -> bool {
        self.hosts.get(host).is_some_and(|it| it.power == Power::Paused)
    }

    pub(super) fn is_cut(&self, one: &str, other: &str) -> bool {
        self.cuts.iter().any(|(a, b)| (a == one && b == other) || (a == other && b == one))
    }

    /// The number of nodes that a host cannot reach because of a cut.
    pub(super) fn cut_count(&self, host: &str) -> usize {
        self.cuts.iter().filter(|(a, b)| a == host || b == host).count()
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &String> {
        self.members.iter().filter(|(_, role)| **role == Role::Voter).map(|(name, _)| name)
    }

    /// Whether a voter and the voters that it reaches are a majority.
    fn has_majority(&self, host: &str) -> bool {
        let is_alive = |name: &str| self.hosts.get(name).is_some_and(Host::is_alive);
        let reached = self.voters().filter(|it| is_alive(it) && !self.is_cut(host, it));
        let all = self.voters().count();
        is_alive(host) && (all == 0 || reached.count() * 2 > all)
    }

    /// Whether enough voters are left to have a leader.
    pub(super) fn has_quorum(&self) -> bool {
        match self.contact {
            Some(contact) => contact == Contact::Live,
            None => self.members.is_empty() || self.voters().any(|voter| self.has_majority(voter)),
        }
    }

    /// Whether the network connects a host with a voter that has a majority.
    pub(super) fn reaches_store(&self, host: &str) -> bool {
        let serves = |voter: &String| !self.is_cut(host, voter) && self.has_majority(voter);
        self.members.is_empty() || self.voters().any(serves)
    }

    pub(super) fn is_at_rest(&self) -> bool {
        let is_busy = |(name, host): (&String, &Host)| {
            let Status { role, deploy, resources, .. } = &host.status;
            let deploy = deploy.and_then(|id| self.deploys.get(&id));
            let has_settled = match (self.has_majority(name), role) {
                (false, role) => *role != Role::Voter,
                (true, Role::Starting | Role::Learner | Role::Waiting | Role::Leaving) => false,
                (true, _) => self.leader.is_some() && !deploy.is_some_and(|it| it.is_rolled_back),
            };
            !has_settled || resources.values().any(|it| it.state == State::Running)
        };
        !self.hosts.iter().filter(|(_, host)| host.is_alive()).any(is_busy)
    }

    /// The members, and the hosts that are about to become members.
    fn future_members(&self) -> BTreeSet<&str> {
        let wanted = self.desired.unwrap_or(self.settings.voters).min(VOTERS_MAX);
        let wanted = wanted.saturating_sub(usize::from(wanted.is_multiple_of(2)));
        let (members, others): (Vec<&str>, Vec<&str>) =
            sorted(self.hosts.keys()).into_iter().partition(|it| self.members.contains_key(*it));
        let free = wanted.saturating_sub(members.len());
        members.into_iter().chain(others.into_iter().take(free)).collect()
    }

    /// Applies an observation. Returns the news, each with its host.
    pub(super) fn apply(&mut self, seen: &Observation, is_outdated: bool) -> Vec<(News, String)> {
        let (host, t) = (seen.host.as_str(), seen.t);
        let own = |news: Option<News>| Vec::from_iter(news.map(|news| (news, host.to_owned())));
        let had_quorum = self.has_quorum();
        let mut news = match &seen.what {
            What::Cluster(settings) => {
                self.settings = settings.clone();
                Vec::new()
            }
            What::Store(snapshot) => return self.apply_snapshot(snapshot, t),
            What::Banner(banner) => {
                self.banner = Some(banner.clone());
                return Vec::new();
            }
            What::Ports(ports) => {
                self.ports.clone_from(ports);
                return Vec::new();
            }
            What::Collected(collected) => {
                if let Some(host) = self.hosts.get_mut(host) {
                    host.collected = collected.clone();
                }
                return Vec::new();
            }
            What::Exports(exports) => return self.replace_exports(exports.clone()),
            What::Power(power) => own(self.switch(host, *power)),
            What::Cuts(cuts) => self.cut(cuts),
            What::Status(status) if self.is_running(host) => {
                let news = own(self.update(host, status, is_outdated, t));
                if !is_outdated {
                    self.review_inherited_failures(host);
                }
                news
            }
            What::Event(event) if self.hosts.contains_key(host) => match event.kind.known() {
                Some(Kind::Role) => own(self.take_role(host, event)),
                Some(Kind::Election) => self.elect(host, event, t),
                Some(Kind::Deploy) => self.deploy(host, event, t),
                Some(Kind::Resource) => match self.run(host, event, t) {
                    Some(News::Changes(Some(Cause::Export), id)) => self.collect(host, id, t),
                    other => own(other),
                },
                Some(Kind::Export) => own(self.write_export(host, event, t)),
                Some(Kind::Pause) => own(Some(News::Pauses(event.action == Action::Paused))),
                Some(Kind::Job) | None => Vec::new(),
            },
            What::Status(_) | What::Event(_) | What::Command(_) => Vec::new(),
        };
        self.has_clustered |= self.hosts.get(host).is_some_and(|it| {
            !matches!(it.status.role, Role::NoAgent | Role::Starting | Role::Standalone)
        });
        if self.leader.as_ref().is_some_and(|leader| !self.has_majority(leader)) {
            news.extend(own(self.depose(t)));
        }
        let claims = |(name, it): &(&String, &Host)| it.status.leads && self.has_majority(name);
        let claimant = self.hosts.iter().find(claims).map(|(name, _)| name.clone());
        // This finds the leader if its etcd describes elections in other words, or if a cut was
        // too short for an election.
        if let Some(claimant) = claimant.filter(|_| self.leader.is_none()) {
            news.extend(self.crown(claimant, t));
        }
        if had_quorum && !self.has_quorum() {
            news.extend(own(Some(News::NoQuorum)));
        }
        self.review_contacts(t);
        news
    }

    fn host(&mut self, name: &str) -> &mut Host {
        self.hosts.entry(name.to_owned()).or_default()
    }

    fn switch(&mut self, name: &str, power: Power) -> Option<News> {
        let before = self.hosts.get(name).map(|host| host.power);
        self.candidates.remove(name);
        self.has_past |= matches!(power, Power::Killed | Power::Stopped);
        let host = self.host(name);
        host.power = power;
        if power != Power::Paused && before != Some(Power::Paused) {
            (host.status.role, host.status.reason) = (Role::Starting, None);
            host.lacks_quorum = false;
        }
        host.status.leads &= power == Power::Running || power == Power::Paused;
        if power == Power::Removed {
            self.hosts.remove(name);
        }
        if self.hosts.is_empty() {
            let banner = self.banner.take();
            *self = World { settings: self.settings.clone(), banner, ..World::default() };
        }
        Some(News::Power(power, before))
    }

    fn cut(&mut self, cuts: &BTreeSet<(String, String)>) -> Vec<(News, String)> {
        let old = std::mem::replace(&mut self.cuts, cuts.clone());
        let mut news = Vec::new();
        for (is_cut, links) in [(true, &self.cuts - &old), (false, &old - &self.cuts)] {
            // The host with the most links is the subject. So one sentence covers many links.
            let count = |it: &String| links.iter().filter(|(a, b)| a == it || b == it).count();
            let known =
                links.iter().filter(|(a, b)| [a, b].iter().all(|it| self.hosts.contains_key(*it)));
            for (a, b) in known {
                let (host, other) = if count(b) > count(a) { (b, a) } else { (a, b) };
                news.push((News::Link { is_cut, other: other.clone() }, host.clone()));
            }
        }
        news
    }

    fn update(&mut self, name: &str, new: &Status, is_outdated: bool, t: u64) -> Option<News> {
        // `dev`, which has a banner, starts an agent in each node. The leader can list the new
        // voter before that agent first answers here, which must not look like a lost quorum.
        self.host(name).has_answered |= new.role != Role::NoAgent;
        if self.banner.is_some() && !self.host(name).has_answered {
            return None;
        }

        let is_recent = self.last_election.is_some_and(|election| t < election + STATUS_LAG);
        let is_leader = self.leader.as_deref() == Some(name);
        if (new.leads || self.leader.is_none()) && !new.members.is_empty() {
            let members = new.members.values().map(|(name, role)| (self.node(name), *role));
            self.members = members.filter(|(name, _)| !name.is_empty()).collect();
            // A host knows of its own vote a second before the list does.
            let voters =
                self.hosts.iter().filter(|(_, it)| it.is_alive() && it.status.role == Role::Voter);
            self.members.extend(voters.map(|(name, _)| (name.clone(), Role::Voter)));
            self.desired = new.desired.or(self.desired);
        }
        let leads = new.leads && (is_leader || !is_recent);
        if leads && !is_leader && self.has_majority(name) {
            self.depose(t);
            self.hosts.values_mut().for_each(|host| host.status.leads = false);
        }
        if let Some(id) = new.deploy.filter(|id| self.deploys.keys().all(|known| known < id)) {
            self.deploy_entry(id);
        }
        let has_majority = self.has_majority(name);
        let host = self.host(name);
        let old = std::mem::replace(&mut host.status, Status { leads, ..new.clone() });
        if matches!(new.role, Role::NoAgent | Role::Starting) {
            host.status.keep_place(&old);
        }
        // The status can arrive long before the event that tells of the lost quorum.
        host.lacks_quorum = new.role == Role::Waiting && (host.lacks_quorum || !has_majority);
        if is_outdated {
            (host.status.deploy, host.status.resources) = (old.deploy, old.resources);
        } else {
            host.told.retain(|id, _| new.resources.get(id).is_some_and(|it| it.state != State::Ok));
        }
        let had_agent = !matches!(old.role, Role::Starting | Role::NoAgent);
        match &new.rejected {
            _ if new.role == Role::NoAgent && self.settings.manual && !had_agent => None,
            _ if new.role == Role::NoAgent => Some(News::Role(Role::NoAgent, None)),
            Some(why) if new.has_file && old.rejected != new.rejected => {
                self.focus = Some(name.to_owned());
                Some(News::RejectsFile(why.clone()))
            }
            _ => None,
        }
    }

    /// No event blames a deploy for a failing resource that it has left unchanged. Only the status
    /// shows that such a deploy is no success.
    fn review_inherited_failures(&mut self, name: &str) {
        let Some(host) = self.hosts.get_mut(name).filter(|it| !it.has_returned) else { return };
        let Some(deploy) = host.status.deploy.and_then(|id| self.deploys.get_mut(&id)) else {
            return;
        };
        let resources = &host.status.resources;
        let inherited = &mut host.inherited_failures;
        inherited.retain(|id| resources.get(id).is_some_and(|it| it.state != State::Ok));

        let failed = inherited.iter().find_map(|id| Some((id, resources[id].error.clone()?)));
        if let Some((id, error)) = failed {
            let failure = Failure { host: name.to_owned(), resource: Some(id.clone()), error };
            deploy.unfixed.insert(name.to_owned(), failure);
        } else if inherited.is_empty() {
            deploy.unfixed.remove(name);
        }
    }

    fn take_role(&mut self, name: &str, event: &Event) -> Option<News> {
        let role = Role::of(&event.subject);
        let was_voter = self.has_past || self.members.get(name) == Some(&Role::Voter);
        if matches!(role, Role::Voter | Role::Learner) {
            self.members.insert(name.to_owned(), role);
        }
        // Each voter waits for a moment during an election. That is no news.
        let is_left_out = self.leader.is_some() || !self.has_majority(name);
        let will_vote = self.future_members().contains(name);
        let is_leader = self.leader.as_deref() == Some(name);
        let host = self.host(name);
        let before = std::mem::replace(&mut host.status.role, role);
        let lacked_quorum = std::mem::take(&mut host.lacks_quorum);
        let reason = event.text.split_once(": ").map(|(_, reason)| reason.to_owned());
        host.status.reason.clone_from(&reason);
        match role {
            Role::Voter if lacked_quorum => Some(News::HasQuorum),
            Role::Voter if is_leader || matches!(before, Role::Voter | Role::Waiting) => None,
            Role::Voter if was_voter && before != Role::Learner => Some(News::VotesAgain),
            // A voter that starts has no leader yet, and is still shown as starting.
            Role::Waiting if before == Role::Starting => {
                host.status.role = before;
                None
            }
            Role::Waiting => {
                host.lacks_quorum = is_left_out;
                is_left_out.then_some(News::Role(role, None))
            }
            Role::Volunteer if will_vote => None,
            Role::Blocked => Some(News::Role(role, reason)),
            Role::Starting | Role::Learner => None,
            _ => Some(News::Role(role, None)),
        }
    }

    fn elect(&mut self, name: &str, event: &Event, t: u64) -> Vec<(News, String)> {
        if event.action == Action::Candidate {
            self.nodes.insert(event.subject.clone(), name.to_owned());
        }
        let Some(member) = self.nodes.get(&event.subject).cloned() else { return Vec::new() };
        let is_leader = self.leader.as_ref() == Some(&member);
        let news = match event.action.known() {
            // A leader reports its loss before it asks for votes, so this event has arrived late.
            Some(Action::Candidate) if is_leader => None,
            Some(Action::Candidate) => {
                self.depose(t);
                self.end_claims(t);
                self.candidates.insert(member);
                let voters = self.voters().count();
                (voters > 1 || (voters == 0 && self.has_past)).then_some(News::AsksForVotes)
            }
            Some(Action::Voted) if !is_leader => {
                self.has_past = true;
                Some(News::VotesFor(member))
            }
            Some(Action::Elected) if !is_leader && self.has_majority(&member) => {
                self.end_claims(t);
                return Vec::from_iter(self.crown(member, t));
            }
            // It leads once it thaws. A status so soon after an election would not count.
            Some(Action::Elected) if self.is_paused(&member) => {
                self.end_claims(t);
                self.host(&member).status.leads = true;
                None
            }
            Some(Action::LostLeader) if is_leader && member == name => {
                self.end_claims(t);
                self.depose(t)
            }
            _ => None,
        };
        Vec::from_iter(news.map(|news| (news, name.to_owned())))
    }

    /// After an election, no earlier status says who leads.
    fn end_claims(&mut self, t: u64) {
        self.last_election = Some(t);
        self.hosts.values_mut().for_each(|host| host.status.leads = false);
    }

    fn depose(&mut self, t: u64) -> Option<News> {
        self.leader.take()?;
        (self.lost, self.has_past) = (Some(t), true);
        Some(News::NoLeader)
    }

    fn crown(&mut self, name: String, t: u64) -> Option<(News, String)> {
        self.candidates.clear();
        let is_founder = !self.has_past && self.leader.is_none() && self.voters().count() <= 1;
        let pause = self.lost.take().map(|lost| t.saturating_sub(lost));
        self.leader = Some(name.clone());
        self.leader_since = t;
        Some((if is_founder { News::Founds } else { News::Leads(pause) }, name))
    }

    /// The hosts that have not run a deploy, and that are down or cut off from the leader.
    fn out_of_reach(&self, id: u64) -> Vec<String> {
        let has_run =
            |name: &String| self.deploys.get(&id).is_some_and(|it| it.hosts.contains_key(name));
        let is_cut = |name: &String| self.leader.as_ref().is_some_and(|it| self.is_cut(it, name));
        let absent = self.hosts.iter().filter(|(name, host)| !host.is_alive() || is_cut(name));
        absent.map(|(name, _)| name.clone()).filter(|name| !has_run(name)).collect()
    }

    /// `None` if the deploy is too old for the dashboard.
    fn deploy_entry(&mut self, id: u64) -> Option<&mut Deploy> {
        self.deploys.entry(id).or_default();
        if self.deploys.len() > DEPLOYS_MAX {
            self.deploys.pop_first();
        }
        self.deploys.get_mut(&id)
    }

    fn deploy(&mut self, name: &str, event: &Event, t: u64) -> Vec<(News, String)> {
        let Ok(id) = event.subject.parse() else { return Vec::new() };
        let own = |news| vec![(news, name.to_owned())];
        let (step, steps) = event.step.unwrap_or((1, 1));
        let step = (step.clamp(1, STEPS_MAX), steps.clamp(1, STEPS_MAX));
        if event.action == Action::Applied {
            let is_new = self.deploys.get(&id).is_none_or(|it| !it.hosts.contains_key(name));
            let host = self.host(name);
            if is_new {
                let failing = Vec::from_iter(host.failed().chain(host.told.keys()).cloned());
                host.inherited_failures.extend(failing);
            }
            let returns = host.status.deploy.replace(id) > Some(id);
            (host.applied, host.has_returned) = (Some(t), returns);
            // The new graph runs each failed resource again, or no longer has it.
            host.status.resources.retain(|_, it| it.state != State::Failed);
            host.told.clear();
            if returns {
                return own(News::Returns(id));
            }
        }
        let absent = self.out_of_reach(id);
        let out_of_reach = absent.iter().map(|host| (News::OutOfReach, host.clone()));
        let Some(deploy) = self.deploy_entry(id) else { return Vec::new() };
        match event.action.known() {
            Some(Action::Stored | Action::Applied) => {
                let is_new = step > deploy.step;
                deploy.step = deploy.step.max(step);
                deploy.message = deploy.message.take().or_else(|| event.message.clone());
                if event.action == Action::Applied {
                    // After a restart, a host applies its deploy again. That is no step of it.
                    let is_again = deploy.hosts.contains_key(name);
                    let own_step = if event.step.is_some() { step.0 } else { deploy.step.0 };
                    deploy.hosts.entry(name.to_owned()).or_insert(own_step);
                    return own(if is_again {
                        News::AppliesAgain(id)
                    } else {
                        News::Applies(id, step)
                    });
                }
                let is_last = step.0 == step.1;
                let news = own(News::Stored(id, step)).into_iter();
                news.chain(out_of_reach.filter(|_| is_last)).filter(|_| is_new).collect()
            }
            Some(Action::RolledBack) => {
                let is_new = !std::mem::replace(&mut deploy.is_rolled_back, true);
                // Only a host's own events can show that it has not run the deploy.
                let is_spared = deploy.step.0 < deploy.step.1 && !deploy.hosts.contains_key(name);
                let news = [(is_new, News::RolledBack(id)), (is_spared, News::NeverRan(id))];
                let news = news.into_iter().filter(|it| it.0).flat_map(|it| own(it.1));
                // `quorate deploy --steps` also rolls back if a host stays silent.
                let is_silent = is_new && deploy.failure.is_none() && deploy.step.1 > 1;
                if let Some(host) = absent.first().filter(|_| is_silent).cloned() {
                    let error = "the host was unreachable".to_owned();
                    deploy.failure = Some(Failure { host, resource: None, error });
                }
                news.chain(out_of_reach.filter(|_| is_silent)).collect()
            }
            Some(Action::Rejected | Action::Abandoned) => {
                let error = event.text.split_once(": ").map_or("", |(_, why)| why).to_owned();
                let failure =
                    Failure { host: name.to_owned(), resource: None, error: error.clone() };
                deploy.failure.get_or_insert(failure);
                self.focus = Some(name.to_owned());
                own(News::Rejects(id, error))
            }
            _ => Vec::new(),
        }
    }

    fn run(&mut self, name: &str, event: &Event, t: u64) -> Option<News> {
        let id = event.subject.clone();
        let detail = event.text.strip_prefix(&id).and_then(|rest| rest.split_once(": "));
        let detail = detail.map_or(event.text.as_str(), |(_, detail)| detail).to_owned();
        let from = self.sources.get(&id).cloned();
        let host = self.hosts.get_mut(name)?;
        let deploy = host.status.deploy.and_then(|id| self.deploys.get_mut(&id));
        let (state, error) = match event.action.known() {
            Some(Action::Failed) => (State::Failed, Some(detail.clone())),
            Some(Action::WouldChange) => (State::WouldChange, None),
            _ => (State::Ok, None),
        };
        host.put(&id, Resource { state, from, others: 0, error });
        match event.action.known() {
            Some(Action::Failed) => {
                let is_due = |applied: &u64| match event.known_cause() {
                    Some(Cause::Refresh) => t < applied + DEPLOY_WAIT,
                    cause => cause == Some(Cause::Deploy),
                };
                let is_of_deploy = host.applied.filter(is_due).is_some() && !host.has_returned;
                if let Some(deploy) = deploy.filter(|_| is_of_deploy) {
                    let (host, resource) = (name.to_owned(), Some(id.clone()));
                    deploy.failure.get_or_insert(Failure { host, resource, error: detail.clone() });
                }
                if host.told.insert(id.clone(), gist(&detail)) == Some(gist(&detail)) {
                    return None;
                }
                self.focus = Some(name.to_owned());
                Some(News::Fails(id, detail))
            }
            Some(Action::Recovered) => {
                if let Some(deploy) = deploy.filter(|it| !it.is_rolled_back) {
                    deploy
                        .failure
                        .take_if(|it| it.host == name && it.resource.as_ref() == Some(&id));
                }
                host.told.remove(&id).map(|_| News::WorksAgain(id))
            }
            Some(Action::WouldChange) => Some(News::Leaves(id)),
            Some(Action::Changed) if event.is_drift() => Some(News::Restores(id)),
            Some(Action::Changed)
                if matches!(
                    event.known_cause(),
                    Some(Cause::Deploy | Cause::Refresh | Cause::Start)
                ) && host.applied.is_some_and(|applied| t < applied + DEPLOY_MOMENT) =>
            {
                None
            }
            Some(Action::Changed) => Some(News::Changes(event.known_cause(), id)),
            _ => None,
        }
    }

    /// Tells that exports have changed a resource of a host, and why.
    fn collect(&mut self, name: &str, id: String, t: u64) -> Vec<(News, String)> {
        // The new content belongs to this step, and not to the last one of the burst.
        if let Some(collected) = self.upcoming_files.remove(name) {
            self.host(name).collected = collected;
        }
        let before = self.host(name).status.collects_from.clone();
        let after = self.upcoming_sources.get(name).unwrap_or(&before).clone();
        let mut news = self.reasons_to_collect(name, [&before, &after], t);

        let is_loss = |(news, _): &(News, String)| {
            matches!(news, News::Because(Reason::Expired | Reason::Withdrawn))
        };
        let file = self.files.get(&id);
        let shown = file.map_or(id.as_str(), FileExcerpt::name).to_owned();
        let effect = match file {
            Some(file) if !file.is_single => News::Gathers(shown),
            _ if news.iter().any(is_loss) => News::Updates(shown),
            _ => News::Collects(shown),
        };
        news.push((effect, name.to_owned()));
        news
    }
}

impl Host {
    /// Whether the node runs, and is not known to lack its agent.
    pub(super) fn is_alive(&self) -> bool {
        self.power == Power::Running && self.status.role != Role::NoAgent
    }

    /// The IDs of the failed resources.
    pub(super) fn failed(&self) -> impl Iterator<Item = &String> {
        self.status.resources.iter().filter(|(_, it)| it.state == State::Failed).map(|(id, _)| id)
    }

    /// Sets a resource. If the dashboard is full, only a failure gets a place.
    fn put(&mut self, id: &str, mut new: Resource) {
        let resources = &mut self.status.resources;
        if let Some(old) = resources.remove(id) {
            new.from = old.from.or(new.from);
            new.others = old.others;
        } else if resources.len() >= RESOURCES_MAX && new.state == State::Failed {
            resources.extract_if(.., |_, it| it.state != State::Failed).next();
        }
        if resources.len() < RESOURCES_MAX {
            resources.insert(id.to_owned(), new);
        }
    }
}
