//! Builds a [`Roster`] from a single read of the store, for callers that do not watch it.

use std::collections::BTreeSet;

use super::Roster;
use crate::exports::records::keys;
use quorate_base::ident::HostName;
use quorate_base::store::{Snapshot, host_settings};

/// The prefixes of all store keys needed to list the currently published exports.
pub fn export_prefixes() -> [String; 4] {
    [
        keys::records_prefix(),
        keys::publishers_prefix(),
        keys::presence_prefix(),
        host_settings::prefix(),
    ]
}

/// Builds the list of currently published exports from the contents of the store. `snapshots` must
/// hold one snapshot for each prefix that [`export_prefixes`] returns, in the same order.
pub fn roster_of(snapshots: impl IntoIterator<Item = Snapshot>) -> Roster {
    let mut roster = Roster::default();
    for (prefix, snapshot) in export_prefixes().iter().zip(snapshots) {
        roster.replace(prefix, snapshot);
    }

    // Include the exports of hosts that have not finished publishing.
    let incomplete: Vec<HostName> =
        roster.incomplete_hosts().map(|(host, _)| host.clone()).collect();
    for host in incomplete {
        roster.stop_waiting_for(&host);
    }
    roster
}

/// The prefixes from which [`outline_of`] learns the online hosts and the digest.
pub fn outline_prefixes() -> [String; 3] {
    [keys::publishers_prefix(), keys::presence_prefix(), host_settings::prefix()]
}

/// Builds a roster without any export from the snapshots of [`outline_prefixes`].
pub fn outline_of(snapshots: impl IntoIterator<Item = Snapshot>) -> Roster {
    let mut roster = Roster::default();
    roster.follow(BTreeSet::new());
    for (prefix, snapshot) in outline_prefixes().iter().zip(snapshots) {
        roster.replace(prefix, snapshot);
    }
    roster
}
