//! Starts an agent from its settings, runs it, and determines its exit code. The checks here reject
//! invalid settings before anything is changed.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use super::Agent;
use super::convergence::Convergence;
use super::services::Draining;
use crate::api::{EXIT_DONE, EXIT_FAILED, EXIT_REFUSED};
use crate::deploys::{DeployFollower, storage};
use crate::desired::{Desired, Inputs, Options};
use crate::drain::Drain;
use crate::exchange::convergence::Reports;
use crate::exchange::{self, Exchange, ExchangeTasks, operator_settings};
use crate::executor::threads::relay::Relay;
use crate::executor::{EventSources, Executor, RunSurroundings};
use crate::graph_file::GraphFile;
use crate::graph_file::handover::Handover;
use crate::graph_file::read::{self, Extras, ParsedFile};
use crate::list_watch::ListWatch;
use crate::live::{self, Live};
use crate::own_service::{self, OwnService, check, fallback};
use crate::pause::Pausing;
use crate::requests::operator_settings::SettingsRequests;
use crate::requests::socket::Socket;
use crate::requests::{Requests, metrics, remote};
use crate::shutdown::signals::{SignalMeaning, Signals};
use crate::shutdown::stages::ShutdownStage;
use crate::shutdown::{Shutdown, third_signal};
use crate::temporary_state::TemporaryState;
use crate::undo::Undos;
use crate::watch::vertices::Watches;
use crate::watch::{CommandEvents, Commands, FileWatcher, WatchEvent};
use crate::{
    FULL_DISK_RETRY, Input, MetricsSettings, Settings, Surroundings, as_given, state_files, systemd,
};
use quorate_base::events::journal;
use quorate_base::ident::HostName;
use quorate_base::stderr::tell;
use quorate_base::store::follow::{self, FollowEvent};
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::memory::MemoryStore;
use quorate_base::store::{self, Store};
use quorate_base::task;
use quorate_cluster::leader::writes::NameClaim;
use quorate_cluster::runtime::{ClusterSettings, StopMode, state_folder};
use quorate_cluster::{ClusterStatus, Role, runtime as cluster};
use quorate_exchange::exports::OperatorSettings;
use quorate_kinds::ledger::Ledger;
use quorate_machine::process::environment;
use quorate_template::matching::ThisHost;

/// How an agent ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The process exits with this code.
    Exit(u8),
    /// The agent restarts with the same arguments.
    Restart {
        /// The command that caused the restart.
        order: cluster::AgentOrder,
        /// The state directory.
        folder: PathBuf,
        /// The name of this host.
        host: HostName,
    },
}

/// Runs an agent from start to end.
pub(crate) async fn run(settings: Settings) -> End {
    // Catch SIGHUP early, so that `systemctl reload` cannot kill an agent that is still starting.
    let _hangup = signal(SignalKind::hangup());
    systemd::forbid_core_dumps();
    let trial = own_service::limit_trial();
    // Watch the file before reading it, so that no change during the start is missed.
    let watching = watch_sources(&settings).await;
    let (rules, identity) = (settings.rules.clone(), settings.age_identity.clone());
    let extras = Extras { rules, identity, secrets: settings.secrets.clone(), ..Extras::default() };
    let source = match first_source(&settings, &extras) {
        Ok(mut source) => {
            if !settings.follow {
                source.forget_text();
            }
            source
        }
        Err(report) => {
            fallback::note_failure(&report);
            tell(report);
            return End::Exit(EXIT_FAILED);
        }
    };
    let variables = settings.variables.clone();
    let started = match watching {
        Ok(_) if check::is_asked() => match check_settings(&settings).await {
            Ok(()) => return End::Exit(EXIT_DONE),
            Err(refusal) => Err(refusal),
        },
        Ok(watching) => {
            let start = RunningAgent::start(settings, (source, extras), watching, trial);
            systemd::report_start(start).await
        }
        Err(refusal) => Err(refusal),
    };
    match started {
        Ok(agent) => agent.run().await,
        Err(refusal) => {
            let sentence = as_given(&variables, &refusal.sentence);
            fallback::note_failure(&sentence);
            tell(format_args!("error: {sentence}\n"));
            End::Exit(refusal.code)
        }
    }
}

