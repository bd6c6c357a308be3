//! Chooses the next agent to restart, in an order that avoids interrupting writes. Agents restart
//! one at a time, and only while the cluster can tolerate the loss of a voter. With `--allow-gap`,
//! a restart may go ahead even if the cluster then loses its quorum. Unhealthy hosts restart first,
//! and the leader restarts last.

use std::collections::BTreeMap;

use crate::report::{Cluster, HostReport, Report};
use crate::topology::status::Role;
use quorate_base::ident::counted;

/// The next step of a rolling restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextRestart {
    /// Restart the agent on the named host.
    Restart(String),
    /// Wait, for this reason.
    Wait(String),
    /// All agents have restarted.
    Done,
}

/// Returns each agent's start time. Call this before the rolling restart begins. When an agent's
/// start time changes, that agent has restarted.
pub fn before(report: &Report) -> BTreeMap<String, u64> {
    let hosts = report.cluster.iter().flat_map(|cluster| &cluster.hosts);
    hosts.filter_map(|one| Some((one.host.clone(), one.agent.as_ref()?.started))).collect()
}

/// Checks that a rolling restart may begin.
///
/// # Errors
/// The reason for the rejection, in one sentence.
pub fn may_begin(report: &Report, allow_gap: bool) -> Result<(), String> {
    let Some(cluster) = report.cluster.as_ref().filter(|one| one.quorum && one.readable) else {
        return Err("cannot start a rolling restart: the cluster has no quorum; see `quorate \
             cluster status`"
            .to_owned());
    };
    if cluster.tolerance == Some(0) && !allow_gap && cluster.voters < 3 {
        return Err(format!(
            "the cluster has only {}, so writes would stop during a restart; pass `--allow-gap` \
             to allow this",
            counted(cluster.voters, "voter")
        ));
    }
    Ok(())
}

/// Selects the next step of a rolling restart. The parameter `calm` is true if the cluster has
/// stayed healthy for the time in `--pause`.
pub fn next(
    report: &Report,
    before: &BTreeMap<String, u64>,
    calm: bool,
    allow_gap: bool,
) -> NextRestart {
    let Some(cluster) = &report.cluster else {
        return NextRestart::Wait("no cluster found".into());
    };
    let mut left: Vec<&HostReport> =
        cluster.hosts.iter().filter(|one| is_left(one, before)).collect();
    left.sort_by_key(|one| (order(one), one.host.clone()));
    let missing = before.keys().find(|name| cluster.hosts.iter().all(|one| one.host != **name));
    if let Some(name) = missing {
        return NextRestart::Wait(format!("{name} is not back yet"));
    }
    let Some(first) = left.first() else {
        return match well(report, allow_gap) {
            Ok(()) => NextRestart::Done,
            Err(why) => NextRestart::Wait(why),
        };
    };
    // If the next host is unhealthy, restart it at once. Its etcd is already down or has no leader,
    // so waiting would not help.
    if !up(first) && first.agent.is_some() {
        return NextRestart::Restart(first.host.clone());
    }
    match well(report, allow_gap) {
        Err(why) => NextRestart::Wait(why),
        Ok(()) if !calm => NextRestart::Wait(
            "the cluster is healthy; waiting until it has stayed healthy for --pause".into(),
        ),
        Ok(()) => NextRestart::Restart(first.host.clone()),
    }
}

/// Returns the hosts that run an agent, sorted in restart order. The order depends on the cluster's
/// current state.
pub fn order_of(report: &Report) -> Vec<String> {
    let hosts = report.cluster.iter().flat_map(|cluster| &cluster.hosts);
    let mut hosts: Vec<&HostReport> = hosts.filter(|one| one.agent.is_some()).collect();
    hosts.sort_by_key(|one| (order(one), one.host.clone()));
    hosts.into_iter().map(|one| one.host.clone()).collect()
}

/// Checks that the cluster is healthy enough to restart one agent.
///
/// # Errors
/// The reason why the cluster is not healthy enough.
pub fn well(report: &Report, allow_gap: bool) -> Result<(), String> {
    let Some(cluster) = report.cluster.as_ref().filter(|one| one.quorum && one.readable) else {
        return Err("no quorum".to_owned());
    };
    if let Some(ticket) = &cluster.pending {
        return Err(format!("{} {}", ticket.kind.describe_action(), ticket.host));
    }
    for host in &cluster.hosts {
        let Some(member) = &host.member else { continue };
        if !member.up {
            return Err(format!("{} does not answer", host.host));
        }
        if host.agent.is_none() {
            return Err(format!("the agent of {} is not back yet", host.host));
        }
        match member.health.as_ref().map(|health| health.lag) {
            Some(0..=LAG) => {}
            Some(lag) => return Err(format!("{} is {lag} log entries behind", host.host)),
            None => return Err(format!("{} has not reported its log position yet", host.host)),
        }
    }
    if slack(cluster) < 1 && !allow_gap {
        return Err("the cluster would lose its quorum if a voter restarted now".to_owned());
    }
    Ok(())
}

/// How many log entries a healthy member may lag behind. A small lag is normal: the members report
/// their positions at slightly different times, and writes continue in between.
const LAG: u64 = 100;

fn slack(cluster: &Cluster) -> usize {
    cluster.tolerance.unwrap_or_default()
}

