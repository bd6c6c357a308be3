//! Starts this host's cluster tasks. All startup checks run before the first task starts, and they
//! do not change etcd's data.

mod contact;
mod delay;
mod listen;
mod options;
pub(super) mod ports;
mod seeds;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use self::contact::{Contacted, KnownHosts};
use self::delay::Delay;
use self::listen::ListenUrls;
use super::etcd::rpc::Rpc;
use super::etcd::{old_entries, process, snapshots, users};
use super::membership::{self, steps};
use super::name_claim::{self, ClaimError};
use super::tasks::Tasks;
use super::tls::{Credentials, PreferredAuthority};
use super::topology::status;
use super::{
    AgentOrder, ClusterHandle, Config, Context, DEAD_AFTER, GraphSource, IDEAL_SIZE, Listen,
    LocalEtcd, Operator, Settings, Signals, StopMode, diagnosis, first_use, leader, leave,
    now_seconds, orders, state_folder, tls,
};
use crate::address::{self, Addresses, Typed, Url};
use crate::etcd::flags::Version;
use crate::etcd_store::{Endpoints, EtcdStore};
use crate::startup::{self, Contact, DataOwner, KEEP_THE_DATA, Start, StartFacts};
use crate::state_folder::Phase;
use crate::tls::{TlsError, TlsFlags};
use crate::{ClusterStatus, Role, StartError};
use quorate_base::task;

/// How long a starting agent tries to reserve its host name in the store. If this time runs out,
/// the start continues and a background task reserves the name later.
const CLAIM: Duration = Duration::from_secs(2);
/// If a task fails after the agent has run this long, the agent restarts. If a task fails earlier,
/// the agent exits, since the failure would probably recur.
const SETTLED: Duration = Duration::from_secs(60);
/// The capacity of the queue for [`AgentOrder`]s. The queue needs to hold only one order, because
/// every order makes the agent exit or restart. An order is rejected if the queue is full.
const ORDERS: usize = 1;

