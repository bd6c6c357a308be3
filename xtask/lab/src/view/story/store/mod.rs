//! Applies a snapshot of a real cluster to the world. The news are its differences from the last.
//!
//! A snapshot without a live contact changes no host and no deploy. The page shows them as unknown,
//! and the next live snapshot tells what has happened in between.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::words::News;
use super::world::{DEPLOYS_MAX, Deploy, Failure, Host, World};
use crate::view::collected::FileExcerpt;
use crate::view::observation::{
    Power, RESOURCES_MAX, Resource, Role, State, Status, plain, shown_waits, word,
};
use crate::view::stored_exports;
use quorate_protocol::snapshot::{
    Contact, EXPORTS_MAX, ExportReport, HostReport, Rollout, Snapshot,
};
use quorate_protocol::status::Problem;

/// Limits the work for a damaged record. No rollout has more steps than the cluster has hosts.
const STEPS_MAX: u32 = 10_000;

impl World {
    /// Returns the news, each with its host.
    pub(super) fn apply_snapshot(&mut self, snapshot: &Snapshot, t: u64) -> Vec<(News, String)> {
        let mut news = Vec::new();
        if self.contact.replace(snapshot.contact) != Some(snapshot.contact) {
            news.push((News::Contact(snapshot.contact), String::new()));
        }
        self.contact_error = snapshot.why.as_deref().map(plain);
        if !snapshot.name.is_empty() {
            self.settings.name = plain(&snapshot.name);
        }
        if snapshot.contact != Contact::Live {
            self.leader = None;
            return news;
        }

        let is_first = self.hosts.is_empty();
        let leader = snapshot.leader.as_deref().map(plain);
        if leader != self.leader {
            news.extend(leader.clone().map(|leader| (News::Leads(None), leader)));
            self.leader = leader;
            self.leader_since = t;
        }
        let sources =
            |(name, host): (&String, &Host)| (name.clone(), host.status.collects_from.clone());
        let earlier_sources = BTreeMap::from_iter(self.hosts.iter().map(sources));
        news.extend(self.replace_hosts(snapshot));
        news.extend(self.replace_deploys(snapshot));
        self.review_contacts(t);
        news.extend(self.compare_sources(&earlier_sources, t));
        news.extend(self.compare_exports(snapshot));

        if is_first && !self.hosts.is_empty() {
            return vec![(News::Opening(super::words::opening(self)), String::new())];
        }
        news
    }

    /// Tells which hosts have gained or lost entries, and why.
    fn compare_sources(
        &mut self,
        earlier: &BTreeMap<String, BTreeSet<String>>,
        t: u64,
    ) -> Vec<(News, String)> {
        let mut news = Vec::new();
        for (name, before) in earlier {
            let Some(host) = self.hosts.get(name).filter(|host| host.is_alive()) else { continue };
            if *before == host.status.collects_from {
                continue;
            }
            let effect = match &host.collected.files[..] {
                [file] => News::Gathers(file.name().to_owned()),
                _ => News::Updates("the collected resources".to_owned()),
            };
            let after = host.status.collects_from.clone();
            news.extend(self.reasons_to_collect(name, [before, &after], t));
            news.push((effect, name.clone()));
        }
        news
    }

    /// Tells which exports are new, have changed, or are gone.
    fn compare_exports(&mut self, snapshot: &Snapshot) -> Vec<(News, String)> {
        let exports = Vec::from_iter(snapshot.exports.iter().map(stored_exports::as_shown));
        let values = |list: &[ExportReport]| {
            let entry = |it: &ExportReport| ((it.from.clone(), it.id.clone()), it.value.clone());
            BTreeMap::from_iter(list.iter().map(entry))
        };
        let old = values(&self.exports);
        let new = values(&exports);

        let mut news = Vec::new();
        // The end of a full list moves whenever an export before it comes or goes.
        if old.len() < EXPORTS_MAX && new.len() < EXPORTS_MAX {
            for key @ (from, id) in new.keys().chain(old.keys()) {
                let is_online = self.hosts.get(from).is_some_and(Host::is_alive);
                if is_online && old.get(key) != new.get(key) {
                    news.push((News::Exports(new.contains_key(key), id.clone()), from.clone()));
                }
            }
        }
        news.extend(self.replace_exports(exports));
        news
    }

