//! The server on a voter's join port. It issues certificates to hosts that have a join token or a
//! valid certificate. It also sends the CA's key to members.
//!
//! A slow or hostile client must not keep other hosts from joining. The server therefore limits the
//! size and duration of each request. It also limits the number of connections. At that limit, the
//! server closes an old connection to accept a new one.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::grant::{self, Asker, Denied};
use super::join_client::BODY_MAX;
use super::{authority, config, ports};
use crate::records::keys::{self, PerHost};
use crate::runtime::etcd::users;
use crate::runtime::{Context, now_seconds, status_report};
use crate::tls::join::{self, Grant, JoinRefused, KeyGrant, KeyRequest};
use crate::tls::lifetime::Validity;
use crate::tls::token::{self, JoinRefusal, Judged, TokenRecord};
use crate::tls::{Secret, names};
use quorate_base::store::{Compare, Op, Store, Txn};
use quorate_base::task;

/// The maximum number of concurrent clients. This is enough for a few racks of hosts that start
/// together.
const CONNECTIONS_MAX: usize = 64;
/// The time limit for a client's whole connection.
const PATIENCE: Duration = Duration::from_secs(5);
/// The pause after a failure to accept a client or to open the port.
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of attempts to update a token's record when several hosts use the token at
/// once.
const TRIES: usize = 8;
/// The maximum number of rejections that are logged per minute. The limit keeps clients from
/// flooding the log.
const REFUSALS: usize = 10;
const MINUTE: Duration = Duration::from_secs(60);

/// Serves the join port until this future is dropped.
pub(super) async fn serve(agent: &Arc<Context>) {
    let mut listeners = JoinSet::new();
    let refusals = Arc::new(Refusals::default());
    for url in &agent.listen.join {
        let at = url.split_once("://").and_then(|(_, at)| at.parse::<SocketAddr>().ok());
        if let Some(at) = at {
            task::spawn_in(&mut listeners, listen(Arc::clone(agent), at, Arc::clone(&refusals)));
        }
    }
    tracing::info!(urls = %agent.listen.join.join(", "), "listening for join requests");
    while listeners.join_next().await.is_some() {}
}

async fn listen(agent: Arc<Context>, at: SocketAddr, refusals: Arc<Refusals>) {
    let listener = loop {
        match TcpListener::bind(at).await {
            Ok(listener) => break listener,
            Err(why) => {
                tracing::warn!(
                    address = %at,
                    error = %why,
                    "cannot listen for join requests from new hosts"
                );
                tokio::time::sleep(PAUSE).await;
            }
        }
    };
    let mut clients = JoinSet::new();
    let mut served: Vec<(IpAddr, AbortHandle)> = Vec::new();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            // Pause and retry: the process is out of file descriptors, and no event reports when
            // one is free again.
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        while clients.try_join_next().is_some() {}
        served.retain(|(_, client)| !client.is_finished());
        if served.len() >= CONNECTIONS_MAX {
            let from: Vec<IpAddr> = served.iter().map(|(from, _)| *from).collect();
            served.remove(crowding(&from)).1.abort();
        }
        let (agent, refusals, from) = (Arc::clone(&agent), Arc::clone(&refusals), from.ip());
        let client = task::spawn_in(&mut clients, async move {
            match timeout(PATIENCE, converse(agent, stream, from, refusals)).await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => tracing::debug!("cannot answer a join request: {why}"),
                Err(_) => tracing::debug!("a client on the join port timed out"),
            }
        });
        served.push((from, client));
    }
}

/// Chooses which client to disconnect when [`CONNECTIONS_MAX`] is reached. Finds the address with
/// the most clients, and returns the index of the oldest client at that address.
///
/// The parameter `from` holds the address of each client, the oldest client first. The list must
/// not be empty.
fn crowding(from: &[IpAddr]) -> usize {
    let count = |one: &IpAddr| from.iter().filter(|other| *other == one).count();
    let most = from.iter().map(count).max().unwrap_or_default();
    from.iter().position(|one| count(one) == most).unwrap_or_default()
}

/// Limits how many rejected requests are logged per minute. Holds the start of the current minute
/// and the number of rejections in that minute.
#[derive(Default)]
struct Refusals(Mutex<Option<(Instant, usize)>>);

