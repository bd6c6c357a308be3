//! Builds maps and sorts with little machine code.
//!
//! The standard library compiles its stable sort anew for each `sort_by`, and for each `collect()`
//! into a `BTreeMap`. Its functions are faster for thousands of items, so hot paths keep them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};

/// Hashes a path with a tenth of the instructions of the default. Its seed is random too.
pub type QuickHash = foldhash::fast::RandomState;

/// A map for one entry per resource.
pub type QuickMap<K, V> = HashMap<K, V, QuickHash>;

pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Inserts one pair after the other. The last value of a key wins, as with `collect()`.
    ///
    /// Of equal keys, the first stays, whereas `collect()` keeps the last. That matters only if
    /// they can be told apart, like the paths `a` and `a/`.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

/// Stable sorts that all share one copy of the algorithm.
pub trait OrderBy<T> {
    /// Has the result of `sort_by`.
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Has the result of `sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.order_by(|left, right| key(left).cmp(&key(right)));
    }
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let order = sorted_indexes(self.len(), &|left, right| compare(&self[left], &self[right]));
        permute(order, &mut |left, right| self.swap(left, right));
    }
}

fn sorted_indexes(length: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..length).collect();
    indexes.sort_by(|left, right| compare(*left, *right));
    indexes
}

/// Brings the item at `sources[place]` to each place, one cycle after the other.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut place = start;
        loop {
            // A finished place is its own source.
            let source = std::mem::replace(&mut sources[place], place);
            if source == start {
                break;
            }
            swap(place, source);
            place = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn map_equals_that_of_collect(pairs in vec((0..20, 0..5), 0..100)) {
            let pairs = pairs.into_iter();
            prop_assert_eq!(pairs.clone().collect_map(), BTreeMap::from_iter(pairs));
        }

        #[test]
        fn order_equals_that_of_the_stable_sort(mut pairs in vec((0..20, 0..1000), 0..100)) {
            let mut expected = pairs.clone();
            expected.sort_by_key(|pair| pair.0);
            pairs.order_by_key(|pair| pair.0);
            prop_assert_eq!(pairs, expected);
        }
    }
}
