//! `cluster restore`: replaces a cluster with one that has the data of a snapshot, over ssh.
//!
//! First, [`Restore::rebuild`] brings all servers into the restored cluster. The old hosts distrust
//! its store, so they keep their deploy, labels and collected exports, but publish their own
//! exports again. Only [`Restore::accept`] lets them go back to the snapshot.

mod login;
mod plan;
mod review;
pub mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::Mutex;

pub use self::plan::Overrides;
use self::plan::{RestorePlan, RestoreRefusal, ServerState};
pub use self::review::Review;
use self::review::{CollectedExport, RestoredStore};
use self::server::{RestoredData, ServerStep, StepRequest};
use super::connection::{self, Connected};
use super::invitation::Invitation;
use super::known::Known;
use super::progress::{Waiting, say};
use super::ssh::{AT_ONCE, Destination, Input, Package, Session};
use super::summary::Summary;
use super::{CommandError, EXIT_HOSTS};
use quorate_base::ident::{HostName, listed};
use quorate_cluster::Role;
use quorate_cluster::report::{Cluster, HostReport};
use quorate_cluster::runtime::store_access;
use quorate_exchange::deploys::progress::HostState;

/// How long a cluster that lacks voters may do nothing about it, before the restore reports that.
const IDLE_LIMIT: Duration = Duration::from_secs(20);

/// What the user has asked for.
pub struct RestoreOptions {
    pub snapshot: Package,
    pub package: Package,
    pub etcd: Option<Package>,
    pub address: Option<IpAddr>,
    /// The name of the cluster on this machine.
    pub login: Option<String>,
    pub overrides: Overrides,
    pub wait: Duration,
}

/// A restore that has passed its checks. A server has the same position in all three lists.
pub struct Restore {
    options: RestoreOptions,
    sessions: Vec<Session>,
    states: Vec<ServerState>,
    names: Vec<HostName>,
    plan: RestorePlan,
    /// Why a server has dropped out. The others go on without it.
    failures: BTreeMap<usize, CommandError>,
}

/// How a restore has left the cluster.
pub struct RestoreResult {
    pub cluster: Cluster,
    /// The number of voters that the named servers should have given it.
    pub planned_voters: usize,
    pub hosts: Vec<Summary>,
    /// The hosts in the snapshot that are not in the restored cluster, and were not named.
    pub absent: Vec<HostName>,
}

/// Works on some servers at once, and returns the results in their order.
async fn on_each<T>(positions: &[usize], work: impl AsyncFn(usize) -> T) -> Vec<T> {
    stream::iter(positions).map(|at| work(*at)).buffered(AT_ONCE).collect().await
}

fn with_advice(error: CommandError, advice: &str) -> CommandError {
    CommandError { sentence: format!("{}; {advice}", error.sentence), ..error }
}

fn on_server(server: &Destination, error: CommandError) -> CommandError {
    CommandError { sentence: format!("{}: {}", server.host, error.sentence), ..error }
}

impl From<RestoreRefusal> for CommandError {
    fn from(refusal: RestoreRefusal) -> Self {
        CommandError::refused(refusal.to_string())
    }
}

impl Restore {
    /// Looks at the servers, and fails if the restore must not begin. Only uploads this program.
    pub async fn check(
        options: RestoreOptions,
        servers: &[Destination],
    ) -> Result<Restore, CommandError> {
        let all: Vec<usize> = (0..servers.len()).collect();
        let connect = async |at: usize| {
            let advice = "nothing was changed; if that server is lost, leave it out";
            let session =
                Session::open(&servers[at]).await.map_err(|it| with_advice(it, advice))?;
            session.upload(&options.package).await?;
            Ok(session)
        };
        let mut sessions = Vec::new();
        for (server, session) in servers.iter().zip(on_each(&all, connect).await) {
            sessions.push(session.map_err(|error| on_server(server, error))?);
        }

        let mut restore = Restore {
            options,
            sessions,
            states: Vec::new(),
            names: Vec::new(),
            plan: RestorePlan::default(),
            failures: BTreeMap::new(),
        };
        for state in on_each(&all, async |at| restore.must(at, ServerStep::Inspect).await).await {
            let state: ServerState = decode(state?)?;
            restore
                .names
                .push(HostName::parse(&state.name).map_err(|_| CommandError::unexpected())?);
            restore.states.push(state);
        }

        let Restore { options, states, plan, .. } = &mut restore;
        *plan = RestorePlan::new(&options.snapshot.bytes, states, options.overrides)?;
        if options.login.is_none() {
            options.login = login::find(&options.snapshot.bytes, states)?;
        }
        if let Some(name) = &options.login {
            login::check(name, states).await?;
        }
        Ok(restore)
    }

