//! Replaces the cluster's certificate authority (CA): starts the replacement, and carries out this
//! host's part of each stage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};

use tokio::sync::Notify;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::files::Material;
use super::{AUTHORITY_CERT, Credentials, REPLACED, authority, authority_key, check, renewal};
use crate::records::keys::{self, HostRecord, PerHost};
use crate::runtime::etcd::users;
use crate::runtime::{Context, now_seconds, revocation, topology};
use crate::tls::Secret;
use crate::tls::lifetime::{AUTHORITY, Validity};
use crate::tls::succession::{self, AuthorityRecord, CONFIRMED, Stage, Step, Trust, View};
use crate::tls::token::digest;
use quorate_base::state_file::write_durably;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Op, Store, Txn};

/// Watches for a replacement of the cluster's CA, and does this host's share of the work. The
/// returned future runs until it is dropped.
pub(super) async fn follow(agent: &Arc<Context>) {
    let wake = Arc::new(Notify::new());
    let watched =
        topology::notify_on_change(Arc::clone(&agent.store), succession::key(), Arc::clone(&wake));
    let followed = async {
        loop {
            wake.notified().await;
            // A step can fail because another host has not done its part yet.
            let (before, mut backoff) = (agent.tls.rests_on(), Backoff::default());
            while let Err(why) = keep_up(agent).await {
                tracing::debug!(why, "cannot continue the CA replacement yet");
                if agent.tls.rests_on() != before {
                    agent.signals.reclaim.notify_one();
                }
                backoff.wait().await;
            }
            if agent.tls.rests_on() != before {
                agent.signals.reclaim.notify_one();
            }
        }
    };
    tokio::select! {
        () = watched => {}
        () = followed => {}
    }
}

/// Notes which CAs the etcd that is about to start will read from its file.
pub(in crate::runtime) fn note_etcd_start(agent: &Context) {
    let tls = &agent.tls;
    let needed_restart = tls.rests_on().is_some_and(|trust| trust.needs_restart);
    let text = std::fs::read_to_string(tls.folder.join(AUTHORITY_CERT)).ok();
    let loaded = text.and_then(|text| trusted(&text).ok());
    let loaded = loaded.map(|all| all.into_iter().map(|one| one.0).collect());
    *tls.loaded.lock().unwrap_or_else(PoisonError::into_inner) = loaded;
    if needed_restart {
        agent.signals.reclaim.notify_one();
    }
}

async fn record(agent: &Context) -> Result<Option<AuthorityRecord>, String> {
    let entry = agent.store.get(&succession::key()).await.map_err(|why| why.to_string())?;
    Ok(entry.and_then(|entry| keys::read(&entry.value)))
}

/// Performs this host's part in the current stage of the CA replacement. The error says what is
/// still missing.
async fn keep_up(agent: &Context) -> Result<(), String> {
    let tls = &agent.tls;
    let Some(record) = record(agent).await? else { return Ok(()) };
    let material = tls.material().ok_or("this host has no certificate yet")?;
    let new = digest_of(&record.certificate)?;
    let mut trusted = trusted(&material.authority)?;
    if !trusted.iter().any(|one| one.0 == new) {
        if !is_confirmed(&record, &material) {
            // `record` comes from the store and announces a new CA. In a valid announcement, the
            // new key is signed by a CA that this host already trusts. This announcement has no
            // such signature, so it is forged or left over from an earlier replacement. Ignore it.
            return Ok(());
        }
        // Every member fetches the new CA's key now, in case the host that created the key fails
        // later.
        if tls.is_member() {
            let key = key_of(agent, &record).await?;
            tls.set_next(key).map_err(|why| why.to_string())?;
        }
        trusted.push((new.clone(), record.certificate.clone()));
        tracing::warn!(
            requested_by = %record.by,
            "the cluster's CA is being replaced; this host now trusts both the old and the new CA"
        );
        tls.trust(&trusted)?;
    }
    if record.stage >= Stage::Issue {
        if tls.is_member() {
            use_key(agent, &record).await?;
        }
        // The new CA now issues the certificates. Put it first in the list, because new join tokens
        // refer to the first CA.
        trusted.sort_by_key(|one| one.0 != new);
        tls.note_replaced(&trusted[1..])?;
        tls.trust(&trusted)?;
        if issuer(&tls.material().ok_or("this host has no certificate")?)? != new {
            renewal::renewed(agent).await?;
            tls.save().map_err(|why| why.to_string())?;
        }
        if issuer(&tls.material().ok_or("this host has no certificate")?)? != new {
            return Err("the other hosts still issue certificates with the old CA".into());
        }
    }
    if record.stage == Stage::Done && trusted.len() > 1 {
        trusted.truncate(1);
        tls.trust(&trusted)?;
        tls.forget_next();
        tracing::warn!("the old CA of this cluster is no longer trusted");
    }
    Ok(())
}

