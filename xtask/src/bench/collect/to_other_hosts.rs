//! Measures how long an edit on the exporting host takes to reach the files on the collecting
//! hosts. The baseline uses plain etcd clients instead of agents. These clients watch a key and
//! save every new value in a file.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::members::{Client, put};
use super::{Bench, HostTimes};
use crate::bench::file_events::Files;
use crate::processes::agent::PATIENCE;

/// Pause before the next value is exported, so that all hosts can process the previous value.
const GAP: Duration = Duration::from_millis(20);
/// The benchmark pauses between two edits of the export. The pause is this duration multiplied by
/// the number of collecting agents. For example, 100 agents give a pause of 1.1 s. The pause is
/// never shorter than [`GAP`].
///
/// Each edit makes every agent report its progress to all other agents, which can take a second.
/// The pause lets these reports finish, so that they do not slow down the next edit.
const GAP_EACH: Duration = Duration::from_millis(11);

/// Measures how fast etcd alone delivers a change, as a baseline for the agents. One etcd client
/// writes a key. Several other clients watch that key and write each change to a file.
pub(super) fn raw(
    from: &Client,
    to: &[Client],
    folder: &Path,
    rounds: u32,
) -> anyhow::Result<HostTimes> {
    fs::create_dir_all(folder)?;
    let watch = |(n, one): (usize, &Client)| one.watch("/raw/", Some(folder.join(n.to_string())));
    let all: Vec<_> = to.iter().enumerate().map(watch).collect::<anyhow::Result<_>>()?;
    let mut times = HostTimes::default();
    for round in 0..rounds {
        std::thread::sleep(GAP);
        let began = Instant::now();
        from.write(&[put("/raw/a", round.to_string().as_bytes())])?;
        let took = all.iter().map(|moments| {
            let seen = moments.recv_timeout(PATIENCE).context("a watch missed a change")?;
            Ok(seen.saturating_duration_since(began))
        });
        times.0.push(took.collect::<anyhow::Result<_>>()?);
    }
    Ok(times)
}

/// A graph that exports a file.
pub(super) fn exports(content: &str) -> String {
    format!("graph: g\nresources:\n  file:\n  - name: \"@@v\"\n    content: '{content}'\n")
}

/// Returns a graph that collects all exported files into `folder`.
pub(super) fn collects(folder: &Path) -> String {
    let folder = folder.display();
    format!("graph: g\nresources: {{}}\ncollect:\n- kind: file\n  pattern: {folder}/\n")
}

pub(super) fn to_other_hosts(bench: &mut Bench) -> anyhow::Result<()> {
    for count in bench.options.collectors.clone().into_iter().map(usize::from) {
        let (members, folder) = bench.members()?;
        let seeds = members.urls();
        let mut exporter = bench.agent(&seeds, &folder, "exporter");
        exporter.graph(&exports("first"))?;
        exporter.start()?;
        let mut all = Vec::new();
        for n in 0..count {
            let mut one = bench.agent(&seeds, &folder, &format!("c{n}"));
            fs::create_dir_all(one.path("in"))?;
            one.graph(&collects(&one.path("in")))?;
            one.start()?;
            all.push(one);
        }
        let files = all.iter().map(|one| one.path("in").join("v"));
        let files = Files::new(files.collect())?;
        files.until_all_hold("first", Instant::now())?;
        let (mut times, before) = (HostTimes::default(), members.sent()?);
        for round in 0..bench.rounds {
            std::thread::sleep(GAP.max(GAP_EACH * u32::try_from(count)?));
            let text = format!("value {round}");
            let began = Instant::now();
            exporter.graph(&exports(&text))?;
            times.0.push(files.until_all_hold(&text, began)?);
        }
        let bytes = (members.sent()? - before) / (f64::from(bench.rounds) * count as f64);
        // Stop the agents before measuring the baseline. Their lease renewals would put extra load
        // on etcd.
        drop((exporter, all));
        let watches: Vec<Client> = (0..count).map(|n| members.client(n + 1)).collect();
        let limit = raw(&members.client(0), &watches, &folder.join("raw"), bench.rounds)?;
        let also = format!("{bytes:.0} bytes from etcd per value and host");
        bench.add_times(
            ["export p50", "export p99", "export last p50"],
            count,
            (&times, &limit),
            also,
        )?;
    }
    Ok(())
}