    /// What [`Restore::rebuild`] would do.
    pub fn steps(&self) -> Vec<String> {
        self.plan.describe(&self.states)
    }

    /// A warning about old voters that could come back.
    pub fn warning(&self) -> Option<String> {
        if self.plan.absent_voters.is_empty() {
            return None;
        }
        Some(format!(
            "the old cluster also had a voter at {}; if such a server comes back, repeat this \
             command with it, so that it cannot revive the old cluster",
            listed(&self.plan.absent_voters)
        ))
    }

    /// Restores the data, logs this machine in, and brings the other servers into the cluster.
    pub async fn rebuild(&mut self) -> Result<Connected, CommandError> {
        let cluster = match &self.plan.restored {
            Some(cluster) => self.stop_old_members().await.map(|()| cluster.clone())?,
            None => self.restore_data().await?,
        };

        for started in
            on_each(&self.plan.start, async |at| self.must(at, ServerStep::Start).await).await
        {
            started?;
        }
        let advice = "name all voters of the restored cluster, or pass --again if they are lost";
        self.must(self.plan.first, ServerStep::AwaitQuorum)
            .await
            .map_err(|it| with_advice(it, advice))?;
        let name = self.log_in(&cluster).await?;

        // An agent answers only a few requests at once.
        let turn = Mutex::new(());
        let results =
            on_each(&self.plan.join, async |at| self.join(at, &cluster, &turn).await).await;
        for (at, result) in self.plan.join.clone().into_iter().zip(results) {
            self.note(at, result);
        }
        connection::open_named(&name).await
    }

    async fn stop_old_members(&self) -> Result<(), CommandError> {
        let stop = async |at| {
            self.must(at, ServerStep::Stop).await?;
            say(&self.names[at], "has stopped its agent");
            Ok(())
        };
        on_each(&self.plan.stop, stop).await.into_iter().collect()
    }

    /// Returns the UUID of the new cluster. The old one runs until the rehearsal has succeeded.
    async fn restore_data(&self) -> Result<String, CommandError> {
        let first = self.plan.first;
        self.install(first).await?;
        let etcd = decode(self.must(first, ServerStep::Prepare).await?)?;
        plan::check_etcd(&self.options.snapshot.bytes, &self.states[first], etcd)?;
        self.sessions[first].send(&self.options.snapshot, "the snapshot").await?;
        if self.plan.rehearses
            && let Err(error) = self.rehearse().await
        {
            // The snapshot has all deploys, and may be what fills the disk.
            let remove = ["rm", "-f", &self.options.snapshot.path()];
            drop(self.sessions[first].run(&remove, Input::None).await);
            return Err(error);
        }

        self.stop_old_members().await?;
        let step = ServerStep::Restore { snapshot: self.options.snapshot.path().into() };
        let advice = "repeat this command, or start the old cluster again with `quorate host add`";
        let restored = self.must(first, step).await.map_err(|error| with_advice(error, advice))?;

        let RestoredData { cluster, notes } = decode(restored)?;
        say(&self.names[first], "has restored the snapshot");
        if !notes.is_empty() {
            say(&self.names[first], notes.trim_end());
        }
        Ok(cluster)
    }

    async fn rehearse(&self) -> Result<(), CommandError> {
        say(&self.names[self.plan.first], "rehearsing the restore on a copy");
        let step = ServerStep::Rehearse { snapshot: self.options.snapshot.path().into() };
        let found = decode(self.must(self.plan.first, step).await?)?;
        Ok(plan::check_rehearsal(&found, &self.states, self.options.overrides)?)
    }

    async fn install(&self, at: usize) -> Result<(), CommandError> {
        self.sessions[at].install_if_missing(&self.options.package).await?;
        if let Some(etcd) = self.etcd_for(at) {
            self.sessions[at].send(etcd, "etcd").await?;
        }
        Ok(())
    }

