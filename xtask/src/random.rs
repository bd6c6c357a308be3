//! Reproducible pseudo-random numbers.

/// A pseudo-random number generator (splitmix64).
pub(crate) struct Dice(u64);

impl Dice {
    /// Creates a generator from a seed.
    pub(crate) fn new(seed: u64) -> Dice {
        Dice(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number below `most`.
    pub(crate) fn below(&mut self, most: u64) -> u64 {
        self.next() % most.max(1)
    }

    /// A random index into a list of this length.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or_default()
    }

    /// Picks a random element.
    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        let index = self.index(from.len());
        from.get(index)
    }

    /// Picks a random subset that is neither empty nor the whole list. The result is sorted.
    pub(crate) fn some(&mut self, from: &[u8]) -> Vec<u8> {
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
    pub(crate) fn order(&mut self, count: usize) -> Vec<usize> {
        let mut left: Vec<usize> = (0..count).collect();
        (0..count).map(|_| left.swap_remove(self.index(left.len()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
