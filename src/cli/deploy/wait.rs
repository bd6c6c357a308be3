//! Waits until the hosts have applied a deploy.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use crate::fleet::ask::plain;
use crate::fleet::known::{Known, read_deploys, update_host};
use crate::stderr::tell;
use quorate_base::ident::HostName;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::{Change, Store};
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploy::progress::{self, HostState, KnownHost};
use quorate_exchange::deploy::{self, Deploys, rollout};
use quorate_exchange::exchange::records::keys;
use quorate_exchange::exchange::roster::{outline_of, outline_prefixes};

/// The interval between progress lines, which list the hosts that have not finished.
pub(super) const PROGRESS: Duration = Duration::from_secs(1);
/// After this time, the progress lines give a reason.
const LONG: Duration = Duration::from_secs(15);
/// After this time, they also go to a log. A usual deploy then prints the same on a slow machine.
pub(super) const VERY_LONG: Duration = Duration::from_mins(3);
/// How long to wait for the first report of an agent. An agent with `--noop` never reports.
const SILENCE: Duration = Duration::from_secs(5);
/// How long the store may take for the last request, after the time limit has passed.
pub(super) const LAST_LOOK: Duration = Duration::from_secs(2);

pub(super) type Hosts = BTreeMap<HostName, KnownHost>;

/// Waits until these hosts are ready, or until `limit` has passed. Returns their last states.
///
/// The caller has just stored a deploy or a rollback. `before` is the state of the cluster before
/// that change. `deploys` already includes the change.
///
/// The store may stop answering during the wait. The function returns no error in that case,
/// because the change is already stored. An error would make the user think that the change was not
/// stored.
pub(super) async fn wait(
    store: &Arc<dyn Store>,
    (before, mut deploys): (&Known, Deploys),
    awaited: &BTreeSet<HostName>,
    expected: &mut rollout::Expectation,
    limit: Duration,
) -> BTreeMap<HostName, HostState> {
    let (start, mut shown) = (Instant::now(), String::new());
    let prefixes = [keys::convergence_prefix(), PerHost::Host.all(), deploy::prefix()];
    let [mut reports, mut claims, mut records] = prefixes.map(|one| follow(store.clone(), &one));
    let (mut hosts, mut tick) = (before.hosts.clone(), PROGRESS);
    let mut named_as_paused = BTreeSet::new();
    let mut time_limit = rollout::TimeLimit::new(limit);
    loop {
        hosts.retain(|host, _| awaited.contains(host));
        expected.excuse_blocked(&hosts, &deploys);
        let awaits_silent = start.elapsed() < SILENCE;
        let mut states = progress::states_since(&before.hosts, &hosts, &deploys, None);
        // All hosts seem done. But only the store knows what a host without a digest has published.
        if rollout::awaited(&states, expected, awaits_silent).is_empty()
            && hosts.values().any(KnownHost::lacks_digest)
            && let Ok(Ok(outline)) = timeout(LAST_LOOK, store.ranges(&outline_prefixes())).await
        {
            let digest = outline_of(outline).digest();
            states = progress::states_since(&before.hosts, &hosts, &deploys, Some(&digest));
        }
        let pending = rollout::awaited(&states, expected, awaits_silent);
        let judged = || states.iter().filter(|(host, state)| !expected.excuses(host, state));
        let rule_wait = (judged().filter(|(_, state)| matches!(state, HostState::Busy(_))))
            .filter_map(|(it, _)| hosts[it].rule_wait().or(expected.rule_waits.get(it).copied()))
            .max()
            .filter(|_| !judged().any(|(_, state)| state.has_failed()));
        let Some(left) = time_limit.left(start.elapsed(), rule_wait) else {
            if limit >= LONG && states.values().any(|state| matches!(state, HostState::Busy(_))) {
                let seconds = limit.as_secs();
                tell(format_args!(
                    "waited    {seconds} s, and the hosts go on; see `quorate deploy status`, or \
                     pass a longer --wait\n"
                ));
            }
            // Find out which hosts lag behind with the exports, so that the others are not blamed.
            let is_vague = states.values().any(|state| *state == HostState::Busy(None));
            if is_vague
                && !limit.is_zero()
                && let Ok(Ok(now)) = timeout(LAST_LOOK, Known::read(&**store)).await
            {
                return progress::states_since(&before.hosts, &hosts, &deploys, Some(&now.digest));
            }
            return states;
        };
        if pending.is_empty() {
            // `Kept` means that a host's current deploy is missing from `deploys`. But that deploy
            // may be so new that the etcd watch has not reported it yet. So read the deploys again.
            if states.values().any(|state| matches!(state, HostState::Kept(_)))
                && let Ok(Ok(newer)) = timeout(left, read_deploys(&**store)).await
                && newer != deploys
            {
                deploys = newer;
                continue;
            }
            return states;
        }
        tokio::select! {
            Some(event) = reports.recv() => update_hosts(&mut hosts, event, |it| it.record = None),
            Some(event) = claims.recv() => update_hosts(&mut hosts, event, |it| it.online = false),
            Some(event) = records.recv() => match event {
                FollowEvent::Reset(all) => deploys = Deploys::new(&all.entries),
                FollowEvent::Changes(new) => new.changes.iter().for_each(|one| deploys.change(one)),
                FollowEvent::Lost(_) => {}
            },
            () = sleep_until(start + tick) => {
                tick += PROGRESS;
                for (host, known) in hosts.iter().filter(|(it, _)| pending.contains(&it.as_str())) {
                    if let Some(pause) = known.status().and_then(|status| status.paused.as_ref())
                        && named_as_paused.insert(host.clone())
                    {
                        tell(format_args!("waiting   for {host}, which is {pause}\n"));
                    }
                }
                let is_long = start.elapsed() >= LONG;
                let line = match states.values().find_map(reason).filter(|_| is_long) {
                    Some(why) => format!("waiting   for {}: {}\n", pending.join(", "), plain(why)),
                    None => format!("waiting   for {}\n", pending.join(", ")),
                };
                let is_shown = start.elapsed() >= VERY_LONG || std::io::stderr().is_terminal();
                if line != shown && is_shown {
                    tell(&line);
                    shown = line;
                }
            }
        }
    }
}

fn reason(state: &HostState) -> Option<&str> {
    match state {
        HostState::Busy(why) => why.as_deref(),
        _ => None,
    }
}

/// Updates `hosts` from one etcd watch event. A `Reset` event is a full snapshot, so the function
/// first calls `clear` on each host to drop the old data.
pub(super) fn update_hosts(hosts: &mut Hosts, event: FollowEvent, clear: fn(&mut KnownHost)) {
    let changes = match event {
        FollowEvent::Reset(all) => {
            hosts.values_mut().for_each(clear);
            all.entries.into_iter().map(Change::Put).collect()
        }
        FollowEvent::Changes(batch) => batch.changes,
        FollowEvent::Lost(_) => return,
    };
    for change in changes {
        match change {
            Change::Put(entry) => update_host(hosts, &entry.key, Some(&entry.value)),
            Change::Delete { key } => update_host(hosts, &key, None),
        }
    }
}
