//! Renews the certificate of this host, and reads certificate files again when they change.
//! Existing connections stay open. New connections use the new certificate. That includes etcd's
//! connections, because etcd reads its certificate files at each handshake.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use super::files::{self, Material};
use super::join_client::{self, Failed};
use super::{Credentials, authority, config};
use crate::address::{CLIENT_PORT, Url};
use crate::records::keys::{self, HostRecord, PerHost};
use crate::runtime::{Context, now_seconds, topology};
use crate::time::date_to_minute;
use crate::tls::join::{self, Grant, Request};
use crate::tls::lifetime::{self, Validity};
use crate::tls::{Plan, TlsError};
use crate::topology::status::Role;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Entry, Store};

/// The pause between two attempts to get a member certificate.
const PAUSE: Duration = Duration::from_millis(250);
/// The maximum number of attempts to get a member certificate. If all fail, etcd starts anyway.
const TRIES: usize = 8;
/// A failed renewal is logged again only after this many further failures.
const TELL_AGAIN: u32 = 2400;

/// Loads certificate files again after somebody has replaced them.
pub(super) async fn reload(tls: &Credentials) {
    loop {
        let validity = tls.material().and_then(|material| material.validity());
        let wait = validity.map_or(3600, |one| one.look_again(now_seconds()));
        tokio::time::sleep(Duration::from_secs(wait.max(1))).await;
        match read_files(&tls.plan, &[]) {
            Ok(Some(new)) if Some(&new) != tls.material().as_ref() => {
                tracing::info!("loaded this host's new certificate");
                tls.take(new);
            }
            Ok(_) => {}
            Err(why) => tracing::warn!("{why}"),
        }
    }
}

/// Reads the user-provided certificate files. Returns `None` if the user provided none.
pub(super) fn read_files(plan: &Plan, names: &[String]) -> Result<Option<Material>, TlsError> {
    let now = now_seconds();
    match plan {
        Plan::Plain | Plan::Authority => Ok(None),
        Plan::ClientFiles(trust) => files::load_client(files::CLIENT, trust, &[], now).map(Some),
        Plan::Files { client, peer } => {
            if peer != client {
                files::load(files::PEER, peer, names, now)?;
            }
            files::load(files::CLIENT, client, names, now).map(Some)
        }
    }
}

/// Renews this host's certificate when a third of its lifetime is left. Also renews the certificate
/// if it lacks one of the host's current names or addresses.
pub(super) async fn renew(agent: &Context) {
    let tls = &agent.tls;
    let mut held = tls.material.subscribe();
    let mut failures = 0;
    let mut backoff = Backoff::brief();
    loop {
        let Ok(material) = held.wait_for(Option::is_some).await.map(|one| one.clone()) else {
            return;
        };
        let Some(material) = material else { continue };
        let (now, validity) = (now_seconds(), material.validity());
        if !tls.is_due(&material, now) {
            pause(validity.map_or(1, |one| one.look_again(now))).await;
            continue;
        }
        match renewed(agent).await.and_then(|()| tls.save().map_err(|why| why.to_string())) {
            Ok(()) => {
                failures = 0;
                let until = tls.material().and_then(|one| one.validity()).map_or(0, |v| v.until);
                tracing::info!(valid_until = %date_to_minute(until), "certificate renewed");
                // By a clock that is far ahead, the new certificate is due as well.
                if tls.material().is_some_and(|new| tls.is_due(&new, now_seconds())) {
                    tracing::warn!(
                        "the new certificate is already due for renewal; check this host's clock"
                    );
                    let lifetime = tls.material().and_then(|new| new.validity());
                    pause(lifetime.map_or(1, |one| one.least_pause())).await;
                }
            }
            Err(why) => {
                if failures % TELL_AGAIN == 0 {
                    tracing::warn!("cannot renew the certificate of this host, retrying: {why}");
                }
                failures += 1;
                backoff.wait().await;
            }
        }
    }
}

/// Waits for this many seconds, or until the clock jumps.
async fn pause(seconds: u64) {
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(seconds)) => {}
        Some(()) = clock_is_set() => {}
    }
}

/// Waits until the clock jumps. Returns `None` if the kernel cannot tell.
#[expect(
    deprecated,
    reason = "the new API is an unsafe function, since a type may lie about its descriptor; \
              `BorrowedFd` cannot outlive its own"
)]
async fn clock_is_set() -> Option<()> {
    let flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
    let timer = TimerFd::new(ClockId::CLOCK_REALTIME, flags).ok()?;
    let far = TimeSpec::from(Duration::from_secs(now_seconds() + lifetime::AUTHORITY));
    let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME | TimerSetTimeFlags::TFD_TIMER_CANCEL_ON_SET;
    timer.set(Expiration::OneShot(far), flags).ok()?;
    let timer = AsyncFd::with_interest(timer.as_fd(), Interest::READABLE).ok()?;
    timer.readable().await.ok().map(drop)
}

