//! The Ruby processes of one agent, and the resource that compiles its catalog.
//!
//! A new catalog is only a candidate. The old one serves all runs until the agent adopts it.
//!
//! The first runs after a compilation share one process, because a process for each resource would
//! double the start-up time. Each later repair or retry gets a new one, because Puppet's providers
//! cache what they have read.
//!
//! A catalog is compiled with puppet.conf, Hiera and the installed modules, and again when the
//! code, the Hiera data, an external fact, a label or a collected export changes.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::applied::stamp_of;
use super::catalog::{Catalog, Inputs, Problem};
use super::process::{Base, Parent};
use crate::kind::{Context, Outcome, Resource, Watch};
use quorate_base::task;

/// The time limit of a compilation.
const COMPILATION: Duration = Duration::from_mins(5);
/// The pause before each new try after a process has died, in seconds.
const PAUSES: [u64; 3] = [0, 1, 5];
/// A pass has ended if no resource follows within this time.
const PASS_GAP: Duration = Duration::from_secs(1);
const DIED: &str =
    "Puppet's process keeps ending; check the free memory, and that Puppet has version 8";

/// The key of the digests, so that nobody can guess a secret from them.
static KEY: LazyLock<String> = LazyLock::new(|| uuid::Uuid::new_v4().to_string());

/// Which unchanged resources run again after a compilation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    /// The `runinterval` has passed.
    All,
    /// The code, the data or the facts may have changed. That leaves out what has no guard.
    Guarded,
}

/// The `data` of each collected export, by its reference.
pub type Exports = Arc<BTreeMap<String, String>>;

/// A compiled catalog, and the process that holds it.
pub struct Holder {
    pub catalog: Arc<Catalog>,
    pub inputs: Inputs,
    exports: Exports,
    has_new_facts: bool,
    socket: Parent,
    /// A lock on the environment, which keeps the files of an old deploy in place.
    _files: Option<File>,
}

/// The first runs of resources in one round. They share a process, as in one run of Puppet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Pass {
    pub(super) round: u64,
    /// A dry run switches off all changes in its process.
    pub(super) applies: bool,
}

/// A process that waits for the next resource of its pass.
struct Runner {
    socket: Parent,
    pass: Pass,
    holder: Arc<Holder>,
    idle_since: Instant,
}

#[derive(Default)]
struct State {
    runner: Option<Runner>,
    base: Option<Base>,
    current: Option<Arc<Holder>>,
    candidate: Option<Holder>,
    /// The exports of the last compilation, and the types that it has asked for if it succeeded.
    used: Option<(Exports, Option<Vec<String>>)>,
    /// When all resources were last due.
    checked: Option<Instant>,
    /// Counts the rechecks.
    round: u64,
    /// A digest of the external facts when the last compilation has ended.
    facts: Option<u64>,
    /// Whether a repair waits for the next compilation.
    owes_repairs: bool,
}

/// Compiles catalogs, and applies their resources. It starts no process before it has work.
pub struct Worker {
    /// Whether to watch the code.
    follows: bool,
    /// `None` until the exports are known.
    exports: watch::Sender<Option<Exports>>,
    state: Mutex<State>,
}