impl Refusals {
    /// Logs a rejection, unless there were too many in this minute.
    fn log(&self, from: IpAddr, refusal: &JoinRefusal) {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, count) =
            logged.filter(|(since, _)| since.elapsed() < MINUTE).unwrap_or((Instant::now(), 0));
        *logged = Some((since, count + 1));
        match count {
            ..REFUSALS => tracing::warn!(%from, "rejected a request on the join port: {refusal}"),
            REFUSALS => {
                tracing::warn!(
                    "too many join requests were rejected; the agent stops logging rejections for \
                     up to a minute"
                )
            }
            _ => {}
        }
    }
}

async fn converse(
    agent: Arc<Context>,
    stream: TcpStream,
    from: IpAddr,
    refusals: Arc<Refusals>,
) -> Result<(), String> {
    let material = agent.tls.material().ok_or("this host has no certificate")?;
    let acceptor = TlsAcceptor::from(Arc::new(config::server(&material)?));
    let stream = acceptor.accept(stream).await.map_err(|why| why.to_string())?;
    let (_, session) = stream.get_ref();
    let shown = session.peer_certificates().unwrap_or_default().iter();
    let shown = Arc::new(shown.map(|one| one.clone().into_owned()).collect());
    let asker = Asker { shown, from };
    let answer = service_fn(move |request: Request<Incoming>| {
        let (agent, asker, refusals) = (Arc::clone(&agent), asker.clone(), Arc::clone(&refusals));
        async move { Ok::<_, !>(answer(&agent, &asker, request, &refusals).await) }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(PATIENCE)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), answer)
        .await
        .map_err(|why| why.to_string())
}

async fn answer(
    agent: &Context,
    asker: &Asker,
    request: Request<Incoming>,
    refusals: &Refusals,
) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, BODY_MAX).collect().await.map(|body| body.to_bytes());
    let body = body.unwrap_or_default();
    let granted = match (&head.method, head.uri.path()) {
        (&Method::POST, join::CERTIFICATE) => certificate(agent, asker, &body).await.map(json),
        (&Method::POST, join::AUTHORITY) => key(agent, asker, &body).await.map(json),
        (&Method::POST, join::PORTS) => ports::try_for(agent, asker, &body).await.map(json),
        _ => Err(JoinRefusal::Form.into()),
    };
    let (status, bytes) = match granted {
        Ok(bytes) => (StatusCode::OK, bytes),
        Err(Denied::Refused(refusal)) => {
            refusals.log(asker.from, &refusal);
            let revoked = matches!(refusal, JoinRefusal::Revoked { .. });
            (StatusCode::FORBIDDEN, json(JoinRefused { why: refusal.to_string(), revoked }))
        }
        Err(Denied::Unable(why)) => {
            tracing::debug!(why, "cannot answer a join request yet");
            (StatusCode::SERVICE_UNAVAILABLE, json(JoinRefused { why, revoked: false }))
        }
    };
    let mut response = Response::new(Full::new(Bytes::from(bytes)));
    *response.status_mut() = status;
    response
}

fn json(value: impl Serialize) -> Vec<u8> {
    keys::write(&value)
}

/// Issues a certificate to a host that has a join token or a valid certificate.
async fn certificate(agent: &Context, asker: &Asker, body: &[u8]) -> Result<Grant, Denied> {
    let request: join::Request = serde_json::from_slice(body).map_err(|_| JoinRefusal::Form)?;
    let public = request.judge()?;
    let record = match &request.token {
        Some(token) => grant::record_of(agent, token).await?,
        None => None,
    };
    // A reader asks like a deployer. Its token or its certificate makes it a reader.
    let reader =
        names::of_deployer(&request.host).map(names::reader).filter(|reader| {
            match &request.token {
                Some(_) => record.as_ref().is_some_and(|record| record.reader),
                None => asker.is(agent, reader).is_ok(),
            }
        });
    let (host, wanted) = (reader.as_ref().unwrap_or(&request.host), grant::digest_of(&public));
    let shown = asker.key().unwrap_or_default();
    if request.token.is_none()
        && let Err(stranger) = asker.is(agent, host)
    {
        // A deployer's name changes with its user and machine. It still learns of a revocation.
        grant::not_revoked(agent, host, &[&shown]).await?;
        return Err(stranger);
    }
    grant::in_service(agent, host, &[&wanted, &shown]).await?;
    let TokenRecord { shared, creator, lasts, .. } = record.unwrap_or_default();
    grant::own_names(agent, host, (&request.names, &shared), asker).await?;
    let is_deployer = names::is_outsider(host);
    if is_deployer && (request.member || !request.names.is_empty()) {
        return Err(JoinRefusal::Form.into());
    }
    if request.member {
        grant::is_member(agent, host, &wanted).await?;
    }
    if reader.is_some() {
        status_report::may_admit_reader(agent).await.map_err(Denied::Unable)?;
    }
    if let Some(token) = &request.token {
        admit(agent, token, host, &wanted).await?;
    }
    grant::enter(agent, host, &wanted, creator.as_deref()).await?;
    // The key is on record now. So a later revocation of the creator finds it.
    grant::not_revoked(agent, host, creator.as_deref().as_slice()).await?;
    users::expect(agent, host).await.map_err(Denied::Unable)?;
    let broken = |why: &str| Denied::Unable(why.to_owned());
    let authority =
        agent.tls.authority().ok_or_else(|| broken("this host does not have the CA key yet"))?;
    let authority = authority.map_err(|why| broken(&why))?;
    let validity = Validity::new(now_seconds(), lasts.unwrap_or(agent.tls.lifetime));
    let issued = match is_deployer {
        true => authority.deployer(host, &public, validity),
        false => authority.issue_as(request.member, host, &request.names, &public, validity),
    };
    let certificate = issued.map_err(|why| broken(&why))?;
    tracing::info!(%host, names = %request.names.join(", "), "certificate issued");
    Ok(Grant { certificate, authority: authority.certificate })
}

