//! This host's exports as the store has them. A [plan](super::plan) compares them with the
//! [wanted](super::wanted) exports.

use std::collections::{BTreeMap, BTreeSet};

use super::wanted::WantedExport;
use crate::exports::operator_settings::permissions::MissingRight;
use crate::exports::records::host::{Publisher, Session};
use crate::exports::records::record::Life;
use crate::exports::{Address, ExportTopic};
use quorate_base::ident::HostName;
use quorate_base::spec::Fields;

/// Describes one export record that this host has in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnRecord {
    /// The version number ("generation") of the host's exports at the time when the record was
    /// written.
    pub generation: u64,
    /// The lifetime of the export.
    pub life: Life,
    /// The digest of the record's content, or `None` if the record cannot be read.
    pub digest: Option<String>,
    /// The digest of the body, if there is one. A body stores fields that are too large for the
    /// record.
    pub body: Option<String>,
    /// The store revision of the last change.
    pub revision: i64,
    /// Whether some of the export's fields are sealed (encrypted).
    pub sealed: bool,
    /// Whether the record was written without etcd authentication. Any client could have forged
    /// such a record, so the agent writes it again even if the content is unchanged.
    pub doubted: bool,
}

/// Everything that the store holds about this host's exports, regardless of which agent wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct StoredExports {
    /// The revision of the publisher record (the host's summary of its exports), if there is one.
    pub revision: Option<i64>,
    /// The publisher record, if it can be read.
    pub publisher: Option<Publisher>,
    /// All records, including records from earlier agent processes and from other graph files.
    pub records: BTreeMap<Address, OwnRecord>,
    /// Fields that are too large for their record are stored separately, as a "body". Each body is
    /// split into pieces. The key of this map is the digest of a body. The value lists the numbers
    /// of the pieces that the store already has.
    pub bodies: BTreeMap<String, BTreeSet<usize>>,
    /// The export lifetimes whose keys still exist in the store. A lifetime is the maximum number
    /// of seconds that an export stays valid after its host goes offline. All exports of this host
    /// with the same lifetime share one key in the store. That key expires when the lifetime runs
    /// out. For example, the entry 60 means that the key for 60 seconds still exists, so this
    /// host's exports with that lifetime are still valid.
    pub lifetimes: BTreeSet<u64>,
    /// The topics in which the store rejects this host's writes. Their records stay as they are.
    pub forbidden: BTreeMap<ExportTopic, MissingRight>,
}

impl StoredExports {
    /// Schedules a rewrite of every record that was written before etcd authentication began. The
    /// parameter `since` is the revision at which it began.
    pub fn doubt_before(&mut self, since: i64) {
        let old = self.records.values_mut().filter(|record| record.revision < since);
        old.for_each(|record| record.doubted = true);
    }

    /// Replaces a final [`WantedExport::all_others`] by an entry for each export that it keeps.
    pub fn resolve(&self, me: &HostName, mut wanted: Vec<WantedExport>) -> Vec<WantedExport> {
        let Some(others) = wanted.pop_if(|last| *last == WantedExport::all_others()) else {
            return wanted;
        };
        let named: BTreeSet<Address> = wanted.iter().map(|export| export.address(me)).collect();
        let kept = |(address, record): (&Address, &OwnRecord)| WantedExport {
            life: record.life,
            awaits: others.awaits.clone(),
            ..WantedExport::plain(&address.channel, &address.kind, &address.name, Fields::new())
        };
        wanted.extend(self.records.iter().filter(|(at, _)| !named.contains(at)).map(kept));
        wanted
    }

    /// Whether a stored record with this lifetime is still live (not expired) in the agent's
    /// current session.
    pub(super) fn lives(&self, life: Life, session: &Session) -> bool {
        let publisher = self.publisher.as_ref();
        let is_of_session = publisher.is_some_and(|last| last.session == session.session);
        match life {
            Life::Permanent => true,
            // A rebuilt host continues the session, but does not run the old host's services.
            _ if publisher.is_some_and(|last| last.instance != session.instance) => false,
            Life::Session => is_of_session,
            Life::For(seconds) => is_of_session || self.lifetimes.contains(&seconds),
        }
    }
}