    fn replace_hosts(&mut self, snapshot: &Snapshot) -> Vec<(News, String)> {
        let mut news = Vec::new();
        let mut known = std::mem::take(&mut self.hosts);
        self.members.clear();

        for (name, report) in &snapshot.hosts {
            let name = plain(name);
            let old = known.remove(&name);
            let was_online = old.as_ref().is_some_and(Host::is_alive);
            let mut host = old.unwrap_or_default();
            let before = std::mem::replace(&mut host.status, status(report));
            host.collected.files = report.files.iter().map(FileExcerpt::of_report).collect();
            host.power = if report.online { Power::Running } else { Power::Stopped };

            // A host names its failed resources only while it has converged.
            if report.failed.is_empty() && report.problem == Some(Problem::Resources.into()) {
                host.status.resources.clone_from(&before.resources);
                host.status.more = report.failures.saturating_sub(before.resources.len());
            }

            let mut own = Vec::new();
            if was_online != report.online {
                own.push(News::Online(report.online));
            }
            if report.online {
                own.extend(differences(&before, &host.status, report, snapshot));
            } else {
                host.status.keep_place(&before);
                host.status.deploy = report.deploy.or(before.deploy);
            }
            if own.iter().any(|it| matches!(it, News::Fails(..) | News::Rejects(..))) {
                self.focus = Some(name.clone());
            }
            if matches!(host.status.role, Role::Voter | Role::Learner) {
                self.members.insert(name.clone(), host.status.role);
            }
            news.extend(own.into_iter().map(|it| (it, name.clone())));
            self.hosts.insert(name, host);
        }

        news.extend(known.into_keys().map(|name| (News::Role(Role::Removed, None), name)));
        news
    }

    fn replace_deploys(&mut self, snapshot: &Snapshot) -> Vec<(News, String)> {
        let mut news = Vec::new();
        let mut known = std::mem::take(&mut self.deploys);
        let mut rollouts = Vec::from_iter(&snapshot.deploys);
        rollouts.sort_by_key(|it| std::cmp::Reverse(it.id));

        for rollout in rollouts.into_iter().take(DEPLOYS_MAX) {
            let mut deploy = known.remove(&rollout.id).unwrap_or_default();
            let (step, steps) = rollout.step.unwrap_or((1, 1));
            let step = (step.clamp(1, STEPS_MAX), steps.clamp(1, STEPS_MAX));
            if rollout.rolled_back && !deploy.is_rolled_back {
                news.push((News::RolledBack(rollout.id), String::new()));
            } else if step > deploy.step {
                news.push((News::Stored(rollout.id, step), String::new()));
            }

            deploy.step = step;
            deploy.message = rollout.message.as_deref().map(plain);
            deploy.is_rolled_back = rollout.rolled_back;
            follow_hosts(&mut deploy, rollout, snapshot);
            self.deploys.insert(rollout.id, deploy);
        }
        news
    }
}

/// The store names only the resources that have failed, and has no error texts.
fn status(report: &HostReport) -> Status {
    let failed = |id: &String| (plain(id), Resource { state: State::Failed, ..Default::default() });
    Status {
        role: Role::of(&report.role.to_string()),
        deploy: report.deploy,
        has_file: report.has_file,
        rejected: report.rejected.as_ref().map(|(_, why)| plain(why)),
        exports: report.exports,
        resources: report.failed.iter().take(RESOURCES_MAX).map(failed).collect(),
        more: report.failures.saturating_sub(report.failed.len()),
        roles: report.roles.iter().map(|it| plain(it)).collect(),
        groups: report.groups.iter().map(|it| plain(it)).collect(),
        collects_from: report.collects_from.iter().map(|it| plain(it)).collect(),
        drained: report.drained,
        paused: report.paused,
        busy: !report.converged,
        problem: report.problem.as_ref().map(|problem| plain(&word(problem))),
        waits: shown_waits(&report.waits),
        ..Status::default()
    }
}

