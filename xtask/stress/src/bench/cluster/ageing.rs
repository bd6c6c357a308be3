//! Looks for leaks in an agent that gets many deploys, with undos and jobs.

use std::fs;
use std::time::Duration;

use anyhow::ensure;

use super::Bench;
use super::crowd::VOTERS;
use crate::processes::usage::Usage;

/// The numbers of deploys after which the agent is measured.
const YOUNG: usize = 200;
const OLD: usize = 2_000;
/// A job follows each of so many deploys.
const JOB_EVERY: usize = 5;
/// The agent removes old files and ends idle threads in this time.
const QUIET: Duration = Duration::from_secs(15);

/// Each deploy makes a file with a new name, so the hosts undo the file of the last one.
fn site(number: usize) -> String {
    format!(
        "language: 3\ngraph: site\ngone: remove\nresources:\n  file:\n  \
         - {{name: 'FOLDER/{{{{ me.host }}}}/f{number}', content: '{number}'}}\n"
    )
}

pub(super) fn many_deploys(bench: &Bench) -> anyhow::Result<()> {
    let (hosts, directory) = (bench.formed(VOTERS)?, bench.fresh()?);
    let (programs, measured) = (&bench.programs, &hosts[1]);
    let folder = measured.path("..").canonicalize()?;
    let mut usages = Vec::new();
    for number in 1..=OLD {
        let text = site(number).replace("FOLDER", &folder.to_string_lossy());
        fs::write(directory.join("site.yaml"), text)?;
        hosts[0].deploy(programs, &directory)?;
        if number % JOB_EVERY == 0 {
            let job = ["exec", "--on", "all", "--serial", "all", "--", "true"];
            hosts[0].command_exits(programs, &job, &[0])?;
        }
        if number == YOUNG || number == OLD {
            std::thread::sleep(QUIET);
            let is_undone = !measured.path(&format!("f{}", number - 1)).exists();
            ensure!(is_undone, "deploy {number} has not undone the file of the deploy before it");
            let usage = Usage::of(measured.process()?.id())?;
            let (memory, files) = (usage.memory_kib, usage.open_files);
            println!("ageing: after {number:4} deploys, {memory} KiB and {files} open files");
            usages.push([memory as f64, files as f64]);
        }
    }
    let [memory, files] = [0, 1].map(|at| usages[1][at] / usages[0][at]);
    println!("ageing: memory {memory:.2} times, open files {files:.2} times  goal: at most 1.1");
    Ok(())
}
