//! Follows the status or the events of other hosts, for `status --watch` and `events --follow`.
//!
//! One question stays in the store, and each host answers it again after each change. A restarted
//! agent finds the question by itself. After a failure of the store, or when `--on` matches other
//! hosts, a new question replaces it. In both cases a host repeats events that it has sent before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::CommandError;
use super::ask::{self, Answers, Asking, NoAnswer};
use super::known::silent;
use super::select::select;
use quorate_base::ident::HostName;
use quorate_base::seal::PrivateKey;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Change, LeaseId, Store, WatchReceiver};
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::questions::{self, Feed, Query};

/// How long hosts go on answering after the command was killed.
const QUESTION_LEASE: Duration = Duration::from_secs(20);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const REVOKE_LIMIT: Duration = Duration::from_secs(1);

/// What has happened since the previous update.
pub struct Update {
    /// The new answers, oldest first.
    pub answers: Vec<(HostName, Value)>,
    /// Each selected host. With an error, its last answer may be out of date.
    pub hosts: Answers<()>,
}

/// The question that is in the store.
struct OpenQuestion {
    key: Arc<PrivateKey>,
    lease: LeaseId,
    renew_at: Instant,
    /// When the hosts that have not answered yet count as late.
    deadline: Instant,
    is_overdue: bool,
    hosts_by_key: BTreeMap<String, HostName>,
    watch: WatchReceiver,
}

/// The updates of the hosts that `--on` selects.
pub struct Subscription {
    store: Arc<dyn Store>,
    on: Vec<String>,
    feed: Feed,
    wait: Duration,
    began: Instant,
    /// Reports each agent that comes or goes.
    agents: mpsc::Receiver<FollowEvent>,
    backoff: Backoff,
    question: Option<OpenQuestion>,
    /// The selected hosts, and why the store says that they cannot answer.
    obstacles: BTreeMap<HostName, Option<NoAnswer>>,
    /// How each host has last replied to the open question.
    replies: Answers<()>,
    answers: Vec<(HostName, Value)>,
}

impl Subscription {
    /// Asks the hosts. They have `wait` for their first answers.
    pub async fn open(
        store: Arc<dyn Store>,
        on: &[String],
        feed: Feed,
        wait: Duration,
    ) -> Result<Self, CommandError> {
        let mut subscription = Subscription {
            agents: follow(store.clone(), &PerHost::Host.all()),
            store,
            on: on.to_vec(),
            feed,
            wait,
            began: Instant::now(),
            backoff: Backoff::brief(),
            question: None,
            obstacles: BTreeMap::new(),
            replies: Answers::new(),
            answers: Vec::new(),
        };
        subscription.select_hosts().await?;
        Ok(subscription)
    }

    /// Waits for the next update. A failure of the store shows as an error of each host.
    pub async fn next(&mut self) -> Update {
        let mut received = self.receive().await;
        while received.is_ok() && self.awaits_first_answers() {
            received = self.receive().await;
        }

        let mut hosts = self.hosts();
        if let Err(error) = received {
            self.close().await;
            let why = NoAnswer::Failed(format!("unknown, retrying: {}", error.sentence));
            hosts.values_mut().for_each(|state| *state = Err(why.clone()));
        }
        Update { answers: std::mem::take(&mut self.answers), hosts }
    }

    /// Withdraws the question. If that fails, its lease expires.
    pub async fn close(&mut self) {
        if let Some(question) = self.question.take() {
            drop(timeout(REVOKE_LIMIT, self.store.revoke(question.lease)).await);
        }
    }

    fn hosts(&self) -> Answers<()> {
        let mut hosts = Answers::new();
        for (host, obstacle) in &self.obstacles {
            let state = match (obstacle, self.replies.get(host)) {
                (Some(why @ NoAnswer::Offline(_)), _) | (Some(why), None) => Err(why.clone()),
                (_, Some(reply)) => reply.clone(),
                (None, None) => Err(NoAnswer::Late),
            };
            hosts.insert(host.clone(), state);
        }
        hosts
    }