/// Checks the join token. Then notes in the store that `host` has used this token.
async fn admit(agent: &Context, text: &str, host: &str, key: &str) -> Result<(), Denied> {
    let (id, secret) = text.split_once('.').ok_or(JoinRefusal::Form)?;
    let (place, secret) = (keys::token(id), Secret::from(secret));
    let claimed = PerHost::Host.of(host);
    for _ in 0..TRIES {
        let entry = agent.store.get(&place).await?;
        let record = entry.as_ref().and_then(|entry| keys::read(&entry.value));
        let next = match token::judge(record.as_ref(), &secret, (host, key), now_seconds()) {
            Judged::Again => return Ok(()),
            Judged::Refuse(refusal) => return Err(refusal.into()),
            Judged::Admit(next) => next,
        };
        let Some(entry) = entry else { return Err(JoinRefusal::Unknown.into()) };
        if agent.store.get(&claimed).await?.is_some() {
            return Err(JoinRefusal::Alive { host: host.to_owned() }.into());
        }
        let value = keys::write(&next);
        let put = Op::Put { key: place.clone(), value, lease: entry.lease };
        let mut txn =
            Txn { when: vec![Compare::Revision(place.clone(), entry.revision)], then: vec![put] };
        if !next.labels.is_empty() {
            let (when, put) = grant::labelling(agent, host, &next.labels).await?;
            txn.when.push(when);
            txn.then.push(put);
        }
        if agent.store.txn(txn).await?.applied {
            return Ok(());
        }
    }
    Err(Denied::Unable("too many hosts are using this join token at the same time".into()))
}

/// Returns the CA's key to a member. Learners get it too, since they may replace a voter.
async fn key(agent: &Context, asker: &Asker, body: &[u8]) -> Result<KeyGrant, Denied> {
    let request: KeyRequest = serde_json::from_slice(body).map_err(|_| JoinRefusal::Form)?;
    asker.is(agent, &request.host)?;
    let shown = asker.key().ok_or(JoinRefusal::Stranger)?;
    grant::in_service(agent, &request.host, &[&shown]).await?;
    grant::is_member(agent, &request.host, &shown).await?;
    let unable = |why: &str| Denied::Unable(why.to_owned());
    let belongs = |key: &Secret| match &request.of {
        Some(of) => authority::public(key).is_ok_and(|key| grant::digest_of(&key) == *of),
        None => true,
    };
    let key = agent.tls.key().into_iter().chain(agent.tls.next()).find(belongs);
    let key = key.ok_or_else(|| unable("this host does not have the CA key yet"))?;
    tracing::info!(host = %request.host, "CA key sent to a member");
    Ok(KeyGrant { key: key.expose().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_connection_of_the_busiest_address_makes_room() {
        let from = |last: u8| IpAddr::from([10, 0, 0, last]);
        assert_eq!(crowding(&[from(1), from(2), from(2), from(3)]), 1);
        assert_eq!(crowding(&[from(3), from(1)]), 0);
    }
}