/// Makes those checks of a start that need neither the state directory nor the ports, because the
/// agent that asks has both.
async fn check_settings(settings: &Settings) -> Result<(), Refusal> {
    check::has_same_user().map_err(Refusal::failed)?;
    if settings.converged.is_some_and(|converged| converged.exit) {
        let why = "--converged-timeout would end the service, and nothing would start it again";
        return Err(Refusal::failed(why));
    }
    reject_public_metrics(settings.metrics)?;
    if let Some(flags) = settings.cluster.clone() {
        cluster::check(&config(settings, flags, PathBuf::new())).await?;
    }
    Ok(())
}

/// Reads the graph that the agent starts with. The error lists all mistakes in the graph.
///
/// Call this on the thread that starts the agent. The agent can then reuse the memory that the
/// parser has freed. Parsing on another thread would need 34 MiB more memory for a graph of ten
/// thousand files.
fn first_source(settings: &Settings, extras: &Extras) -> Result<ParsedFile, String> {
    let rules = settings.rules.as_deref();
    let loaded = match &settings.input {
        Input::Yaml(path) => read::load(path, extras),
        Input::Mcl(path) => read::load_mcl(path, extras),
        Input::Puppet(path) => {
            let mut source = ParsedFile::empty();
            source.program =
                Arc::new(crate::puppet::program_at(path).map_err(|why| format!("error: {why}\n"))?);
            read::with_rules(source, String::new(), rules, read::Destination::Stderr)
        }
        Input::Empty => {
            read::with_rules(ParsedFile::empty(), String::new(), rules, read::Destination::Stderr)
        }
    };
    match loaded {
        Ok((source, warnings)) => {
            tell(warnings);
            Ok(source)
        }
        Err(refused) => Err(refused.report),
    }
}

/// Why an agent did not start.
struct Refusal {
    code: u8,
    sentence: String,
}

impl From<quorate_cluster::StartError> for Refusal {
    fn from(error: quorate_cluster::StartError) -> Self {
        Refusal { code: error.exit_code(), sentence: error.to_string() }
    }
}

impl Refusal {
    fn failed(sentence: impl Into<String>) -> Self {
        Refusal { code: EXIT_FAILED, sentence: sentence.into() }
    }
}

/// The agent's membership in a cluster. A standalone agent has no membership, and only holds the
/// lock of its state directory.
enum Membership {
    Alone { _folder: Arc<state_folder::StateFolder> },
    Cluster(Box<cluster::ClusterHandle>),
}

impl Membership {
    /// Returns the channel on which this agent receives commands, such as "restart". A standalone
    /// agent gets no commands.
    fn take_orders(&mut self) -> mpsc::Receiver<cluster::AgentOrder> {
        match self {
            Membership::Cluster(handle) => {
                std::mem::replace(&mut handle.orders, mpsc::channel(1).1)
            }
            Membership::Alone { .. } => mpsc::channel(1).1,
        }
    }

    /// The cluster status of this host. `None` on a standalone agent.
    fn status(&self) -> Option<watch::Receiver<ClusterStatus>> {
        match self {
            Membership::Cluster(handle) => Some(handle.status.clone()),
            Membership::Alone { .. } => None,
        }
    }

    /// Follows whether this host is a voter.
    fn is_voter(&self) -> watch::Receiver<bool> {
        let (sender, is_voter) = watch::channel(false);
        let Some(mut status) = self.status() else { return is_voter };
        task::spawn(async move {
            loop {
                let role = status.borrow_and_update().role;
                let votes = matches!(role, Role::Voter | Role::Waiting);
                sender.send_if_modified(|before| std::mem::replace(before, votes) != votes);
                if status.changed().await.is_err() {
                    return;
                }
            }
        });
        is_voter
    }