/// Gets a new certificate.
pub(super) async fn renewed(agent: &Context) -> Result<(), String> {
    let tls = &agent.tls;
    let Some(asking) = &tls.asking else { return Ok(()) };
    let public = authority::public(&asking.key)?;
    if let Some(authority) = tls.authority() {
        let (authority, validity) = (authority?, Validity::new(now_seconds(), tls.lifetime));
        let member = tls.is_member();
        let certificate =
            authority.issue_as(member, &tls.host, &asking.names, &public, validity)?;
        return tls.accept(Grant { certificate, authority: authority.certificate });
    }
    let request = Request {
        member: tls.is_member(),
        ..Request::new(None, &tls.host, &asking.names, &public)
    };
    tls.accept(anybody(agent, join::CERTIFICATE, &request).await?)
}

/// Requests a member certificate: a certificate with an extra name that marks this host as an etcd
/// member. Runs before etcd starts.
///
/// The request may reach a voter that runs an older quorate version. That voter issues the
/// certificate without the extra name. This does no harm, because members require that name only
/// after all voters have been upgraded.
pub(in crate::runtime) async fn become_member(agent: &Context) {
    let tls = &agent.tls;
    if !tls.by_authority() {
        return;
    }
    tls.member.store(true, Ordering::Relaxed);
    for _ in 0..TRIES {
        if tls.is_marked() {
            return;
        }
        match renewed(agent).await.and_then(|()| tls.save().map_err(|why| why.to_string())) {
            Ok(()) => return,
            Err(why) => {
                tracing::debug!(why, "cannot get a member certificate yet");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Makes the local etcd require a member certificate from its peers, as soon as that is safe. A
/// member certificate proves that its owner is an etcd member. The setting takes effect when etcd
/// next starts.
///
/// Hosts with an older quorate version never get a member certificate, so the setting would lock
/// them out. Only newer versions write their public key to the store. This function therefore waits
/// until every running agent has written its key, even if its host is not a member. It also waits
/// until the store has a member record for each etcd member.
pub(super) async fn learn_members(agent: &Arc<Context>) {
    let mut status = agent.status.subscribe();
    let member = |role| matches!(role, Role::Learner | Role::Voter);
    if status.wait_for(|status| member(status.role)).await.is_err() {
        return;
    }
    let wake = Arc::new(Notify::new());
    let watch =
        |keys| topology::notify_on_change(Arc::clone(&agent.store), keys, Arc::clone(&wake));
    let (members, hosts) = (watch(keys::members()), watch(PerHost::Host.all()));
    let learnt = async {
        while !agent.folder.identity().members_only {
            wake.notified().await;
            let Ok(noted) = agent.store.range(&keys::members()).await else { continue };
            let Some((_, members)) = agent.rpc.members(&agent.own_url).await else { continue };
            // A host that brings its own certificate files has no key in its record, and never
            // requests a member certificate, so etcd would lock it out. Check all hosts, because
            // any of them may become a member later.
            let Ok(hosts) = agent.store.range(&PerHost::Host.all()).await else { continue };
            let has_key = |entry: &Entry| {
                keys::read::<HostRecord>(&entry.value).is_some_and(|host| !host.key.is_empty())
            };
            let is_noted = |id| noted.entries.iter().any(|entry| entry.key == keys::member(id));
            if hosts.entries.iter().all(has_key)
                && members.iter().all(|one| is_noted(one.id))
                && let Err(why) = agent.folder.update(|identity| identity.members_only = true)
            {
                tracing::warn!(
                    "cannot restrict etcd's peer port to members, because saving this setting \
                     failed: {why}"
                );
            }
        }
    };
    tokio::select! {
        () = members => {}
        () = hosts => {}
        () = learnt => {}
    }
}

/// Sends a request to the join port of each known voter and seed in turn, until a host accepts the
/// request.
pub(super) async fn anybody<T: serde::de::DeserializeOwned>(
    agent: &Context,
    path: &str,
    request: &impl serde::Serialize,
) -> Result<T, String> {
    let tls = &agent.tls;
    let mut last = "no voter is known".to_owned();
    let mut urls = agent.endpoints.urls();
    urls.extend(agent.addresses.seeds.iter().map(|seed| seed.text.clone()));
    urls.retain(|url| *url != agent.own_url && !agent.addresses.client.contains(url));
    let port = tls.asking.as_ref().and_then(|asking| asking.port);
    for url in urls {
        let Ok(url) = Url::parse("--seeds", &url, CLIENT_PORT) else { continue };
        let Some(at) = join::beside(&url, port) else { continue };
        let material = tls.material().ok_or("this host has no certificate")?;
        let shown = (config::client(&material)?, tls.trusted.as_str());
        match join_client::post(&at, path, request, shown).await {
            Ok(answer) => return Ok(answer),
            Err(Failed::Silent(why)) => last = why,
            Err(Failed::Refused(why)) => last = why.to_string(),
        }
    }
    Err(last)
}

impl Credentials {
    fn is_due(&self, material: &Material, now: u64) -> bool {
        material.validity().is_none_or(|one| one.renewal() <= now) || !self.names_all(material, now)
    }

    /// Whether the certificate is valid for all names of this host.
    fn names_all(&self, material: &Material, now: u64) -> bool {
        let names = self.asking.iter().flat_map(|asking| &asking.names);
        names.into_iter().all(|name| material.check(name, now).is_ok())
    }
}
