//! Reads the convergence records, in which hosts report whether they have converged.
//!
//! Every host writes its record after each change. If all N hosts watched these records, each
//! change would cause N × N events. So the records are read only on request.

use std::collections::BTreeMap;

use quorate_base::ident::HostName;
use quorate_base::store::{Store, StoreError};
use quorate_exchange::exchange::convergence::ConvergenceRecord;
use quorate_exchange::exchange::records::keys;

/// Reads the convergence record of each host. Records in an unknown format are skipped.
pub(in crate::agent) async fn read_records(
    store: &dyn Store,
) -> Result<BTreeMap<HostName, ConvergenceRecord>, StoreError> {
    let entries = store.range(&keys::convergence_prefix()).await?.entries.into_iter();
    let one = |key: &str, value: &[u8]| {
        Some((keys::convergence_of(key)?, ConvergenceRecord::decode(value)?))
    };
    Ok(entries.filter_map(|entry| one(&entry.key, &entry.value)).collect())
}
