//! Runs the real tasks of three hosts against one store, in simulated time. Their clocks differ by
//! a minute. Agents are killed, hosts are cut off, and answers get lost.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dice::Dice;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::*;
use quorate_base::store::memory::MemoryStore;
use quorate_base::store::{Committed, LeaseId, Snapshot, StoreError, Txn, WatchReceiver};

const EPOCH: i64 = 1_800_000_000;
const PERIOD: i64 = 3;

struct SimulatedHost {
    began: Instant,
    clock_offset: i64,
    store: Arc<MemoryStore>,
    is_cut_off: AtomicBool,
    /// The next write reaches the store, but its answer does not return.
    loses_answer: AtomicBool,
    runs: Arc<Mutex<Vec<i64>>>,
}

#[async_trait]
impl JobMachine for SimulatedHost {
    fn now(&self) -> i64 {
        EPOCH + self.clock_offset + self.began.elapsed().as_secs().cast_signed()
    }

    async fn wait_until(&self, time: i64) {
        let elapsed = (time - EPOCH - self.clock_offset).max(0).unsigned_abs();
        sleep_until(self.began + Duration::from_secs(elapsed)).await;
    }

    async fn start_after(&self, time: i64) -> Result<Option<i64>, String> {
        Ok(Some((time / PERIOD + 1) * PERIOD))
    }

    async fn wait_until_idle(&self) -> Result<(), String> {
        Ok(())
    }

    async fn start(&self, start: i64) -> Result<(), String> {
        self.runs.lock().unwrap().push(start);
        Ok(())
    }
}

impl SimulatedHost {
    /// The delay lets several hosts read the same record before any of them writes.
    async fn reach(&self) -> Result<(), StoreError> {
        sleep(Duration::from_millis(2)).await;
        if self.is_cut_off.load(Ordering::Relaxed) {
            return Err(StoreError::Unavailable("no route".to_owned()));
        }
        Ok(())
    }
}

#[async_trait]
impl Store for SimulatedHost {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.reach().await?;
        self.store.range(prefix).await
    }

    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        self.reach().await?;
        self.store.watch(prefix, from).await
    }

    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
        self.reach().await?;
        let committed = self.store.txn(txn).await;
        if self.loses_answer.swap(false, Ordering::Relaxed) {
            return Err(StoreError::Unavailable("no answer".to_owned()));
        }
        committed
    }

    async fn grant(&self, _: Duration) -> Result<LeaseId, StoreError> {
        unreachable!("a job needs no lease")
    }

    async fn refresh(&self, _: LeaseId) -> Result<(), StoreError> {
        unreachable!("a job needs no lease")
    }

    async fn revoke(&self, _: LeaseId) -> Result<(), StoreError> {
        unreachable!("a job needs no lease")
    }
}

struct Cluster {
    hosts: Vec<Arc<SimulatedHost>>,
    agents: Vec<Option<JoinHandle<()>>>,
    warnings: Warnings,
    runs: Arc<Mutex<Vec<i64>>>,
}

impl Cluster {
    /// Returns between two starts, so that no later fault kills a host in one.
    async fn start(clock_offsets: &[i64]) -> Cluster {
        let (store, runs) = (Arc::new(MemoryStore::new()), Arc::<Mutex<Vec<i64>>>::default());
        let mut cluster =
            Cluster { hosts: Vec::new(), agents: Vec::new(), warnings: Warnings::default(), runs };
        for (at, &clock_offset) in clock_offsets.iter().enumerate() {
            cluster.hosts.push(Arc::new(SimulatedHost {
                began: Instant::now(),
                clock_offset,
                store: store.clone(),
                is_cut_off: AtomicBool::new(false),
                loses_answer: AtomicBool::new(false),
                runs: cluster.runs.clone(),
            }));
            cluster.agents.push(None);
            cluster.start_agent(at);
        }
        sleep(Duration::from_millis(9_900)).await;
        cluster
    }

    fn start_agent(&mut self, at: usize) {
        let job = JobTask {
            id: ResourceId::new("cron", "backup"),
            host: HostName::parse(&format!("h{at}")).unwrap(),
            key: starts::key("backup"),
            store: self.hosts[at].clone(),
            machine: self.hosts[at].clone(),
            warnings: self.warnings.clone(),
            may_look_back: true,
            end: CancellationToken::new(),
        };
        self.agents[at] = Some(task::spawn(job.run()));
    }