    /// Returns this agent's claim to its host name. The claim allows the agent to replace an
    /// earlier agent's exports.
    ///
    /// A temporary agent (`--tmp-prefix`) gets no claim. With a claim, it could replace the exports
    /// of the host's regular agent while the regular agent restarts.
    fn name_claim(&self, settings: &Settings) -> watch::Receiver<Option<NameClaim>> {
        match self {
            Membership::Cluster(handle) if !settings.tmp_prefix => handle.name_claim.clone(),
            _ => watch::channel(None).1,
        }
    }

    /// Returns the handle that answers cluster requests. `None` on a standalone agent.
    fn operator(&self) -> Option<cluster::Operator> {
        match self {
            Membership::Cluster(handle) => Some(handle.operator.clone()),
            Membership::Alone { .. } => None,
        }
    }
}

/// Opens the agent's socket, and starts the task that updates the etcd permissions of hosts.
///
/// Returns the socket and a channel. The channel holds the convergence state that each host has
/// reported. The agent updates the channel when a client requests the status.
fn listen(
    membership: &Membership,
    store: &Arc<dyn Store>,
    state_dir: &Path,
    changed: watch::Receiver<u64>,
    operator_settings: &watch::Receiver<Arc<OperatorSettings>>,
    is_voter: &watch::Receiver<bool>,
) -> Result<(Socket, watch::Receiver<Reports>), Refusal> {
    let (cluster, operator_settings) = (membership.operator(), operator_settings.clone());
    let (convergence, heard) = watch::channel(Reports::default());
    let requests = SettingsRequests {
        store: store.clone(),
        cluster: cluster.clone(),
        operator_settings,
        convergence,
    };
    operator_settings::keep_permissions(requests.clone(), is_voter.clone());
    if cluster.is_some() {
        exchange::moves::start(store.clone(), is_voter.clone());
    }
    let socket = Socket::listen(state_dir, changed, (cluster, requests));
    let failed = |why| {
        Refusal::failed(format!(
            "cannot create the agent's socket in {}: {why}",
            state_dir.display()
        ))
    };
    Ok((socket.map_err(failed)?, heard))
}

/// Cleans up after an interrupted agent, and reads the ledger.
fn ledger(settings: &Settings, state_dir: &Path) -> Result<Ledger, Refusal> {
    if settings.noop {
        return Ok(Ledger::look(state_dir));
    }
    quorate_machine::directory::remove_leftovers_from_now_on();
    // This comes first, because its notes are named like the temporary files that they point to.
    quorate_kinds::shared::validate::recover(state_dir);
    quorate_base::state_file::remove_leftovers(state_dir);
    Ledger::read(state_dir).map_err(|why| {
        let folder = state_dir.display();
        Refusal::failed(format!("cannot archive the damaged ledger: {why}; remove {folder}/undo"))
    })
}

/// The digest of the site that the last agent has applied, perhaps without a ledger.
fn earlier_site(
    state_dir: &Path,
    ledger: &Ledger,
    source: &ParsedFile,
    has_run_before: bool,
) -> Option<Arc<str>> {
    if source.site.is_none() {
        return storage::saved_digest(state_dir).map(Arc::from);
    }
    // Without a ledger, nothing says which site that was. Most likely, it is the present one.
    ledger.last_site().map(Arc::from).or_else(|| has_run_before.then(|| source.digest()))
}

impl Agent {
    /// Starts to answer the questions that operators ask through the store.
    fn answer_questions(&self, name_claim: watch::Receiver<Option<NameClaim>>) {
        let jobs = crate::jobs::Jobs {
            store: self.store.clone(),
            host: self.settings.host.clone(),
            state_dir: self.state_dir.clone(),
            follows: self.deploys.is_some(),
            noop: self.settings.noop,
            pause: self.pause.current.subscribe(),
        };
        remote::start(self.requests.socket.answerer.clone(), jobs, name_claim);
    }

