//! Measures how soon all hosts have applied a deploy or answered a question, and how much memory a
//! voter needs after many deploys.

use std::fs;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::crowd::{Crowd, Processors, VOTERS};
use super::{Bench, FAILED, pair, row};
use crate::processes::gateway::{Gateway, encode, range};
use crate::processes::hosts::Host;
use crate::processes::until;
use crate::processes::usage::Usage;

/// The number of agents in each measurement. Every agent receives the deploys, but only three are
/// voters.
const AGENTS: [usize; 3] = [3, 100, 500];
/// The number of files in a timed deploy, and the size of each file in bytes. Each deploy makes
/// every file one byte longer.
const SMALL: (usize, usize) = (10, 1_000);
/// The number of files in a deploy of the [`memory`] benchmark, and the size of each file in bytes.
const LARGE: (usize, usize) = (1, 1 << 20);
/// The number of deploys in the [`memory`] benchmark, which checks for growing memory use.
const MANY: usize = 300;
/// The pause before a measurement, so that all hosts are idle.
const QUIET: Duration = Duration::from_secs(2);
/// The key prefixes for deploy data and for deploy records.
const KEYS: [&str; 2] = ["/quorate/1/deploy-data/", "/quorate/1/deploy/"];
/// To measure the speed of etcd alone, the benchmark copies a deploy to these two keys. The first
/// key gets the deploy's data. The second key gets the deploy's record.
const PLAIN: [&str; 2] = ["/plain/data", "/plain/record"];

const STATUS: [&str; 3] = ["status", "--on", "all"];

/// A directory to deploy. Each agent copies the deployed files into its working directory.
struct Site {
    folder: PathBuf,
    count: usize,
    bytes: usize,
}

impl Site {
    fn new(folder: &Path, (count, bytes): (usize, usize)) -> anyhow::Result<Site> {
        let folder = folder.join("site");
        fs::create_dir_all(&folder)?;
        let mut graph = "graph: site\nresources:\n  file:\n".to_owned();
        for n in 0..count {
            graph.push_str(&format!("  - {{name: /proc/self/cwd/f{n}, source: f{n}}}\n"));
        }
        fs::write(folder.join("site.yaml"), graph)?;
        let site = Site { folder, count, bytes };
        site.write()?;
        Ok(site)
    }

    fn write(&self) -> anyhow::Result<()> {
        for n in 0..self.count {
            fs::write(self.folder.join(format!("f{n}")), "x".repeat(self.bytes))?;
        }
        Ok(())
    }

    /// Makes each file of the next deploy one byte longer, so that the hosts must rewrite it.
    fn change(&mut self) -> anyhow::Result<()> {
        self.bytes += 1;
        self.write()
    }

    /// Returns the time at which the slowest host finished writing the deployed files. Returns
    /// `None` while a file on any host is missing or out of date.
    fn applied(&self, hosts: &[Host]) -> Option<SystemTime> {
        use std::os::unix::fs::MetadataExt;
        let files =
            hosts.iter().flat_map(|host| (0..self.count).map(|n| host.path(&format!("f{n}"))));
        let changed = files.map(|file| {
            let found = fs::metadata(file).ok().filter(|it| it.len() == self.bytes as u64)?;
            let since = Duration::new(found.ctime().try_into().ok()?, found.ctime_nsec() as u32);
            Some(SystemTime::UNIX_EPOCH + since)
        });
        changed.collect::<Option<Vec<_>>>()?.into_iter().max()
    }
}

