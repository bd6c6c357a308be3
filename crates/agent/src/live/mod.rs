//! Answers the queries of mcl programs. Each query has a task, which writes to one table. `host`
//! has the tasks for this machine, `command` those for `os.system`, and `cluster` those for the
//! store.
//!
//! While the store is unreachable, the `world` functions keep their last results. While a role has
//! no result after a restart, `purge` deletes no files, and the host's exports stay published.

mod cluster;
mod command;
mod host;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::exchange::ExportsView;
use super::watch::FileWatcherHandle;
use quorate_base::ident::HostName;
use quorate_base::spec::{self, Fields};
use quorate_base::store::Store;
use quorate_base::task;
use quorate_exchange::exports::OperatorSettings;
use quorate_kinds::builtin::value::ANY;
use quorate_kinds::kind::private;
use quorate_site::expand::mcl::{Answers, Queries};
use quorate_site::mcl::{Answer, Query, Value};

/// The size limit of one answer.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// After an expansion, new answers wait this many times as long as it took, and at least
/// [`REST_MIN`]. So a restless source takes at most a fifth of the loop's time.
const REST_FACTOR: u32 = 4;
const REST_MIN: Duration = Duration::from_millis(20);

/// Where answers come from.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) host: HostName,
    pub(super) state_dir: Arc<Path>,
    pub(super) files: FileWatcherHandle,
    pub(super) store: Arc<dyn Store>,
    pub(super) exports: watch::Receiver<ExportsView>,
    pub(super) site: watch::Receiver<Arc<OperatorSettings>>,
}

pub(super) struct Live {
    sources: Sources,
    table: watch::Sender<Arc<Answers>>,
    /// Knows which state of the table the last expansion has read.
    reader: watch::Receiver<Arc<Answers>>,
    followed: BTreeMap<Query, DropGuard>,
    tasks: JoinSet<()>,
    /// What each `value` resource has sent last.
    sent: BTreeMap<String, Answer>,
    rests_until: Instant,
}

/// The place of one query in the table.
struct Slot {
    query: Query,
    table: watch::Sender<Arc<Answers>>,
    ended: CancellationToken,
}

impl Slot {
    fn put(&self, answer: Answer) {
        self.table.send_if_modified(|table| {
            let is_new = !self.ended.is_cancelled() && table.get(&self.query) != Some(&answer);
            if is_new {
                Arc::make_mut(table).insert(self.query.clone(), answer);
            }
            is_new
        });
    }

    /// Returns `None` once the query has ended.
    async fn wait<T>(&self, event: impl Future<Output = T>) -> Option<T> {
        self.ended.run_until_cancelled(event).await
    }

    async fn follow(self, sources: Sources) -> Option<()> {
        match &self.query {
            Query::Command(line) => command::follow(&self, line).await,
            Query::Key(key) => cluster::follow_key(&self, sources.store, key, false).await,
            Query::KeyByHost(key) => cluster::follow_key(&self, sources.store, key, true).await,
            Query::Exports(kind) => cluster::follow_exports(&self, sources, kind).await,
            _ => host::follow(&self, sources).await,
        }
    }
}

fn too_large() -> Answer {
    Answer::Failed(format!("it is larger than {} MiB", ANSWER_BYTES_MAX >> 20))
}

fn text(bytes: &[u8]) -> Answer {
    match str::from_utf8(bytes) {
        _ if bytes.len() > ANSWER_BYTES_MAX => too_large(),
        Ok(text) => Answer::Value(text.into()),
        Err(_) => Answer::Failed("it is not UTF-8 text".to_owned()),
    }
}

/// A struct with a text, and with the field `flag` that says whether there is one.
fn optional(value: Option<&String>, flag: &str) -> Answer {
    let text = value.map_or("", String::as_str);
    if text.len() > ANSWER_BYTES_MAX {
        return too_large();
    }
    Answer::Value(Value::structure([("value", text.into()), (flag, value.is_some().into())]))
}