    /// Continues as if the agent had started without a graph file.
    pub(super) fn follow_deploys(&mut self, handover: Handover) {
        tracing::info!("graph file given up; applying deploys from now on");
        self.settings.input = Input::Empty;
        self.graph_file = GraphFile::new(&self.settings, self.graph_file.extras.clone(), None);
        self.desired.follow_deploys();

        let accepted = self.exchange.tasks.follower.accept.subscribe();
        let following = (&[][..], accepted, self.pause.current.subscribe());
        self.deploys = DeployFollower::start(
            &self.settings,
            &self.store,
            &self.state_dir,
            following,
            self.cluster.clone(),
        );
        self.executor.trial_runs.checks = self.deploys.as_ref().map(|new| new.checks.clone());
        self.answer_questions(handover.name_claim);
    }
}

/// The agent and the tasks that it needs.
struct RunningAgent {
    agent: Agent,
    membership: Membership,
    /// The directory of `--tmp-prefix`. The directory is removed when this field is dropped.
    temporary: Option<TemporaryState>,
    /// The metrics server stops with the agent.
    _metrics: Option<metrics::Listener>,
}

impl RunningAgent {
    async fn start(
        settings: Settings,
        (source, extras): (ParsedFile, Extras),
        watching: Watching,
        trial: Option<tokio::task::JoinHandle<()>>,
    ) -> Result<RunningAgent, Refusal> {
        let (host, (folder, temporary)) = (settings.host.clone(), state_dir(&settings)?);
        let metrics = metrics_port(settings.metrics).await?;

        let has_run_before = crate::installation::identity(&folder).is_some();
        let (mut membership, store, folder) = membership(&settings, folder).await?;
        let (state_dir, (changes, changed)) = (folder.path().to_owned(), watch::channel(0));
        let ledger = ledger(&settings, &state_dir)?;
        let earlier = earlier_site(&state_dir, &ledger, &source, has_run_before);
        let mut source = source;
        let is_changed = earlier.as_ref().is_some_and(|digest| *digest != source.digest());
        source.site.iter_mut().for_each(|site| site.is_changed = is_changed);
        let undos = Undos::new(earlier);
        if store.leases_expire() {
            state_files::prepare(&state_dir);
        }
        let trust = exchange::Trust::default();
        let operator_settings =
            operator_settings::start(&store, membership.operator(), &state_dir, &trust);
        let is_voter = membership.is_voter();
        let (socket, heard) =
            listen(&membership, &store, &state_dir, changed, &operator_settings, &is_voter)?;
        let (signals, keys) = (signals()?, follow_keys(store.clone()));
        let noop = settings.noop;
        let files = watching.watches.file_watcher();
        let facts = crate::facts::start(
            store.clone(),
            host.clone(),
            noop,
            operator_settings.clone(),
            files,
        );
        let needs_digest =
            if settings.cluster.is_some() { is_voter } else { watch::channel(true).1 };
        let tasks = exchange::start(
            store.clone(),
            host.clone(),
            state_dir.clone(),
            noop,
            operator_settings.clone(),
            exchange::ClusterInputs { name_claim: membership.name_claim(&settings), needs_digest },
            trust,
        );
        log_start(&settings, &state_dir);
        let accepted = tasks.follower.accept.subscribe();
        let pause = Pausing::recall(&state_dir);
        let following = (&source.program.collect[..], accepted, pause.current.subscribe());
        let cluster = membership.status();
        let deploys = DeployFollower::start(&settings, &store, &state_dir, following, cluster);
        environment::prepare(&state_dir);
        let state_dir: Arc<Path> = Arc::from(state_dir);
        let Watching { watches, file_events, commands } = watching;
        let sources =
            EventSources { paths: Some(file_events), commands, keys, is_store_lost: false };
        let surroundings = RunSurroundings {
            host: host.clone(),
            labels: None,
            state_dir: state_dir.clone(),
            store: store.clone(),
            is_graph_whole: true,
            may_purge_old_files: false,
        };
        let live = Live::new(live::Sources {
            host: host.clone(),
            state_dir: state_dir.clone(),
            files: watches.file_watcher(),
            store: store.clone(),
            exports: tasks.exports.clone(),
            site: operator_settings.clone(),
        });
        let mut executor = Executor::new(&settings, watches, sources, surroundings, ledger);
        executor.trial_runs.checks = deploys.as_ref().map(|deploys| deploys.checks.clone());
        let start = executor.clock.start_unix;
        let memory = state_files::recall(&state_dir, store.leases_expire(), start);
        let me = ThisHost { key: tasks.key.clone(), ..ThisHost::new(host.clone()) };
        let options = options(&settings, &*store, deploys.is_some());
        let inputs = Inputs::new(options, me, facts.borrow().clone());
        let own = (host.clone(), store.clone());
        let own_service = OwnService::start(own, membership.operator(), membership.status(), trial);
        executor.notes.set_own_restart(own_service.clone());
        let handover = Handover::offered(&settings, membership.name_claim(&settings));
        let agent = Agent {
            locks: super::locks::Locks::recall(&state_dir),
            saved_probes: Default::default(),
            own_service,
            draining: Draining::new(
                Drain::start(store.clone(), host.clone()),
                ListWatch::new(store.leases_expire().then(|| store.clone())),
            ),
            switchovers: Default::default(),
            shared_jobs: crate::shared_jobs::SharedJobs::new(store.clone(), host.clone()),
            state_dir,
            instance: folder.identity().instance,
            cluster: membership.status(),
            facts,
            live,
            graph_file: GraphFile::new(&settings, extras, handover),
            exchange: Exchange { tasks, operator_settings, heard },
            deploys,
            inputs: Default::default(),
            desired: Desired::new(source, inputs, memory),
            shutdown: Shutdown::new(&settings, executor.clock.start),
            shutdown_hook: Default::default(),
            executor,
            holdups: Default::default(),
            forgotten: Default::default(),
            online_hosts: Default::default(),
            convergence: Convergence::default(),
            undos,
            requests: Requests::new(socket, changes),
            signals,
            pause,
            orders: membership.take_orders(),
            settings,
            store,
        };
        let _metrics = serve_metrics(metrics, &agent.requests.socket)?;
        Ok(RunningAgent { _metrics, agent, membership, temporary })
    }

