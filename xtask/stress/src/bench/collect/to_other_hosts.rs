//! Measures how long an edit on the exporting host takes to reach the files on the collecting
//! hosts. The baseline uses plain etcd clients instead of agents. These clients watch a key, sync
//! every new value to a journal, and then write it to a file.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use super::baseline::{Changes, Syncs, raw};
use super::{Bench, HostTimes, rank};
use crate::bench::file_events::Files;
use crate::bench::table::number;

/// Pause before the next value is exported, so that all hosts can process the previous value.
const GAP: Duration = Duration::from_millis(20);
/// The benchmark pauses between two edits of the export. The pause is this duration multiplied by
/// the number of collecting agents. For example, 100 agents give a pause of 1.1 s. The pause is
/// never shorter than [`GAP`].
///
/// Each edit makes every agent report its progress to all other agents, which can take a second.
/// The pause lets these reports finish, so that they do not slow down the next edit.
const GAP_EACH: Duration = Duration::from_millis(11);

/// A graph that exports a file.
fn exports(content: &str) -> String {
    format!("graph: g\nresources:\n  file:\n  - name: \"@@v\"\n    content: '{content}'\n")
}

/// Returns a graph that collects all exported files into `folder`.
fn collects(folder: &Path) -> String {
    let folder = folder.display();
    format!("graph: g\nresources: {{}}\ncollect:\n- kind: file\n  pattern: {folder}/\n")
}

pub(super) fn to_other_hosts(bench: &mut Bench) -> anyhow::Result<()> {
    for count in bench.collectors.clone().into_iter().map(usize::from) {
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
        let gap = GAP.max(GAP_EACH * u32::try_from(count)?);
        for round in 0..bench.rounds {
            std::thread::sleep(gap);
            let text = format!("value {round}");
            let began = Instant::now();
            exporter.graph(&exports(&text))?;
            times.0.push(files.until_all_hold(&text, began)?);
        }
        let bytes = (members.sent()? - before) / (f64::from(bench.rounds) * count as f64);
        // Stop the agents before measuring the baseline. Their lease renewals would put extra load
        // on etcd.
        drop((exporter, all));
        let changes = Changes { watchers: count, rounds: bench.rounds, gap };
        let baseline = |syncs: Syncs| raw(&members, &folder.join("raw"), changes, syncs);
        let plain = rank(&baseline(Syncs::Nothing)?.each(), 50)?;
        let limit = baseline(Syncs::Journal)?;
        let like_agent = rank(&baseline(Syncs::JournalAndFile)?.each(), 50)?;
        let ours = rank(&times.each(), 50)?;
        let compared = |other: f64| format!("{} ms, {:.2} x", number(other), ours / other);
        let also = format!(
            "baseline without a sync: {}; if it syncs the file too: {}; \
             {bytes:.0} bytes from etcd per value and host",
            compared(plain),
            compared(like_agent),
        );
        bench.add_times(count, (&times, &limit), also)?;
    }
    Ok(())
}
