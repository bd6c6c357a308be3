//! A model of what elects the primary of `app`, as Redis Sentinel does.

use quorate_base::ident::HostName;

use super::{Cluster, Shop};

/// After how many seconds a primary that does not work is replaced.
const FAILOVER_DELAY: u64 = 4;

pub(super) struct Role {
    pub(super) primary: HostName,
    pub(super) elected_at: u64,
    worked_at: u64,
    /// Whether every switchover fails.
    pub(super) is_stuck: bool,
}

impl Cluster {
    pub(super) fn is_primary(&self, host: &HostName) -> bool {
        self.role.as_ref().is_some_and(|role| role.primary == *host)
    }
}

impl Shop {
    /// Carries out the switchovers that the agents have begun, and replaces a dead primary.
    pub(super) fn keep_a_primary(&mut self) {
        for at in 0..self.hosts.len() {
            let name = self.hosts[at].machine.name.clone();
            let Some(service) = self.hosts[at].agent.as_mut().and_then(|own| own.switchover.take())
            else {
                continue;
            };
            let is_refused = self.cluster.role.as_ref().is_some_and(|role| role.is_stuck)
                || (self.cluster.is_at_risk && self.dice.one_in(4));
            if self.cluster.is_primary(&name) && !is_refused {
                self.elect();
            }
            let result =
                if self.cluster.is_primary(&name) { Err("refused".to_owned()) } else { Ok(()) };
            self.cluster.note(format_args!("{name}: switchover {result:?}"));
            if let Some(agent) = &mut self.hosts[at].agent {
                agent.services.end_switchover(self.cluster.time(), &service, result);
                agent.wake();
            }
        }

        let cluster = &mut self.cluster;
        let mut machines = self.hosts.iter().map(|host| &host.machine);
        let works = machines.any(|own| cluster.is_primary(&own.name) && own.works("app", cluster));
        match &mut cluster.role {
            Some(role) if works => role.worked_at = cluster.now,
            Some(role) if cluster.now < role.worked_at + FAILOVER_DELAY => {}
            _ => self.elect(),
        }
    }

    /// Gives the role to the first other host that works, if there is one.
    fn elect(&mut self) {
        let cluster = &mut self.cluster;
        let mut machines = self.hosts.iter().map(|host| &host.machine);
        let Some(next) =
            machines.find(|own| !cluster.is_primary(&own.name) && own.works("app", cluster))
        else {
            return;
        };
        cluster.note(format_args!("-- {} is the primary", next.name));
        let now = cluster.now;
        cluster.role = Some(Role {
            primary: next.name.clone(),
            elected_at: now,
            worked_at: now,
            is_stuck: false,
        });
    }
}