    /// Runs the agent's loop. Afterwards, stops the tasks that exchange exports and the tasks that
    /// run the cluster.
    async fn run(mut self) -> End {
        self.temporary.iter().for_each(TemporaryState::mark);
        journal::open(&self.agent.state_dir);
        if self.agent.settings.answers() {
            self.agent.answer_questions(self.membership.name_claim(&self.agent.settings));
        }
        // The agent's loop is a future, and a `Relay` lets any thread poll that future. So after
        // applying a resource, a thread can run the loop itself to start the next resource. This
        // avoids waking another thread. The shutdown code below runs outside the `Relay`, on the
        // current task.
        let relay = Relay::new(|turn| async move {
            self.agent.executor.runs.set_loop(turn);
            self.agent.run().await;
            self
        });
        self = relay.await;
        // Declare `temporary` first, so that it is dropped last. Dropping it removes the temporary
        // state directory. The socket in that directory must already be gone by then.
        let RunningAgent { temporary, agent, membership, .. } = self;
        let Agent {
            settings, state_dir, mut executor, exchange, shutdown, mut signals, live, ..
        } = agent;
        // Notify systemd only if the agent really stops. A restart uses `exec`, so the process
        // keeps running.
        if shutdown.restart().is_none() {
            systemd::report_stop();
        }
        executor.keep_refreshes().await;
        let mut stage = shutdown.stage;
        if stage == ShutdownStage::Killed {
            executor.runs.kill().await;
        }
        live.stop(stage == ShutdownStage::Killed).await;
        executor.watches.stop(stage == ShutdownStage::Killed).await;
        // Withdraw the exports if the host leaves the cluster. The host will not come back, so
        // there is no reason to keep them until their lease expires.
        let leaves = stage == ShutdownStage::Stopping { leave: true };
        let withdraw = settings.withdraw || leaves;
        let (modes, wanted) = watch::channel(stop_mode(stage));
        let mut out = std::pin::pin!(stop_services(exchange.tasks, withdraw, membership, wanted));
        loop {
            tokio::select! {
                () = &mut out => break,
                asked = signals.next() => {
                    // SIGHUP has no effect during the shutdown.
                    if let SignalMeaning::End(signal) = asked {
                        stage = stage.after(signal);
                        modes.send_replace(stop_mode(stage));
                    }
                }
            }
        }
        journal::close();
        // The process ends soon, so its memory need not be freed.
        std::mem::forget((executor.engine, executor.running, agent.desired, agent.undos));
        std::mem::forget((executor.safeguards.ledger, executor.safeguards.owners));
        match (stage, shutdown.restart()) {
            // A signal during the shutdown cancels the restart.
            (ShutdownStage::Stopping { leave: false }, Some(order)) => {
                temporary.into_iter().for_each(TemporaryState::hand_over);
                End::Restart {
                    order: order.clone(),
                    folder: state_dir.to_path_buf(),
                    host: settings.host,
                }
            }
            _ => End::Exit(shutdown.exit_code(stage)),
        }
    }
}

