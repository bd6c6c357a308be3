//! Measures how soon the agent writes a new value to a file while another resource is busy
//! (`cargo xtask bench engine --only busy`). The value comes from a local resource or from another
//! host's export. The measurement fails if the busy resource restarts.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use super::keep::{BUSY, is_right, spread};
use super::machine_limit;
use super::site::BenchSite;
use super::workload::Shape;
use crate::bench::file_events::Watcher;
use crate::bench::table::Row;
use crate::processes::agent::{Agent, replace};
use crate::processes::{Process, free_port};

/// After a test value is sent, the agent must write it to a file within this time.
const LOST: Duration = Duration::from_secs(5);
/// How long agents may take to find each other and to converge.
const REST: Duration = Duration::from_secs(120);
/// Pause before the next value is sent, so that all hosts can process the previous value.
const GAP: Duration = Duration::from_millis(50);

/// The output file of the benchmark, and its folder. The agent writes each received value to this
/// file.
struct Received {
    folder: PathBuf,
    file: PathBuf,
}

impl Received {
    fn new(folder: &Path) -> anyhow::Result<Received> {
        let received = folder.join("received");
        for one in [&received, &folder.join("target")] {
            fs::create_dir_all(one).context("cannot make a folder")?;
        }
        Ok(Received { file: received.join("value"), folder: received })
    }

    /// Calls the closure `give` once per round to send a test value to the agent. Returns how long
    /// the agent took to write each value to the file.
    fn measure(
        &self,
        agent: &Agent,
        rounds: u32,
        give: impl Fn(&str) -> anyhow::Result<Instant>,
    ) -> anyhow::Result<Vec<Duration>> {
        let watch = Watcher::new(&self.folder)?;
        let busy = busy(agent.process()?)?;
        let (mut times, mut value) = (Vec::new(), self.first(&watch, &give)?);
        for _ in 0..rounds {
            std::thread::sleep(GAP);
            watch.drain()?;
            value = value.wrapping_add(1);
            let (text, given) = (format!("{value}\n"), give(&value.to_string())?);
            if !watch.wait(given + LOST, || is_right(&self.file, &text))? {
                bail!("a sent value was not written to the receiving file within {LOST:?}");
            }
            times.push(given.elapsed());
        }
        ensure!(busy == self::busy(agent.process()?)?, "the busy resource was restarted");
        Ok(times)
    }

    /// Sends an initial test value, and waits until the agent has written it to the file. The wait
    /// includes the start-up of the agents.
    fn first(
        &self,
        watch: &Watcher,
        give: &impl Fn(&str) -> anyhow::Result<Instant>,
    ) -> anyhow::Result<u32> {
        let first = 1000;
        give(&first.to_string())?;
        let text = format!("{first}\n");
        let until = Instant::now() + REST;
        ensure!(
            watch.wait(until, || is_right(&self.file, &text))?,
            "the first value did not arrive within {REST:?}"
        );
        Ok(first)
    }
}

/// The `sleep` processes that an agent runs.
fn busy(agent: &Process) -> anyhow::Result<Vec<u32>> {
    let mut all = agent.children()?;
    all.retain(|id| {
        fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|it| it.starts_with(b"sleep\0"))
    });
    ensure!(!all.is_empty(), "the busy resource is not running");
    Ok(all)
}

fn at_rest(target: &Path, n: usize) -> anyhow::Result<()> {
    let until = Instant::now() + REST;
    while let Err(why) = machine_limit::verify(target, n) {
        if Instant::now() > until {
            return Err(why.context(format!("the agent did not write all files within {REST:?}")));
        }
        std::thread::sleep(GAP);
    }
    Ok(())
}

/// Measures how soon the agent writes the new output of an `exec` resource to a file.
pub(super) fn sent(
    program: &Path,
    folder: &Path,
    n: usize,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let received = Received::new(folder)?;
    let (value, target) = (folder.join("value"), folder.join("target"));
    fs::write(&value, "0\n")?;
    let sender = format!(
        "{BUSY}  - name: sender\n    cmd: cat {0}\n    watchfiles: [{0}]\n",
        value.display()
    );
    let receiver = format!(
        "  file:\n  - name: receiver\n    path: {}\n    mode: '0644'\n    recv:\n      \
         content: {{kind: exec, name: sender, key: stdout}}\n",
        received.file.display()
    );
    let mut agent = Agent::new(program, folder, &[]);
    BenchSite { shape: Shape::Flat, n, target: &target }.write(folder, &(sender + &receiver))?;
    agent.start()?;
    at_rest(&target, n)?;
    let give = |text: &str| replace(&value, &format!("{text}\n"));
    let times = received.measure(&agent, rounds, give)?;
    agent.stop_now()?;
    Ok(spread(["busy recv p50", "busy recv p99"], n, &times, None))
}

/// Measures how soon a collected file changes after another host exports a new value.
pub(super) fn exported(
    program: &Path,
    etcd: &Path,
    folder: &Path,
    n: usize,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let received = Received::new(folder)?;
    let target = folder.join("target");
    let export = |text: &str| {
        format!(
            "graph: theirs\nresources:\n  file:\n  - name: '@@value'\n    path: /value\n    mode: \
             '0644'\n    content: \"{text}\\n\"\n"
        )
    };
    let into = received.folder.display();
    let rule = format!("collect:\n- rule: values\n  kind: file\n  into: {into}/\n");
    // Form a cluster whose only voter is the exporting host.
    let urls = [(); 4].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let host = |name, client, peer, more: &[&str]| {
        let flags = ["--hostname", name, "--ideal-cluster-size", "1"];
        let urls = ["--client-urls", client, "--server-urls", peer];
        let flags = [&flags[..], &urls, more].concat();
        Agent::new(program, &folder.join(name), &flags).with_etcd(etcd)
    };
    let mut exporter = host("h1", &urls[0], &urls[1], &[]);
    let mut collector = host("h2", &urls[2], &urls[3], &["--seeds", &urls[0]]);
    exporter.graph(&export("0"))?;
    let site = BenchSite { shape: Shape::Flat, n, target: &target };
    site.write(&folder.join("h2"), &format!("{BUSY}{rule}"))?;
    exporter.start()?;
    collector.start()?;
    at_rest(&target, n)?;
    let times = received.measure(&collector, rounds, |text| exporter.graph(&export(text)))?;
    collector.stop_now()?;
    exporter.stop_now()?;
    Ok(spread(["busy export p50", "busy export p99"], n, &times, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_without_a_busy_resource_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = std::process::Command::new("sleep");
        let idle = Process::start(command.arg("60"), &folder.path().join("log")).unwrap();
        assert!(busy(&idle).is_err());
    }
}