    fn awaits_first_answers(&self) -> bool {
        self.question.as_ref().is_some_and(|question| !question.is_overdue)
            && self.hosts().values().any(|state| *state == Err(NoAnswer::Late))
    }

    /// Handles one thing that may change the picture.
    async fn receive(&mut self) -> Result<(), CommandError> {
        let Some(question) = &mut self.question else {
            self.backoff.wait().await;
            return self.select_hosts().await;
        };

        let batch = loop {
            tokio::select! {
                batch = question.watch.recv() => break batch,
                Some(_) = self.agents.recv() => return self.select_hosts().await,
                () = sleep_until(question.deadline), if !question.is_overdue => {
                    question.is_overdue = true;
                    return Ok(());
                }
                () = sleep_until(question.renew_at) => {
                    self.store.refresh(question.lease).await.map_err(silent)?;
                    question.renew_at = Instant::now() + RENEWAL_INTERVAL;
                }
            }
        };
        let batch = batch.ok_or_else(|| CommandError::failed("the connection was lost"))?;

        for change in batch.map_err(silent)?.changes {
            let Change::Put(entry) = change else { continue };
            let Some(host) = question.hosts_by_key.get(&entry.key) else { continue };
            let reply = questions::open(&question.key, &entry.key, &entry.value);
            let reply = reply.ok_or_else(ask::unreadable).flatten().map_err(NoAnswer::Failed);
            let state = reply.map(|answer| self.answers.push((host.clone(), answer)));
            self.replies.insert(host.clone(), state);
        }
        Ok(())
    }

    /// Reads which hosts are selected and online, and makes sure that the question names them all.
    async fn select_hosts(&mut self) -> Result<(), CommandError> {
        // One read covers all changes so far.
        while self.agents.try_recv().is_ok() {}
        let (known, hosts) = select(&self.on, &*self.store).await?;
        let are_asked = self.question.is_some() && hosts.keys().eq(self.obstacles.keys());

        self.obstacles.clear();
        for (name, host) in hosts {
            let mut obstacle = ask::obstacle(&host);
            if let Some(NoAnswer::Offline(last_seen)) = &mut obstacle {
                *last_seen = known.last_seen.get(&name).copied();
            }
            self.obstacles.insert(name, obstacle);
        }

        if !are_asked {
            self.close().await;
            self.replies.clear();
            self.question = Some(self.ask().await?);
        }
        Ok(())
    }

    async fn ask(&self) -> Result<OpenQuestion, CommandError> {
        let mut feed = self.feed;
        if let Feed::Events(selection) = &mut feed {
            // `--since` counts from the start of the command, so that an outage leaves no gap.
            selection.seconds = selection.seconds.map(|it| it + self.began.elapsed().as_secs());
        }
        let store = &*self.store;
        let hosts: Vec<HostName> = self.obstacles.keys().cloned().collect();
        let (key, value) = Asking::new(store, self.wait).question(&hosts, &Query::Follow(feed))?;

        let id = uuid::Uuid::new_v4().simple().to_string();
        let lease = store.grant(QUESTION_LEASE).await.map_err(silent)?;
        let watch = store.watch(&questions::answers_prefix(), 0).await.map_err(ask::refusal)?;
        ask::put(store, questions::prefix() + &id, &value, lease).await.map_err(ask::refusal)?;

        let with_key = |host| (questions::answer_key(&host, &id), host);
        Ok(OpenQuestion {
            key,
            lease,
            renew_at: Instant::now() + RENEWAL_INTERVAL,
            deadline: Instant::now() + self.wait,
            is_overdue: false,
            hosts_by_key: hosts.into_iter().map(with_key).collect::<BTreeMap<_, _>>(),
            watch,
        })
    }
}
