//! Hands the role of the primary to another host.

use tokio::time::{Instant, sleep};

use super::page::HttpClient;
use super::target::Unready;
use super::{ATTEMPT_LIMIT, Probe, RETRY_INTERVAL, command};
use quorate_base::spec::Fields;
use quorate_machine::process::Line;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchoverOutcome {
    WasNotPrimary,
    HandedOver,
}

/// Runs `command` if the probe with these fields passes now, and waits until it no longer does.
/// Both together may take the probe's `timeout`.
pub async fn switch_over(fields: &Fields, command: &str) -> Result<SwitchoverOutcome, String> {
    let probe = super::read(fields).map_err(|_| "the probe in `primary` is invalid".to_owned())?;
    let client = HttpClient::new();
    let cannot_tell = |why| format!("{} cannot tell which role this host has: {why}", probe.target);
    if !probe.is_primary(&client).await.map_err(cannot_tell)? {
        return Ok(SwitchoverOutcome::WasNotPrimary);
    }

    let deadline = Instant::now() + probe.timeout;
    let line = Line::shell("/bin/sh", command);
    command::check(&line, probe.timeout).await.map_err(|why| why.to_string())?;
    loop {
        let answer = probe.is_primary(&client).await;
        if matches!(answer, Ok(false)) {
            return Ok(SwitchoverOutcome::HandedOver);
        }
        if Instant::now() >= deadline {
            answer.map_err(cannot_tell)?;
            return Err(format!(
                "this host is still the primary after {} s",
                probe.timeout.as_secs()
            ));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

impl Probe {
    /// Only a clear answer counts. A primary that pauses its clients may be silent.
    async fn is_primary(&self, client: &HttpClient) -> Result<bool, Unready> {
        let limit = self.schedule.map_or(ATTEMPT_LIMIT, |own| own.check_timeout);
        match self.target.reach(client, limit).await {
            Ok(()) => Ok(self.present),
            Err(Unready::Silent) => Err(Unready::Silent),
            Err(why) if why.shows_absence() => Ok(!self.present),
            Err(why) => Err(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::Value;

    #[tokio::test]
    async fn command_runs_only_on_the_primary_and_must_end_that_role() {
        let folder = tempfile::tempdir().unwrap();
        let role = folder.path().join("primary").display().to_string();
        let probe = Fields::from([("path", Value::Str(role.clone())), ("timeout", Value::Int(1))]);
        assert_eq!(switch_over(&probe, "exit 1").await, Ok(SwitchoverOutcome::WasNotPrimary));

        std::fs::write(&role, "").unwrap();
        let refused = switch_over(&probe, "echo no replica >&2; exit 3").await;
        assert_eq!(refused.unwrap_err(), "it exited with code 3: no replica");
        let ignored = switch_over(&probe, "true").await;
        assert_eq!(ignored.unwrap_err(), "this host is still the primary after 1 s");

        let probe = Fields::from([("path", Value::Str(role.clone()))]);
        let outcome = switch_over(&probe, &format!("rm {role}")).await;
        assert_eq!(outcome, Ok(SwitchoverOutcome::HandedOver));
    }

    #[tokio::test]
    async fn probe_that_cannot_run_does_not_pass_for_a_replica() {
        let probe = Fields::from([("cmd", Value::Str("/nonexistent/role".to_owned()))]);
        let error = switch_over(&probe, "true").await.unwrap_err();
        assert!(error.contains("cannot tell which role"), "{error}");
    }
}
