//! Answers the questions that operators put into the store; see [`quorate_exchange::questions`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::feed::FeedWriter;
use super::lending::{self, Ruling};
use super::operator::Answerer;
use crate::api::socket;
use crate::jobs::{JobFolder, Jobs};
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::{HostName, counted, shown};
use quorate_base::seal::{PrivateKey, PublicKey};
use quorate_base::secrets::new_key;
use quorate_base::store::follow::{FollowEvent, follow_quietly};
use quorate_base::store::host_settings::check_label;
use quorate_base::store::{Change, Entry, Op, Store, StoreError, Txn};
use quorate_base::task;
use quorate_cluster::leader::writes::NameClaim;
use quorate_cluster::requests as cluster;
use quorate_cluster::runtime::Operator;
use quorate_exchange::deploys::Directory;
use quorate_exchange::exports::requests::{Answer, Request};
use quorate_exchange::questions::{self, PlannedChange, Query, Question, Reply};

/// An answer stays in the store for this time. The asker watches, so it needs much less.
pub(super) const LEASE: Duration = Duration::from_secs(10);
/// A host answers at most this many questions in [`LEASE`]. That bounds its share of the store.
const RATE: usize = 50;
/// How many questions a host works on at once. It ignores further ones.
const AT_ONCE: usize = 8;
/// How many operators can follow a host at once. Each costs a write after every change.
const FEEDS_MAX: usize = 16;
/// How many questions a host remembers, so that it repeats none after it has lost its connection.
const REMEMBERED: usize = 200;
/// The time limit for an answer, whatever the asker has said.
const LONGEST: Duration = Duration::from_secs(3600);
const TOO_OLD: &str = "its agent is too old for this question; upgrade it";

pub(super) struct Remote {
    pub(super) store: Arc<dyn Store>,
    pub(super) host: HostName,
    pub(super) answerer: Answerer,
    pub(super) key: Arc<PrivateKey>,
    jobs: Jobs,
    claim: watch::Receiver<Option<NameClaim>>,
    /// Allows one dry run at a time.
    dry_run: Semaphore,
}

/// Starts the task that answers questions, until the agent's loop has ended.
pub(crate) fn start(answerer: Answerer, jobs: Jobs, claim: watch::Receiver<Option<NameClaim>>) {
    let Some(key) = new_key() else { return };
    jobs.adopt();
    let remote = Arc::new(Remote {
        store: jobs.store.clone(),
        host: jobs.host.clone(),
        answerer,
        key,
        jobs,
        claim,
        dry_run: Semaphore::new(1),
    });
    task::spawn(async move {
        tokio::select! {
            () = remote.answerer.controls.closed() => {}
            () = listen(&remote) => {}
        }
    });
}

async fn listen(remote: &Arc<Remote>) {
    let mut events = follow_quietly(remote.store.clone(), &questions::prefix());
    let places = Arc::new(Semaphore::new(AT_ONCE));
    let (mut since, mut count) = (Instant::now(), 0);
    // A feed runs for as long as the key of its question exists.
    let mut feeds: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
    let mut taken = VecDeque::new();
    while let Some(event) = events.recv().await {
        let (changes, may_be_answered) = match event {
            FollowEvent::Reset(all) => {
                feeds.retain(|key, _| all.entries.iter().any(|entry| entry.key == *key));
                (all.entries.into_iter().map(Change::Put).collect(), true)
            }
            FollowEvent::Changes(batch) => (batch.changes, false),
            FollowEvent::Lost(_) => continue,
        };
        for change in changes {
            if let Change::Delete { key } = &change {
                feeds.remove(key);
            }
            // Without a lease, a question would be answered again after each restart.
            let Change::Put(Entry { key, value, lease: Some(_), .. }) = change else { continue };
            let Some((id, question)) = Question::for_host(&remote.host, &key, &value) else {
                continue;
            };
            if taken.contains(&id) || feeds.contains_key(&key) {
                continue;
            }
            taken.push_front(id.clone());
            taken.truncate(REMEMBERED);
            if since.elapsed() > LEASE {
                (since, count) = (Instant::now(), 0);
            }
            count += 1;
            let place = places.clone().try_acquire_owned().ok().filter(|_| count <= RATE);
            let (Some(place), remote) = (place, remote.clone()) else { continue };
            if let Ok(Query::Follow(feed)) = Query::deserialize(&question.query)
                && feeds.len() < FEEDS_MAX
                && let Some(writer) = FeedWriter::new(remote.clone(), &id, &question)
            {
                feeds.insert(key, AbortOnDropHandle::new(task::spawn(writer.run(feed))));
                continue;
            }
            task::spawn(async move {
                if let Err(error) = remote.serve(&id, question, may_be_answered).await {
                    tracing::warn!(%error, "cannot answer the question of an operator");
                }
                drop(place);
            });
        }
    }
}

