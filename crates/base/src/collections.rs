//! A faster hash for large maps.

use std::collections::HashMap;

/// Hashes a path with a tenth of the instructions of the default. Its seed is random too.
pub type QuickHash = foldhash::fast::RandomState;

/// A map for one entry per resource.
pub type QuickMap<K, V> = HashMap<K, V, QuickHash>;
