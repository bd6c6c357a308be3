//! Counts the instructions of a run that has nothing to change. Unlike a time, this count hardly
//! depends on the load of the machine, so it shows a rise in cost of a few percent.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use anyhow::Context;

use super::tools::{Language, Tool};
use super::{Plan, machine_limit, timed};
use crate::bench::table::Row;

/// The number of files. It does not follow `--sizes`, so that all counts are comparable.
const FILES: usize = 5000;

/// Applies the files, and counts the instructions of a second run with valgrind.
pub(super) fn measure(plan: &mut Plan) -> anyhow::Result<()> {
    let Ok(valgrind) = which::which("valgrind") else {
        eprintln!("cannot count instructions: `valgrind` is not installed");
        return Ok(());
    };
    let mgmt = Tool { language: Language::Mgmt, ..plan.ours.clone() };
    for (scenario, tool) in [("instructions site", plan.ours.clone()), ("instructions", mgmt)] {
        let count = count(plan, &tool, &valgrind)?;
        plan.add(vec![Row {
            scenario,
            n: FILES,
            unit: "millions",
            ours: count as f64 / 1e6,
            also: format!("{} per file, start-up included", count / FILES as u64),
            ..Row::default()
        }]);
    }
    Ok(())
}

fn count(plan: &Plan, tool: &Tool, valgrind: &Path) -> anyhow::Result<u64> {
    let folder = plan.fresh("instructions")?;
    let target = folder.join("target");
    fs::create_dir(&target)?;
    let command = tool.prepare(FILES, &folder, &target)?;
    timed::timed(&command, &folder.join("log"))?;
    machine_limit::verify(&target, FILES)?;

    let profile = folder.join("profile");
    let mut output = OsString::from("--callgrind-out-file=");
    output.push(&profile);
    let mut counted = vec![valgrind.into(), "--tool=callgrind".into(), output];
    counted.extend(command);
    timed::timed(&counted, &folder.join("log"))?;
    machine_limit::verify(&target, FILES)?;

    let profile = fs::read_to_string(profile).context("valgrind wrote no profile")?;
    total(&profile).context("valgrind's profile has no summary")
}

/// Reads the number of instructions from a profile of callgrind.
fn total(profile: &str) -> Option<u64> {
    profile.lines().find_map(|line| line.strip_prefix("summary: "))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_is_read_from_the_summary_line() {
        assert_eq!(total("events: Ir\nsummary: 214000123\n\nfn=(1) main\n"), Some(214_000_123));
        assert_eq!(total("events: Ir\n"), None);
    }
}
