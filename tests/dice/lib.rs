//! Pseudo-random numbers for tests and the toolkit. A seed gives the same numbers on every machine.

use std::ops::Range;

/// The number that simulations add to their usual seeds: `XTASK_SEED_OFFSET`, or 0. The weekly run
/// sets another one each time.
///
/// # Panics
/// Panics if the variable is not a number.
pub fn seed_offset() -> u64 {
    let offset = std::env::var("XTASK_SEED_OFFSET");
    offset.map_or(0, |text| text.parse().expect("XTASK_SEED_OFFSET must be a number"))
}

/// Moves a range of seeds by [`seed_offset`].
pub fn shifted(seeds: Range<u64>) -> Range<u64> {
    seed_offset() + seeds.start..seed_offset() + seeds.end
}

/// A pseudo-random number generator (splitmix64).
#[derive(Debug)]
pub struct Dice(u64);

impl Dice {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Dice {
        Dice(seed)
    }

    /// The next number of the sequence.
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number below `most`, or 0 if `most` is 0.
    pub fn below(&mut self, most: u64) -> u64 {
        self.roll() % most.max(1)
    }

    /// Returns true in one of `count` cases.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// A random index into a list of this length.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or_default()
    }

    /// Picks a random element.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        let index = self.index(from.len());
        from.get(index)
    }

    /// Picks a random subset that is neither empty nor the whole list. The result is sorted.
    pub fn some(&mut self, from: &[u8]) -> Vec<u8> {
        let count = 1 + self.below(from.len().saturating_sub(1) as u64);
        let mut left = from.to_vec();
        let mut some = Vec::new();
        for _ in 0..count {
            if let Some(one) = self.pick(&left).copied() {
                left.retain(|other| *other != one);
                some.push(one);
            }
        }
        some.sort_unstable();
        some
    }

    /// The numbers below `count` in random order.
    pub fn order(&mut self, count: usize) -> Vec<usize> {
        let mut left: Vec<usize> = (0..count).collect();
        (0..count).map(|_| left.swap_remove(self.index(left.len()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_splitmix64() {
        let mut dice = Dice::new(0);
        assert_eq!([dice.roll(), dice.roll()], [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
    }

    #[test]
    fn order_is_complete_and_follows_from_the_seed() {
        let orders: Vec<Vec<usize>> = (0..50).map(|seed| Dice::new(seed).order(5)).collect();
        for order in &orders {
            let mut sorted = order.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 1, 2, 3, 4]);
        }
        assert_eq!(orders[7], Dice::new(7).order(5));
        assert!(orders.iter().any(|order| order[0] != 0), "the first one changes");
    }
}
