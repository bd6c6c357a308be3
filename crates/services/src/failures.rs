//! The changes that have failed on this host, as its records and its standing list them.

use quorate_exchange::locks::FailedChange;

/// How many failed changes, and how many earlier ones, a host remembers for one service.
pub(super) const CHANGES_MAX: usize = 8;

/// Appends a failure, merged with earlier failures of the same change, and drops the oldest ones.
pub(super) fn add_failure(failures: &mut Vec<FailedChange>, mut failure: FailedChange) {
    let digest = failure.change.digest.clone();
    for old in failures.extract_if(.., |old| old.change.digest == digest) {
        failure.was_healthy |= old.was_healthy;
        old.change.deploys.into_iter().for_each(|deploy| failure.change.add_deploy(deploy));
    }
    failures.push(failure);
    failures.drain(..failures.len().saturating_sub(CHANGES_MAX));
}
