//! A checksum over the export records of one host. A collecting host uses it to detect whether all
//! these records have arrived. The order of the records does not matter.
//!
//! The checksum need not be cryptographically secure. A host would gain nothing by forging its
//! checksum, because the checksum covers only that host's own exports.
//!
//! A host could otherwise see only part of a change. It has a watch for each kind and channel, and
//! etcd does not order events across watches. Up to etcd 3.4.24, progress notifications can also
//! overtake events: <https://github.com/etcd-io/etcd/issues/15220>.

use sha2::{Digest, Sha256};

use super::record::Life;

/// The sum of the hashes of several records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    lanes: [u64; 4],
}

impl Sum {
    /// The checksum of one record, computed from its name, its lifetime and the digest of its
    /// content.
    pub fn of(name: &str, life: Life, digest: &str) -> Self {
        Sum::of_parts([name, &life.in_checksum().to_string(), digest].map(str::as_bytes))
    }

    /// The checksum of one item that consists of these byte strings.
    pub fn of_parts<const N: usize>(parts: [&[u8]; N]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update(part.len().to_le_bytes());
            hash.update(part);
        }
        let mut lanes = [0; 4];
        for (lane, bytes) in lanes.iter_mut().zip(hash.finalize().as_chunks().0) {
            *lane = u64::from_be_bytes(*bytes);
        }
        Sum { lanes }
    }

    /// Adds another sum.
    pub fn add(&mut self, other: Sum) {
        for (lane, other) in self.lanes.iter_mut().zip(other.lanes) {
            *lane = lane.wrapping_add(other);
        }
    }

    /// Subtracts a sum that was added before.
    pub fn remove(&mut self, other: Sum) {
        for (lane, other) in self.lanes.iter_mut().zip(other.lanes) {
            *lane = lane.wrapping_sub(other);
        }
    }

    /// The sum as text, as it is stored.
    pub fn text(&self) -> String {
        self.lanes.iter().map(|lane| format!("{lane:016x}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn one(name: &str, digest: &str) -> Sum {
        Sum::of(name, Life::Session, digest)
    }

    #[test]
    fn set_sum_changes_with_every_part_of_a_record() {
        let sums = [
            one("a", "bc"),
            one("ab", "c"),
            one("a", "bd"),
            Sum::of("a", Life::Permanent, "bc"),
            Sum::of("a", Life::For(60), "bc"),
            Sum::default(),
        ];
        for (at, sum) in sums.iter().enumerate() {
            assert!(!sums[..at].contains(sum), "{at}");
            assert_eq!(sum.text().len(), 64);
        }
    }

    proptest! {
        #[test]
        fn set_sum_ignores_order_and_can_be_undone(
            names in prop::collection::vec("[a-c]{0,2}", 0..12),
            out in 0..12usize,
        ) {
            let sum = |names: &[String]| {
                let mut sum = Sum::default();
                names.iter().for_each(|name| sum.add(one(name, "d")));
                sum
            };
            let mut reversed = names.clone();
            reversed.reverse();
            prop_assert_eq!(sum(&names), sum(&reversed));
            if let Some(gone) = names.get(out) {
                let mut without = sum(&names);
                without.remove(one(gone, "d"));
                let mut rest = names.clone();
                rest.remove(out);
                prop_assert_eq!(without, sum(&rest));
            }
        }
    }
}
