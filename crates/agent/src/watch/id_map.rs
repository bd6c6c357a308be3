//! A map whose keys are watch IDs.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A map from watch IDs to values. The IDs come from the agent's own counter, so the map does not
/// need the standard hasher's costly protection against chosen keys.
pub(super) type IdMap<T> = HashMap<u64, T, BuildHasherDefault<IdHasher>>;

/// 2^64 divided by the golden ratio. Multiplying by it spreads consecutive numbers evenly.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Hashes a number with one multiplication.
#[derive(Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id).wrapping_mul(SPREAD);
    }

    fn finish(&self) -> u64 {
        // The map picks a bucket by the low bits, but a product mixes its high bits best.
        self.0.rotate_left(26)
    }
}
