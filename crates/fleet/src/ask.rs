//! Puts a question to other hosts through the store, and collects their answers.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use super::CommandError;
use super::connection::Connected;
use super::known::silent;
use super::lock::Lock;
use quorate_base::ident::{HostName, shown_up_to};
use quorate_base::seal::PrivateKey;
use quorate_base::secrets::new_key;
use quorate_base::stderr::tell;
use quorate_base::store::{Change, LeaseId, Op, Rejection, Store, StoreError, Txn};
use quorate_cluster::runtime::sign;
use quorate_cluster::time;
use quorate_cluster::tls::Secret;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::deploys::{Directory, PIECE_BYTES};
use quorate_exchange::questions::{self, QUESTION_BYTES_MAX, Query, Question, Willingness};

/// The lease of a question lasts this much longer than the wait, for the upload of a directory.
const SPARE: Duration = Duration::from_secs(20);
/// After this time, a terminal shows which hosts have not answered.
const PROGRESS: Duration = Duration::from_secs(1);
/// The longest text of another host that is printed, in characters.
const TEXT_MAX: usize = 2_000;

/// Why a host has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// With the time at which the host was last seen, if that is known.
    Offline(Option<u64>),
    /// The host runs its own graph file, without the flag that allows questions.
    Unwilling,
    Late,
    /// The agent has answered with an error.
    Failed(String),
}

/// The answer of each host.
pub type Answers<T> = BTreeMap<HostName, Result<T, NoAnswer>>;

impl NoAnswer {
    /// The name of the state in JSON, and a sentence.
    pub fn describe(&self) -> (&'static str, String) {
        let (state, text) = match self {
            NoAnswer::Offline(None) => ("offline", "offline"),
            NoAnswer::Offline(Some(at)) => {
                return ("offline", format!("offline, {}", time::last_seen(*at)));
            }
            NoAnswer::Unwilling => {
                ("own-file", "runs its own graph file; start its agent with --answer-questions")
            }
            NoAnswer::Late => ("late", "no answer in time; try a longer --wait"),
            NoAnswer::Failed(why) => ("error", why.as_str()),
        };
        (state, plain(text))
    }
}

/// Makes text from a host safe for a terminal.
pub fn plain(text: &str) -> String {
    plain_up_to(text, TEXT_MAX)
}

pub(super) fn plain_up_to(text: &str, limit: usize) -> String {
    let is_direction_mark = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    shown_up_to(text, limit).replace(is_direction_mark, "\u{fffd}")
}

/// Why a host is not asked at all.
pub(crate) fn obstacle(host: &KnownHost) -> Option<NoAnswer> {
    if !host.online {
        return Some(NoAnswer::Offline(None));
    }
    // An agent that has just started, or runs with --dry-run, has not said whether it answers.
    let record = host.record.as_ref()?;
    (record.answers == Willingness::No).then_some(NoAnswer::Unwilling)
}

/// Asks the hosts, and waits at most `limit` for them. A dry run needs its `directory`.
pub async fn ask<T: DeserializeOwned>(
    connected: &Connected,
    hosts: &BTreeMap<HostName, KnownHost>,
    query: &Query,
    directory: Option<&Directory>,
    limit: Duration,
) -> Result<Answers<T>, CommandError> {
    let obstacles =
        hosts.iter().filter_map(|(name, host)| Some((name.clone(), Err(obstacle(host)?))));
    let mut answers: Answers<T> = obstacles.collect::<BTreeMap<_, _>>();
    let asked: Vec<HostName> =
        hosts.keys().filter(|host| !answers.contains_key(host)).cloned().collect();
    let data = directory.map_or(&[][..], Directory::data);
    let asking = Asking { data, shows_progress: true, ..Asking::new(&*connected.store, limit) };
    answers.extend(asking.ask(&asked, query).await?);
    Ok(answers)
}

/// How a question is asked.
pub(crate) struct Asking<'a> {
    pub(crate) store: &'a dyn Store,
    /// How long to wait for the answers.
    pub(crate) limit: Duration,
    /// The directory of a dry run.
    pub(crate) data: &'a [u8],
    /// The question exists only while this lock is held.
    pub(crate) lock: Option<&'a Lock>,
    pub(crate) shows_progress: bool,
    /// The key of a deployer that proves who asks.
    pub(crate) signer: Option<&'a Secret>,
}

impl<'a> Asking<'a> {
    pub(crate) fn new(store: &'a dyn Store, limit: Duration) -> Self {
        Asking { store, limit, data: &[], lock: None, shows_progress: false, signer: None }
    }

