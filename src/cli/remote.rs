//! Puts a question to other hosts through the store, and collects their answers.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use super::connection::{Connected, Connection, Target, block_on};
use super::deploy::{self, silent};
use super::site::CommandError;
use crate::agent::exchange::new_key;
use crate::agent::requests::socket;
use crate::agent::tell;
use crate::deploy::progress::{KnownHost, grouped};
use crate::deploy::{Directory, PIECE_BYTES};
use crate::ident::{HostName, shown_up_to};
use crate::questions::{self, QUESTION_BYTES_MAX, Query, Question, Willingness};
use crate::store::{Change, LeaseId, Op, Rejection, Store, StoreError, Txn};

/// The lease of a question lasts this much longer than the wait, for the upload of a directory.
const SPARE: Duration = Duration::from_secs(20);
/// After this time, a terminal shows which hosts have not answered.
const PROGRESS: Duration = Duration::from_secs(1);
/// The longest text of another host that is printed, in characters.
const TEXT_MAX: usize = 2_000;

/// The flags that choose the hosts of a command.
#[derive(clap::Args)]
pub(super) struct Hosts {
    /// Ask these hosts instead of the local agent: `all`, names, patterns such as web*,
    /// LABEL=VALUE, or group:NAME
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub(super) on: Vec<String>,
    /// How long to wait for the answers of other hosts
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3600))]
    wait: u64,
    #[command(flatten)]
    connection: Connection,
}

/// Why a host has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NoAnswer {
    Offline,
    TooOld,
    /// The host runs its own graph file, without the flag that allows questions.
    Unwilling,
    Late,
    /// The agent has answered with an error.
    Failed(String),
}

/// The answer of each host.
pub(super) type Answers<T> = BTreeMap<HostName, Result<T, NoAnswer>>;

impl NoAnswer {
    /// The name of the state in JSON, and a sentence.
    pub(super) fn describe(&self) -> (&'static str, String) {
        let (state, text) = match self {
            NoAnswer::Offline => ("offline", "offline"),
            NoAnswer::TooOld => ("too-old", "too old to answer; upgrade its agent"),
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
pub(super) fn plain(text: &str) -> String {
    let is_direction_mark = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    shown_up_to(text, TEXT_MAX).replace(is_direction_mark, "\u{fffd}")
}

/// Formats texts of hosts. Hosts with the same text share a line.
pub(super) fn lines<'a>(texts: impl IntoIterator<Item = (&'a HostName, String)>) -> String {
    let rows = grouped(texts.into_iter().map(|(host, text)| (host.to_string(), plain(&text))));
    rows.iter().map(|(hosts, text)| format!("{hosts:8}  {text}\n")).collect()
}

/// Like [`lines`], for several lines of each host.
pub(super) fn blocks<'a>(blocks: impl IntoIterator<Item = (&'a HostName, Vec<String>)>) -> String {
    let joined = |lines: Vec<String>| lines.iter().map(|line| plain(line) + "\n").collect();
    let mut text = String::new();
    for (mut hosts, block) in
        grouped(blocks.into_iter().map(|(host, it)| (host.to_string(), joined(it))))
    {
        let width = hosts.len().clamp(8, 30);
        for line in block.lines() {
            text += &format!("{:width$}  {line}\n", std::mem::take(&mut hosts));
        }
    }
    text
}

/// Lists the hosts without an answer.
pub(super) fn unanswered<T>(answers: &Answers<T>) -> String {
    lines(answers.iter().filter_map(|(host, it)| Some((host, it.as_ref().err()?.describe().1))))
}

/// The entry of each host for `--json`. An answer is under `key`.
pub(super) fn entries<T: serde::Serialize>(answers: &Answers<T>, key: &str) -> Value {
    let entry = |(host, answer): (&HostName, &Result<T, NoAnswer>)| match answer {
        Ok(answer) => json!({"host": host.as_str(), "state": "answered", key: answer}),
        Err(why) => {
            let (state, text) = why.describe();
            json!({"host": host.as_str(), "state": state, "text": text})
        }
    };
    answers.iter().map(entry).collect()
}

impl Hosts {
    /// Selects one host of the cluster that `connection` names.
    pub(super) async fn ask_one<T: DeserializeOwned>(
        connection: &Connection,
        host: &str,
        query: &Query,
    ) -> Result<T, CommandError> {
        let connected = connection.open().await?;
        let hosts = deploy::select(&[host.to_owned()], &*connected.store).await?;
        only(ask(&connected, &hosts, query, None, Duration::from_secs(5)).await?)
    }

    /// The state directory of the local agent, for a command without `--on`.
    pub(super) fn local(&self) -> Result<std::path::PathBuf, CommandError> {
        match self.connection.target()? {
            Target::Agent(folder) => Ok(folder),
            Target::Cluster(..) => Err(CommandError::failed(
                "this command is not talking to a local agent; name the hosts with --on, such as \
                 `--on all`",
            )),
        }
    }

    /// Asks the local agent.
    pub(super) fn ask_local<T: DeserializeOwned>(&self, query: Query) -> Result<T, CommandError> {
        let folder = self.local()?;
        let reply = socket::ask_query(&folder, query);
        let reply =
            reply.map_err(|why| CommandError::failed(super::agents::no_answer(&folder, &why)))?;
        let value = reply.map_err(|why| CommandError::failed(plain(&why)))?;
        serde_json::from_value(value).map_err(|_| CommandError::unexpected())
    }

