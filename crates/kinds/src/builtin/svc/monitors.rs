//! Follows the health of a service, and the results of a job.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;

use crate::kind::health::Health;
use crate::kind::health::{Alarm, CrashHistory, Monitor, MonitorLink, Verdict};
use quorate_base::deadline::until;
use quorate_machine::systemd::manager::Manager;
use quorate_machine::systemd::vitals::Vitals;
use quorate_machine::systemd::{
    Error, Load, PROBATION, Service, Status, Unit, UnitName, journal, unit_with_alias,
};

/// The pause after systemd has rejected a read, as it may do under load.
const ERROR_PAUSE: Duration = Duration::from_secs(5);

/// The monitor of a `svc` or a `cron`.
pub(crate) enum UnitMonitor {
    Service(UnitName),
    Job(UnitName),
}

/// What systemd says about a unit at one moment.
struct Reading {
    unit: Unit,
    status: Status,
    service: Service,
    vitals: Vitals,
}

impl Reading {
    async fn of(name: &UnitName, may_be_alias: bool) -> Result<Reading, Error> {
        let mut unit = Unit::load(name).await?;
        let mut status = unit.status().await?;
        if status.load == Load::NotFound
            && may_be_alias
            && let Some(real) = unit_with_alias(name)
        {
            unit = Unit::load(&real).await?;
            status = unit.status().await?;
        }
        let service = unit.service().await?;
        let vitals = unit.activity.borrow().vitals;
        Ok(Reading { unit, status, service, vitals })
    }

    /// Waits until the reading is out of date.
    async fn changed(&self) -> Result<(), Error> {
        let mut activity = self.unit.activity.subscribe();
        let changed = async { activity.wait_for(|now| now.vitals != self.vitals).await.is_ok() };
        self.unit.manager.while_open(changed).await.map(drop)
    }
}

/// What a monitor remembers, also across connections.
struct Memory {
    start: Instant,
    last: Option<Reading>,
    resets: u64,
    crashes: CrashHistory,
    /// When the running service will have proved that it stays up.
    probation_end: Option<Instant>,
    verdict: Verdict,
}

#[async_trait]
impl Monitor for UnitMonitor {
    async fn monitor(&self, link: &mut MonitorLink) {
        let (UnitMonitor::Service(name) | UnitMonitor::Job(name)) = self;
        let mut memory = Memory {
            start: Instant::now(),
            last: None,
            resets: 0,
            crashes: CrashHistory::default(),
            probation_end: None,
            verdict: Verdict::default(),
        };
        loop {
            let connected = Manager::next_connection(name.scope());
            if let Err(Error::Failed(_)) = self.check_and_wait(name, &mut memory, link).await {
                // The run meets the same error and reports it.
                tokio::select! {
                    () = connected => {}
                    () = link.next_request() => {}
                    () = tokio::time::sleep(ERROR_PAUSE), if memory.last.is_some() => {}
                }
            }
        }
    }
}

impl UnitMonitor {
    async fn check_and_wait(
        &self,
        name: &UnitName,
        memory: &mut Memory,
        link: &mut MonitorLink,
    ) -> Result<(), Error> {
        let resets = link.begin_check().resets;
        let mut reloads = Manager::get(name.scope()).await?.signals.reloads.subscribe();
        let reading = Reading::of(name, matches!(self, UnitMonitor::Service(_))).await?;
        let due = match self {
            UnitMonitor::Service(_) => memory.judge_service(&reading, resets, link).await,
            UnitMonitor::Job(_) => {
                memory.judge_job(&reading).await;
                None
            }
        };
        if due.is_some() && due == memory.probation_end {
            link.report_meanwhile(memory.verdict.clone());
        } else {
            link.report(memory.verdict.clone(), memory.verdict.health == Health::Healthy);
        }

        let reading = memory.last.insert(reading);
        tokio::select! {
            changed = reading.changed() => changed?,
            _ = reloads.changed() => {}
            () = link.next_request() => {}
            () = until(due) => {}
        }

        // An export must not wait for the next reading, because systemd is busy after a crash.
        if reading.unit.activity.borrow().vitals.crashes > reading.vitals.crashes {
            memory.verdict.health = Health::Unhealthy;
            link.report(memory.verdict.clone(), false);
        }
        Ok(())
    }
}

impl Memory {
    /// Returns when the verdict will change by itself.
    async fn judge_service(
        &mut self,
        reading: &Reading,
        resets: u64,
        link: &MonitorLink,
    ) -> Option<Instant> {
        let Reading { unit, service, vitals, .. } = reading;
        let now = Instant::now();
        let before = self.last.as_ref().map_or(vitals.crashes, |last| last.vitals.crashes);
        for _ in before..vitals.crashes {
            self.crashes.add(now - self.start);
        }
        if std::mem::replace(&mut self.resets, resets) != resets || service.never_stays_active {
            self.crashes = CrashHistory::default();
        }
        self.follow_probation(reading, now);

        if let Some(end) = self.crashes.loop_end(now - self.start) {
            self.verdict.health = Health::Unhealthy;
            if vitals.crashes > before {
                // An export must not wait for the journal.
                link.report(self.verdict.clone(), false);
                let crash = vitals.last_crash;
                let how = crash.exit.describe(crash.lifetime);
                let log = journal::explain_start(&unit.name, crash.invocation, crash.exit).await;
                self.verdict.alarm = Some(Alarm::CrashLoop);
                self.verdict.reason =
                    Some(format!("{} is in a crash loop, and last {how}; {log}", unit.name));
            }
            return Some(self.start + end);
        }

        let health = match self.probation_end {
            Some(end) if end <= now => Health::Healthy,
            Some(_) if self.verdict.health == Health::Unknown => Health::Unknown,
            Some(_) | None => Health::Unhealthy,
        };
        self.verdict = Verdict { health, ..Verdict::default() };
        self.probation_end.filter(|end| *end > now)
    }

    /// systemd calls a simple service active before its program has had the time to fail.
    fn follow_probation(&mut self, reading: &Reading, now: Instant) {
        let Reading { status, service, vitals, .. } = reading;
        let is_same_start =
            self.last.as_ref().is_some_and(|last| last.vitals.invocation == vitals.invocation);
        if !vitals.is_up {
            self.probation_end = None;
        } else if !service.starts_blindly {
            self.probation_end = Some(now);
        } else if self.last.is_none() {
            let age = status.started.and_then(|started| started.elapsed().ok());
            self.probation_end = Some(now + PROBATION.saturating_sub(age.unwrap_or_default()));
        } else if !is_same_start || self.probation_end.is_none() {
            self.probation_end = Some(now + PROBATION);
        }
    }

    /// While the job runs, the result of its last run counts.
    async fn judge_job(&mut self, reading: &Reading) {
        let Reading { unit, status, service, vitals } = reading;
        let alarm = Some(Alarm::FailedJob { run: vitals.invocation });
        if vitals.has_failed() && self.verdict.alarm != alarm {
            // The job may have ended between the two reads.
            let (exit, lifetime) = match status.has_failed {
                true => (service.exit, service.lifetime),
                false => (vitals.last_crash.exit, vitals.last_crash.lifetime),
            };
            let how = exit.describe(lifetime);
            let log = journal::explain_start(&unit.name, vitals.invocation, exit).await;
            let reason = Some(format!("{} {how}; {log}", unit.name));
            self.verdict = Verdict { health: Health::Unhealthy, alarm, reason };
        } else if vitals.is_inactive || status.has_exited {
            self.verdict = Verdict { health: Health::Healthy, ..Verdict::default() };
        }
    }
}
