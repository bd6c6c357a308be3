//! `host remove`: takes a host out of its cluster, and its agent off the host.
//!
//! The vote goes first, while the host can still hand over. The certificates go last, because the
//! host needs them to take its job and to report. Each step can be repeated.

mod plan;

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use self::plan::{Situation, Way};
use super::CommandError;
use super::ask::{NoAnswer, plain};
use super::connection::{self, Connected};
use super::invitation::voter_urls;
use super::known::{Known, read_key, silent};
use super::progress::Waiting;
use super::recipient::Recipient;
use super::roll::link::Link;
use super::roll::turn::Turn;
use super::ssh::{Destination, Input, Package, Server, Session};
use crate::plan::check::{Change, Checked, Depth, check};
use quorate_base::ident::{HostName, counted};
use quorate_base::store::Store;
use quorate_cluster::leader::eligible::LABEL as VOTE;
use quorate_cluster::records::keys::{self, HistoryRecord, HostRecord, PerHost};
use quorate_cluster::report::{Cluster, HostReport};
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::store_access;
use quorate_exchange::exports::requests as site;
use quorate_exchange::jobs::removal::{self, Progress};
use quorate_exchange::jobs::{Job, JobId, JobState, Task, VERSION};

/// How long an agent may take to obey an order, and a job to send its first report.
const REACTION: Duration = Duration::from_secs(20);
/// How many other hosts this machine learns before the only voter goes.
const HEIRS: usize = 5;

/// The host that the user has named.
#[derive(Clone, Debug)]
pub enum Subject {
    Name(HostName),
    Server(Destination),
}

/// A server that has this program.
struct Ssh {
    session: Session,
    program: String,
    state_dir: String,
    cluster: Option<String>,
}

/// A removal that is ready to begin.
pub struct Removal {
    pub host: HostName,
    uninstall: bool,
    wait: Duration,
    by: String,
    recipient: Recipient,
    link: Link,
    ssh: Option<Ssh>,
    /// The URLs at which the host has answered clients.
    urls: Vec<String>,
    situation: Situation,
}

/// What a removal has left undone.
pub struct Rest {
    pub advice: Vec<String>,
    /// Whether the host has failed, or has missed `--uninstall`.
    pub is_failure: bool,
}

impl Removal {
    /// Looks at the host, and fails if it must not go. Changes nothing.
    pub async fn prepare(
        subject: &Subject,
        uninstall: bool,
        wait: Duration,
        mut connected: Connected,
    ) -> Result<Removal, CommandError> {
        let (host, ssh) = match subject {
            Subject::Name(host) => (host.clone(), None),
            Subject::Server(server) => log_in(server).await.map(|(host, ssh)| (host, Some(ssh)))?,
        };
        if connected.state_dir.is_some() && connected.access.host == host.as_str() {
            let why =
                "a host cannot remove itself; run this on another voter, or on your own machine";
            return Err(CommandError::refused(why));
        }
        let cluster = cluster_of(&connected.recipient().await?).await?;
        if cluster.voters == 1 && listed(&cluster, &host).is_some_and(|it| it.member.is_some()) {
            connected.expect_voters(heirs(&*connected.store, &cluster, &host).await?);
        }

        let store = store_access::connect(connected.with_all_voters().await?);
        let member = listed(&cluster, &host).and_then(|listed| listed.member.as_ref());
        let mut removal = Removal {
            urls: member.map(|member| member.client.clone()).unwrap_or_default(),
            host,
            uninstall,
            wait,
            recipient: connected.recipient().await?,
            by: connected.by,
            link: Link { store, ssh: BTreeMap::new() },
            ssh,
            situation: Situation::default(),
        };
        if let Some(Ssh { session, state_dir, cluster: Some(uuid), .. }) = &removal.ssh
            && *uuid == cluster.uuid
        {
            super::copy::refuse(session, state_dir, &*removal.link.store, &removal.host).await?;
        }
        removal.situation = removal.look(&cluster).await?;
        removal.check(&cluster)?;
        Ok(removal)
    }

