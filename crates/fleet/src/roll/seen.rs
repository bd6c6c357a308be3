//! Remembers which failures of a job a caller has shown. `--resume` passes only those.
//!
//! The key `ask-data/seen/JOB/HOST` lists them. It has digests, because every host can read it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::state::{RollState, Row};
use crate::CommandError;
use crate::ask::put;
use crate::known::silent;
use quorate_base::ident::HostName;
use quorate_base::store::{Store, StoreError};
use quorate_cluster::tls::token::digest;
use quorate_exchange::jobs::{JobId, KEPT_SECONDS};
use quorate_exchange::questions::data_prefix;

fn prefix(id: &JobId) -> String {
    format!("{}{id}/", data_prefix("seen"))
}

fn digests(row: &Row) -> BTreeSet<String> {
    row.failures.iter().map(|failure| digest(failure.as_bytes())).collect()
}

/// Notes the failures of rows that the user has got.
pub(super) async fn note(
    store: &dyn Store,
    id: &JobId,
    state: &RollState,
) -> Result<(), StoreError> {
    let failed: Vec<_> = state.final_rows().filter(|(_, row)| !row.failures.is_empty()).collect();
    if failed.is_empty() {
        return Ok(());
    }
    let lease = store.grant(Duration::from_secs(KEPT_SECONDS)).await?;
    let writes = failed.into_iter().map(|(host, row)| async move {
        let value = serde_json::json!({"v": 1, "failures": digests(row)}).to_string();
        put(store, format!("{}{host}", prefix(id)), value.as_bytes(), lease).await
    });
    futures_util::future::try_join_all(writes).await.map(drop)
}

/// The hosts whose failures an earlier caller has all shown.
pub(super) async fn hosts(
    store: &dyn Store,
    id: &JobId,
    state: &RollState,
) -> Result<Vec<HostName>, CommandError> {
    let entries = store.range(&prefix(id)).await.map_err(silent)?.entries;
    let is_seen = |entry: quorate_base::store::Entry| {
        let host = HostName::parse(entry.key.strip_prefix(&prefix(id))?).ok()?;
        let now = digests(state.final_row(&host)?);
        (!now.is_empty() && now.is_subset(&decode(&entry.value)?)).then_some(host)
    };
    Ok(entries.into_iter().filter_map(is_seen).collect())
}

fn decode(value: &[u8]) -> Option<BTreeSet<String>> {
    let mut record: serde_json::Value = serde_json::from_slice(value).ok()?;
    let failures = record.get_mut("failures")?.take();
    serde_json::from_value(failures).ok().filter(|_| record["v"] == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seen_failures_of_format_1_open() {
        let stored = decode(include_bytes!("../../../../tests/compat/seen-1.json"));
        assert_eq!(stored, Some([digest(b"exit 1")].into()));
    }
}