    /// Asks the hosts of `--on`.
    pub(super) fn ask<T: DeserializeOwned>(
        &self,
        query: &Query,
    ) -> Result<Answers<T>, CommandError> {
        block_on(async {
            let connected = self.connection.open().await?;
            let hosts = deploy::select(&self.on, &*connected.store).await?;
            if matches!(
                query,
                Query::Retry | Query::Pause { .. } | Query::Resume | Query::Undo(Some(_))
            ) {
                connected.announce();
            }
            ask(&connected, &hosts, query, None, Duration::from_secs(self.wait)).await
        })
    }
}

/// Returns the answer of the only host.
pub(super) fn only<T>(mut answers: Answers<T>) -> Result<T, CommandError> {
    match (answers.pop_first(), answers.is_empty()) {
        (Some((host, answer)), true) => {
            answer.map_err(|why| CommandError::failed(format!("{host}: {}", why.describe().1)))
        }
        _ => Err(CommandError::failed("--on selects several hosts; name one")),
    }
}

/// Why a host is not asked at all.
fn obstacle(host: &KnownHost) -> Option<NoAnswer> {
    match host.record.as_ref().map(|record| &record.answers) {
        _ if !host.online => Some(NoAnswer::Offline),
        Some(None) => Some(NoAnswer::TooOld),
        Some(Some(answers)) if *answers == Willingness::No => Some(NoAnswer::Unwilling),
        // An agent that has just started, or runs with --noop, has not said whether it answers.
        _ => None,
    }
}

/// Asks the hosts, and waits at most `limit` for them. A dry run needs its `directory`.
pub(super) async fn ask<T: DeserializeOwned>(
    connected: &Connected,
    hosts: &BTreeMap<HostName, KnownHost>,
    query: &Query,
    directory: Option<&Directory>,
    limit: Duration,
) -> Result<Answers<T>, CommandError> {
    let (store, id) = (&*connected.store, uuid::Uuid::new_v4().simple().to_string());
    let state = |(name, host): (&HostName, _)| {
        (name.clone(), Err(obstacle(host).unwrap_or(NoAnswer::Late)))
    };
    let mut answers: Answers<T> = hosts.iter().map(state).collect();
    let asked = hosts.iter().filter(|(_, host)| obstacle(host).is_none()).map(|(name, _)| name);
    let mut open: BTreeMap<_, _> =
        asked.map(|host| (questions::answer_key(host, &id), host)).collect();
    if open.is_empty() {
        return Ok(answers);
    }
    let key = new_key().ok_or_else(|| CommandError::failed("cannot get random numbers"))?;
    let question = Question {
        v: 1,
        hosts: open.values().map(ToString::to_string).collect(),
        key: key.public().to_string(),
        seconds: limit.as_secs().max(1),
        query: json!(query),
    };
    let value = json!(question).to_string().into_bytes();
    if value.len() > QUESTION_BYTES_MAX {
        return Err(CommandError::failed(
            "too many hosts for one question; select fewer with --on",
        ));
    }
    let lease = store.grant(limit + SPARE).await.map_err(silent)?;
    let waited = async {
        let pieces = directory.map_or(&[][..], Directory::data).chunks(PIECE_BYTES);
        for (number, piece) in pieces.enumerate() {
            put(store, format!("{}{number:04}", questions::data_prefix(&id)), piece, lease).await?;
        }
        let mut from = put(store, questions::prefix() + &id, &value, lease).await?;
        let (start, mut shows_progress) = (Instant::now(), std::io::stderr().is_terminal());
        let mut watch = store.watch(&questions::answers_prefix(), from).await?;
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
            from = batch.revision + 1;
            for change in batch.changes {
                let Change::Put(entry) = change else { continue };
                let Some(host) = open.remove(&entry.key) else { continue };
                let unreadable = || super::UNEXPECTED_ANSWER.to_owned();
                let reply = questions::open(&key, &entry.key, &entry.value).ok_or_else(unreadable);
                let reply = reply
                    .flatten()
                    .and_then(|it| serde_json::from_value(it).map_err(|_| unreadable()));
                answers.insert(host.clone(), reply.map_err(NoAnswer::Failed));
            }
        }
        Ok(())
    };
    let waited: Result<(), StoreError> = waited.await;
    // If this fails, the lease expires.
    drop(timeout(PROGRESS, store.revoke(lease)).await);
    waited.map(|()| answers).map_err(|error| match error {
        StoreError::Refused(Rejection::PermissionDenied(_)) => CommandError::failed(
            "only those who may deploy may ask other hosts; run this on a voter, or with a token \
             from `quorate cluster token --deployer`",
        ),
        error => silent(error),
    })
}

/// Writes a key, and returns the revision.
async fn put(
    store: &dyn Store,
    key: String,
    value: &[u8],
    lease: LeaseId,
) -> Result<i64, StoreError> {
    let put = Op::Put { key, value: value.to_vec(), lease: Some(lease) };
    Ok(store.txn(Txn { when: Vec::new(), then: vec![put] }).await?.revision)
}