/// Stops the tasks that exchange exports, and then the tasks that run the cluster. The channel
/// `wanted` says whether the host also leaves the cluster.
///
/// A second stop signal (such as another Ctrl-C) speeds up the shutdown. The agent then does not
/// wait until its exports are withdrawn. Instead, the exports expire with their lease.
async fn stop_services(
    exchange: ExchangeTasks,
    withdraw: bool,
    membership: Membership,
    wanted: watch::Receiver<StopMode>,
) {
    let mut hurried = wanted.clone();
    tokio::select! {
        () = exchange.stop(withdraw) => {}
        Ok(_) = hurried.wait_for(|mode| *mode > StopMode::Leave) => {}
    }
    if let Membership::Cluster(handle) = membership {
        handle.stop(wanted).await;
    }
}

fn options(settings: &Settings, store: &dyn Store, follows_deploys: bool) -> Options {
    Options {
        overrides: settings.everywhere(),
        follows_deploys,
        has_lasting_store: store.leases_expire(),
        has_rules_file: settings.rules.is_some(),
        runs_manifest: matches!(settings.input, Input::Puppet(_)),
        watches_files: settings.follow,
        puppet: settings.puppet.clone(),
    }
}

fn stop_mode(stage: ShutdownStage) -> StopMode {
    match stage {
        ShutdownStage::Running | ShutdownStage::Stopping { leave: false } => StopMode::Stay,
        ShutdownStage::Stopping { leave: true } => StopMode::Leave,
        ShutdownStage::Hurrying { .. } => StopMode::Hurry,
        ShutdownStage::Killed => StopMode::Now,
    }
}

/// Returns the state directory. If the directory is temporary, also returns a guard that removes
/// the directory when dropped.
fn state_dir(settings: &Settings) -> Result<(PathBuf, Option<TemporaryState>), Refusal> {
    if settings.tmp_prefix {
        let made = TemporaryState::of(&settings.host).map_err(|why| {
            Refusal::failed(format!("cannot create a temporary state directory: {why}"))
        })?;
        return Ok((made.path().to_owned(), Some(made)));
    }
    if let Some(named) = &settings.prefix {
        return Ok((named.clone(), None));
    }
    let around = Surroundings::read();
    let folder = around.state_dir(&settings.host);
    reject_new_name(settings, &around, &folder)?;
    Ok((folder, None))
}

/// Fails if the machine's host name has changed, for example through DHCP.
///
/// The default state directory is named after the host. So without this check, a renamed machine
/// would start with a new, empty directory. The agent would generate new passwords, and might
/// create a second, empty cluster.
fn reject_new_name(
    settings: &Settings,
    around: &Surroundings,
    folder: &Path,
) -> Result<(), Refusal> {
    let root = around.state_directory.clone().unwrap_or_else(|| around.state_root());
    if settings.named || folder.join("identity.json").exists() {
        return Ok(());
    }
    let Some((folder, before)) = state_folder::of_former_name(&root) else { return Ok(()) };
    let host = settings.host.to_string();
    Err(quorate_cluster::StartError::Renamed { folder, before, host }.into())
}

