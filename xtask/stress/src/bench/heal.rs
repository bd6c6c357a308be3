//! Measures how soon the agent repairs a managed file. The baseline for comparison is a thread that
//! only waits for inotify, writes a temporary file and renames it.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, bail};

use super::file_events::Watcher;
use super::table::Spread;
use crate::processes::agent::Agent;

/// The right content of the file.
const CONTENT: &str = "kept by quorate\n";
/// The wrong content that the benchmark writes into the file.
const DAMAGE: &str = "edited by hand\n";
/// The goal for the agent's median repair time.
const MEDIAN_MAX: Duration = Duration::from_millis(20);
/// How long the benchmark waits for a damaged file to be repaired.
const LOST: Duration = Duration::from_secs(5);
/// How long the agent may take to start and to create the file that the benchmark later damages.
const START: Duration = Duration::from_secs(20);

/// Measures how soon a damaged file is repaired, first by a minimal thread (the baseline) and then
/// by the agent. The exit code is 1 if the agent missed a repair.
pub(super) fn run(agent: &Path, rounds: u32) -> anyhow::Result<ExitCode> {
    let folder = tempfile::tempdir().context("cannot make a temporary folder")?;
    let floor = measure_floor(&folder.path().join("floor"), rounds)?;
    let healed = measure_agent(agent, folder.path(), rounds)?;
    println!("{:8} {:>6} {:>4}      min   median      p95      max  ms", "", "rounds", "lost");
    println!("{}", floor.line("machine"));
    println!("{}", healed.line("quorate"));
    if let (Some(floor), Some(agent)) = (floor.spread, healed.spread) {
        let ratio = agent.median.as_secs_f64() / floor.median.as_secs_f64();
        let verdict = if agent.median < MEDIAN_MAX { "under" } else { "NOT under" };
        println!(
            "\nthe median is {ratio:.1} times the baseline, and {verdict} the goal of \
             {MEDIAN_MAX:?}"
        );
    }
    Ok(if healed.lost == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The results of a measurement.
struct Measured {
    rounds: u32,
    lost: u32,
    spread: Option<Spread>,
}

impl Measured {
    fn line(&self, name: &str) -> String {
        let spread = self.spread.map_or_else(|| "nothing repaired".into(), |it| it.to_string());
        format!("{name:8} {:6} {:4} {spread}", self.rounds, self.lost)
    }
}

/// Damages the file in each round, and waits until another thread or process has repaired it.
fn measure(file: &Path, rounds: u32) -> anyhow::Result<Measured> {
    let folder = file.parent().context("the file has no parent folder")?;
    let watch = Watcher::new(folder)?;
    let (mut times, mut lost) = (Vec::new(), 0);
    for round in 0..rounds {
        let started = Instant::now();
        if round % 2 == 0 {
            fs::remove_file(file).context("cannot delete the file")?;
        } else {
            fs::write(file, DAMAGE).context("cannot edit the file")?;
        }
        match watch.wait(started + LOST, || is_right(file))? {
            true => times.push(started.elapsed()),
            false => {
                lost += 1;
                fs::write(file, CONTENT).context("cannot repair the file")?;
            }
        }
    }
    Ok(Measured { rounds, lost, spread: Spread::of(&times) })
}

fn is_right(file: &Path) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text == CONTENT)
}

/// Measures the fastest possible repair: a thread wakes up, compares the content, writes a
/// temporary file and renames it. It syncs that file before it replaces one.
fn measure_floor(folder: &Path, rounds: u32) -> anyhow::Result<Measured> {
    const END: &str = "end";
    fs::create_dir(folder).context("cannot make a folder")?;
    let file = folder.join("motd");
    fs::write(&file, CONTENT).context("cannot write the file")?;
    let watch = Watcher::new(folder)?;
    let forever = Instant::now() + Duration::from_secs(3600);
    thread::scope(|scope| {
        let repairer = scope.spawn(|| -> anyhow::Result<()> {
            while !watch.next(forever)?.iter().any(|name| name == END) {
                if !is_right(&file) {
                    let beside = folder.join(".motd.new");
                    fs::write(&beside, CONTENT)?;
                    if file.exists() {
                        fs::File::open(&beside)?.sync_all()?;
                    }
                    fs::rename(&beside, &file)?;
                }
            }
            Ok(())
        });
        let measured = measure(&file, rounds);
        fs::write(folder.join(END), "")?;
        match repairer.join() {
            Ok(ended) => ended.and(measured),
            Err(_) => bail!("the thread that repairs the file panicked"),
        }
    })
}

/// Starts an agent that manages one file, and measures how soon the agent repairs damage to that
/// file.
fn measure_agent(program: &Path, folder: &Path, rounds: u32) -> anyhow::Result<Measured> {
    let managed = folder.join("managed");
    fs::create_dir(&managed).context("cannot make a folder")?;
    let file = managed.join("motd");
    let path = file.display();
    let mut agent = Agent::new(program, folder, &[]);
    agent.graph(&format!(
        "graph: heal\nresources:\n  file:\n  - name: motd\n    path: {path}\n    state: exists\n\
         {:4}content: |\n      {CONTENT}",
        ""
    ))?;
    agent.start()?;
    if !Watcher::new(&managed)?.wait(Instant::now() + START, || is_right(&file))? {
        agent.stop()?;
        let log = fs::read_to_string(agent.path("log")).unwrap_or_default();
        bail!("the agent did not write its file within {START:?}; its log:\n{log}");
    }
    let measured = measure(&file, rounds);
    agent.stop()?;
    measured
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimal_program_repairs_deleted_and_edited_files() {
        let folder = tempfile::tempdir().unwrap();
        let measured = measure_floor(&folder.path().join("floor"), 10).unwrap();
        assert_eq!((measured.rounds, measured.lost), (10, 0));
        assert!(measured.spread.unwrap().max < LOST);
    }

    #[test]
    fn unrepaired_file_is_reported_after_the_time_limit() {
        let folder = tempfile::tempdir().unwrap();
        let watch = Watcher::new(folder.path()).unwrap();
        let soon = Instant::now() + Duration::from_millis(20);
        assert!(!watch.wait(soon, || is_right(&folder.path().join("motd"))).unwrap());
    }
}
