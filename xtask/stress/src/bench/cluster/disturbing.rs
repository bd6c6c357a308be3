//! Measures three events that must not disturb a cluster. In the first, an agent starts with the
//! state directory of another running agent. In the second, a joining host hangs. In the third, an
//! agent is killed.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::signal::Signal;

use super::{Bench, FAILED, gateways, row, write_gaps};
use crate::processes::hosts::{Host, Programs, form};
use crate::processes::until;

/// The exit code of an agent whose state directory is already in use by another agent.
const REFUSED: i32 = 3;
/// How long a cluster with a hanging member is observed.
const HANGS: Duration = Duration::from_secs(2);

/// Starts a second agent on a state directory that is in use, and measures how soon it exits.
/// Meanwhile, a client writes to the first agent's etcd. The benchmark also measures the longest
/// gap between two of these writes.
pub(super) fn second_agent(bench: &Bench) -> anyhow::Result<()> {
    let (mut ends, mut gaps) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds {
        let hosts = bench.formed(1)?;
        let refused = || hosts[0].second(&bench.programs);
        let ((status, took), gap) = write_gaps::beside(&gateways(&hosts), refused)?;
        ensure!(status.code() == Some(REFUSED), "a second agent ended with {status}");
        ends.push(took);
        gaps.push(gap);
    }
    row("second-agent exits", ends, "0.3 s");
    row("second-agent largest write gap", gaps, "");
    Ok(())
}

/// Measures the longest gap between two writes while the etcd of a joining host hangs.
pub(super) fn hanging_joiner(bench: &Bench) -> anyhow::Result<()> {
    let gaps = bench.times(|| {
        let folder = bench.fresh()?;
        let etcd = hanging(&folder, &bench.programs)?;
        let programs = Programs { etcd, ..bench.programs.clone() };
        let mut hosts = Host::set(5, &folder)?;
        let (hosts, joiners) = hosts.split_at_mut(3);
        form(&bench.programs, hosts, 3)?;
        for joiner in joiners {
            joiner.agent(&programs, 3, &[hosts[0].url(&programs)])?;
        }
        let (_, gap) = write_gaps::beside(&gateways(&*hosts), || {
            hosts[0].cluster(&programs, &["size", "5", "--no-wait"])?;
            until("a new member", Instant::now(), FAILED, || hosts[0].gateway().learners() > 0)?;
            std::thread::sleep(HANGS);
            Ok(())
        })?;
        Ok(gap)
    })?;
    row("joiner-hangs write gap", gaps, "50 ms");
    Ok(())
}

/// Writes a fake etcd that answers `--version` and otherwise hangs.
fn hanging(folder: &Path, programs: &Programs) -> anyhow::Result<PathBuf> {
    let file = folder.join("etcd-that-hangs");
    let etcd = programs.etcd.display();
    let script =
        format!("#!/bin/sh\n[ \"$1\" = --version ] && exec '{etcd}' --version\nexec sleep 600\n");
    fs::write(&file, script)?;
    fs::set_permissions(&file, Permissions::from_mode(0o755))?;
    Ok(file)
}

/// Measures the time from the death of an agent to the death of its etcd.
pub(super) fn orphans(bench: &Bench) -> anyhow::Result<()> {
    let ends = bench.times(|| {
        let hosts = bench.formed(1)?;
        let etcd = format!("/proc/{}/cmdline", hosts[0].etcd_id()?);
        let start = Instant::now();
        hosts[0].process()?.signal(Signal::SIGKILL)?;
        // A zombie process has an empty `cmdline` file, and counts as ended.
        until("the exit of etcd", start, FAILED, || {
            fs::read(&etcd).is_ok_and(|line| line.is_empty()) || !Path::new(&etcd).exists()
        })
    })?;
    row("agent-killed, etcd exits", ends, "1 s");
    Ok(())
}