/// Measures the time from the start of `quorate deploy` until the last host has changed its files.
/// The baseline opens one watch per host and writes the same bytes to etcd. When all watches have
/// reported the write, it replaces the files of all hosts. The safe baseline also saves the deploy
/// on each host, as an agent must for a restart without its store.
pub(super) fn to_all(bench: &Bench) -> anyhow::Result<()> {
    for count in AGENTS {
        let hosts = joined(bench, count)?;
        let mut site = Site::new(&bench.fresh()?, SMALL)?;
        deploy(bench, &hosts, &site)?;
        let (member, watches) = (hosts[0].gateway(), watches(&hosts)?);
        // Watch for the deploy's record in etcd. The agents can start to apply the deploy as soon
        // as the record arrives.
        let records = watch(&member, KEYS[1], KEYS[1])?;
        let (mut stored, mut ended) = (Vec::new(), Vec::new());
        let (mut etcd_alone, mut files_alone) = (Vec::new(), Vec::new());
        let (folder, mut safe) = (bench.fresh()?, Vec::new());
        replace_files(&folder, &hosts)?;
        let (agents, least) = bench.both(
            || {
                std::thread::sleep(QUIET);
                site.change()?;
                while records.try_recv().is_ok() {}
                let (began, start) = (SystemTime::now(), Instant::now());
                deploy(bench, &hosts, &site)?;
                ended.push(start.elapsed());
                let record = records.try_recv().context("the deploy stored no record")?;
                stored.push(record.saturating_duration_since(start));
                let applied = site.applied(&hosts).context("a host lacks a file")?;
                Ok(applied.duration_since(began)?)
            },
            || {
                std::thread::sleep(QUIET);
                let delivered = write_plainly(&member, &watches)?;
                let replaced = replace_files(&folder, &hosts)?;
                etcd_alone.push(delivered);
                files_alone.push(replaced);
                safe.push(delivered + replaced + save_deploys(&folder, &hosts)?);
                Ok(delivered + replaced)
            },
        )?;
        let name = format!("deploy to {count}");
        let after = agents.iter().zip(&stored).map(|(all, stored)| all.saturating_sub(*stored));
        let after = after.collect();
        pair(&name, agents.clone(), least, "");
        pair(&format!("{name}, safely"), agents, safe, "2 times the baseline script");
        row(&format!("{name}, stored"), stored, "");
        row(&format!("{name}, then applied"), after, "");
        row(&format!("{name}, command ends"), ended, "");
        row(&format!("{name}, etcd alone"), etcd_alone, "");
        row(&format!("{name}, files alone"), files_alone, "");
    }
    Ok(())
}

/// Measures `quorate status --on all`. The baseline is one write that reaches one watch per host.
pub(super) fn status_of_all(bench: &Bench) -> anyhow::Result<()> {
    let hosts = many_with_a_deploy(bench)?;
    let (member, watches) = (hosts[0].gateway(), watches(&hosts)?);
    let (agents, least) =
        bench.both(|| timed(bench, &hosts, &STATUS), || write_plainly(&member, &watches))?;
    pair(&format!("status of {}", hosts.len()), agents, least, "4 times the baseline script");
    Ok(())
}

/// Measures a job that does nothing, on all hosts at once. The baseline is the status of all hosts.
pub(super) fn exec_on_all(bench: &Bench) -> anyhow::Result<()> {
    let hosts = many_with_a_deploy(bench)?;
    let exec = ["exec", "--on", "all", "--serial", "all", "--", "true"];
    let (jobs, statuses) =
        bench.both(|| timed(bench, &hosts, &exec), || timed(bench, &hosts, &STATUS))?;
    pair(&format!("exec on {}", hosts.len()), jobs, statuses, "3 times the status of all");
    Ok(())
}

fn joined(bench: &Bench, count: usize) -> anyhow::Result<Vec<Host>> {
    let processors = if count > AGENTS[1] { Processors::Apart } else { Processors::Shared };
    let mut crowd = Crowd::of_voters(bench, count, processors)?;
    crowd.join()?;
    crowd.wait_for_rest()?;
    Ok(crowd.hosts)
}

fn many_with_a_deploy(bench: &Bench) -> anyhow::Result<Vec<Host>> {
    let hosts = joined(bench, AGENTS[1])?;
    deploy(bench, &hosts, &Site::new(&bench.fresh()?, SMALL)?)?;
    Ok(hosts)
}