impl Remote {
    async fn serve(
        &self,
        id: &str,
        question: Question,
        may_be_answered: bool,
    ) -> Result<(), StoreError> {
        let key = questions::answer_key(&self.host, id);
        let Some(asker) = PublicKey::parse(&question.key) else { return Ok(()) };
        if may_be_answered && !self.store.keys(&key).await?.entries.is_empty() {
            return Ok(());
        }
        let query = Query::deserialize(&question.query).ok();
        let limit = Duration::from_secs(question.seconds).min(LONGEST);
        // A job must not be dropped between its claim and its start.
        let limit = if matches!(query, Some(Query::StartJob(_))) { LONGEST } else { limit };
        let reply = timeout(limit, self.reply(id, query, &question));
        let Ok(reply) = reply.await else { return Ok(()) };
        let Some(value) = questions::seal(&self.key, asker, &key, &reply) else { return Ok(()) };
        let write = |op| Txn { when: Vec::new(), then: vec![op] };
        let put =
            |lease| write(Op::Put { key: key.clone(), value: value.clone(), lease: Some(lease) });
        // etcd lets a host use only a lease whose keys it may all write, so it needs its own. That
        // of its name saves a round of consensus.
        let claim = *self.claim.borrow();
        if let Some(claim) = claim
            && self.store.txn(put(claim.lease)).await.is_ok()
        {
            let (store, delete) = (self.store.clone(), write(Op::Delete { key }));
            task::spawn(async move {
                for _ in 0..LONGEST.as_secs() / LEASE.as_secs() {
                    tokio::time::sleep(LEASE).await;
                    if store.txn(delete.clone()).await.is_ok() {
                        break;
                    }
                }
            });
            return Ok(());
        }
        self.store.txn(put(self.store.grant(LEASE).await?)).await.map(drop)
    }

    /// Lends the rights of a voter, but only to deployers who could take them with a deploy.
    fn voter(&self) -> Result<&Operator, String> {
        self.jobs.obeys_deployers().map_err(|why| why.to_string())?;
        let cluster = self.answerer.settings.cluster.as_ref();
        cluster.filter(|cluster| cluster.is_voter()).ok_or_else(|| "it is not a voter".to_owned())
    }

    /// Carries out a request of a deployer, as if it had come through the socket.
    async fn lend(&self, request: &Value, by: &str, question: &Question) -> Reply {
        let voter = self.voter()?;
        let request = socket::Question::deserialize(request).map_err(|_| TOO_OLD)?;
        let change = match lending::ruling(&request) {
            Ruling::Reads => None,
            Ruling::Changes(text) => Some(text),
            Ruling::Refused => return Err("it takes this request only on its own host".to_owned()),
        };

        let (answer, is_done) = match request {
            socket::Question::Cluster(mut request) => {
                if let cluster::Request::LoginToken(terms) = &mut request {
                    let signature = question.signature.as_deref().unwrap_or_default();
                    terms.creator = Some(voter.signing_deployer(signature, &question.key).await?);
                }
                let answer = Box::pin(voter.answer(request)).await;
                (json!(answer), !matches!(answer, cluster::Answer::Refused(_)))
            }
            socket::Question::Site(request) => {
                let answer = self.answerer.settings.answer(request).await;
                (json!(answer), !matches!(answer, Answer::Refused(_)))
            }
            _ => return Err(TOO_OLD.to_owned()),
        };
        if let Some(change) = change.filter(|_| is_done) {
            record("cluster", by, &change);
        }
        Ok(answer)
    }

