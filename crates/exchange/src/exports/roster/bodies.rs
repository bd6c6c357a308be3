//! Tracks which bodies this host needs. A body holds the fields of a large export, and is stored
//! outside the export's record. A fetched body stays in the cache as long as a record refers to
//! that body.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::host::StoredRecord;
use crate::exports::{Content, Export};

/// A function that decides whether this host must fetch the fields of an export. It returns true if
/// a collect rule might select the export.
#[derive(Clone)]
pub struct BodyFilter(Arc<dyn Fn(&Export) -> bool + Send + Sync>);

impl BodyFilter {
    /// Creates a `BodyFilter` that calls `wants` to decide about each export.
    pub fn new(wants: impl Fn(&Export) -> bool + Send + Sync + 'static) -> Self {
        BodyFilter(Arc::new(wants))
    }

    /// Whether a collect rule might select the export.
    pub fn wants(&self, export: &Export) -> bool {
        (self.0)(export)
    }
}

impl fmt::Debug for BodyFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BodyFilter")
    }
}

/// A cache for the fields of large exports. These fields are stored in a "body" outside the
/// export's record. This host fetches each body separately.
#[derive(Debug, Default)]
pub(super) struct Bodies {
    pub(super) filter: Option<BodyFilter>,
    fetched: BTreeMap<String, Content>,
}

impl Bodies {
    /// The fields of a large export are stored outside the export's record. If this host needs the
    /// fields and has already fetched them, this function copies the cached fields into the record.
    pub(super) fn fill_in_fields(&self, mut known: StoredRecord) -> StoredRecord {
        let Some(body) = &known.body else { return known };
        let wanted = self.filter.as_ref().is_some_and(|filter| filter.wants(&known.export));
        let fetched = self.fetched.get(&body.digest).filter(|_| wanted);
        known.is_downloading = wanted && fetched.is_none();
        let content = match (fetched.cloned(), &known.seal) {
            (None, _) => body.unread(),
            (Some(Content::Fields(fields)), Some(seal)) => seal.content(fields),
            (Some(content), _) => content,
        };
        if known.export.content != content {
            let mut export = Export::clone(&known.export);
            export.content = content;
            known.export = Arc::new(export);
        }
        known
    }

    /// Caches a fetched body under its digest. The parameter `content` holds either the export's
    /// fields or an error.
    pub(super) fn insert(&mut self, digest: &str, content: Content) {
        self.fetched.insert(digest.to_owned(), content);
    }

    /// Removes unused bodies from the cache. The caller passes the digests of the bodies that are
    /// still used by an export.
    pub(super) fn retain<'a>(&mut self, named: impl Iterator<Item = &'a str>) {
        if self.fetched.is_empty() {
            return;
        }
        let named: BTreeSet<&str> = named.collect();
        self.fetched.retain(|digest, _| named.contains(digest.as_str()));
    }
}
