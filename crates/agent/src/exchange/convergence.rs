//! Reads the convergence records, in which hosts report whether they have converged.
//!
//! Every host writes its record after each change. If all N hosts watched these records, each
//! change would cause N × N events. So the records are read only on request.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::ident::HostName;
use quorate_base::store::{Entry, Store, StoreError};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::roster::{outline_of, outline_prefixes};

/// What the store says about the convergence of all hosts.
#[derive(Clone, Default)]
pub struct Reports {
    pub(crate) records: BTreeMap<HostName, ConvergenceRecord>,
    /// The hosts that are online.
    pub(crate) present: Arc<Vec<HostName>>,
    /// The digest of the exports in the store.
    pub(crate) digest: String,
}

/// Reads the reports with one request. Records in an unknown format are skipped.
pub(crate) async fn read_reports(store: &dyn Store) -> Result<Reports, StoreError> {
    let prefixes = [&[keys::convergence_prefix()][..], &outline_prefixes()].concat();
    let mut snapshots = store.ranges(&prefixes).await?.into_iter();
    let decode = |entry: &Entry| {
        Some((keys::convergence_of(&entry.key)?, ConvergenceRecord::decode(&entry.value)?))
    };
    let records = snapshots.next().unwrap_or_default().entries.iter().filter_map(decode).collect();
    let outline = outline_of(snapshots);
    Ok(Reports { records, present: outline.present_hosts(), digest: outline.digest() })
}
