//! Gathers the runs that need the package manager into batches, and serves one batch at a time.
//!
//! A thread does the work, and exists only while the queue has entries. A cancelled run stops
//! waiting for the thread. It never interrupts the package manager.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use super::command::Session;
use super::goal::Goal;
use super::manager::Manager;
use super::{lists, locks, transaction};
use crate::kind::{Context, Name, Outcome};

/// How long the first run of a batch waits for others.
const GATHER: Duration = Duration::from_millis(20);

struct Request {
    goal: Goal,
    apply: bool,
    autogroup: bool,
    units: Vec<String>,
    state_dir: Arc<Path>,
    reply: oneshot::Sender<Result<Outcome, String>>,
}

impl Request {
    fn is_wanted(&self) -> bool {
        !self.reply.is_closed()
    }

    /// Requests with the same key share a batch. A request without a key goes alone.
    fn batch_key(&self) -> Option<(bool, bool)> {
        self.autogroup.then_some((self.apply, self.goal.allow_untrusted))
    }
}

struct Queue {
    requests: Vec<Request>,
    has_thread: bool,
    /// The digest of the host from before the running batch.
    digest_before: Option<u64>,
}

fn queue() -> MutexGuard<'static, Queue> {
    static QUEUE: Mutex<Queue> =
        Mutex::new(Queue { requests: Vec::new(), has_thread: false, digest_before: None });
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The digest of the host, without the passing states of the agent's own transaction. If those
/// counted, two packages that fail in separate batches would trigger each other forever.
pub(super) fn settled_digest(manager: &dyn Manager) -> u64 {
    let before = queue().digest_before;
    before.unwrap_or_else(|| manager.digest())
}

/// Adds a goal to the queue, and waits for its result.
pub(super) async fn submit(
    manager: &'static dyn Manager,
    goal: &Goal,
    apply: bool,
    cx: &Context,
) -> Result<Outcome, String> {
    let units = cx.in_graph.provided().into_iter().filter_map(|name| match name {
        Name::Unit(unit) => Some(unit),
        _ => None,
    });
    let (reply, mut result) = oneshot::channel();
    let request = Request {
        goal: goal.clone(),
        apply,
        autogroup: cx.in_graph.autogroup(),
        units: units.collect(),
        state_dir: Arc::clone(&cx.state_dir),
        reply,
    };
    enqueue(manager, request)?;
    let mut note = locks::NOTE.subscribe();
    loop {
        match note.borrow_and_update().as_deref() {
            Some(text) => cx.in_graph.note(text),
            None => cx.in_graph.clear_note(),
        }
        tokio::select! {
            biased;
            result = &mut result => {
                return result.map_err(|_| "internal error: the transaction panicked".to_owned())?;
            }
            () = cx.cancel.cancelled() => {
                return Err("the run was cancelled; a transaction that has begun goes on".into());
            }
            _ = note.changed() => {}
        }
    }
}

fn enqueue(manager: &'static dyn Manager, request: Request) -> Result<(), String> {
    let mut queue = queue();
    if !queue.has_thread {
        let thread = std::thread::Builder::new().name("pkg".to_owned()).spawn(|| serve(manager));
        thread.map_err(|error| {
            format!("cannot start a thread: {error}; raise `TasksMax=` of the systemd unit")
        })?;
        queue.has_thread = true;
    }
    queue.requests.push(request);
    Ok(())
}

fn serve(manager: &dyn Manager) {
    let is_waiting = || queue().requests.iter().any(|request| request.apply && request.is_wanted());
    loop {
        std::thread::sleep(GATHER);
        // Runs that arrive during the wait still join the batch.
        if let Err(why) = locks::wait(&manager.lock_files(), &is_waiting) {
            tracing::debug!("{why}");
        }
        let Some(batch) = next_batch() else { return };
        let digest = manager.digest();
        queue().digest_before = Some(digest);
        let results = catch_unwind(AssertUnwindSafe(|| run_batch(manager, &batch)));
        queue().digest_before = None;
        for (request, result) in batch.into_iter().zip(results.unwrap_or_default()) {
            if let Err(result) = request.reply.send(result) {
                tracing::info!(package = request.goal.name, ?result, "cancelled run has ended");
            }
        }
    }
}

/// Takes the oldest request and all that can share its batch. `None` ends the thread.
fn next_batch() -> Option<Vec<Request>> {
    let mut queue = queue();
    queue.requests.retain(Request::is_wanted);
    queue.has_thread = !queue.requests.is_empty();
    let mut batch: Vec<Request> = match queue.requests.first()?.batch_key() {
        None => vec![queue.requests.remove(0)],
        key => queue.requests.extract_if(.., |request| request.batch_key() == key).collect(),
    };
    batch.sort_by(|left, right| left.goal.name.cmp(&right.goal.name));
    Some(batch)
}

fn run_batch(manager: &dyn Manager, batch: &[Request]) -> Vec<Result<Outcome, String>> {
    let mut goals: Vec<&Goal> = batch.iter().map(|request| &request.goal).collect();
    // Companions come last, so that the first results are those of the requests.
    for companion in batch.iter().flat_map(|request| &request.goal.companions) {
        if goals.iter().all(|goal| goal.name != companion.name) {
            goals.push(companion);
        }
    }

    let units: BTreeSet<&String> = batch.iter().flat_map(|request| &request.units).collect();
    let results = match batch.first().filter(|request| request.apply) {
        None => transaction::preview(manager, &goals),
        Some(first) => {
            let session = Session {
                log: first.state_dir.join("kinds/pkg/output.log"),
                failed_update: lists::failure_mark(&first.state_dir),
                state_dir: &first.state_dir,
                units: units.into_iter().cloned().collect(),
                lock_files: manager.lock_files(),
                is_wanted: &|| batch.iter().any(Request::is_wanted),
            };
            transaction::apply(manager, &goals, &session)
        }
    };
    results.unwrap_or_else(|why| vec![Err(why); batch.len()])
}