impl Worker {
    pub fn new(follows: bool) -> Arc<Worker> {
        Arc::new(Worker { follows, exports: Default::default(), state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the exports for the next compilation, and returns whether one is due.
    pub fn offer(&self, exports: Option<Exports>) -> bool {
        let is_due = exports.as_ref().is_some_and(|exports| self.has_news(exports));
        self.exports.send_replace(exports);
        is_due
    }

    fn has_news(&self, exports: &Exports) -> bool {
        let Some((used, asked)) = &self.state().used else { return false };
        let matters = |(reference, _): &(&String, &String)| {
            let is_type = |name: &String| reference.split('[').next() == Some(name);
            asked.as_ref().is_none_or(|asked| asked.iter().any(is_type))
        };
        used.iter().filter(matters).ne(exports.iter().filter(matters))
    }

    /// Only new exports can do without new facts.
    pub async fn compile(&self, inputs: &Inputs, exports: Exports) -> Result<Holder, Problem> {
        if let Some(place) = &inputs.failed {
            return Err(Problem::new(format!("a class may be missing; fix the error at {place}")));
        }
        let base = self.state().base.take();
        let is_usable = self.has_news(&exports) && !self.puts_off_repairs();
        let base = base.filter(|base| base.setup == inputs.setup && is_usable);
        self.state().used = Some((exports.clone(), None));
        let late = |_| Problem::new("Puppet has not compiled the catalog within 5 minutes");
        let holder = tokio::time::timeout(COMPILATION, self.hold(base, inputs, &exports));
        let holder = holder.await.map_err(late)??;
        self.state().used = Some((exports, Some(holder.catalog.asked.clone())));
        Ok(holder)
    }

    async fn hold(
        &self,
        mut kept: Option<Base>,
        inputs: &Inputs,
        exports: &Exports,
    ) -> Result<Holder, Problem> {
        let data: Vec<&String> = exports.values().collect();
        let request = json!({"key": *KEY, "classes": inputs.classes, "exports": data});
        let files = inputs.setup.environment.as_ref().and_then(|path| File::open(path).ok());
        let _files = files.filter(|files| files.try_lock_shared().is_ok());
        for pause in PAUSES {
            tokio::time::sleep(Duration::from_secs(pause)).await;
            let has_new_facts = kept.is_none();
            let base = kept.take().map_or_else(|| Base::start(&inputs.setup), Ok)?;
            let Ok((catalog, socket)) = base.socket.ask(&request).await else { continue };
            let catalog: Arc<Catalog> = Arc::new(catalog?);
            self.state().base = (!catalog.asked.is_empty()).then_some(base);
            let inputs = inputs.clone();
            return Ok(Holder {
                catalog,
                inputs,
                exports: exports.clone(),
                has_new_facts,
                socket,
                _files,
            });
        }
        Err(Problem::new(DIED))
    }

    /// The result of the last run of the `Compiler`.
    pub fn take_candidate(&self) -> Option<Holder> {
        self.state().candidate.take()
    }

    /// Lets this catalog serve all further runs.
    pub fn adopt(&self, holder: Holder) {
        self.state().current = Some(Arc::new(holder));
    }

    /// Call this after each compilation.
    pub fn recheck(&self, has_compiled: bool) -> Option<Recheck> {
        let mut state = self.state();
        let holder = state.current.clone()?;
        let is_first = state.checked.is_none();
        let owes_repairs = std::mem::take(&mut state.owes_repairs);
        state.facts = Some(stamp_of(&holder.catalog.facts, true));
        let checked = state.checked.get_or_insert_with(Instant::now);
        // Compilations differ in length.
        let interval = Duration::from_secs(holder.catalog.interval).mul_f32(0.75);
        let recheck = if !interval.is_zero() && checked.elapsed() >= interval {
            *checked = Instant::now();
            Recheck::All
        } else {
            let is_new = has_compiled && holder.has_new_facts && !is_first;
            (is_new || owes_repairs).then_some(Recheck::Guarded)?
        };
        state.round += 1;
        Some(recheck)
    }

    /// Whether an external fact has changed since the last compilation. If so, all resources are
    /// checked after the next one.
    pub(super) fn puts_off_repairs(&self) -> bool {
        let mut state = self.state();
        let now = state.current.as_ref().map(|holder| stamp_of(&holder.catalog.facts, true));
        let is_outdated = state.facts.is_some() && state.facts != now;
        state.owes_repairs |= is_outdated;
        is_outdated
    }

    pub(super) fn round(&self) -> u64 {
        self.state().round
    }

    /// Applies one resource. If a process dies, repeats the run, if need be with a new holder.
    ///
    /// Without a `pass`, the resource gets a new process, which has no cached state.
    pub(super) async fn apply<T: DeserializeOwned>(
        self: &Arc<Self>,
        request: &Value,
        pass: Option<Pass>,
    ) -> Result<T, Problem> {
        for pause in PAUSES {
            let holder = self.state().current.clone().ok_or(Problem::new("there is no catalog"))?;
            let fits = |it: &Runner| Some(it.pass) == pass && Arc::ptr_eq(&it.holder, &holder);
            let runner = self.state().runner.take().filter(fits);
            let asked = match runner {
                Some(runner) => runner.socket.ask_itself(request).await,
                None => holder.socket.ask(request).await,
            };
            if let Ok((answer, socket)) = asked {
                if let (Ok(_), Some(pass)) = (&answer, pass) {
                    self.keep(Runner { socket, pass, holder, idle_since: Instant::now() });
                }
                return answer;
            }
            tracing::warn!("Puppet's process has ended, so the agent starts a new one");
            tokio::time::sleep(Duration::from_secs(pause)).await;
            if holder.socket.is_alive() {
                continue;
            }
            let new = self.hold(None, &holder.inputs, &holder.exports).await?;
            let [before, after] =
                [&*holder, &new].map(|it| it.catalog.vertices.iter().map(|it| &it.reference));
            if before.ne(after) {
                return Err(Problem::new("the old catalog is lost; run `quorate retry`"));
            }
            if let Some(old) = self.state().current.as_mut().filter(|it| Arc::ptr_eq(it, &holder)) {
                *old = Arc::new(new);
            }
        }
        Err(Problem::new(DIED))
    }

    /// Keeps a process until its pass has ended.
    fn keep(self: &Arc<Self>, runner: Runner) {
        self.state().runner = Some(runner);
        let worker = Arc::clone(self);
        task::spawn(async move {
            tokio::time::sleep(PASS_GAP).await;
            worker.state().runner.take_if(|runner| runner.idle_since.elapsed() >= PASS_GAP);
        });
    }
}

/// The tick of Puppet's `runinterval`. Puppet takes 0 for "without a pause", which watches replace.
fn tick(catalog: &Catalog) -> Option<Watch> {
    (catalog.interval > 0).then(|| Watch::Every(Duration::from_secs(catalog.interval)))
}

/// The resource `puppet[catalog]`. Each run leaves a candidate in the worker, also a dry run.
pub struct Compiler {
    pub worker: Arc<Worker>,
    pub inputs: Inputs,
}

impl fmt::Debug for Compiler {
    /// Omits the parameters, which can have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inputs.setup.fmt(f)
    }
}

#[async_trait]
impl Resource for Compiler {
    fn watches(&self) -> Vec<Watch> {
        let setup = &self.inputs.setup;
        let catalog = self.worker.state().current.as_ref().map(|holder| holder.catalog.clone());
        let catalog =
            catalog.unwrap_or_else(|| Arc::new(Catalog { interval: 1800, ..Catalog::default() }));
        let inside = |root| ["manifests", "modules", "data"].map(|it| Path::new(root).join(it));
        let mut code: Vec<_> = setup.environment.iter().flat_map(inside).collect();
        code.extend(setup.manifest.iter().map(Into::into).chain(catalog.code.iter().cloned()));
        code.sort();
        code.dedup_by(|below, above| below.starts_with(above));
        let code = code.into_iter().filter(|_| self.worker.follows);
        let paths = code.chain(catalog.facts.iter().map(Into::into));
        paths.map(|path| Watch::Tree(path.into())).chain(tick(&catalog)).collect()
    }

    fn is_unblocked_by(&self, kind: &str) -> bool {
        kind == "pkg"
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let work = async {
            let mut offered = self.worker.exports.subscribe();
            if offered.borrow().is_none() {
                cx.in_graph.note("waiting for the exports of other hosts");
            }
            let exports = offered.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            cx.in_graph.note("compiling");
            self.worker.compile(&self.inputs, exports.unwrap_or_default()).await
        };
        tokio::select! {
            holder = work => {
                self.worker.state().candidate = Some(holder.map_err(|it| it.to_string())?);
            }
            () = cx.cancel.cancelled() => return Err("the compilation was cancelled".to_owned()),
            () = cx.in_graph.agent_stops() => {}
        }
        Ok(Outcome::Unchanged)
    }
}
