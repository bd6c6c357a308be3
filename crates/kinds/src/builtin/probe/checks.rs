//! The repeated checks of a probe with `every`.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep_until, timeout};

use super::page::HttpClient;
use super::{ATTEMPT_LIMIT, Probe, RETRY_INTERVAL};
use crate::kind::fields::Reader;
use crate::kind::health::Health;
use crate::kind::health::{Alarm, Monitor, MonitorLink, Requests, Tally, Verdict};
use crate::kind::{Context, Outcome};
use quorate_base::spec::rule::duration;

pub(super) const DEFAULT_FALL: u32 = 3;
const DEFAULT_RISE: u32 = 1;
const DEFAULT_CHECK_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const DURATION_MIN: Duration = Duration::from_millis(100);
const DURATION_MAX: Duration = Duration::from_hours(24);
/// While checks fail, the machine's certificate authorities are read again this often.
const CLIENT_RENEWAL_INTERVAL: Duration = Duration::from_secs(30);

/// The fields `every`, `check_timeout`, `fall` and `rise`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    every: Duration,
    pub(super) check_timeout: Duration,
    fall: u32,
    rise: u32,
}

impl Schedule {
    /// `None` without `every`, and after a mistake.
    pub(super) fn read(reader: &mut Reader<'_>, timeout: Duration) -> Option<Schedule> {
        reader.need(&["fall", "rise", "check_timeout"], "every");
        let mut count = |name| u32::try_from(reader.number(name, 1..=100, "")?).ok();
        let fall = count("fall").unwrap_or(DEFAULT_FALL);
        let rise = count("rise").unwrap_or(DEFAULT_RISE);
        let check_timeout = read_duration(reader, "check_timeout");
        let every = read_duration(reader, "every")?;

        if every * rise.saturating_sub(1) >= timeout {
            let message = format!("{rise} checks take longer than the probe's `timeout`");
            reader.refuse("rise", message, "raise `timeout`, or lower `rise` or `every`");
        }
        let check_timeout =
            check_timeout.unwrap_or(every.clamp(DEFAULT_CHECK_TIMEOUT_MIN, ATTEMPT_LIMIT));
        Some(Schedule { every, check_timeout, fall, rise })
    }
}

/// A bare number means seconds, as in `timeout`.
fn read_duration(reader: &mut Reader<'_>, name: &'static str) -> Option<Duration> {
    let text = reader.text(name)?.trim();
    let found = duration(text).or_else(|| text.parse().ok().map(Duration::from_secs));
    let found = found.filter(|found| (DURATION_MIN..=DURATION_MAX).contains(found));
    if found.is_none() {
        let message = format!("`{name}` is not a duration between 100ms and 24h");
        reader.refuse(name, message, "write a whole number and a unit, such as `2s` or `500ms`");
    }
    found
}

/// The monitor of a probe.
pub(super) struct Checks {
    pub(super) probe: Probe,
    pub(super) schedule: Schedule,
}

#[async_trait]
impl Monitor for Checks {
    async fn monitor(&self, link: &mut MonitorLink) {
        let Checks { probe, schedule } = self;
        let mut tally = Tally::new(schedule.fall, schedule.rise);
        if link.was_unhealthy {
            tally.resume_unhealthy();
        }
        let mut client = HttpClient::new();
        let mut client_created = Instant::now();
        let mut answered = Requests::default();
        let mut next_regular = Instant::now();
        // Somebody waits for a check that passes, so there are extra checks until this time.
        let mut awaited_until = None;
        let mut reason = None;
        loop {
            let start = Instant::now();
            let requests = link.begin_check();
            let is_requested = std::mem::replace(&mut answered, requests) != requests;
            if is_requested {
                awaited_until = Some(start + probe.timeout);
            }
            let is_client_old = client_created.elapsed() > CLIENT_RENEWAL_INTERVAL;
            if reason.is_some() && (is_requested || is_client_old) {
                client = HttpClient::new();
                client_created = start;
            }
            let is_regular = start >= next_regular;
            if is_regular {
                next_regular = start + schedule.every;
            }

            let result = probe.attempt(&client, schedule.check_timeout).await;
            if let Err(why) = &result {
                reason = Some(why.to_string());
                tally.fail(is_regular);
                if awaited_until.take_if(|end| *end <= Instant::now()).is_some() {
                    tally.time_out();
                }
            } else {
                tally.pass();
                awaited_until = None;
                reason.take_if(|_| tally.health() == Health::Healthy);
            }
            let health = tally.health();
            let alarm = (health == Health::Unhealthy).then_some(Alarm::FailedChecks);
            let reason = reason.as_ref().map(|why| format!("{}: {why}", probe.target));
            link.report(Verdict { health, alarm, reason }, result.is_ok());

            let next = match awaited_until {
                Some(_) => next_regular.min(Instant::now() + RETRY_INTERVAL),
                None => next_regular,
            };
            tokio::select! {
                () = sleep_until(next) => {}
                () = link.next_request() => {}
            }
        }
    }
}

impl Probe {
    /// The run of a monitored probe. It leaves the checks to the monitor, so the two always agree.
    pub(super) async fn await_health(&self, cx: &Context) -> Result<Outcome, String> {
        let board = cx.in_graph.notes.health();
        let id = cx.in_graph.id();
        let mut changes = board.subscribe();
        board.recheck(id);
        // A probe that has left the graph has no verdict, and nothing waits for it.
        let is_over = || board.is_confirmed(id) || board.verdict(id).is_none();
        let mut wait =
            std::pin::pin!(async { while !is_over() && changes.changed().await.is_ok() {} });

        if timeout(RETRY_INTERVAL, &mut wait).await.is_ok() {
            return Ok(Outcome::Unchanged);
        }
        cx.in_graph.note(&format!("waiting for {}", self.target));
        if timeout(self.timeout, wait).await.is_ok() {
            return Ok(Outcome::Unchanged);
        }

        let reason = board.verdict(id).and_then(|verdict| verdict.reason);
        let reason = reason.unwrap_or_else(|| format!("{}: it does not answer", self.target));
        Err(format!("gave up waiting after {} s for {reason}", self.timeout.as_secs()))
    }
}