    async fn look(&self, cluster: &Cluster) -> Result<Situation, CommandError> {
        let (host, store) = (&self.host, &*self.link.store);
        let known = Known::read(store).await?;
        let member = listed(cluster, host).and_then(|it| it.member.as_ref());
        let membership = match member {
            Some(_) => Some(self.remove_member(true).await?),
            None => None,
        };
        let pause = known
            .hosts
            .get(host)
            .filter(|it| it.online)
            .and_then(|it| it.status()?.paused.as_ref());
        if let Some(pause) = pause.filter(|_| self.ssh.is_none()) {
            let why = format!("{host} is {pause}; first run `quorate resume --on {host}`");
            return Err(CommandError::refused(plain(&why)));
        }
        let obstacle = match known.retired.get(host) {
            Some(_) if known.auth_since.is_some() => {
                Some("it may not read the store any more".into())
            }
            Some(retired) if !retired.follows() => Some("it runs its own graph file".into()),
            Some(_) => None,
            None => known.job_obstacle(host),
        };

        let history = store.range(&keys::histories()).await.map_err(silent)?.entries;
        let mut changes = history.iter().filter_map(|it| keys::read::<HistoryRecord>(&it.value));
        Ok(Situation {
            is_known: known.hosts.contains_key(host)
                || known.facts.contains_key(host)
                || known.site.is_decommissioned(host),
            membership,
            is_online: listed(cluster, host).is_some_and(|it| it.agent.is_some()),
            obstacle,
            progress: self.progress().await?,
            has_certificate: read_key(store, &PerHost::Issued.of(host.as_str())).await?.is_some(),
            was_member: member.is_some() || changes.any(|it| it.change.host == host.as_str()),
        })
    }

    fn check(&self, cluster: &Cluster) -> Result<(), CommandError> {
        let (host, situation) = (&self.host, &self.situation);
        let is_listed = situation.is_online || situation.membership.is_some();
        let why = match (self.ssh.as_ref().map(|ssh| &ssh.cluster), self.way()) {
            (Some(Some(uuid)), _) if *uuid != cluster.uuid => {
                format!(
                    "{host} is in another cluster; check --cluster; if a restore has replaced that \
                     cluster, run `systemctl disable --now quorate` on the server, and delete the \
                     keys in /var/lib/quorate"
                )
            }
            (Some(None), _) if is_listed => {
                format!(
                    "this server is in no cluster, so another one is the cluster's {host}; to \
                     remove that one, pass its name"
                )
            }
            (None, _) if !situation.is_known => {
                format!("unknown host {host}; list all hosts with `quorate host list`")
            }
            (_, Way::Order(why)) if self.uninstall => {
                format!(
                    "cannot uninstall through the cluster, because {host} takes no job ({why}); \
                     pass ssh://{host}"
                )
            }
            _ => return Ok(()),
        };
        Err(CommandError::refused(why))
    }

    fn way(&self) -> Way {
        self.situation.way(self.ssh.is_some())
    }

    /// What the other hosts lose with the exports of this one.
    pub async fn losses(&self) -> Result<Checked, CommandError> {
        let store = &*self.link.store;
        let known = Known::read(store).await?;
        let unchanged = Change::new(&known.deploys, None, Depth::Mistakes);
        check(store, &known, Change { removed_host: Some(&self.host), ..unchanged }).await
    }

    pub fn steps(&self) -> Vec<String> {
        self.situation.steps(&self.host, &self.way(), self.uninstall)
    }

    /// Does all steps, and tells `done` about each. The caller releases the lock afterwards.
    pub async fn run(&self, done: &dyn Fn(&str)) -> Result<Rest, CommandError> {
        let host = &self.host;
        let turn = Turn::take(&self.link, &self.by, self.wait).await?;
        if self.take_vote().await? {
            done("is no member any more");
            let voters = voter_urls(&*self.link.store).await.map_err(silent)?;
            connection::replace_seeds(&self.urls, &voters);
        }

        turn.confirm().await?;
        let progress = self.stop(&turn).await?;
        match progress {
            Some(Progress::Stopped) => done("has stopped, and has deleted its keys"),
            Some(Progress::Uninstalled) => done("has stopped, deleted its keys, and uninstalled"),
            _ => {}
        }

        if self.situation.is_known {
            self.recipient.site(site::Request::Expel { host: host.to_string() }).await?;
            done(if self.situation.has_certificate {
                "cannot rejoin, and its certificates are revoked"
            } else {
                "cannot rejoin"
            });
            let purge = site::Request::Purge { from: Some(host.to_string()), dry: false };
            let site::Answer::Purged(purged) = self.recipient.site(purge).await? else {
                return Err(CommandError::unexpected());
            };
            done(&format!("is removed; {} purged", counted(purged.rows.len(), "export")));
            self.label((removal::LABEL, "yes"), &[VOTE]).await?;
        }

        let mut advice = self.situation.advice(host, progress.as_ref(), self.uninstall);
        let is_stopped = matches!(progress, Some(Progress::Stopped | Progress::Uninstalled));
        if !is_stopped && self.is_online().await? {
            advice.push(format!(
                "{host} may still be connected; to cut it off, run `quorate cluster roll`"
            ));
        }
        let is_failure = matches!(progress, Some(Progress::Failed(_)))
            || (self.uninstall && progress != Some(Progress::Uninstalled));
        Ok(Rest { advice, is_failure })
    }