async fn membership(
    settings: &Settings,
    folder: PathBuf,
) -> Result<(Membership, Arc<dyn Store>, Arc<state_folder::StateFolder>), Refusal> {
    let Some(wanted) = settings.cluster.clone() else {
        let folder = Arc::new(
            state_folder::open(&folder, &settings.host)
                .map_err(|refusal| explain_new_name(settings, refusal))?,
        );
        folder.refuse_alone()?;
        folder.note_name(settings.named)?;
        match folder.persist_standalone() {
            Err(error) if error.is_disk_full() => {
                tracing::warn!("{error}. The agent keeps managing this host, and retries");
                task::spawn(keep_later(Arc::downgrade(&folder)));
            }
            kept => kept?,
        }
        let alone = Membership::Alone { _folder: folder.clone() };
        return Ok((alone, standalone_store(settings).await?, folder));
    };
    let handle = cluster::start(config(settings, wanted, folder)).await;
    let handle = handle.map_err(|refusal| explain_new_name(settings, refusal))?;
    let (store, folder) = (handle.store.clone(), handle.state.clone());
    Ok((Membership::Cluster(Box::new(handle)), store, folder))
}

/// Returns a store that holds only the labels from the settings.
async fn standalone_store(settings: &Settings) -> Result<Arc<dyn Store>, Refusal> {
    let store = MemoryStore::standalone();
    if !settings.labels.is_empty() {
        let mut record = HostSettings::default();
        record.label(&settings.labels, &[]).map_err(|why| Refusal::failed(why.to_string()))?;
        let put = store::Op::Put {
            key: host_settings::key(&settings.host),
            value: record.encode(),
            lease: None,
        };
        let written = store.txn(store::Txn { when: Vec::new(), then: vec![put] }).await;
        written.map_err(|why| Refusal::failed(why.to_string()))?;
    }
    Ok(Arc::new(store))
}

/// Saves the identity of a standalone agent as soon as the disk has space.
async fn keep_later(folder: Weak<state_folder::StateFolder>) {
    while folder.upgrade().is_some_and(|folder| folder.persist_standalone().is_err()) {
        tokio::time::sleep(FULL_DISK_RETRY).await;
    }
}

/// Replaces the error "the state directory belongs to another host" with "the machine was renamed".
/// If the user chose the host name with `--hostname`, the error stays unchanged.
fn explain_new_name(
    settings: &Settings,
    refusal: quorate_cluster::StartError,
) -> quorate_cluster::StartError {
    use quorate_cluster::StartError::{FolderOfOther, Renamed};
    match refusal {
        FolderOfOther { folder, owner, host } if !settings.named => {
            Renamed { folder, before: owner, host }
        }
        other => other,
    }
}

fn config(settings: &Settings, flags: ClusterSettings, state_dir: PathBuf) -> cluster::Config {
    let flags = ClusterSettings { prefers_tls: prefers_tls(settings, &flags, &state_dir), ..flags };
    let host = settings.host.clone();
    let named = settings.named;
    let exits = settings.max_runtime.is_some() || settings.converged.is_some_and(|it| it.exit);
    let graph = match &settings.input {
        _ if exits => cluster::GraphSource::Once,
        Input::Yaml(path) if read::is_stream(path) => cluster::GraphSource::Once,
        Input::Yaml(_) | Input::Puppet(_) | Input::Mcl(_) => cluster::GraphSource::File,
        Input::Empty => cluster::GraphSource::Deploys,
    };
    cluster::Config { host, named, state_dir, graph, flags, etcd_path: None, child_program: None }
}

/// Over plain HTTP, every user of the machine could deploy, and so become root. A host that is in a
/// cluster keeps its URLs.
fn prefers_tls(settings: &Settings, flags: &ClusterSettings, state_dir: &Path) -> bool {
    let lists = [
        &flags.seeds,
        &flags.client_urls,
        &flags.server_urls,
        &flags.advertise_client_urls,
        &flags.advertise_server_urls,
    ];
    if flags.no_server || lists.into_iter().flatten().any(|url| url.contains("http://")) {
        return false;
    }
    let is_new = crate::installation::identity(state_dir).is_none_or(|own| !own.is_of_cluster());
    let gives_root = matches!(settings.input, Input::Empty) && nix::unistd::geteuid().is_root();
    (is_new && gives_root) || cluster::HostCertificate::path(state_dir).exists()
}