    fn etcd_for(&self, at: usize) -> Option<&Package> {
        if self.states.get(at).is_some_and(|server| server.is_client) {
            return None;
        }
        self.options.etcd.as_ref()
    }

    /// Returns the name of the login. One that works in the restored cluster stays.
    async fn log_in(&self, cluster: &str) -> Result<String, CommandError> {
        if let Some(name) = &self.options.login
            && login::cluster_of(name).await.is_some_and(|it| it.uuid == cluster)
        {
            return Ok(name.clone());
        }
        let invitation = self.invite(&["--deployer"]).await?;
        let name = connection::replace_login(&invitation, self.options.login.as_deref()).await?;
        say("cluster", &format!("logged in to {name}"));
        Ok(name)
    }

    async fn invite(&self, flags: &[&str]) -> Result<Invitation, CommandError> {
        let program = self.options.package.program();
        let words = [&[&*program, "cluster", "token", "--with-seeds", "--ttl=10m"], flags].concat();
        let first = &self.sessions[self.plan.first];
        Invitation::parse(&first.must("create a token", &words, Input::None).await?)
    }

    async fn join(&self, at: usize, cluster: &str, turn: &Mutex<()>) -> Result<(), CommandError> {
        self.install(at).await?;
        let invitation = {
            let _turn = turn.lock().await;
            self.invite(&[]).await?.text()
        };
        self.run(at, ServerStep::Join { cluster: cluster.to_owned(), invitation }).await?;
        say(&self.names[at], "is in the restored cluster");
        Ok(())
    }

    /// Waits until the hosts have published their exports, and says what they would go back to.
    pub async fn review(&mut self, connected: &Connected) -> Result<Review, CommandError> {
        let remaining = self.remaining();
        let answers =
            on_each(&remaining, async |at| self.run(at, ServerStep::AwaitExports).await).await;
        let mut memories = BTreeMap::new();
        for (at, answer) in remaining.into_iter().zip(answers) {
            if let Some(memory) = self.note(at, answer.and_then(decode)) {
                memories.insert(self.names[at].clone(), memory);
            }
        }

        let (known, reason) = self
            .await_store(connected, &|known| review::reason_to_wait(&store_of(known), &memories))
            .await?;
        if let Some(why) = reason {
            return Err(CommandError::late(format!("{why}; to go on, run the command again")));
        }
        Ok(Review::new(&store_of(&known), &memories))
    }

    /// Lets the hosts use the restored store, and waits until they have converged.
    pub async fn accept(
        &mut self,
        connected: &Connected,
        review: &Review,
    ) -> Result<(), CommandError> {
        let mut waiting = self.remaining();
        waiting.retain(|at| review.waiting.contains(&self.names[*at]));
        let answers = on_each(&waiting, async |at| self.run(at, ServerStep::Accept).await).await;
        for (at, answer) in waiting.into_iter().zip(answers) {
            if self.note(at, answer).is_some() {
                say(&self.names[at], "uses the restored data");
            }
        }
        self.await_store(connected, &|known| self.busy_host(known)).await.map(drop)
    }

    fn busy_host(&self, known: &Known) -> Option<String> {
        let states = known.states();
        for at in self.remaining() {
            let name = &self.names[at];
            let Some(host) = known.hosts.get(name) else { continue };
            let is_paused = host.status().is_some_and(|status| status.paused.is_some());
            let is_busy = matches!(states[name], HostState::Busy(_) | HostState::Kept(_));
            if host.distrusts_store() || (is_busy && !is_paused) {
                return Some(format!("{name} has not converged yet"));
            }
        }
        None
    }

    /// Reads the state of the cluster and of each server.
    pub async fn finish(mut self, connected: &Connected) -> Result<RestoreResult, CommandError> {
        let (cluster, planned_voters) = self.await_voters(connected).await?;
        login::keep_only_members(connected, &cluster);

        let mut states = Known::read(&*connected.store).await?.states();
        let mut hosts = Vec::new();
        for (at, name) in self.names.iter().enumerate() {
            let state = states.remove(name).unwrap_or(HostState::Offline);
            let summary = match self.failures.remove(&at) {
                Some(error) => Summary::from(error),
                None => Summary {
                    code: if state.is_healthy() { 0 } else { EXIT_HOSTS },
                    text: state.text(None),
                    changed: self.plan.start.contains(&at) || self.plan.join.contains(&at),
                    ..Summary::default()
                },
            };
            hosts.push(Summary { host: name.to_string(), ..summary });
        }
        states.retain(|_, state| *state == HostState::Offline);
        Ok(RestoreResult { cluster, planned_voters, hosts, absent: states.into_keys().collect() })
    }