    async fn label(&self, (key, value): (&str, &str), unset: &[&str]) -> Result<(), CommandError> {
        let set = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        let unset = unset.iter().map(|key| (*key).to_owned()).collect();
        let request = site::Request::Label { host: self.host.to_string(), set, unset };
        self.recipient.site(request).await.map(drop)
    }

    /// The controller refuses a removal that would cost the quorum.
    async fn remove_member(
        &self,
        dry: bool,
    ) -> Result<quorate_cluster::leader::plan::Plan, CommandError> {
        let request = Request::Remove { host: self.host.to_string(), force: true, dry };
        match self.recipient.cluster(request).await? {
            Answer::Planned(planned) => Ok(planned.plan),
            _ => Err(CommandError::unexpected()),
        }
    }

    /// Returns whether the host was a member.
    async fn take_vote(&self) -> Result<bool, CommandError> {
        let (host, cluster) = (&self.host, cluster_of(&self.recipient).await?);
        let Some(own) = listed(&cluster, host) else { return Ok(false) };
        if own.member.is_some() {
            // The user may have taken long to confirm.
            self.remove_member(true).await?;
        } else if own.agent.as_ref().is_none_or(|agent| agent.etcd.is_none()) {
            return Ok(false);
        }
        // The label takes the vote, and keeps the host from getting one again.
        self.label((VOTE, "no"), &[]).await?;

        let mut waiting = Waiting::new(self.wait);
        loop {
            let why = match cluster_of(&self.recipient).await {
                Ok(now) => match listed(&now, host).filter(|it| it.member.is_some()) {
                    None => return Ok(own.member.is_some()),
                    Some(member) => {
                        member.why.first().cloned().unwrap_or("is still a member".into())
                    }
                },
                Err(error) => format!("cannot leave: {}", error.sentence),
            };
            if !waiting.again(&format!("{host} {why}")).await {
                let why = plain(&why);
                return Err(CommandError::late(format!(
                    "{host} {why}; to go on, run the command again"
                )));
            }
        }
    }

    /// Stops the agent. Returns how far the host has got, as far as anybody knows.
    async fn stop(&self, turn: &Turn<'_>) -> Result<Option<Progress>, CommandError> {
        if let Some(Ssh { session, program, state_dir, .. }) = &self.ssh {
            let mut words = vec![&**program, "job", "remove", state_dir];
            words.extend(self.uninstall.then_some("--uninstall"));
            return session.json(&words, Input::None).await.map(Some);
        }
        match self.way() {
            Way::Job => self.stop_by_job(turn).await,
            Way::Await => self.await_report(None).await,
            Way::Order(_) => self.order_to_exit().await.map(|()| None),
            Way::Ssh | Way::Done | Way::Unreachable => Ok(self.situation.progress.clone()),
        }
    }

    async fn stop_by_job(&self, turn: &Turn<'_>) -> Result<Option<Progress>, CommandError> {
        let (host, store) = (&self.host, &*self.link.store);
        let known = Known::read(store).await?;
        let published = known.keys_of(std::slice::from_ref(host), &self.link.store).await?;
        let Some(key) = published.get(host, known.auth_since) else {
            return Err(CommandError::failed(format!("{host} has no key yet; pass ssh://{host}")));
        };
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let id = JobId::new(now, getrandom::u32().map_err(CommandError::of("get random numbers"))?);
        let task = Task::Remove { uninstall: self.uninstall };
        let job = Job { v: VERSION, id, by: self.by.clone(), task, force: false, drain: false };

        let (hosts, keys) = ([host.clone()], BTreeMap::from([(host.clone(), *key)]));
        let started = self.link.start(&hosts, &job, &keys, Some(&turn.lock)).await?;
        if let Some(Err(NoAnswer::Failed(why))) = started.get(host) {
            let why = plain(why);
            return Err(CommandError::refused(format!(
                "{host} takes no job: {why}; pass ssh://{host}"
            )));
        }
        self.await_report(Some(&job.id)).await
    }