    /// Asks the hosts, whether or not they are online.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        hosts: &[HostName],
        query: &Query,
    ) -> Result<Answers<T>, CommandError> {
        let mut answers = Answers::new();
        for host in hosts {
            answers.insert(host.clone(), Err(NoAnswer::Late));
        }

        let mut take = |host: &HostName, reply: Result<Value, String>| {
            let reply = reply.and_then(|it| serde_json::from_value(it).map_err(|_| unreadable()));
            answers.insert(host.clone(), reply.map_err(NoAnswer::Failed));
        };
        self.for_each_reply(hosts, query, &mut take).await?;
        Ok(answers)
    }

    /// Returns the key that opens the answers, and the question as the store holds it.
    pub(super) fn question(
        &self,
        hosts: &[HostName],
        query: &Query,
    ) -> Result<(Arc<PrivateKey>, Vec<u8>), CommandError> {
        let key = new_key().ok_or_else(|| CommandError::failed("cannot get random numbers"))?;
        let question = Question {
            v: 1,
            hosts: hosts.iter().map(ToString::to_string).collect(),
            key: key.public().to_string(),
            seconds: self.limit.as_secs().max(1),
            query: json!(query),
            signature: self.signer.and_then(|signer| sign(signer, &key.public().to_string())),
        };
        let value = json!(question).to_string().into_bytes();
        if value.len() > QUESTION_BYTES_MAX {
            return Err(CommandError::failed(
                "too many hosts for one question; select fewer with --on",
            ));
        }
        Ok((key, value))
    }

    /// The part of [`Self::ask`] that need not be compiled for each type of answer.
    async fn for_each_reply(
        &self,
        hosts: &[HostName],
        query: &Query,
        take: &mut dyn FnMut(&HostName, Result<Value, String>),
    ) -> Result<(), CommandError> {
        let Asking { store, limit, data, lock, shows_progress, .. } = *self;
        let id = uuid::Uuid::new_v4().simple().to_string();
        let mut open = hosts
            .iter()
            .map(|host| (questions::answer_key(host, &id), host))
            .collect::<BTreeMap<_, _>>();
        if open.is_empty() {
            return Ok(());
        }
        let (key, value) = self.question(hosts, query)?;
        let lease = match lock {
            Some(lock) => lock.lease,
            None => store.grant(limit + SPARE).await.map_err(silent)?,
        };
        let waited = async {
            upload(store, &id, data, lease).await?;
            // The watch comes first, because etcd serves a watch of the past only every 100 ms.
            let mut watch = store.watch(&questions::answers_prefix(), 0).await?;
            let mut from = put(store, questions::prefix() + &id, &value, lease).await?;
            let start = Instant::now();
            let mut shows_progress = shows_progress && std::io::stderr().is_terminal();
            while !open.is_empty() {
                let batch = tokio::select! {
                    batch = watch.recv() => batch,
                    () = sleep_until(start + limit) => break,
                    () = sleep_until(start + PROGRESS), if shows_progress => {
                        let names: Vec<&str> = open.values().map(|host| host.as_str()).collect();
                        tell(format_args!("waiting   for {}\n", names.join(", ")));
                        shows_progress = false;
                        continue;
                    }
                };
                let Some(Ok(batch)) = batch else {
                    watch = store.watch(&questions::answers_prefix(), from).await?;
                    continue;
                };
                from = from.max(batch.revision + 1);
                for change in batch.changes {
                    let Change::Put(entry) = change else { continue };
                    let Some(host) = open.remove(&entry.key) else { continue };
                    let reply =
                        questions::open(&key, &entry.key, &entry.value).ok_or_else(unreadable);
                    take(host, reply.flatten());
                }
            }
            Ok(())
        };
        let waited: Result<(), StoreError> = waited.await;
        // If this fails, the lease expires.
        if lock.is_some() {
            let then = vec![Op::Delete { key: questions::prefix() + &id }];
            drop(timeout(PROGRESS, store.txn(Txn { when: Vec::new(), then })).await);
        } else {
            drop(timeout(PROGRESS, store.revoke(lease)).await);
        }
        waited.map_err(refusal)
    }
}

/// Fails if this command may not ask. After that, an error leaves open whether a host was asked.
pub(super) async fn check_right(store: &dyn Store) -> Result<(), CommandError> {
    try_right(store).await.map_err(refusal)
}

/// Deletes a key that never exists. That changes nothing, but needs the right to ask.
pub(super) async fn try_right(store: &dyn Store) -> Result<(), StoreError> {
    let then = vec![Op::Delete { key: questions::prefix() }];
    store.txn(Txn { when: Vec::new(), then }).await.map(drop)
}

pub(super) fn unreadable() -> String {
    super::UNEXPECTED_ANSWER.to_owned()
}

pub(super) fn refusal(error: StoreError) -> CommandError {
    match error {
        StoreError::Refused(Rejection::PermissionDenied(_)) => CommandError::failed(
            "only those who may deploy may ask other hosts; run this on a voter, or with a token \
             from `quorate cluster token --deployer`",
        ),
        error => silent(error),
    }
}

/// Stores the data of the question or the job `id` in pieces.
pub(super) async fn upload(
    store: &dyn Store,
    id: &str,
    data: &[u8],
    lease: LeaseId,
) -> Result<(), StoreError> {
    for (number, piece) in data.chunks(PIECE_BYTES).enumerate() {
        put(store, questions::data_key(id, number), piece, lease).await?;
    }
    Ok(())
}

/// Writes a key, and returns the revision.
pub(super) async fn put(
    store: &dyn Store,
    key: String,
    value: &[u8],
    lease: LeaseId,
) -> Result<i64, StoreError> {
    let put = Op::Put { key, value: value.to_vec(), lease: Some(lease) };
    Ok(store.txn(Txn { when: Vec::new(), then: vec![put] }).await?.revision)
}
