//! Classifies etcd's errors. etcd uses one status code for many errors, so only the text tells them
//! apart. No other module reads these texts.

use std::error::Error as _;
use std::io;

use etcd_client::Error as EtcdError;
use thiserror::Error;
use tokio_rustls::rustls;

use quorate_base::store::{Rejection, StoreError};

// The status codes of gRPC.
const INVALID_ARGUMENT: i32 = 3;
const NOT_FOUND: i32 = 5;
const PERMISSION_DENIED: i32 = 7;
const RESOURCE_EXHAUSTED: i32 = 8;
const FAILED_PRECONDITION: i32 = 9;
const OUT_OF_RANGE: i32 = 11;
const UNAUTHENTICATED: i32 = 16;

/// The errors of etcd that a caller needs to tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The user lacks the right to make the request.
    PermissionDenied,
    /// Authentication is enabled, but the client has not logged in.
    NoUser,
    /// The client must log in again. Its token has expired, or a user or permission has changed.
    LoginExpired,
    /// A user, role or permission is already in the requested state.
    AlreadyDone,
    /// The lease has ended.
    LeaseGone,
    /// The member, or another object that the request names, does not exist.
    NotFound,
    /// The revision was compacted.
    Compacted,
    /// The database has reached its quota.
    DatabaseFull,
    /// The request failed because a member is a learner.
    Learner,
    /// The member knows no leader.
    NoLeader,
    /// Any other error.
    Other,
}

/// Parts of etcd's error texts, and their causes. The first match counts.
const PHRASES: [(&str, Cause); 14] = [
    ("permission denied", Cause::PermissionDenied),
    ("user name is empty", Cause::NoUser),
    ("invalid auth token", Cause::LoginExpired),
    ("revision of auth store is old", Cause::LoginExpired),
    ("already exists", Cause::AlreadyDone),
    ("already granted", Cause::AlreadyDone),
    ("is not granted", Cause::AlreadyDone),
    ("user name not found", Cause::AlreadyDone),
    ("lease not found", Cause::LeaseGone),
    ("not found", Cause::NotFound),
    ("compacted", Cause::Compacted),
    ("database space exceeded", Cause::DatabaseFull),
    ("learner", Cause::Learner),
    ("no leader", Cause::NoLeader),
];

/// The texts of the errors with which a living member asks for patience.
const BUSY: [&str; 3] = ["leader changed", "request timed out", "too many requests"];

impl Cause {
    /// Returns the cause of an error. It is [`Cause::Other`] unless the error is etcd's answer.
    pub(crate) fn of(error: &EtcdError) -> Cause {
        match error {
            EtcdError::GRpcStatus(status) => Cause::of_text(status.message()),
            EtcdError::LeaseKeepAliveError(why) => Cause::of_text(why),
            _ => Cause::Other,
        }
    }

    fn of_text(text: &str) -> Cause {
        let found = PHRASES.iter().find(|(phrase, _)| text.contains(phrase));
        found.map_or(Cause::Other, |(_, cause)| *cause)
    }
}

/// Why a request to one member failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub(crate) struct RequestError {
    pub(crate) cause: Cause,
    /// The text for the user. If etcd has answered, this is etcd's own text.
    pub(crate) message: String,
}

impl From<EtcdError> for RequestError {
    fn from(error: EtcdError) -> Self {
        let message = match &error {
            EtcdError::GRpcStatus(status) => status.message().to_owned(),
            other => other.to_string(),
        };
        RequestError { cause: Cause::of(&error), message }
    }
}

impl From<&str> for RequestError {
    fn from(message: &str) -> Self {
        RequestError { cause: Cause::Other, message: message.to_owned() }
    }
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> Self {
        error.message
    }
}

/// Why one attempt at an etcd request failed. The variant says whether to try another endpoint.
pub(crate) enum Failure {
    /// This endpoint does not work now, but another endpoint might work.
    Switch(String),
    /// The member is slow, or its cluster is electing a leader. The connection is still good.
    Busy(String),
    /// etcd answered with an error. Other endpoints would do the same.
    Final(StoreError),
}

/// Decides whether an error is specific to this endpoint, or whether the request would fail on
/// every endpoint.
pub(crate) fn classify(error: &EtcdError) -> Failure {
    match error {
        EtcdError::GRpcStatus(status) => classify_status(status.code() as i32, status.message()),
        EtcdError::InvalidArgs(why) => {
            Failure::Final(StoreError::Refused(Rejection::Other(why.clone())))
        }
        _ if Cause::of(error) == Cause::LeaseGone => Failure::Final(StoreError::LeaseGone),
        other => Failure::Switch(other.to_string()),
    }
}

fn classify_status(code: i32, message: &str) -> Failure {
    let cause = Cause::of_text(message);
    let message = message.to_owned();
    match (code, cause) {
        // After a `Failure::Switch`, the client opens a new gRPC channel and logs in again.
        (UNAUTHENTICATED | INVALID_ARGUMENT, Cause::LoginExpired) => Failure::Switch(message),
        (NOT_FOUND, Cause::LeaseGone) => Failure::Final(StoreError::LeaseGone),
        (OUT_OF_RANGE, Cause::Compacted) => Failure::Final(StoreError::Compacted),
        (INVALID_ARGUMENT | NOT_FOUND | PERMISSION_DENIED | OUT_OF_RANGE | UNAUTHENTICATED, _)
        | (RESOURCE_EXHAUSTED, Cause::DatabaseFull) => {
            Failure::Final(StoreError::Refused(match cause {
                Cause::PermissionDenied => Rejection::PermissionDenied(message),
                Cause::DatabaseFull => Rejection::DatabaseFull(message),
                _ => Rejection::Other(message),
            }))
        }
        (_, Cause::NoLeader) => Failure::Busy(message),
        _ if BUSY.iter().any(|phrase| message.contains(phrase)) => Failure::Busy(message),
        _ => Failure::Switch(message),
    }
}