/// Measures a command on the first host of an idle cluster.
fn timed(bench: &Bench, hosts: &[Host], words: &[&str]) -> anyhow::Result<Duration> {
    std::thread::sleep(QUIET);
    let start = Instant::now();
    hosts[0].command_exits(&bench.programs, words, &[0])?;
    Ok(start.elapsed())
}

/// Measures how long it takes to write the files of a deploy. This is the second part of the
/// baseline, after [`write_plainly`].
///
/// This function replaces the files of all hosts directly, without agents or etcd.
fn replace_files(folder: &Path, hosts: &[Host]) -> anyhow::Result<Duration> {
    on_each_host(folder, hosts, |folder| {
        let drafts = Vec::from_iter((0..SMALL.0).map(|n| folder.join(format!("f{n}.new"))));
        for draft in &drafts {
            fs::write(draft, [b'x'; SMALL.1])?;
        }
        for draft in &drafts {
            fs::File::open(draft)?.sync_all()?;
        }
        for draft in &drafts {
            fs::rename(draft, draft.with_extension(""))?;
        }
        Ok(())
    })
}

/// Measures how long it takes to give each host a copy of the deploy, and then a record that names
/// the copy. Both survive a power cut.
fn save_deploys(folder: &Path, hosts: &[Host]) -> anyhow::Result<Duration> {
    on_each_host(folder, hosts, |folder| {
        for (name, bytes) in [("deploy", SMALL.0 * SMALL.1), ("record", 100)] {
            let draft = folder.join(format!("{name}.new"));
            fs::write(&draft, vec![b'x'; bytes])?;
            fs::File::open(&draft)?.sync_all()?;
            fs::rename(&draft, folder.join(name))?;
            fs::File::open(folder)?.sync_all()?;
        }
        Ok(())
    })
}

/// Measures some work in the folder of each host, on one thread per processor of the machine. Like
/// the clients, these threads may have to leave some processors to the voters.
fn on_each_host(
    folder: &Path,
    hosts: &[Host],
    work: fn(&Path) -> std::io::Result<()>,
) -> anyhow::Result<Duration> {
    let processors = hosts.last().and_then(|client| client.processors.as_deref());
    let count = hosts.len();
    let (threads, start) = (std::thread::available_parallelism()?.get(), Instant::now());
    let share = |first: usize| -> anyhow::Result<()> {
        if let Some(processors) = processors {
            confine_thread(processors)?;
        }
        for host in (first..count).step_by(threads) {
            let folder = folder.join(host.to_string());
            fs::create_dir_all(&folder)?;
            work(&folder)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let all: Vec<_> = (0..threads).map(|first| scope.spawn(move || share(first))).collect();
        all.into_iter().try_for_each(|one| one.join().expect("writing files does not panic"))
    })?;
    Ok(start.elapsed())
}

/// Lets the calling thread use only these processors.
fn confine_thread(processors: &str) -> anyhow::Result<()> {
    let thread = nix::unistd::gettid().to_string();
    let output =
        Command::new("taskset").args(["--pid", "--cpu-list", processors, &thread]).output();
    ensure!(output?.status.success(), "taskset cannot confine a thread to {processors}");
    Ok(())
}

/// Deploys a directory from the first host, and waits until all hosts have converged.
fn deploy(bench: &Bench, hosts: &[Host], site: &Site) -> anyhow::Result<()> {
    hosts[0].deploy(&bench.programs, &site.folder)
}

/// Opens one watch per host. The watches are spread over the voters, which are the first three
/// hosts.
fn watches(hosts: &[Host]) -> anyhow::Result<Vec<Receiver<Instant>>> {
    let voters = hosts.iter().take(VOTERS).cycle();
    voters.take(hosts.len()).map(|host| watch(&host.gateway(), "/plain/", PLAIN[1])).collect()
}

