//! Checks a request before a voter issues a certificate or sends the CA's key. This module verifies
//! the sender's identity. It also rejects decommissioned hosts, revoked keys, and names that belong
//! to other hosts.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::CertificateDer;

use super::check;
use crate::etcd::flags::host_of;
use crate::records::keys::{self, HostRecord, IssuedRecord, MemberRecord, PerHost};
use crate::runtime::{Context, now_seconds};
use crate::tls::names;
use crate::tls::token::{JoinRefusal, TokenRecord, digest};
use quorate_base::store::host_settings::HostSettings;
use quorate_base::store::{Compare, Entry, Op, Store, StoreError, Txn};

/// How many times to repeat a write if other requests change the record at the same moment.
const TRIES: usize = 8;

/// Why a request was rejected.
pub(super) enum Denied {
    Refused(JoinRefusal),
    /// This host cannot handle the request now. A later attempt may succeed.
    Unable(String),
}

impl From<JoinRefusal> for Denied {
    fn from(refusal: JoinRefusal) -> Self {
        Denied::Refused(refusal)
    }
}

impl From<StoreError> for Denied {
    fn from(error: StoreError) -> Self {
        Denied::Unable(error.to_string())
    }
}

/// Identifies the sender of a request by its source address and by the certificates that it
/// presented in the TLS handshake.
#[derive(Clone)]
pub(super) struct Asker {
    pub(super) shown: Arc<Vec<CertificateDer<'static>>>,
    pub(super) from: IpAddr,
}

impl Asker {
    /// Checks that the certificate belongs to `host`. The TLS handshake has already verified the
    /// issuer.
    pub(super) fn is(&self, agent: &Context, host: &str) -> Result<(), Denied> {
        if names::is_outsider(host) {
            // A deployer needs its own check: it has a client certificate, and `self.holds` below
            // accepts only server certificates. The deployer's certificate must contain the
            // deployer's name and no other name.
            //
            // With older quorate versions, a host could add a deployer's name to its own
            // certificate. Such a certificate contains several names. Accepting it would let the
            // host pose as the deployer.
            let exact = self.shown.first().is_some_and(|one| check::names_only(one, host));
            return if exact { Ok(()) } else { Err(JoinRefusal::Stranger.into()) };
        }
        let exact = self.shown.first().is_some_and(|one| check::names_exactly(one, host));
        match exact && self.holds(agent, &names::identity(host))? {
            true => Ok(()),
            false => Err(JoinRefusal::Stranger.into()),
        }
    }

    /// Whether the sender presented a certificate that is valid for `name`.
    pub(super) fn holds(&self, agent: &Context, name: &str) -> Result<bool, Denied> {
        let material = agent.tls.material().ok_or(JoinRefusal::Stranger)?;
        let roots = check::certificates(material.authority.as_bytes());
        let roots = roots.and_then(|found| check::roots(&found)).map_err(Denied::Unable)?;
        Ok(check::judge(&self.shown, Arc::new(roots), name, now_seconds()).is_ok())
    }

    /// Returns the SHA-256 of the certificate's public key.
    pub(super) fn key(&self) -> Option<String> {
        check::key_digest(self.shown.first()?)
    }

    /// Whether `name` resolves to the sender's source address. If the sender is on this machine,
    /// `name` may resolve to any local address. Agents on the same machine share all local
    /// addresses.
    async fn is_at(&self, name: &str) -> bool {
        let found: Vec<IpAddr> = match name.parse() {
            Ok(address) => vec![address],
            Err(_) => match tokio::net::lookup_host((name, 0)).await {
                Ok(found) => found.map(|one| one.ip()).collect(),
                Err(_) => Vec::new(),
            },
        };
        let from = self.from.to_canonical();
        found.iter().any(|one| one.to_canonical() == from)
            || (is_local(from) && found.into_iter().any(is_local))
    }
}

/// Whether `address` is one of this machine's own IP addresses.
fn is_local(address: IpAddr) -> bool {
    address.is_loopback() || UdpSocket::bind((address, 0)).is_ok()
}

/// Rejects the host if it was decommissioned, or if a certificate for one of the given keys was
/// revoked.
pub(super) async fn in_service(agent: &Context, host: &str, keys: &[&str]) -> Result<(), Denied> {
    let site = PerHost::Site.of(host);
    let said: Option<HostSettings> =
        agent.store.get(&site).await?.and_then(|it| keys::read(&it.value));
    if said.is_some_and(|said| said.decommissioned) {
        return Err(JoinRefusal::Decommissioned { host: host.into() }.into());
    }
    not_revoked(agent, host, keys).await
}

/// Rejects the host if a certificate for one of the given keys was revoked.
pub(super) async fn not_revoked(agent: &Context, host: &str, keys: &[&str]) -> Result<(), Denied> {
    for key in keys.iter().filter(|key| !key.is_empty()) {
        if agent.store.get(&keys::revoked(key)).await?.is_some() {
            return Err(JoinRefusal::Revoked { host: host.into() }.into());
        }
    }
    Ok(())
}

/// Returns the record of a token, without checking the token's secret.
pub(super) async fn record_of(agent: &Context, token: &str) -> Result<Option<TokenRecord>, Denied> {
    let id = token.split_once('.').map_or(token, |(id, _)| id);
    Ok(agent.store.get(&keys::token(id)).await?.and_then(|entry| keys::read(&entry.value)))
}