fn differences(old: &Status, new: &Status, report: &HostReport, snapshot: &Snapshot) -> Vec<News> {
    let step_of = |id| {
        let rollout = snapshot.deploys.iter().find(|rollout| rollout.id == id);
        rollout.and_then(|rollout| rollout.step).unwrap_or((1, 1))
    };
    let mut news = Vec::new();
    match new.deploy {
        Some(id) if new.deploy > old.deploy => news.push(News::Applies(id, step_of(id))),
        Some(id) if new.deploy < old.deploy => news.push(News::Returns(id)),
        _ => {}
    }
    if let Some((id, why)) = report.rejected.as_ref().filter(|_| new.rejected != old.rejected) {
        news.push(News::Rejects(*id, plain(why)));
    }
    if new.role == Role::Voter && old.role != Role::Voter {
        news.push(News::Role(Role::Voter, None));
    }
    if new.paused != old.paused {
        news.push(News::Pauses(new.paused));
    }

    for id in new.resources.keys().filter(|id| !old.resources.contains_key(*id)) {
        news.push(News::Fails(id.clone(), String::new()));
    }
    // A resource that is missing from an incomplete list may still be failing.
    if new.more == 0 {
        for id in old.resources.keys().filter(|id| !new.resources.contains_key(*id)) {
            news.push(News::WorksAgain(id.clone()));
        }
    }
    news
}

/// Finds the hosts of each step, whether one is still at work, and whether one has failed.
fn follow_hosts(deploy: &mut Deploy, rollout: &Rollout, snapshot: &Snapshot) {
    let is_last_step = deploy.step.0 >= deploy.step.1;
    let awaited = std::mem::take(&mut deploy.awaited);

    for (name, report) in &snapshot.hosts {
        let host = plain(name);
        let runs_it = report.deploy == Some(rollout.id);
        let rejection = report.rejected.as_ref().filter(|(id, _)| *id == rollout.id);
        let step = match rollout.hosts.get(name) {
            Some(step) => (*step).clamp(1, STEPS_MAX),
            None if runs_it || rejection.is_some() => deploy.step.0,
            None => continue,
        };
        deploy.hosts.entry(host.clone()).or_insert(step);
        if report.has_file || step > deploy.step.0 || report.deploy > Some(rollout.id) {
            continue;
        }
        if !report.online {
            if awaited.contains(&host) && !deploy.is_rolled_back {
                let error = "the host went offline".to_owned();
                deploy.failure.get_or_insert(Failure { host, resource: None, error });
            }
            continue;
        }

        // Only the host itself takes its failure back. A later deploy or a rollback does not.
        if runs_it && report.converged && !deploy.is_rolled_back {
            deploy.failure.take_if(|failure| failure.host == host);
        }
        let is_on_trial = runs_it && !deploy.has_succeeded;
        if !runs_it || (is_on_trial && !report.converged) {
            deploy.awaited.insert(host.clone());
        }
        if let Some((_, why)) = rejection {
            deploy.failure.get_or_insert(Failure { host, resource: None, error: plain(why) });
        } else if let Some(id) = report.failed.first().filter(|_| is_on_trial) {
            let error = format!("{} has failed", plain(id));
            deploy.failure.get_or_insert(Failure { host, resource: None, error });
        }
    }

    let is_calm = deploy.awaited.is_empty() && deploy.failure.is_none();
    deploy.has_succeeded |= is_last_step && is_calm && !deploy.hosts.is_empty();
}