/// Opens an etcd watch on `prefix`. An event counts only if its key starts with the parameter
/// `key`. For each such event, the returned channel receives the time of arrival.
fn watch(member: &Gateway, prefix: &str, key: &str) -> anyhow::Result<Receiver<Instant>> {
    let mut lines = member.watch(prefix)?.lines();
    // etcd sends keys in base64, so search for the base64 form of the prefix `key`. Base64 encodes
    // groups of three bytes. One or two leftover bytes at the end of the prefix would be encoded
    // differently inside a longer key. So shorten the prefix to a multiple of three bytes.
    let digits = encode(&key[..key.len() / 3 * 3]);
    let (to, moments) = mpsc::channel();
    std::thread::spawn(move || {
        while let Some(Ok(line)) = lines.next() {
            if line.contains(&digits) && to.send(Instant::now()).is_err() {
                return;
            }
        }
    });
    Ok(moments)
}

/// Measures how fast etcd alone can deliver a deploy, as the first part of the baseline. Reads the
/// newest deploy from etcd. Copies the deploy's data and its record, in that order, to the keys in
/// [`PLAIN`]. Returns the time until all `watches` have received the record.
fn write_plainly(member: &Gateway, watches: &[Receiver<Instant>]) -> anyhow::Result<Duration> {
    let newest = |prefix| {
        let found = member.ask("/v3/kv/range", &range(prefix), FAILED)?;
        let last = found["kvs"].as_array().and_then(|all| all.last());
        Ok(last.context("no deploy is stored")?["value"].clone())
    };
    let values: Vec<Value> = KEYS.into_iter().map(newest).collect::<anyhow::Result<_>>()?;
    let start = Instant::now();
    for (key, value) in PLAIN.into_iter().zip(values) {
        member.ask("/v3/kv/put", &json!({"key": encode(key), "value": value}), FAILED)?;
    }
    let took = watches.iter().map(|moments| {
        let moment = moments.recv_timeout(FAILED).context("a watch missed the write")?;
        Ok(moment.saturating_duration_since(start))
    });
    let took: Vec<Duration> = took.collect::<anyhow::Result<_>>()?;
    took.into_iter().max().context("no watch was opened")
}

/// Measures the memory of a voter's agent and of its etcd before and after many deploys.
pub(super) fn memory(bench: &Bench) -> anyhow::Result<()> {
    let hosts = bench.formed(VOTERS)?;
    let mut site = Site::new(&bench.fresh()?, LARGE)?;
    let looked = [("agent", hosts[0].process()?.id()), ("etcd", hosts[0].etcd_id()?)];
    let used = || looked.iter().map(|(_, id)| Usage::of(*id)).collect::<anyhow::Result<Vec<_>>>();
    deploy(bench, &hosts, &site)?;
    std::thread::sleep(QUIET);
    let (before, start) = (used()?, Instant::now());
    for _ in 0..MANY {
        site.change()?;
        hosts[0].store(&bench.programs, &site.folder)?;
        let is_applied = || site.applied(&hosts).is_some();
        until("a deploy on all hosts", Instant::now(), FAILED, is_applied)?;
    }
    let took = start.elapsed().as_secs();
    std::thread::sleep(QUIET);
    let kept = hosts[0].gateway().count(KEYS[1], FAILED)?;
    println!("deploy-memory: {MANY} deploys of 1 MiB in {took} s; the store keeps {kept}");
    for (((name, _), before), after) in looked.iter().zip(before).zip(used()?) {
        let [before, mapped] = [before.memory_kib, after.mapped_kib].map(|kib| kib >> 10);
        let after = after.memory_kib >> 10;
        println!(
            "deploy-memory: a voter's {name:5} {before} -> {after} MiB, {mapped} MiB file-backed"
        );
    }
    ensure!(kept <= 50, "old deploys were not removed from the store");
    Ok(())
}