/// Returns the key of the new CA, from this host or another member.
async fn key_of(agent: &Context, record: &AuthorityRecord) -> Result<Secret, String> {
    let wanted = key_digest(&record.certificate)?;
    let is_wanted = |key: &Secret| authority::public(key).is_ok_and(|key| digest(&key) == wanted);
    if let Some(key) = agent.tls.key().into_iter().chain(agent.tls.next()).find(is_wanted) {
        return Ok(key);
    }
    let key = authority_key::ask_for_key(agent, Some(&wanted)).await?;
    let missing = || "the other members do not have the new CA key yet".to_owned();
    Some(key).filter(is_wanted).ok_or_else(missing)
}

/// Issues certificates with the new CA from now on.
async fn use_key(agent: &Context, record: &AuthorityRecord) -> Result<(), String> {
    let (tls, key) = (&agent.tls, key_of(agent, record).await?);
    if tls.key().as_ref() == Some(&key) {
        return Ok(());
    }
    tls.set_key(key);
    tls.take(tls.material().ok_or("this host has no certificate")?);
    agent.rpc.renew();
    agent.endpoints.reconnect();
    tls.save().map_err(|why| why.to_string())
}

/// Whether the key of the new CA was signed by a CA that this host trusts.
fn is_confirmed(record: &AuthorityRecord, material: &Material) -> bool {
    let confirmed = || -> Result<bool, String> {
        let chain = check::certificates(record.confirmed.as_bytes())?;
        let roots = check::roots(&check::certificates(material.authority.as_bytes())?)?;
        let judged = check::judge(&chain, Arc::new(roots), CONFIRMED, now_seconds());
        let same =
            chain.first().and_then(check::key_digest) == Some(key_digest(&record.certificate)?);
        Ok(judged.is_ok() && same)
    };
    confirmed().unwrap_or_default()
}

/// Returns the first certificate of a PEM text.
fn first(pem: &str) -> Result<CertificateDer<'static>, String> {
    let found = check::certificates(pem.as_bytes())?;
    found.into_iter().next().ok_or_else(|| "there is no certificate".to_owned())
}

fn digest_of(pem: &str) -> Result<String, String> {
    first(pem).map(|one| digest(&one))
}

fn key_digest(pem: &str) -> Result<String, String> {
    check::key_digest(&first(pem)?)
        .ok_or_else(|| "cannot read the public key in a CA certificate".to_owned())
}

/// Splits `pem` into CA certificates. Returns the SHA-256 and the PEM text of each certificate.
fn trusted(pem: &str) -> Result<Vec<(String, String)>, String> {
    const END: &str = "-----END CERTIFICATE-----\n";
    let parts = pem.split_inclusive(END).filter(|part| part.contains("BEGIN CERTIFICATE"));
    parts.map(|part| Ok((digest_of(part)?, part.to_owned()))).collect()
}

/// Returns the SHA-256 of the CA that issued a host's certificate.
pub(super) fn issuer(material: &Material) -> Result<String, String> {
    let issued = |one: &(String, String)| {
        let alone = Material { authority: one.1.clone(), own: material.own.clone() };
        // Only the issuer matters here. The host name "localhost" is a placeholder and need not
        // match: rustls checks the issuer first, so it reports a wrong issuer even if the host name
        // is wrong too.
        !matches!(
            alone.check("localhost", now_seconds()),
            Err(check::Fault::Issuer | check::Fault::Other(_))
        )
    };
    let all = trusted(&material.authority)?;
    let found = all.into_iter().find(issued);
    found
        .map(|one| one.0)
        .ok_or_else(|| "this host's certificate was not issued by a trusted CA".to_owned())
}

impl Credentials {
    /// Returns the trusted CAs and the issuer of this host's certificate. The agent publishes both
    /// in the store.
    pub(in crate::runtime) fn rests_on(&self) -> Option<Trust> {
        let material = self.material().filter(|_| self.by_authority())?;
        let all = trusted(&material.authority).ok()?;
        let trusted: Vec<String> = all.into_iter().map(|one| one.0).collect();
        let loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let needs_restart =
            loaded.is_some_and(|loaded| loaded != BTreeSet::from_iter(trusted.clone()));
        Some(Trust { trusted, issuer: issuer(&material).ok()?, needs_restart })
    }

    /// Adds these CAs to the file that lists the replaced CAs.
    ///
    /// The list lets a restarting agent recognize an outdated join token. Suppose that the token
    /// and the host's certificate come from different CAs. If the token's CA is on the list, the
    /// token is outdated, and the agent keeps the certificate. Otherwise, the agent treats the
    /// certificate as outdated, and joins again.
    fn note_replaced(&self, authorities: &[(String, String)]) -> Result<(), String> {
        let file = self.folder.join(REPLACED);
        let noted = std::fs::read_to_string(&file).unwrap_or_default();
        let is_new = |one: &&(String, String)| !noted.lines().any(|line| line == one.0);
        let new: String =
            authorities.iter().filter(is_new).map(|one| format!("{}\n", one.0)).collect();
        match new.is_empty() {
            true => Ok(()),
            false => write_durably(&file, (noted + &new).as_bytes()).map_err(|why| why.to_string()),
        }
    }