/// Returns the write that adds labels to the settings of a host, and its condition.
pub(super) async fn labelling(
    agent: &Context,
    host: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(Compare, Op), Denied> {
    let key = PerHost::Site.of(host);
    let entry = agent.store.get(&key).await?;
    let mut settings = match &entry {
        Some(entry) => HostSettings::decode(&entry.value).ok_or(JoinRefusal::UnknownSettings)?,
        None => HostSettings::default(),
    };
    settings.label(labels, &[]).map_err(JoinRefusal::Labels)?;

    let when = match entry {
        Some(entry) => Compare::Revision(key.clone(), entry.revision),
        None => Compare::Missing(key.clone()),
    };
    Ok((when, Op::Put { key, value: settings.encode(), lease: None }))
}

/// Rejects a certificate request that contains a DNS name or address of another running host. Such
/// a name is allowed in three cases:
///
/// - The name resolves to the sender's address.
/// - The sender's current certificate already contains the name.
/// - An operator has allowed several hosts to use the name (the parameter `shared`).
pub(super) async fn own_names(
    agent: &Context,
    host: &str,
    (wanted, shared): (&[String], &[String]),
    asker: &Asker,
) -> Result<(), Denied> {
    let live = agent.store.range(&PerHost::Host.all()).await?;
    let other = |entry: &Entry| {
        let name = PerHost::Host.host(&entry.key).filter(|name| name != host)?;
        let record: HostRecord = keys::read(&entry.value)?;
        Some((name, [record.client, record.peer].concat()))
    };
    let others: Vec<(String, Vec<String>)> = live.entries.iter().filter_map(other).collect();
    for name in wanted {
        if shared.iter().any(|one| names::is_same(one, name)) {
            continue;
        }
        let Some(owner) = names::owner(name, &others) else { continue };
        if !asker.is_at(name).await && !asker.holds(agent, name).unwrap_or(false) {
            let (name, owner, host) = (name.clone(), owner.to_owned(), host.to_owned());
            return Err(JoinRefusal::OfOther { name, owner, host }.into());
        }
    }
    Ok(())
}

/// Checks that the sender is a member: its public key must be the key that was recorded when `host`
/// became a member. The host name alone proves nothing, since another host may reuse the name of a
/// dead member.
pub(super) async fn is_member(agent: &Context, host: &str, key: &str) -> Result<(), Denied> {
    let unable = |why: &str| Denied::Unable(why.to_owned());
    let members = agent.rpc.members(&agent.own_url).await;
    let (_, members) = members.ok_or_else(|| unable("cannot list the members now"))?;
    let noted = agent.store.range(&keys::members()).await?;
    let note = |id: u64| -> Option<MemberRecord> {
        let entry = noted.get(&keys::member(id))?;
        keys::read(&entry.value)
    };
    let ours = |note: MemberRecord| note.host == host && note.key == key;
    if members.iter().any(|member| note(member.id).is_some_and(ours)) {
        return Ok(());
    }
    if !members.iter().any(|one| host_of(&one.name) == host && note(one.id).is_none()) {
        return Err(JoinRefusal::NoMember { host: host.into() }.into());
    }
    Err(unable("the cluster has not recorded the public key of the requesting member yet"))
}

/// Adds `key`, the hash of a public key, to the [`IssuedRecord`] of `host` in the store. Call this
/// before issuing the certificate, because a certificate can be revoked only if its key is on
/// record. `creator` is the key of the deployer that has created this login.
pub(super) async fn enter(
    agent: &Context,
    host: &str,
    key: &str,
    creator: Option<&str>,
) -> Result<(), Denied> {
    let place = PerHost::Issued.of(host);
    for _ in 0..TRIES {
        let issued = agent.store.range(&PerHost::Issued.all()).await?.entries;
        let has = |entry: &Entry| {
            keys::read::<IssuedRecord>(&entry.value).is_some_and(|one| one.keys.contains(key))
        };
        // Reject a key that is recorded for another host. Two hosts never generate the same key, so
        // one of the two hosts must have copied the key.
        if issued.iter().any(|entry| entry.key != place && has(entry)) {
            return Err(JoinRefusal::KeyOfOther.into());
        }
        let entry = issued.into_iter().find(|entry| entry.key == place);
        let known: Option<IssuedRecord> = entry.as_ref().and_then(|one| keys::read(&one.value));
        let mut record = IssuedRecord { v: keys::VERSION, ..known.unwrap_or_default() };
        if !record.keys.insert(key.to_owned()) {
            return Ok(());
        }
        if let Some(creator) = creator {
            record.creators.insert(key.to_owned(), creator.to_owned());
        }
        let when = match entry {
            Some(entry) => Compare::Revision(place.clone(), entry.revision),
            None => Compare::Missing(place.clone()),
        };
        let value = keys::write(&record);
        let put = Op::Put { key: place.clone(), value, lease: None };
        if agent.store.txn(Txn { when: vec![when], then: vec![put] }).await?.applied {
            return Ok(());
        }
    }
    Err(Denied::Unable("too many concurrent certificate requests for the same host name".into()))
}

/// The SHA-256 of a public key.
pub(super) fn digest_of(public: &[u8]) -> String {
    digest(public)
}