/// Starts this host's cluster tasks. Returns when all startup checks have passed, even if the
/// cluster is still forming. A full disk does not fail the start. Neither does a missing name or
/// address, if the host has something to apply without its cluster.
///
/// # Errors
/// A startup check failed; see [`StartError`].
pub async fn start(config: Config) -> Result<ClusterHandle, StartError> {
    let mut addresses = addresses(&config)?;
    let mut urls = ListenUrls::new(&addresses, config.flags.tls.join_port)?;
    let ((mut listen, warnings), mut no_network) = match urls.resolve().await {
        Ok(resolved) => (resolved, None),
        Err(error) => (Default::default(), Some(error)),
    };
    let names = seeds::Names::new(&config.host, &addresses);
    let seeds::Sorted { others, mistaken } =
        seeds::sort(addresses.seeds, &listen.addresses(), &names).await;
    addresses.seeds = others;
    let own = listen.addresses();
    let credentials = |preferred| tls::prepare(&config, &addresses, &own, preferred);
    let tls = credentials(PreferredAuthority::OfToken)?;
    if !tls.by_authority() {
        listen.join.clear();
        urls = urls.without_join();
    }
    let folder = Arc::new(state_folder::open(&config.state_dir, &config.host)?);
    folder.note_name(config.named)?;
    folder.note_options(options::render(&config.flags))?;
    // `server()` finds the etcd program and checks its version, usually at the lowest CPU priority.
    // Use normal priority if this host creates the cluster or is already a member. In both cases, a
    // slow start could delay other hosts.
    let hurry = addresses.seeds.is_empty() || folder.identity().phase != Phase::None;
    let mut server = server(&config, hurry).await?;
    match &server {
        Server::Etcd(_) => {
            process::end_orphans(&folder.etcd_dir()).await;
            match ports::are_free(&listen).await {
                Err(error @ StartError::NoAddress { .. }) => no_network = Some(error),
                checked => checked?,
            }
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        _ => listen = Listen::default(),
    }
    let mut delay = None;
    if let Some(error) = no_network {
        if !can_work_alone(config.graph, &folder) {
            return Err(error);
        }
        (delay, listen) = (Some(Delay::Network(Box::new(urls))), Listen::default());
    }
    let (identity, data) = (folder.identity(), folder.data());
    let known = KnownHosts::new(&folder, &addresses);
    let mut former = None;
    if tls.changes_authority {
        former = credentials(PreferredAuthority::OfCertificate).ok();
    }
    let FirstContact { tls, rpc, contact, has_asked } =
        meet((tls, former), &known, &addresses, &folder).await?;
    let facts = StartFacts {
        phase: identity.phase,
        data,
        knows_cluster: identity.cluster_uuid.is_some(),
        seeds: !addresses.seeds.is_empty(),
        contact: contact.answer,
        server: server.kind(),
    };
    let mut first = startup::decide(facts);
    // The certificate of another cluster must not replace the one that fits this host's data.
    if has_asked && contact.stranger.is_some() && !matches!(facts.contact, Contact::Answers(_)) {
        first = Start::RefuseForeign;
    }
    let foreign_seeds = foreign_seeds(&contact, &addresses, data);
    // Do not start etcd if the existing data is too old for a direct upgrade to this etcd version.
    // If the cluster has no leader, the other members may need this one for a quorum. etcd then
    // checks the data itself, unless it is certain to crash.
    if matches!(first, Start::Spawn | Start::FoundAgain)
        && let Server::Etcd(program) = &server
        && let Some(why) = server
            .cannot_follow(&folder)
            .filter(|_| contact.led)
            .or_else(|| old_entries::obstacle(&folder, program))
    {
        tracing::warn!("{why}. For now, this host acts as a client and does not run etcd");
        (server, listen) = (Server::Unfit(why), Listen::default());
        first = startup::decide(StartFacts { server: startup::Server::Nowhere, ..facts });
    }
    if first == Start::Seek
        && identity.phase == Phase::None
        && contact.led
        && let Server::Etcd(program) = &server
        && let Some(why) = users::would_weaken(&rpc, &known.all, program).await
    {
        tracing::warn!("this host cannot be a voter: {why}");
        (server, listen) = (Server::Unfit(why), Listen::default());
        first = startup::decide(StartFacts { server: startup::Server::Nowhere, ..facts });
    }
    tracing::debug!(%facts, "checked the state of this host at startup");
    tracing::debug!(first = first.describe(), "the agent will {}", first.describe());
    judge_seeds(first, &config, mistaken.first())?;
    refuse(first, (&server, facts.data), &folder, &contact)?;
    match first {
        // The next start creates the CA or asks for a token, once it knows the host's addresses.
        _ if delay.is_some() => {}
        Start::Found | Start::FoundAgain => tls.found()?,
        _ if identity.is_member_without_tls() => {
            tls.needs_token().map_err(|_| TlsError::PlainCluster)?;
        }
        _ => tls.needs_token()?,
    }
    // This host is not a member now, but it may have been one in an earlier run. If so, it may
    // still have a member's certificate and rights. `steps::resign` drops them below.
    let former = first == Start::Seek && identity.phase == Phase::None;

    let ours = !config.flags.no_server;
    let endpoints =
        Endpoints::with_access(known.all, identity.cluster_id, ours, Arc::clone(&tls.access));
    let (orderer, ordered) = mpsc::channel(ORDERS);
    let agent = agent(&config, addresses, listen, server, folder, (endpoints, rpc, tls, orderer))?;
    let agent = Arc::new(Context { foreign_seeds, ..agent });
    // If the cluster has a leader, reserve this host's name in the store right away. Without a
    // leader, the write would time out. Waiting for that timeout would delay the start of this
    // host's etcd. The other members may need this etcd for a quorum.
    if contact.led {
        claim_early(&agent).await?;
    }
    match store(&agent) {
        Err(error) if error.is_disk_full() => delay = delay.or(Some(Delay::Disk)),
        stored => stored?,
    }
    if former {
        steps::resign(&agent);
    }
    Ok(run(agent, (first, delay), ordered))
}

/// What the other hosts have answered, and to which credentials.
struct FirstContact {
    tls: Credentials,
    rpc: Rpc,
    contact: Contacted,
    /// Whether this host has asked for a certificate with its join token.
    has_asked: bool,
}

/// Contacts the other hosts. `former` has the stored certificate if the join token names another
/// CA. Then either the cluster has replaced its CA, or the token is from a reinstalled seed.
async fn meet(
    (tls, former): (Credentials, Option<Credentials>),
    known: &KnownHosts,
    addresses: &Addresses,
    folder: &state_folder::StateFolder,
) -> Result<FirstContact, StartError> {
    let identity = folder.identity();
    let has_data = identity.phase == Phase::Member && folder.data() == DataOwner::Ours;
    let ask = async |tls: Credentials| {
        let rpc = Rpc::new(Arc::clone(&tls.access));
        let has_asked = tls.lacks_certificate();
        let cold = has_data && !has_asked;
        let contact = contact::make(&rpc, known, (addresses, &identity), &tls, cold).await?;
        Ok(FirstContact { tls, rpc, contact, has_asked })
    };
    let Some(former) = former else { return ask(tls).await };

    let rpc = Rpc::new(Arc::clone(&former.access));
    if !known.has_member_of(identity.cluster_id, &rpc).await {
        tracing::warn!("the join token is for a new CA; requesting a certificate from that CA");
        let met = ask(tls).await;
        let is_ours = met.as_ref().is_ok_and(|it| matches!(it.contact.answer, Contact::Answers(_)));
        if is_ours || !known.has_usable_voter(&former).await {
            return met;
        }
    }
    tracing::warn!("ignoring the join token: no voter of this host's cluster uses its CA");
    ask(former).await
}

/// Whether the agent has something to apply while it waits for the network. The wait ends with a
/// restart, so the agent must be able to read its graph again.
fn can_work_alone(graph: GraphSource, folder: &state_folder::StateFolder) -> bool {
    match graph {
        GraphSource::File => true,
        GraphSource::Once => false,
        GraphSource::Deploys => folder.identity().is_of_cluster(),
    }
}

/// The first step of the membership, and a problem that must end before this step.
type FirstStep = (Start, Option<Delay>);

/// Writes the identity and the certificates to the state directory.
fn store(agent: &Context) -> Result<(), StartError> {
    agent.folder.keep()?;
    let path = agent.folder.path().to_owned();
    agent.tls.save().map_err(|source| StartError::Io { what: "cannot write to", path, source })
}

/// Stops this host from creating a second cluster when a seed's name resolves to the wrong address.
///
/// A host ignores seeds that point to its own address, and creates a cluster if no seed remains.
/// Suppose the name of the only seed wrongly resolves to 127.0.1.1. Without this check, the host
/// would ignore that seed and create a cluster of its own.
fn judge_seeds(first: Start, config: &Config, mistaken: Option<&Url>) -> Result<(), StartError> {
    let lonely = matches!(first, Start::Found | Start::RefuseNoEtcd | Start::RefuseNoSeeds);
    if let (true, Some(seed)) = (lonely, mistaken) {
        let (seed, name) = (seed.text.clone(), seed.host.clone());
        return Err(StartError::SeedIsHere { seed, name, host: config.host.to_string() });
    }
    let TlsFlags { token, token_file, .. } = &config.flags.tls;
    if first == Start::Found && (token.is_some() || token_file.is_some()) {
        return Err(StartError::TokenWithoutSeeds);
    }
    if first == Start::Found && config.flags.seeds.iter().any(|seed| !seed.is_empty()) {
        tracing::info!("all addresses in --seeds belong to this host: creating a cluster");
    }
    Ok(())
}

/// A member starts although only another cluster answers, because its own may be down. Returns the
/// text that tells the user.
fn foreign_seeds(contact: &Contacted, addresses: &Addresses, data: DataOwner) -> Option<String> {
    let (url, _) = contact.stranger.as_ref().filter(|_| contact.answer == Contact::Foreign)?;
    let next = match data {
        DataOwner::Ours => KEEP_THE_DATA,
        _ => {
            "correct `--seeds`, or stop the agent and run `quorate cluster rejoin` to join the \
              seed's cluster"
        }
    };
    let is_seed = addresses.seeds.iter().any(|seed| seed.text == *url);
    is_seed.then(|| format!("seed {url} is in another cluster than this host; {next}"))
}

/// Whether this host can run etcd.
enum Server {
    /// The host can run this etcd program.
    Etcd(process::Program),
    /// `--no-server` forbids running etcd.
    Never,
    /// The host has no usable etcd program. The string says why.
    Nowhere(String),
    /// The installed etcd is too new for this host's data, or too old for its cluster. The text
    /// says what to do.
    Unfit(String),
}

impl Server {
    /// Converts this value to the input of [`startup::decide`].
    fn kind(&self) -> startup::Server {
        match self {
            Server::Etcd(_) => startup::Server::Etcd,
            Server::Never => startup::Server::Never,
            Server::Nowhere(_) | Server::Unfit(_) => startup::Server::Nowhere,
        }
    }

    /// Returns an error message if this etcd cannot use the existing data, because the upgrade
    /// would skip a version.
    ///
    /// This function does not check downgrades; etcd does. A downgrade works as long as some other
    /// member still runs the older version. But this function does not know the other members'
    /// versions.
    fn cannot_follow(&self, folder: &state_folder::StateFolder) -> Option<String> {
        let last = Version::parse(&folder.identity().etcd?)?;
        let Server::Etcd(program) = self else { return None };
        let newer = (program.version.major, program.version.minor) > (last.major, last.minor);
        let first = program.version.step_before(last).filter(|_| newer)?;
        Some(format!(
            "{} (version {}) cannot use data from etcd {last}. Upgrade in steps, starting with \
             etcd {first}",
            program.path.display(),
            program.version
        ))
    }
}

/// Makes those checks of [`start`] that read only the flags and the etcd program.
pub async fn check(config: &Config) -> Result<(), StartError> {
    ListenUrls::new(&addresses(config)?, config.flags.tls.join_port)?;
    server(config, true).await.map(drop)
}

/// Finds the etcd program. A host without etcd runs as a client. Fails if the user specified a
/// program that is missing or too old.
async fn server(config: &Config, hurry: bool) -> Result<Server, StartError> {
    if config.flags.no_server {
        return Ok(Server::Never);
    }
    Ok(match process::find(config.etcd_path.as_deref(), hurry).await? {
        process::Found::Program(program) => Server::Etcd(program),
        process::Found::Nothing(why) => Server::Nowhere(why),
    })
}

fn addresses(config: &Config) -> Result<Addresses, StartError> {
    let typed = Typed {
        client: &config.flags.client_urls,
        peer: &config.flags.server_urls,
        advertise_client: &config.flags.advertise_client_urls,
        advertise_peer: &config.flags.advertise_server_urls,
        seeds: &config.flags.seeds,
        insecure: config.flags.insecure_network,
        asks_for_tls: config.flags.tls.asks_for_tls().or(config.flags.prefers_tls.then_some("TLS")),
    };
    match config.flags.no_server {
        true => address::choose_client(typed),
        false => address::choose(typed),
    }
}

fn refuse(
    first: Start,
    (server, data): (&Server, DataOwner),
    folder: &state_folder::StateFolder,
    contact: &Contacted,
) -> Result<(), StartError> {
    let path = folder.path().to_owned();
    match first {
        Start::RefuseData => Err(StartError::ForeignData { folder: path }),
        Start::RefuseLost => {
            Err(StartError::DataGone { folder: path, found: data.found_instead() })
        }
        Start::RefuseForeign => {
            let (seed, theirs) = contact.stranger.clone().unwrap_or_default();
            let show = crate::member_id::show_id;
            let ours = contact.ours.map(show).unwrap_or_default();
            Err(StartError::ForeignCluster { seed, theirs: show(theirs), ours })
        }
        Start::RefuseNoSeeds => Err(StartError::NoSeeds),
        Start::RefuseNoEtcd => {
            let why = match server {
                Server::Nowhere(why) | Server::Unfit(why) => why.clone(),
                _ => String::new(),
            };
            Err(StartError::NoEtcd { why })
        }
        _ => Ok(()),
    }
}

/// The connections, the certificates and the command channel of an agent.
type StartContext = (Arc<Endpoints>, Rpc, tls::Credentials, mpsc::Sender<AgentOrder>);

fn agent(
    config: &Config,
    addresses: Addresses,
    listen: Listen,
    server: Server,
    folder: Arc<state_folder::StateFolder>,
    (endpoints, rpc, tls, orders): StartContext,
) -> Result<Context, StartError> {
    let system = |what, source| StartError::Io { what, path: std::path::PathBuf::new(), source };
    let starter = match &config.child_program {
        Some(path) => path.clone(),
        None => std::env::current_exe()
            .map_err(|e| system("cannot find the path of the quorate program", e))?,
    };
    let spawner = process::Spawner::start().map_err(|e| system("cannot start a thread", e))?;
    let (program, missing) = match server {
        Server::Etcd(program) => (Some(program), None),
        Server::Never => (None, None),
        Server::Nowhere(why) => (None, Some(StartError::NoEtcd { why }.to_string())),
        Server::Unfit(why) => (None, Some(why)),
    };
    let identity = folder.identity();
    let mut status = ClusterStatus::new(Role::Starting, &identity.instance);
    status.etcd = program.as_ref().map(|e| e.version.to_string());
    let own_url = reached_here(&listen);
    // The agent connects to the listen address of the local etcd, but etcd's certificate is for the
    // advertised address. So verify the certificate against the advertised address.
    if let Some(url) = addresses.client.first().and_then(|url| Url::parse("", url, 1).ok()) {
        tls.access.set_alias(&own_url, &url.host);
    }
    Ok(Context {
        host: config.host.to_string(),
        instance: identity.instance,
        machine: state_folder::machine(),
        started: now_seconds(),
        addresses,
        listen,
        own_url,
        settings: Settings {
            no_rejoin: config.flags.no_rejoin,
            ideal: config.flags.ideal_size.unwrap_or(IDEAL_SIZE),
            floor: config.flags.min_size.unwrap_or(1),
            allow_even: config.flags.allow_even,
            zone: config.flags.zone.clone(),
            strict: config.flags.etcd_strict,
            quota: config.flags.quota_bytes.unwrap_or(super::QUOTA),
            timers: config.flags.timers,
            dead_after: config.flags.dead_after.unwrap_or(DEAD_AFTER),
        },
        etcd: LocalEtcd { program, missing, starter, spawner, child: Mutex::new(None) },
        store: Arc::new(EtcdStore::new(Arc::clone(&endpoints))),
        endpoints,
        rpc,
        tls,
        status: watch::Sender::new(status),
        orders,
        signals: Signals::new(identity.cluster_uuid.is_some()),
        folder,
        foreign_seeds: None,
    })
}

/// Returns the URL at which this host reaches its own etcd.
fn reached_here(listen: &Listen) -> String {
    let here =
        |url: &String| url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:");
    listen.client.first().map(here).unwrap_or_default()
}

/// Claims the host name at startup, so that the agent fails at once if the name is in use. If the
/// store is too slow, a task claims the name later.
async fn claim_early(agent: &Arc<Context>) -> Result<(), StartError> {
    let claimed = timeout(CLAIM, async {
        match steps::settle(agent).await {
            Ok(()) => name_claim::claim(agent).await.map(Some),
            Err(error @ StartError::ForeignCluster { .. }) => Err(ClaimError::Taken(error)),
            // The cluster may be so new that its records are not in the store yet.
            Err(_) => Ok(None),
        }
    });
    match claimed.await {
        Ok(Ok(claim)) => {
            agent.signals.claim.send_replace(claim);
            Ok(())
        }
        Ok(Err(ClaimError::Taken(error))) => Err(error),
        Ok(Err(ClaimError::Store(_))) | Err(_) => Ok(()),
    }
}

fn run(agent: Arc<Context>, first: FirstStep, orders: mpsc::Receiver<AgentOrder>) -> ClusterHandle {
    let (stop, stopped) = watch::channel(None);
    let handle_parts = (
        Arc::new(EtcdStore::new_when_ready(
            Arc::clone(&agent.endpoints),
            agent.signals.others.subscribe(),
        )),
        agent.status.subscribe(),
        Arc::clone(&agent.folder),
        Operator::new(&agent),
    );
    let name_claim = agent.signals.claim.subscribe();
    let task = task::spawn(supervise(agent, first, stopped));
    let (store, status, state, operator) = handle_parts;
    ClusterHandle { store, status, name_claim, state, operator, orders, stop, task }
}

/// Runs the cluster tasks until a stop is requested, and then shuts them down. If a task ends
/// unexpectedly, the agent normally restarts. But if the agent has run for less than [`SETTLED`],
/// it exits instead. Such an early failure would probably recur after every restart.
async fn supervise(
    agent: Arc<Context>,
    first: FirstStep,
    mut wish: watch::Receiver<Option<StopMode>>,
) {
    let began = Instant::now();
    let (mut loops, mut deciding, mut keeping) = begin(&agent, first);
    let lost = tokio::select! {
        _ = wish.wait_for(Option::is_some) => None,
        lost = loops.lost() => Some(lost),
        lost = deciding.lost() => Some(lost),
        lost = keeping.lost() => Some(lost),
    };
    if let Some(lost) = lost {
        tracing::error!("{lost}; this is a bug in quorate, please report it");
        let order = if began.elapsed() > SETTLED { AgentOrder::Restart } else { AgentOrder::Fail };
        if agent.orders.try_send(order).is_err() {
            tracing::info!("the agent is already stopping, so it will not restart itself");
        }
        // The error can be ignored. It means that the `ClusterHandle` was dropped, which also
        // aborts this task.
        drop(wish.wait_for(Option::is_some).await);
    }
    keeping.end().await;
    leave::run(&agent, wish, deciding).await;
    loops.end().await;
}

/// Starts all cluster tasks. Returns them in three groups, which end at different times during a
/// shutdown:
///
/// - `loops`: all tasks that are not named below. They end last.
/// - `deciding`: the controller, and the task that claims the host name. Both tasks end before the
///   agent releases the name. Otherwise, the name could be claimed again.
/// - `keeping`: the task that runs the local etcd member. It ends first.
fn begin(agent: &Arc<Context>, (first, delay): FirstStep) -> (Tasks, Tasks, Tasks) {
    let (mut loops, mut deciding, mut keeping) =
        (Tasks::default(), Tasks::default(), Tasks::default());
    loops.start("cluster-status", status::run(Arc::clone(agent)));
    loops.start("store-access", first_use::run(Arc::clone(agent)));
    loops.start("diagnosis", diagnosis::run(Arc::clone(agent)));
    loops.start("orders", orders::run(Arc::clone(agent)));
    loops.start("snapshots", snapshots::run(Arc::clone(agent)));
    loops.start("etcd-upgrade", old_entries::run(Arc::clone(agent)));
    loops.start("cluster-events", status::news(Arc::clone(agent)));
    let asker = Arc::clone(agent);
    loops.start("seed-check", async move {
        contact::warn_about_seeds(&asker).await;
        std::future::pending().await
    });
    if agent.tls.has_duties() {
        loops.start("certificates", tls::run(Arc::clone(agent)));
    }
    deciding.start("controller", leader::run(Arc::clone(agent)));
    deciding.start("name-claim", name_claim::run(Arc::clone(agent)));
    let keeper = Arc::clone(agent);
    keeping.start("membership", async move {
        if let Some(delay) = delay {
            delay.wait(&keeper).await;
        }
        membership::run(&keeper, first).await;
    });
    (loops, deciding, keeping)
}