    /// Waits for the last report of a job. A host that vanishes without one has died.
    async fn await_report(&self, job: Option<&JobId>) -> Result<Option<Progress>, CommandError> {
        let host = &self.host;
        // An earlier job may have left its failure.
        let earlier = self.situation.progress.as_ref().filter(|_| job.is_some());
        let (mut waiting, mut reaction) = (Waiting::new(self.wait), Waiting::new(REACTION));
        let why = format!("for {host} to stop");
        loop {
            let progress =
                self.progress().await.unwrap_or_default().filter(|it| Some(it) != earlier);
            match progress {
                Some(Progress::Begun) if waiting.again(&why).await => {}
                Some(progress) => return Ok(Some(progress)),
                None if reaction.again(&why).await => {}
                None => break,
            }
        }
        let (Some(job), true) = (job, self.is_online().await?) else { return Ok(None) };
        let state = self.link.states(std::slice::from_ref(host), job, 0).await?.pop_first();
        let why = match state {
            Some((_, Ok(JobState::Ended(outcome)))) => plain(&outcome.end.to_string()),
            _ => "does not react".to_owned(),
        };
        let sentence = format!("{host} {why}; run the command again, or pass ssh://{host}");
        Err(CommandError { code: super::EXIT_HOSTS, sentence })
    }

    async fn order_to_exit(&self) -> Result<(), CommandError> {
        if !self.is_online().await? {
            return Ok(());
        }
        self.recipient
            .cluster(Request::Leave { host: Some(self.host.to_string()), dry: false })
            .await?;
        let mut waiting = Waiting::new(REACTION);
        let why = format!("for the agent of {} to exit", self.host);
        while self.is_online().await? && waiting.again(&why).await {}
        Ok(())
    }

    async fn is_online(&self) -> Result<bool, CommandError> {
        Ok(read_key(&*self.link.store, &PerHost::Host.of(self.host.as_str())).await?.is_some())
    }

    /// The report of the host, unless it has registered or got a new key since.
    async fn progress(&self) -> Result<Option<Progress>, CommandError> {
        let store = &*self.link.store;
        let Some(report) = read_key(store, &Progress::key(&self.host)).await? else {
            return Ok(None);
        };
        for kind in [PerHost::Host, PerHost::Issued] {
            let entry = read_key(store, &kind.of(self.host.as_str())).await?;
            if entry.is_some_and(|entry| entry.revision > report.revision) {
                return Ok(None);
            }
        }
        Ok(Progress::decode(&report.value))
    }
}

async fn log_in(server: &Destination) -> Result<(HostName, Ssh), CommandError> {
    let (session, package) = (Session::open(server).await?, Package::read(None)?);
    session.upload(&package).await?;
    let server = session.server().await?;
    let host = server.name.ok_or_else(|| CommandError::failed("the server has no valid name"))?;
    let Server { state_dir, cluster, .. } = server;
    Ok((host, Ssh { session, program: package.program(), state_dir, cluster }))
}

async fn cluster_of(recipient: &Recipient) -> Result<Cluster, CommandError> {
    let cluster = recipient.report().await?.cluster.filter(|it| it.quorum && it.readable);
    cluster.ok_or_else(|| {
        CommandError::refused("the cluster has no quorum; see `quorate cluster status`")
    })
}

fn listed<'a>(cluster: &'a Cluster, host: &HostName) -> Option<&'a HostReport> {
    cluster.hosts.iter().find(|listed| listed.host == host.as_str())
}

/// The client URLs of the hosts that could take the place of the only voter.
async fn heirs(
    store: &dyn Store,
    cluster: &Cluster,
    host: &HostName,
) -> Result<Vec<String>, CommandError> {
    let can_serve = |it: &&HostReport| it.agent.as_ref().is_some_and(|agent| agent.etcd.is_some());
    let others = cluster.hosts.iter().filter(|other| other.host != host.as_str());
    let mut urls = Vec::new();
    for heir in others.filter(can_serve).take(HEIRS) {
        let claim = read_key(store, &PerHost::Host.of(&heir.host)).await?;
        let claim = claim.and_then(|claim| keys::read::<HostRecord>(&claim.value));
        urls.extend(claim.into_iter().flat_map(|claim| claim.client));
    }
    Ok(urls)
}