    async fn reply(&self, id: &str, query: Option<Query>, question: &Question) -> Reply {
        let query = query.ok_or(TOO_OLD)?;
        if matches!(query, Query::Undo(Some(_))) && !self.jobs.follows {
            return Err("it runs its own graph file; run this command on that host".to_owned());
        }
        let sha256 = match &query {
            Query::DryRun { sha256, .. }
            | Query::ForecastUndos(PlannedChange::Deploy { sha256 }) => sha256,
            Query::ForecastUndos(PlannedChange::Rollback { .. }) => {
                let _alone = self.dry_run.acquire().await;
                return self.answerer.answer(query, None).await;
            }
            Query::Drain(questions::DrainQuery::Maintenance) => {
                return self.answerer.answer(query, None).await;
            }
            Query::Lines | Query::Drain(_) | Query::ServiceGaps { .. } => {
                return Err("it takes this question only on its own host".to_owned());
            }
            Query::Status => return self.answerer.own_status().await,
            Query::StartJob(job) => {
                return Ok(json!(self.jobs.start(id, job).await.map_err(|why| why.to_string())?));
            }
            Query::Job { id, seconds } => {
                return Ok(json!(self.jobs.wait(id, Duration::from_secs(*seconds)).await));
            }
            Query::CancelJob { id, by } => {
                return Ok(json!(self.jobs.cancel(id, by).await.map_err(|why| why.to_string())?));
            }
            Query::Follow(_) => {
                return Err(format!("{FEEDS_MAX} commands already follow it; stop one of them"));
            }
            Query::JobTask(id) => {
                return Ok(json!(
                    JobFolder::new(&self.jobs.state_dir, id).job().map(|job| job.task)
                ));
            }
            Query::ForDeployer { request, by } => return self.lend(request, by, question).await,
            Query::HostToken { seconds, uses, shared, labels, by } => {
                labels
                    .iter()
                    .try_for_each(|(key, value)| check_label(key, value))
                    .map_err(|why| why.to_string())?;
                let token = self.voter()?.asked_token((*seconds, *uses), shared, labels).await?;
                record(
                    "token",
                    by,
                    &format!("created a join token for {}", counted((*uses).into(), "host")),
                );
                return Ok(json!(token));
            }
            Query::Label { host, set, unset, by } => {
                self.voter()?;
                let request =
                    Request::Label { host: host.clone(), set: set.clone(), unset: unset.clone() };
                let answer = self.answerer.settings.answer(request).await;
                if let Answer::Said(result) = &answer {
                    record("label", by, &format!("set labels: {result}"));
                }
                return Ok(json!(answer));
            }
            _ => return self.answerer.answer(query, None).await,
        };
        let _alone = self.dry_run.acquire().await;
        let pieces = self.store.range(&questions::data_prefix(id)).await;
        let pieces = pieces.map_err(|error| error.to_string())?.entries;
        let directory = Directory::decode(pieces.into_iter().flat_map(|it| it.value).collect());
        let directory = directory.ok().filter(|directory| directory.sha256() == sha256);
        self.answerer.answer(query, directory).await
    }
}

fn record(subject: &str, by: &str, what: &str) {
    journal::record(Event::new(Kind::Job, Action::Ended, subject, format!("{} {what}", shown(by))));
}
