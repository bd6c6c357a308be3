//! Runs the jobs of a unit, and checks that they had their effect.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::retry;
use crate::kind::Context;
use quorate_base::ident::shown;
use quorate_machine::systemd::{Error, Job, JobResult, PROBATION, Phase, Service, Status, Unit};

/// A run waits for a restart by systemd only if `RestartSec` is at most this long. Otherwise it
/// fails, and the resource runs again after the restart.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(10);

/// The job of a reload often only sends a signal. A service gets this time to react to it.
const RELOAD_REACTION: Duration = Duration::from_millis(300);

/// Waits until the unit has no job, and neither starts nor stops.
pub(super) async fn await_steady(unit: &Unit) -> Result<Status, Error> {
    loop {
        let signal = unit.next_signal();
        let status = unit.status().await?;
        if status.phase != Phase::Changing {
            return Ok(status);
        }
        signal.await?;
    }
}

pub(super) async fn is_the_agent(unit: &Unit) -> Result<bool, Error> {
    Ok(unit.service().await?.main_pid == u64::from(std::process::id()))
}

/// Runs a job. `before` is the status of the unit before the job.
pub(super) async fn run(unit: &Unit, job: Job, before: &Status, cx: &Context) -> Result<(), Error> {
    let name = &unit.name;
    let log = name.journalctl();
    if job == Job::Stop && is_the_agent(unit).await? {
        // The agent ends only after this run, so the run must not wait for the job.
        return unit.queue(job).await.map(drop);
    }
    let why = match (job, unit.run(job).await?) {
        (Job::Stop, JobResult::Done) => return Ok(()),
        (Job::Reload, JobResult::Done) => return has_reloaded(unit).await,
        (Job::Start | Job::Restart, JobResult::Done) => return stays_up(unit).await,
        (_, JobResult::Cancelled) => {
            format!("another request for {name} cancelled this one; see {log}")
        }
        (_, JobResult::Dependency) => match failed_requirement(unit).await? {
            Some(why) => format!("{name} requires another unit, but {why}"),
            None => format!(
                "a unit that {name} requires has failed; see {}",
                name.systemctl("list-dependencies")
            ),
        },
        (_, JobResult::Assertion) => format!(
            "{name} did not start, because one of its assertions is false; see {}",
            name.systemctl("status")
        ),
        (Job::Stop, JobResult::Failed) => format!("{name} could not stop; see {log}"),
        (Job::Reload, JobResult::Failed) => {
            format!("{name} could not reload its configuration; see {log}")
        }
        (Job::Start | Job::Restart, JobResult::Failed) => {
            let service = unit.service().await?;
            let has_tried =
                before.started.is_none() || unit.status().await?.started != before.started;
            if has_tried {
                ended(unit, &service).await
            } else {
                retry::await_start_limit(before, cx);
                format!(
                    "{name} has started too often, so systemd rejects another start for now; {}",
                    unit.explain_start(service.exit).await
                )
            }
        }
    };
    Err(Error::Failed(why))
}

/// Fails if the service says that its reload has failed, as HAProxy does while its old workers go
/// on. systemd counts such a reload as done.
async fn has_reloaded(unit: &Unit) -> Result<(), Error> {
    if unit.service().await?.status_text.is_empty() {
        return Ok(());
    }
    // Until the service reacts, its text is that of the reload before.
    let end = Instant::now() + RELOAD_REACTION;
    loop {
        let signal = unit.next_signal();
        if unit.status().await?.phase == Phase::Changing {
            break;
        }
        match timeout_at(end, signal).await {
            Ok(signal) => signal?,
            Err(_) => break,
        }
    }
    await_steady(unit).await?;

    let text = unit.service().await?.status_text;
    if !reports_failed_reload(&text) {
        return Ok(());
    }
    let (name, text) = (&unit.name, shown(&text));
    let log = name.journalctl();
    Err(Error::Failed(format!("{name} could not reload, and says \"{text}\"; see {log}")))
}

fn reports_failed_reload(status_text: &str) -> bool {
    let text = status_text.to_lowercase();
    ["reload failed", "reloading failed", "failed to reload"].iter().any(|it| text.contains(it))
}

/// Waits until the unit has proved that it runs. systemd may restart it once in the meantime.
pub(super) async fn stays_up(unit: &Unit) -> Result<(), Error> {
    let name = &unit.name;
    let mut last_restart = None;
    // The start that is being watched, and the end of its probation.
    let mut probation = None;
    loop {
        let signal = unit.next_signal();
        let status = unit.status().await?;
        let service = unit.service().await?;
        let last_restart = *last_restart.get_or_insert(service.restarts + 1);
        let may_restart =
            service.restarts < last_restart && service.restart_delay <= RESTART_DELAY_MAX;
        match status.phase {
            Phase::Up if !service.starts_blindly => break,
            Phase::Up => {
                probation.take_if(|(started, _)| *started != status.started);
                let (_, end) =
                    *probation.get_or_insert((status.started, Instant::now() + PROBATION));
                match timeout_at(end, signal).await {
                    Ok(signal) => signal?,
                    Err(_) => break,
                }
            }
            Phase::Changing => signal.await?,
            // systemd has restarted the service between the two reads, and forgotten the exit.
            Phase::Down | Phase::AwaitsRestart if service.main_pid != 0 => signal.await?,
            Phase::AwaitsRestart if may_restart => signal.await?,
            Phase::Down if unit.was_skipped() => {
                let why = unit.explain_refusal().await;
                return Err(format!(
                    "{name} did not start, because one of its conditions is false; {why}"
                )
                .into());
            }
            Phase::Down | Phase::AwaitsRestart => return Err(ended(unit, &service).await.into()),
        }
    }
    unit.end_probation();
    Ok(())
}

/// Like [`stays_up`], for a part that its umbrella unit has started.
pub(super) async fn part_stays_up(part: &Unit) -> Result<(), Error> {
    stays_up(part).await.or_else(|error| if part.was_skipped() { Ok(()) } else { Err(error) })
}

/// The error for a unit that should run, but has ended.
async fn ended(unit: &Unit, service: &Service) -> String {
    let how = service.exit.describe(service.lifetime);
    format!("{} {how}; {}", unit.name, unit.explain_start(service.exit).await)
}

/// Describes the failed unit that has kept this one from starting, even through others.
async fn failed_requirement(unit: &Unit) -> Result<Option<String>, Error> {
    let mut seen = unit.status().await?.requires;
    let mut open = Vec::from_iter(seen.clone());
    while let Some(id) = open.pop() {
        let Some(name) = unit.name.other(&id) else { continue };
        let other = Unit::load(&name).await?;
        let status = other.status().await?;
        if status.has_failed || status.phase == Phase::AwaitsRestart {
            return Ok(Some(ended(&other, &other.service().await?).await));
        }
        if status.phase != Phase::Up {
            open.extend(status.requires.into_iter().filter(|id| seen.insert(id.clone())));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_reload_in_the_status_counts() {
        assert!(reports_failed_reload("Reload failed!"));
        for text in ["Ready.", "Reloading Configuration.", "Requests: 7, failed: 0"] {
            assert!(!reports_failed_reload(text), "{text}");
        }
    }
}