    fn kill_agent(&mut self, at: usize) {
        self.agents[at].take().inspect(|agent| agent.abort());
    }

    fn is_up(&self, at: usize) -> bool {
        self.agents[at].is_some() && !self.hosts[at].is_cut_off.load(Ordering::Relaxed)
    }

    /// The starts that have run, after a check that none has run twice.
    fn starts(&self) -> BTreeSet<i64> {
        let runs = self.runs.lock().unwrap();
        let starts = BTreeSet::from_iter(runs.iter().copied());
        assert_eq!(starts.len(), runs.len(), "a start has run twice: {runs:?}");
        starts
    }

    fn missed(&self) -> Vec<i64> {
        let starts = self.starts();
        let all = (*starts.first().unwrap()..*starts.last().unwrap()).step_by(PERIOD as usize);
        all.filter(|start| !starts.contains(start)).map(|start| start - EPOCH).collect()
    }

    fn warning(&self) -> String {
        self.warnings.borrow().values().cloned().collect()
    }
}

/// `QUORATE_SEEDS=N` tries more.
fn seeds() -> u64 {
    std::env::var("QUORATE_SEEDS").map_or(3, |count| count.parse().expect("a number"))
}

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn each_start_runs_once_while_any_host_is_up() {
    for seed in 0..seeds() {
        let mut dice = Dice::new(dice::seed_offset() + seed);
        let mut cluster = Cluster::start(&[0, 60, [0, 30, 60][dice.index(3)]]).await;
        for _ in 0..40 {
            let at = dice.index(3);
            let may_fail = (0..3).any(|other| other != at && cluster.is_up(other));
            let is_cut_off = &cluster.hosts[at].is_cut_off;
            match dice.index(5) {
                0 if may_fail => cluster.kill_agent(at),
                1 if may_fail => is_cut_off.store(true, Ordering::Relaxed),
                2 => cluster.hosts[at].loses_answer.store(true, Ordering::Relaxed),
                _ if cluster.agents[at].is_none() => cluster.start_agent(at),
                _ => is_cut_off.store(false, Ordering::Relaxed),
            }
            pass([6, 15, 90][dice.index(3)]).await;
        }
        assert_eq!(cluster.missed(), [0; 0], "seed {seed}");
        assert!(cluster.starts().len() > 80);
        (0..3).for_each(|at| cluster.kill_agent(at));
    }
}

#[tokio::test(start_paused = true)]
async fn no_start_runs_twice_whatever_fails() {
    for seed in 0..seeds() {
        let mut dice = Dice::new(dice::seed_offset() + seed);
        let mut cluster = Cluster::start(&[-3600, 60, 0]).await;
        for _ in 0..100 {
            let at = dice.index(3);
            match dice.index(4) {
                0 => cluster.kill_agent(at),
                1 => cluster.hosts[at].is_cut_off.store(dice.one_in(2), Ordering::Relaxed),
                2 => cluster.hosts[at].loses_answer.store(true, Ordering::Relaxed),
                _ if cluster.agents[at].is_none() => cluster.start_agent(at),
                _ => {}
            }
            sleep(Duration::from_millis([3, 1_001, 100_000][dice.index(3)])).await;
        }
        assert!(cluster.starts().len() > 10);
        (0..3).for_each(|at| cluster.kill_agent(at));
    }
}

#[tokio::test(start_paused = true)]
async fn start_without_a_store_is_reported_and_not_repeated() {
    let cluster = Cluster::start(&[0]).await;
    cluster.hosts[0].is_cut_off.store(true, Ordering::Relaxed);
    pass(60).await;
    assert!(cluster.warning().contains("08:00:12 UTC was missed"), "{}", cluster.warning());

    cluster.hosts[0].is_cut_off.store(false, Ordering::Relaxed);
    pass(60).await;
    assert_eq!(cluster.missed().first(), Some(&12));
    assert!(cluster.warning().contains("was missed"));
    pass(3600).await;
    assert_eq!(cluster.warning(), "");
}

#[tokio::test(start_paused = true)]
async fn new_agent_reports_a_missed_start_but_makes_up_for_a_quick_restart() {
    for (outage, is_missed) in [(5, false), (60, true)] {
        let mut cluster = Cluster::start(&[0]).await;
        cluster.kill_agent(0);
        pass(outage).await;
        cluster.start_agent(0);
        pass(30).await;
        assert_eq!(!cluster.missed().is_empty(), is_missed);
        assert_eq!(cluster.warning().contains("was missed"), is_missed);
    }
}
