//! A job with `lock`. A timer would start it on every host, so it has none. The agent follows its
//! calendar instead, and starts the unit when it has won a start.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use tokio_util::sync::CancellationToken;

use super::{KIND, fields};
use crate::kind::str_field;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::process::{run_tool, tool};
use quorate_machine::systemd::{Error, Job, Phase, Unit, UnitName};

#[derive(Clone, Debug)]
pub struct SharedJob {
    pub lock: String,
    time: String,
    unit: UnitName,
}

impl SharedJob {
    /// `None` for any other resource.
    pub fn lock_of<'f>(id: &ResourceId, fields: &'f Fields) -> Option<&'f str> {
        let exists = id.kind() == KIND.name() && str_field(fields, "state") != Some("absent");
        str_field(fields, "lock").filter(|lock| exists && !lock.is_empty())
    }

    pub fn of(id: &ResourceId, fields: &Fields) -> Option<SharedJob> {
        let lock = SharedJob::lock_of(id, fields)?.to_owned();
        let timer = fields::read(id, fields).ok()?.timer;
        Some(SharedJob { lock, time: timer.time, unit: timer.unit })
    }

    /// The first scheduled start after `time`, both in Unix seconds. `None` if there is no more.
    pub async fn start_after(&self, time: i64) -> Result<Option<i64>, String> {
        let base = format!("--base-time=@{time}");
        let line = tool("systemd-analyze", ["calendar", &base, "--", &self.time]);
        let ended = run_tool(&line, &CancellationToken::new()).await?;
        if ended.code != Some(0) {
            return Err(ended.describe(&line));
        }
        Ok(next_elapse(&ended.tail))
    }

    /// Waits until the last run on this host has ended.
    pub async fn wait_until_idle(&self) -> Result<(), String> {
        let wait = async {
            let unit = Unit::load(&self.unit).await?;
            loop {
                let signal = unit.next_signal();
                if unit.status().await?.phase == Phase::Down {
                    return Ok(());
                }
                signal.await?;
            }
        };
        wait.await.map_err(|error: Error| error.to_string())
    }

    /// Does not wait for the end of the job.
    pub async fn start(&self) -> Result<(), String> {
        let queued = async { Unit::load(&self.unit).await?.queue(Job::Start).await };
        queued.await.map(drop).map_err(|error| error.to_string())
    }
}

/// Reads the answer of `systemd-analyze calendar`. In another time zone than UTC, it has the next
/// start in both. The normalised form, which comes before, can end in `UTC` too.
fn next_elapse(answer: &str) -> Option<i64> {
    let (_, rest) = answer.split_once("Next elapse:")?;
    let line = rest.lines().find(|line| line.ends_with(" UTC"))?;
    let [.., date, time, _] = Vec::from_iter(line.split_whitespace())[..] else { return None };
    let start: DateTime = format!("{date}T{time}").parse().ok()?;
    Some(TimeZone::UTC.to_timestamp(start).ok()?.as_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_the_same_moment_in_every_time_zone() {
        let head = "Normalized form: *-*-* 02:30:00 UTC\n    Next elapse: ";
        let start = Some(1_799_548_200);
        for (rest, expected) in [
            ("Sun 2027-01-10 02:30:00 UTC\n       From now: 10h left", start),
            ("Sun 2027-01-10 03:30:00 CET\n       (in UTC): Sun 2027-01-10 02:30:00 UTC", start),
            ("never", None),
        ] {
            assert_eq!(next_elapse(&format!("{head}{rest}")), expected, "{rest}");
        }
    }
}