/// Whether the agent still has to restart.
fn is_left(host: &HostReport, before: &BTreeMap<String, u64>) -> bool {
    let started = host.agent.as_ref().map(|agent| agent.started);
    before.get(&host.host).is_some_and(|then| started.is_none_or(|now| now == *then))
}

fn up(host: &HostReport) -> bool {
    host.member.as_ref().is_none_or(|member| member.up)
}

/// The order of restarts: unhealthy hosts first, then those without a vote, then voters, and the
/// leader last.
fn order(host: &HostReport) -> u8 {
    let leads = host.member.as_ref().is_some_and(|member| member.leader);
    match host.role {
        _ if !up(host) => 0,
        _ if leads => 4,
        Some(Role::Voter) => 3,
        Some(Role::Learner) => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{AgentReport, Health, MemberReport};

    fn host(name: &str, role: Role, leader: bool) -> HostReport {
        let member = MemberReport {
            id: name.into(),
            up: true,
            leader,
            since: 0,
            health: Some(Health::default()),
            client: Vec::new(),
            peer: Vec::new(),
        };
        let agent = AgentReport { version: "0".into(), started: 7, pid: 1, etcd: None };
        HostReport {
            host: name.into(),
            role: Some(role),
            agent: Some(agent),
            member: (role != Role::Volunteer).then_some(member),
            why: Vec::new(),
        }
    }

    fn report() -> Report {
        let hosts = vec![
            host("h1", Role::Voter, true),
            host("h2", Role::Voter, false),
            host("h3", Role::Voter, false),
            host("h4", Role::Volunteer, false),
        ];
        let cluster = Cluster {
            voters: 3,
            up: 3,
            quorum: true,
            readable: true,
            tolerance: Some(1),
            hosts,
            ..Cluster::default()
        };
        Report {
            v: 1,
            at: 0,
            host: "h1".into(),
            role: Role::Voter,
            reason: None,
            instance: String::new(),
            etcd: None,
            cluster: Some(cluster),
        }
    }

    fn change(report: &mut Report, name: &str, act: impl Fn(&mut HostReport)) {
        let hosts = &mut report.cluster.as_mut().unwrap().hosts;
        act(hosts.iter_mut().find(|one| one.host == name).unwrap());
    }

    #[test]
    fn each_agent_restarts_once_and_the_leader_last() {
        let mut report = report();
        let before = before(&report);
        assert_eq!(order_of(&report), ["h4", "h2", "h3", "h1"]);
        let mut order = Vec::new();
        while let NextRestart::Restart(name) = next(&report, &before, true, false) {
            change(&mut report, &name, |one| one.agent.as_mut().unwrap().started = 8);
            order.push(name);
        }
        assert_eq!(order, ["h4", "h2", "h3", "h1"]);
        assert_eq!(next(&report, &before, true, false), NextRestart::Done);
    }

    #[test]
    fn unhealthy_host_restarts_first_and_delays_the_others() {
        let mut report = report();
        let before = before(&report);
        change(&mut report, "h3", |one| one.member.as_mut().unwrap().up = false);
        assert_eq!(next(&report, &before, false, false), NextRestart::Restart("h3".into()));
        change(&mut report, "h3", |one| one.agent.as_mut().unwrap().started = 8);
        assert_eq!(
            next(&report, &before, true, false),
            NextRestart::Wait("h3 does not answer".into())
        );
        change(&mut report, "h3", |one| one.agent = None);
        let waits = next(&report, &before, true, false);
        assert_eq!(waits, NextRestart::Wait("h3 does not answer".into()));
    }

    #[test]
    fn rolling_restart_waits_for_a_healthy_cluster() {
        let calm = |report: &Report| next(report, &before(report), true, false);
        let mut behind = report();
        change(&mut behind, "h2", |one| {
            one.member.as_mut().unwrap().health.as_mut().unwrap().lag = 101;
        });
        assert_eq!(calm(&behind), NextRestart::Wait("h2 is 101 log entries behind".into()));
        let mut tight = report();
        tight.cluster.as_mut().unwrap().tolerance = Some(0);
        assert_eq!(
            calm(&tight),
            NextRestart::Wait("the cluster would lose its quorum if a voter restarted now".into())
        );
        assert!(matches!(next(&tight, &before(&tight), true, true), NextRestart::Restart(_)));
        let well = report();
        let waits = next(&well, &before(&well), false, false);
        assert_eq!(
            waits,
            NextRestart::Wait(
                "the cluster is healthy; waiting until it has stayed healthy for --pause".into()
            )
        );
    }

    #[test]
    fn rolling_restart_waits_for_a_missing_host() {
        let mut report = report();
        let before = before(&report);
        report.cluster.as_mut().unwrap().hosts.retain(|one| one.host != "h4");
        assert_eq!(
            next(&report, &before, true, false),
            NextRestart::Wait("h4 is not back yet".into())
        );
    }

    #[test]
    fn rolling_restart_needs_tolerance_or_allow_gap() {
        let mut report = report();
        assert_eq!(may_begin(&report, false), Ok(()));
        let cluster = report.cluster.as_mut().unwrap();
        (cluster.voters, cluster.tolerance) = (1, Some(0));
        assert!(may_begin(&report, false).is_err_and(|why| why.contains("--allow-gap")));
        assert_eq!(may_begin(&report, true), Ok(()));
        report.cluster.as_mut().unwrap().quorum = false;
        assert!(may_begin(&report, true).is_err());
    }
}
