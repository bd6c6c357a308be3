//! Decides whether an etcd and a disk can take a snapshot, and what the operator must know about
//! its version, its alarms and its size.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::etcd::database::{Alarm, Database};
use crate::etcd::flags::Version;
use crate::leader::space::fits;

/// The disk space of a new write-ahead log: its first file, and the next one, which etcd prepares.
const LOG_BYTES: u64 = 128 << 20;
/// The largest value of `--etcd-quota`.
const QUOTA_MIB_MAX: u64 = 8_192;

/// An older etcd opens such data, but keeps its mark. The next series of etcd would then reject
/// the data, so the cluster could never be upgraded.
#[derive(Debug, Error, PartialEq, Eq)]
#[error(
    "the snapshot has the format of etcd {0}, which etcd {etcd} does not support; restore it with \
     etcd {0}",
    .format.series()
)]
pub struct NewerFormat {
    format: Version,
    etcd: Version,
}

/// Checks that this etcd supports the format of a snapshot.
///
/// # Errors
/// See [`NewerFormat`].
pub fn check_format(snapshot: &Database, etcd: Version) -> Result<(), NewerFormat> {
    match snapshot.storage_version {
        Some(format) if format > etcd => Err(NewerFormat { format, etcd }),
        _ => Ok(()),
    }
}

/// The free disk space that a restore needs. It rewrites a full database, to make it smaller.
pub fn room_needed(snapshot_bytes: u64, quota: u64) -> u64 {
    let copies = if fits(snapshot_bytes, quota) { 1 } else { 2 };
    snapshot_bytes.saturating_mul(copies).saturating_add(LOG_BYTES)
}

/// A value for `--etcd-quota` that leaves room beside so much data.
pub fn quota_mib_for(bytes: u64) -> u64 {
    ((bytes + bytes / 4) >> 20).saturating_add(1).next_power_of_two().min(QUOTA_MIB_MAX)
}

/// The warnings about data that `etcd` has restored or recovered, and that has `bytes` now.
pub fn warnings(before: &Database, etcd: Version, bytes: u64, quota: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(version) = before.version() {
        let series = version.series();
        if version > etcd {
            warnings.push(format!(
                "the data comes from etcd {series}, but this host has the older etcd {etcd}; \
                 upgrade etcd"
            ));
        } else if etcd.minor > version.minor.saturating_add(1) {
            warnings.push(format!(
                "the data comes from etcd {series}, and etcd {etcd} skips a step of the upgrade; \
                 if the cluster has problems, restore it with etcd {series}"
            ));
        }
    }
    if before.alarms.contains(&Alarm::Corrupt) {
        warnings.push(
            "the data had the alarm CORRUPT, because the members of its cluster differed; check \
             the data, or restore an older snapshot"
                .to_owned(),
        );
    }
    if !fits(bytes, quota) {
        warnings.push(format!(
            "the data ({} MiB) fills the quota of {} MiB, so the store may reject writes and new \
             hosts; start the agents with `--etcd-quota {}`, or delete unneeded data",
            bytes.div_ceil(1 << 20),
            quota >> 20,
            quota_mib_for(bytes)
        ));
    }
    warnings
}

/// What a successful rehearsal has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsed {
    /// The size of the snapshot.
    pub bytes: u64,
    /// The size of the restored database.
    pub restored_bytes: u64,
    /// The series of the etcd that saved the snapshot, such as `3.5`.
    pub saved_by: Option<String>,
    /// The version of the etcd that restored it.
    pub restored_by: String,
    /// The alarms in the snapshot. A restore clears them.
    pub alarms: Vec<Alarm>,
    /// The UUID of the cluster that it comes from.
    pub cluster: String,
    /// The desired number of voters.
    pub desired: u16,
    /// Whether an even number of voters is allowed.
    pub allow_even: bool,
    /// See [`warnings`].
    pub warnings: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        Version::parse(text).unwrap()
    }

    #[test]
    fn only_a_newer_format_is_refused() {
        let snapshot = Database { storage_version: Some(version("3.6.0")), ..Database::default() };
        for (etcd, works) in [("3.5.30", false), ("3.6.0", true), ("3.7.1", true)] {
            assert_eq!(check_format(&snapshot, version(etcd)).is_ok(), works, "{etcd}");
        }
    }

    #[test]
    fn older_etcd_and_skipped_series_get_a_warning() {
        let snapshot = Database { cluster_version: Some(version("3.5.0")), ..Database::default() };
        let said = |etcd| warnings(&snapshot, version(etcd), 0, 1 << 20).concat();
        assert!(said("3.4.23").contains("from etcd 3.5, but this host has the older etcd 3.4.23"));
        assert_eq!(said("3.5.0") + &said("3.6.14"), "");
        assert!(said("3.7.1").contains("skips a step"));
    }

    #[test]
    fn advised_quota_has_room_for_the_data() {
        for mib in [4, 15, 16, 2_047, 2_049, 7_000] {
            assert!(fits(mib << 20, quota_mib_for(mib << 20) << 20), "{mib}");
        }
    }
}