    /// Returns the cluster when its voters have settled, and how many of them were planned.
    async fn await_voters(&self, connected: &Connected) -> Result<(Cluster, usize), CommandError> {
        let candidates = self.states.iter().filter(|server| !server.is_client);
        let candidates: Vec<&str> = candidates.map(|server| server.name.as_str()).collect();
        let first = self.names[self.plan.first].as_str();

        let mut waiting = Waiting::new(self.options.wait);
        let mut last_change = Instant::now();
        loop {
            let planned =
                store_access::planned_voters(connected.access.clone(), first, &candidates);
            let is_stuck = last_change.elapsed() >= IDLE_LIMIT.min(self.options.wait / 2);
            let why = match planned.await.zip(login::report(connected).await) {
                Some((_, cluster)) if is_adding_voters(&cluster) => {
                    last_change = Instant::now();
                    "the cluster is still adding voters"
                }
                Some((planned, cluster)) if cluster.up >= planned || is_stuck => {
                    return Ok((cluster, planned));
                }
                Some(_) => "the cluster has fewer voters than planned",
                None => "the cluster does not answer",
            };
            if !waiting.again(why).await {
                return Err(CommandError::late(format!("{why}; see `quorate cluster status`")));
            }
        }
    }

    /// Reads the store until there is no reason to wait. At the time limit, also returns why.
    async fn await_store(
        &self,
        connected: &Connected,
        reason_to_wait: &dyn Fn(&Known) -> Option<String>,
    ) -> Result<(Known, Option<String>), CommandError> {
        let mut waiting = Waiting::new(self.options.wait);
        loop {
            let known = Known::read(&*connected.store).await;
            let reason = match &known {
                Ok(known) => reason_to_wait(known),
                Err(error) => Some(error.sentence.clone()),
            };
            match &reason {
                Some(why) if waiting.again(why).await => {}
                _ => return Ok((known?, reason)),
            }
        }
    }

    fn remaining(&self) -> Vec<usize> {
        (0..self.names.len()).filter(|at| !self.failures.contains_key(at)).collect()
    }

    fn note<T>(&mut self, at: usize, result: Result<T, CommandError>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                say(&self.names[at], &format!("failed: {}", error.sentence));
                self.failures.insert(at, error);
                None
            }
        }
    }

    /// Like [`Restore::run`], for a step without which the restore cannot go on.
    async fn must(&self, at: usize, step: ServerStep) -> Result<Value, CommandError> {
        self.run(at, step).await.map_err(|error| on_server(&self.sessions[at].destination, error))
    }

    async fn run(&self, at: usize, step: ServerStep) -> Result<Value, CommandError> {
        let request = StepRequest {
            step,
            wait: self.options.wait,
            etcd: self.etcd_for(at).map(|archive| archive.path().into()),
            address: self.options.address,
            is_new: self.plan.new.contains(&at),
        };
        let request = json!(request).to_string();
        let words = [&self.options.package.program(), "job", "restore"];
        self.sessions[at].json(&words, Input::Whole(request.as_bytes())).await?
    }
}

fn is_adding_voters(cluster: &Cluster) -> bool {
    let is_joining = |host: &HostReport| match host.role {
        Some(Role::Starting) => true,
        Some(Role::Learner) => host.member.as_ref().is_some_and(|member| !member.up),
        _ => false,
    };
    cluster.pending.is_some() || cluster.hosts.iter().any(is_joining)
}

fn decode<T: DeserializeOwned>(answer: Value) -> Result<T, CommandError> {
    serde_json::from_value(answer).map_err(|_| CommandError::unexpected())
}

fn store_of(known: &Known) -> RestoredStore<'_> {
    let exports = known.exports.iter().map(|export| CollectedExport::at(&export.address));
    RestoredStore {
        deploys: &known.deploys,
        hosts: &known.hosts,
        settings: &known.site,
        present: &known.present,
        exports: BTreeSet::from_iter(exports),
    }
}
