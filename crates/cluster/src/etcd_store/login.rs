//! Paces the logins with a password at one member.
//!
//! etcd checks a password with bcrypt, so a login can be slow while all other requests are quick.
//! Logins therefore have a time limit of their own, and a rejected one is repeated only after a
//! growing pause.

use std::time::{Duration, Instant};

use etcd_client::Error as EtcdError;

use super::error::rejected_login;
use quorate_base::store::retry::{Backoff, Pace};

/// The shortest time limit of a login. etcd finishes its check even if the client has given up, so
/// a second attempt would only add to its load.
const SHORTEST_LOGIN_LIMIT: Duration = Duration::from_secs(2);
/// The first and the longest pause after a rejected login.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(16));

/// Why there is no client for a member.
#[derive(Debug)]
pub(crate) enum ConnectError {
    /// etcd does not accept the user or the password. The text is etcd's.
    LoginRejected(String),
    /// The login got no answer in time.
    TimedOut,
    /// The URL is invalid, the connection has failed, or the member cannot serve a login now.
    Failed(EtcdError),
}

impl From<EtcdError> for ConnectError {
    fn from(error: EtcdError) -> Self {
        match rejected_login(&error) {
            Some(why) => ConnectError::LoginRejected(why.to_owned()),
            None => ConnectError::Failed(error),
        }
    }
}

/// The results of the recent logins at one member.
pub(super) struct LoginHistory {
    pace: Pace,
    backoff: Backoff,
    /// The text of the last rejection, and the end of the pause after it.
    rejection: Option<(String, Instant)>,
}

impl Default for LoginHistory {
    fn default() -> Self {
        let backoff = Backoff::new(PAUSES.0, PAUSES.1);
        LoginHistory { pace: Pace::default(), backoff, rejection: None }
    }
}

impl LoginHistory {
    /// Returns the time limit of the next login.
    ///
    /// # Errors
    /// Repeats the last rejection until its pause has ended.
    pub(super) fn limit(&self, now: Instant) -> Result<Duration, ConnectError> {
        match &self.rejection {
            Some((why, until)) if now < *until => Err(ConnectError::LoginRejected(why.clone())),
            _ => Ok(self.pace.limit(now).max(SHORTEST_LOGIN_LIMIT)),
        }
    }

    /// Notes the result of a login that was sent at `sent`. `error` is `None` after a success.
    pub(super) fn note(&mut self, error: Option<&ConnectError>, sent: Instant, now: Instant) {
        match error {
            None => self.pace.answered(sent, now),
            Some(ConnectError::LoginRejected(why)) => {
                self.pace.answered(sent, now);
                self.rejection = Some((why.clone(), now + self.backoff.pause(now)));
            }
            Some(ConnectError::TimedOut) => self.pace.timed_out(sent),
            Some(ConnectError::Failed(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_limit_grows_while_logins_time_out() {
        let mut history = LoginHistory::default();
        let mut now = Instant::now();
        let mut limits = Vec::new();
        for _ in 0..7 {
            let limit = history.limit(now).unwrap();
            history.note(Some(&ConnectError::TimedOut), now, now + limit);
            limits.push(limit.as_secs());
            now += limit;
        }
        assert_eq!(limits, [2, 2, 2, 2, 3, 5, 8]);
    }

    #[test]
    fn rejected_login_is_repeated_with_growing_pauses() {
        let mut history = LoginHistory::default();
        let start = Instant::now();
        let rejected = ConnectError::LoginRejected("wrong password".into());
        let mut logins = 0;
        for tenth in 0..600 {
            let now = start + Duration::from_millis(100) * tenth;
            if history.limit(now).is_ok() {
                logins += 1;
                history.note(Some(&rejected), now, now);
            }
        }
        assert!((7..=12).contains(&logins), "{logins} logins in a minute");
    }
}
