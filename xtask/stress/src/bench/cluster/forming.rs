//! Measures how long a cluster takes to form.

use super::{Bench, pair};
use crate::processes::hosts::{Host, form, script};

/// Starts all agents at the same time. Measures the time until all hosts are voters and serve
/// clients.
pub(super) fn at_once(bench: &Bench) -> anyhow::Result<()> {
    for (size, goal) in [(3, "p50 2.0 s, p95 3.0 s"), (7, "p95 4.5 s")] {
        let (agents, least) = bench.both(
            || form(&bench.programs, &mut Host::set(size, &bench.fresh()?)?),
            || script(&bench.programs, &mut Host::set(size, &bench.fresh()?)?),
        )?;
        pair(&format!("form {size}"), agents, least, goal);
    }
    Ok(())
}
