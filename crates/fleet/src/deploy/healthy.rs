//! Watches whether the hosts of a deploy stay healthy, for `--healthy-for`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::CommandError;
use crate::known::Known;
use crate::rollout::Expectation;
use quorate_agent::api::host_list::update_hosts;
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::store::follow::follow;
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploys::progress::{HostState, states_since};
use quorate_exchange::exports::records::keys;

/// Returns the states of these hosts at their first failure, or `None` after `time`. Also
/// returns `None` as soon as a host has stopped the deploy, because the caller then reads that.
pub(super) async fn observe(
    store: &Arc<dyn Store>,
    observed: &BTreeSet<HostName>,
    expected: &Expectation,
    time: Duration,
) -> Result<Option<BTreeMap<HostName, HostState>>, CommandError> {
    let before = Known::read(&**store).await?;
    let mut reports = follow(store.clone(), &keys::convergence_prefix());
    let mut claims = follow(store.clone(), &PerHost::Host.all());
    let mut hosts = before.hosts.clone();
    let end = Instant::now() + time;
    loop {
        hosts.retain(|host, _| observed.contains(host));
        let states = states_since(&before.hosts, &hosts, &before.deploys, None);
        if states.iter().any(|(host, state)| state.has_failed() && !expected.excuses(host, state)) {
            return Ok(Some(states));
        }
        if hosts.values().any(|host| expected.is_stopped_by(host)) {
            return Ok(None);
        }
        tokio::select! {
            Some(event) = reports.recv() => update_hosts(&mut hosts, event, |it| it.record = None),
            Some(event) = claims.recv() => update_hosts(&mut hosts, event, |it| it.online = false),
            () = sleep_until(end) => return Ok(None),
        }
    }
}