impl Live {
    pub(super) fn new(sources: Sources) -> Self {
        let (table, reader) = watch::channel(Arc::default());
        let (followed, tasks, sent) = Default::default();
        Live { sources, table, reader, followed, tasks, sent, rests_until: Instant::now() }
    }

    pub(super) fn is_used(&self) -> bool {
        !self.followed.is_empty()
    }

    pub(super) fn answers(&self) -> Arc<Answers> {
        self.reader.borrow().clone()
    }

    /// The answers for an expansion. From now on, they are no news.
    pub(super) fn take_answers(&mut self) -> Arc<Answers> {
        self.reader.borrow_and_update().clone()
    }

    pub(super) fn has_news(&self) -> bool {
        self.is_used() && self.reader.has_changed().unwrap_or(false)
    }

    /// Waits until new answers are due. Dropping the future loses none.
    pub(super) async fn next(&self) {
        drop(self.reader.clone().changed().await);
        if Instant::now() < self.rests_until {
            sleep_until(self.rests_until).await;
        }
    }

    /// Waits until all followed queries have an answer.
    pub(super) async fn all_answered(&self) {
        drop(self.reader.clone().wait_for(|table| table.len() >= self.followed.len()).await);
    }

    pub(super) fn rest_after(&mut self, took: Duration) {
        self.rests_until = Instant::now() + (took * REST_FACTOR).max(REST_MIN);
    }

    /// Follows these queries too.
    pub(super) fn start(&mut self, queries: &Queries) {
        for query in queries.keys() {
            if self.followed.contains_key(query) {
                continue;
            }
            let slot = self.slot(query.clone());
            self.followed.insert(query.clone(), slot.ended.clone().drop_guard());
            if let Query::Sent(name) = query {
                slot.put(self.sent.get(name).cloned().unwrap_or_else(|| optional(None, "ready")));
            } else {
                let task = slot.follow(self.sources.clone());
                task::spawn_in(&mut self.tasks, async { _ = task.await });
            }
        }
    }

    /// Starts the queries again that have failed, such as a command whose program was missing.
    pub(super) fn retry_failed(&mut self) {
        let answers = self.answers();
        let failed = self
            .followed
            .extract_if(.., |query, _| matches!(answers.get(query), Some(Answer::Failed(_))));
        let failed: Queries =
            failed.map(|(query, _)| (query, String::new())).collect::<BTreeMap<_, _>>();
        self.start(&failed);
    }

    /// Ends all other queries.
    pub(super) fn keep_only(&mut self, queries: &Queries) {
        while self.tasks.try_join_next().is_some() {}
        if self.followed.extract_if(.., |query, _| !queries.contains_key(query)).count() > 0 {
            self.table.send_if_modified(|table| {
                Arc::make_mut(table).retain(|query, _| queries.contains_key(query));
                false
            });
        }
    }

    /// Notes what a `value` resource has sent.
    pub(super) fn note_sent(&mut self, name: &str, sent: &Fields) {
        let Some(spec::Value::Str(text)) = sent.get(ANY) else { return };
        let answer = match optional(Some(text), "ready") {
            Answer::Value(_) if private::is_marked(sent) => Answer::Secret(text.clone()),
            answer => answer,
        };
        self.sent.insert(name.to_owned(), answer.clone());
        let query = Query::Sent(name.to_owned());
        if self.followed.contains_key(&query) {
            self.slot(query).put(answer);
        }
    }

    /// Forgets what the resources have sent that no longer exist.
    pub(super) fn keep_senders(&mut self, exists: impl Fn(&str) -> bool) {
        self.sent.retain(|name, _| exists(name));
    }

    fn slot(&self, query: Query) -> Slot {
        Slot { query, table: self.table.clone(), ended: CancellationToken::new() }
    }

    /// Ends all commands. Unless `at_once`, they get SIGTERM first.
    pub(super) async fn stop(mut self, at_once: bool) {
        if at_once {
            self.tasks.abort_all();
        }
        self.followed.clear();
        while self.tasks.join_next().await.is_some() {}
    }
}
