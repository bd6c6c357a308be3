//! Decides which hosts may go down next, without costing the cluster its quorum.

use std::time::Duration;

use quorate_base::ident::HostName;
use quorate_cluster::report::Report;
use quorate_cluster::requests::roll;

/// The rules of one roll over the hosts.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    /// How long the cluster must have been healthy before each batch.
    pub pause: Duration,
    /// Whether a cluster of one or two voters may stop for a while.
    pub allow_gap: bool,
    /// Whether the members come before the other hosts, as in an upgrade.
    pub members_first: bool,
    /// The caller's own host. It comes last and alone, because the caller may end with it.
    pub own: Option<HostName>,
}

/// What the caller sees.
pub(crate) struct View<'a> {
    /// The hosts on which an earlier job may still be at work. Read them before the report.
    pub(crate) busy: &'a [HostName],
    pub(crate) report: &'a Report,
    /// The hosts that still need the job.
    pub(crate) left: &'a [HostName],
    /// For how long the gate has been [`Next::Calming`].
    pub(crate) calm: Duration,
}

/// The decision of the gate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Start(Vec<HostName>),
    /// All is well, but not for long enough.
    Calming,
    /// Why no host may start.
    Closed(String),
}

impl Gate {
    /// Chooses at most `serial` hosts.
    pub(crate) fn next(&self, view: &View<'_>, serial: usize) -> Next {
        if let Some(host) = view.busy.first() {
            return Next::Closed(format!("{host} is busy with a job"));
        }
        if let Err(why) = roll::well(view.report, self.allow_gap) {
            return Next::Closed(why);
        }
        let online = roll::order_of(view.report);
        if let Some(host) = view.left.iter().find(|host| !online.contains(&host.to_string())) {
            return Next::Closed(format!("{host} is offline"));
        }
        if view.calm < self.pause {
            return Next::Calming;
        }
        Next::Start(
            self.batches(view.report, view.left, serial).into_iter().next().unwrap_or_default(),
        )
    }

    /// All batches, if the roles stay as they are. A member is alone, and the leader comes last.
    pub(crate) fn batches(
        &self,
        report: &Report,
        left: &[HostName],
        serial: usize,
    ) -> Vec<Vec<HostName>> {
        let hosts = report.cluster.iter().flat_map(|cluster| &cluster.hosts);
        let members: Vec<&str> =
            hosts.filter(|host| host.member.is_some()).map(|host| &*host.host).collect();
        let is_member = |host: &HostName| members.contains(&host.as_str());
        let is_own = |host: &HostName| self.own.as_ref() == Some(host);
        let order = roll::order_of(report);
        let mut left = left.to_vec();
        left.sort_by_cached_key(|host| {
            let place = order.iter().position(|name| name == host.as_str());
            (self.members_first && !is_member(host), is_own(host), place)
        });
        let may_share = |host: &HostName| !is_member(host) && !is_own(host);
        let runs = left.chunk_by(|host, next| may_share(host) && may_share(next));
        runs.flat_map(|run| run.chunks(serial.max(1))).map(<[_]>::to_vec).collect()
    }
}