/// Whether a connection has ended, or has not opened, because the other side was silent.
pub(super) fn is_silence(error: &EtcdError) -> bool {
    let EtcdError::GRpcStatus(status) = error else { return false };
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::TimedOut)
            || cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_timeout)
    })
}

/// Returns the error of the TLS library, if one has ended the connection.
pub(super) fn tls_error(error: &EtcdError) -> Option<&rustls::Error> {
    let EtcdError::GRpcStatus(status) = error else { return None };
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
}

/// Returns etcd's text if a login has failed because of its user or its password.
pub(crate) fn rejected_login(error: &EtcdError) -> Option<&str> {
    let EtcdError::GRpcStatus(status) = error else { return None };
    let is_rejection =
        matches!(status.code() as i32, INVALID_ARGUMENT | FAILED_PRECONDITION | UNAUTHENTICATED);
    let is_temporary =
        matches!(Cause::of(error), Cause::Learner | Cause::NoLeader | Cause::LoginExpired);
    (is_rejection && !is_temporary).then(|| status.message())
}

/// Whether this error means that only `root` may make the request.
///
/// Some versions of etcd report a member's status only to the user `root`. The affected versions
/// are 3.4.42 to 3.4.45, 3.5.28 to 3.5.31, and 3.6.0 to 3.6.11.
pub(crate) fn requires_root(error: &EtcdError) -> bool {
    let EtcdError::GRpcStatus(status) = error else { return false };
    matches!(status.code() as i32, INVALID_ARGUMENT | PERMISSION_DENIED)
        && matches!(Cause::of(error), Cause::PermissionDenied | Cause::NoUser)
}

/// Whether the errors in a member's status include the alarm for a full database.
pub(crate) fn reports_full_database(errors: &[String]) -> bool {
    errors.iter().any(|text| text.contains("NOSPACE"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_texts_have_their_causes() {
        for (text, cause) in [
            ("permission denied", Cause::PermissionDenied),
            ("user name is empty", Cause::NoUser),
            ("invalid auth token", Cause::LoginExpired),
            ("revision of auth store is old", Cause::LoginExpired),
            ("user name already exists", Cause::AlreadyDone),
            ("role name already exists", Cause::AlreadyDone),
            ("permission is not granted to the role", Cause::AlreadyDone),
            ("user name not found", Cause::AlreadyDone),
            ("role name not found", Cause::NotFound),
            ("member not found", Cause::NotFound),
            ("requested lease not found", Cause::LeaseGone),
            ("mvcc: required revision has been compacted", Cause::Compacted),
            ("mvcc: database space exceeded", Cause::DatabaseFull),
            ("rpc not supported for learner", Cause::Learner),
            ("unhealthy cluster", Cause::Other),
        ] {
            assert_eq!(Cause::of_text(&format!("etcdserver: {text}")), cause, "{text}");
        }
    }

    #[test]
    fn renewal_of_an_ended_lease_is_a_final_error() {
        let error = EtcdError::LeaseKeepAliveError("lease not found".to_owned());
        assert!(matches!(classify(&error), Failure::Final(StoreError::LeaseGone)));
    }

    #[test]
    fn etcd_errors_are_final_or_switch_the_endpoint() {
        type Expected = fn(String) -> Option<StoreError>;
        let switch: Expected = |_| None;
        let denied: Expected = |why| Some(StoreError::Refused(Rejection::PermissionDenied(why)));
        let full: Expected = |why| Some(StoreError::Refused(Rejection::DatabaseFull(why)));
        let other: Expected = |why| Some(StoreError::Refused(Rejection::Other(why)));
        let lease_gone: Expected = |_| Some(StoreError::LeaseGone);
        let compacted: Expected = |_| Some(StoreError::Compacted);
        for (code, message, expected) in [
            (14, "tcp connect error", switch),
            (14, "etcdserver: no leader", switch),
            (4, "context deadline exceeded", switch),
            (2, "transport error", switch),
            (8, "etcdserver: too many requests", switch),
            (8, "etcdserver: mvcc: database space exceeded", full),
            (7, "etcdserver: permission denied", denied),
            (5, "etcdserver: requested lease not found", lease_gone),
            (11, "etcdserver: mvcc: required revision has been compacted", compacted),
            (3, "etcdserver: duplicate key given in txn request", other),
            (16, "etcdserver: invalid auth token", switch),
            (3, "etcdserver: revision of auth store is old", switch),
            (16, "etcdserver: user name is empty", other),
        ] {
            let actual = match classify_status(code, message) {
                Failure::Final(error) => Some(error),
                Failure::Switch(_) | Failure::Busy(_) => None,
            };
            assert_eq!(actual, expected(message.to_owned()), "{code} {message}");
        }
    }
}