/// Requires a loopback address for the metrics, unless a flag allows another one. Metrics reveal
/// the kinds of resources and the roles of hosts.
fn reject_public_metrics(wanted: Option<MetricsSettings>) -> Result<(), Refusal> {
    match wanted {
        Some(one) if !one.insecure_network && !one.address.ip().is_loopback() => {
            let url = format!("http://{}/metrics", one.address);
            Err(quorate_cluster::StartError::InsecureNetwork { url }.into())
        }
        _ => Ok(()),
    }
}

/// Binds the metrics port before the agent changes anything. Clients that connect early wait until
/// the agent has started.
async fn metrics_port(wanted: Option<MetricsSettings>) -> Result<Option<TcpListener>, Refusal> {
    reject_public_metrics(wanted)?;
    let Some(MetricsSettings { address, .. }) = wanted else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    listener.map(Some).map_err(|why| Refusal {
        code: EXIT_REFUSED,
        sentence: format!(
            "metrics cannot be served on {address}: {why}; choose another address with \
             --prometheus-listen"
        ),
    })
}

fn serve_metrics(
    port: Option<TcpListener>,
    socket: &Socket,
) -> Result<Option<metrics::Listener>, Refusal> {
    let listener = port.map(|port| metrics::listen(port, socket.sender.clone()));
    listener.transpose().map_err(|why| Refusal::failed(format!("cannot serve metrics: {why}")))
}

/// The watches on files and commands, and the channels that deliver their events.
struct Watching {
    watches: Watches,
    file_events: mpsc::Receiver<WatchEvent>,
    commands: CommandEvents,
}

/// Starts the file watcher. If `settings.follow` is true, also watches the graph file for changes.
async fn watch_sources(settings: &Settings) -> Result<Watching, Refusal> {
    let (file_watcher, file_events) =
        FileWatcher::start().map_err(|why| Refusal::failed(why.to_string()))?;
    let (watched, commands) = Commands::new();
    let mut watches = Watches::new(file_watcher, watched);
    if let (Input::Yaml(path) | Input::Mcl(path), true) = (&settings.input, settings.follow) {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        watches.add_source(path.into()).await.map_err(Refusal::failed)?;
        if let Some(rules) = &settings.rules {
            let rules = std::path::absolute(rules).unwrap_or_else(|_| rules.clone());
            watches.add_source(rules.into()).await.map_err(Refusal::failed)?;
        }
    }
    Ok(Watching { watches, file_events, commands })
}

fn signals() -> Result<Signals, Refusal> {
    let signals = Signals::new().and_then(|signals| third_signal::start().map(|()| signals));
    signals.map_err(|why| Refusal::failed(format!("cannot set up signal handling: {why}")))
}

fn log_start(settings: &Settings, state_dir: &Path) {
    let graph = match &settings.input {
        Input::Yaml(path) | Input::Puppet(path) | Input::Mcl(path) => path.display().to_string(),
        Input::Empty if settings.cluster.is_some() => "the graph from `quorate deploy`".to_owned(),
        Input::Empty => "an empty graph".to_owned(),
    };
    tracing::info!("{} runs {graph}; state directory: {}", settings.host, state_dir.display());
    if let Some(error) = fallback::error() {
        tracing::error!("{error}");
    }
    let stays = settings.converged.is_none_or(|one| !one.exit);
    if settings.cluster.is_none() && settings.named && stays {
        tracing::info!(
            "this agent is standalone, so other hosts cannot join; to create a cluster, start \
             the first host with --ideal-cluster-size and the others with --seeds"
        );
    }
}

/// Watches the keys below `kv/` in the store. Resources of the kind `kv` manage these keys.
fn follow_keys(store: Arc<dyn Store>) -> mpsc::Receiver<FollowEvent> {
    follow::follow(store, &format!("{}kv/", store::PREFIX))
}