    /// Trusts these CAs from now on.
    fn trust(&self, authorities: &[(String, String)]) -> Result<(), String> {
        let material = self.material().ok_or("this host has no certificate")?;
        let authority: String = authorities.iter().map(|one| one.1.as_str()).collect();
        if material.authority != authority {
            self.take(Material { authority, ..material });
            self.save().map_err(|why| why.to_string())?;
        }
        Ok(())
    }
}

/// Shows the state of a CA replacement, starts a replacement, or advances it to the next stage.
pub(in crate::runtime) async fn step(agent: &Context, step: Step) -> Result<View, String> {
    let tls = &agent.tls;
    if !tls.by_authority() {
        return Err(
            "this cluster has no CA of its own: it uses certificates from --cert-file, or \
             it does not use TLS"
                .into(),
        );
    }
    let found = record(agent).await?;
    let before = found.clone();
    let next = match (step, found) {
        (Step::Show, found) => return view(agent, found).await,
        // Resume an unfinished replacement if some member can supply the new CA's key. The key may
        // be lost if the host that created it has failed. If no member can supply the key, the next
        // match arm starts over with another new CA.
        (Step::Begin, Some(found))
            if found.stage < Stage::Done && key_of(agent, &found).await.is_ok() =>
        {
            found
        }
        (Step::Begin, _) => begun(agent).await?,
        (Step::Go(stage), Some(found)) => {
            let open = view(agent, Some(found.clone())).await?.waiting;
            if !open.is_empty() && found.stage < stage {
                return Err(format!(
                    "these hosts are not ready for the next step yet: {}",
                    open.join(", ")
                ));
            }
            AuthorityRecord { stage: stage.max(found.stage), ..found }
        }
        (Step::Go(_), None) => return Err("no CA replacement is in progress".into()),
    };
    if before.as_ref() != Some(&next) {
        lock_out(agent, next.stage).await?;
    }
    let put = Op::Put { key: succession::key(), value: keys::write(&next), lease: None };
    let written = agent.store.txn(Txn { when: Vec::new(), then: vec![put] }).await;
    written.map_err(|why| why.to_string())?;
    view(agent, Some(next)).await
}

/// Closes the ways to a certificate from the new CA that a thief may know, before `stage` begins.
///
/// Tokens end at every stage, because a holder of the old CA's key can create more until the last
/// one. Deployers do not take part in a replacement, so their certificates end with the old CA.
async fn lock_out(agent: &Context, stage: Stage) -> Result<(), String> {
    revocation::end_tokens(agent, |_| true).await?;
    if stage == Stage::Issue {
        for name in users::outsiders(agent).await? {
            revocation::revoke(agent, &name).await?;
        }
    }
    Ok(())
}

async fn view(agent: &Context, record: Option<AuthorityRecord>) -> Result<View, String> {
    let Some(record) = record else { return Ok(View::default()) };
    let hosts = agent.store.range(&PerHost::Host.all()).await.map_err(|why| why.to_string())?;
    let host = |entry: &quorate_base::store::Entry| {
        let record: HostRecord = keys::read(&entry.value)?;
        Some((PerHost::Host.host(&entry.key)?, record.trust))
    };
    let hosts: BTreeMap<String, Option<Trust>> = hosts.entries.iter().filter_map(host).collect();
    let waiting = succession::waiting(record.stage, &digest_of(&record.certificate)?, &hosts);
    let status = agent.status.borrow().cluster.clone().unwrap_or_default();
    let needs_restart =
        |host: &String| hosts.get(host).and_then(Option::as_ref).is_some_and(|it| it.needs_restart);
    let members = status.members.into_iter().map(|member| member.host);
    let mut restarts: Vec<String> = members.filter(needs_restart).collect();
    restarts.sort();
    Ok(View { stage: Some(record.stage), waiting, restarts })
}

/// Creates a new CA. Its key is not used until all hosts trust the new CA.
async fn begun(agent: &Context) -> Result<AuthorityRecord, String> {
    let tls = &agent.tls;
    let current =
        tls.authority().ok_or("this host does not have the CA key; run this on a voter")??;
    let (certificate, key) = authority::make(now_seconds())?;
    let public = authority::public(&key)?;
    let confirmed = current.confirm(&public, Validity::new(now_seconds(), AUTHORITY))?;
    tls.set_next(key).map_err(|why| format!("cannot store the new CA key: {why}"))?;
    let (by, at) = (agent.host.clone(), now_seconds());
    Ok(AuthorityRecord { v: keys::VERSION, stage: Stage::Trust, certificate, confirmed, by, at })
}
