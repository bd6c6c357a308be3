//! Revokes certificates, immediately and permanently, and invalidates join tokens.

use std::collections::{BTreeMap, BTreeSet};

use super::{Context, now_seconds};
use crate::leader::writes::SWEEP;
use crate::protections::Protections;
use crate::records::keys::{
    self, HistoryRecord, HostRecord, IssuedRecord, MemberRecord, PerHost, RevokedRecord,
};
use crate::tls::token::TokenRecord;
use quorate_base::store::{Entry, Op, Store, StoreError, Txn};

/// The result of a revocation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revoked {
    /// The cluster has its own CA.
    pub by_authority: bool,
    /// How many certificates were revoked.
    pub certificates: usize,
    /// Whether the host ever held the CA's key. True for current and former members.
    pub had_key: bool,
}

/// Reads which keys were issued, and which were revoked.
pub(in crate::runtime) async fn logins(agent: &Context) -> Result<Protections, String> {
    let prefixes = [PerHost::Issued.all(), keys::revocations()];
    let found = agent.store.read_many(&prefixes).await.map_err(|why| why.to_string())?.0;
    Ok(found.into_iter().flatten().collect())
}

/// Revokes all certificates of a host or a deployer, and the logins that it has created.
pub(in crate::runtime) async fn revoke(agent: &Context, host: &str) -> Result<Revoked, String> {
    if !agent.tls.by_authority() {
        return Ok(Revoked::default());
    }
    let (own, had_key) = keys_of(agent, host).await.map_err(|why| why.to_string())?;

    // A login can create another one until its own revocation is stored.
    let mut open = own.iter().map(|key| (key.clone(), host.to_owned())).collect::<BTreeMap<_, _>>();
    let mut done = BTreeSet::new();
    while !open.is_empty() {
        let put = |(key, name): (&String, &String)| {
            let record = RevokedRecord { v: keys::VERSION, host: name.clone(), at: now_seconds() };
            Op::Put { key: keys::revoked(key), value: keys::write(&record), lease: None }
        };
        write(agent, &open.iter().map(put).collect::<Vec<_>>()).await?;
        done.extend(open.into_keys());
        open = logins(agent).await?.created_by(&done);
        open.retain(|key, _| !done.contains(key));
    }
    Ok(Revoked { by_authority: true, certificates: own.len(), had_key })
}

/// Ends the tokens that `ends` selects. Returns how many of them were still usable.
pub(in crate::runtime) async fn end_tokens(
    agent: &Context,
    ends: impl Fn(&TokenRecord) -> bool,
) -> Result<usize, String> {
    let found = agent.store.range(&keys::tokens()).await.map_err(|why| why.to_string())?;
    let token = |entry: Entry| Some((keys::read::<TokenRecord>(&entry.value)?, entry.key));
    let ended: Vec<_> =
        found.entries.into_iter().filter_map(token).filter(|(token, _)| ends(token)).collect();
    let usable = ended.iter().filter(|(token, _)| token.is_usable(now_seconds())).count();
    write(agent, &ended.into_iter().map(|(_, key)| Op::Delete { key }).collect::<Vec<_>>()).await?;
    Ok(usable)
}

/// Commits the writes, in as many transactions as etcd's limit requires.
async fn write(agent: &Context, writes: &[Op]) -> Result<(), String> {
    for some in writes.chunks(SWEEP) {
        let done = agent.store.txn(Txn { when: Vec::new(), then: some.to_vec() }).await;
        done.map_err(|why| why.to_string())?;
    }
    Ok(())
}

/// Returns the digests of the public keys in a host's certificates. Also returns whether the host
/// was ever a member.
///
/// The result omits any key that the store also lists for another host. A malicious host could
/// claim a victim's key as its own. Expelling the malicious host must not revoke the victim's key.
async fn keys_of(agent: &Context, host: &str) -> Result<(BTreeSet<String>, bool), StoreError> {
    let prefixes =
        [PerHost::Issued.all(), PerHost::Host.of(host), keys::members(), keys::histories()];
    let (lists, _) = agent.store.read_many(&prefixes).await?;
    let list = |n: usize| lists.get(n).map(Vec::as_slice).unwrap_or_default();
    let issued = |entry: &Entry| {
        let keys = keys::read::<IssuedRecord>(&entry.value)?.keys;
        Some((PerHost::Issued.host(&entry.key)?, keys))
    };
    let member = |entry: &Entry| {
        let record = keys::read::<MemberRecord>(&entry.value)?;
        Some((record.host, BTreeSet::from([record.key])))
    };
    let known = list(0).iter().filter_map(issued).chain(list(2).iter().filter_map(member));
    let (own, others): (Vec<_>, Vec<_>) = known.partition(|(of, _)| of == host);
    let others: BTreeSet<String> = others.into_iter().flat_map(|(_, keys)| keys).collect();
    let claim = list(1).iter().find(|entry| entry.key == prefixes[1]);
    let claim = claim.and_then(|entry| keys::read::<HostRecord>(&entry.value));
    let named = own.into_iter().flat_map(|(_, keys)| keys).chain(claim.map(|claim| claim.key));
    let keys = named.filter(|key| !key.is_empty() && !others.contains(key)).collect();
    let changes = list(3).iter().filter_map(|one| keys::read::<HistoryRecord>(&one.value));
    let was_member = changes.into_iter().any(|one| one.change.host == host)
        || list(2).iter().filter_map(member).any(|(of, _)| of == host);
    Ok((keys, was_member))
}
