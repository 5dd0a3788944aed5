//! Random numbers that depend only on the seed.

/// The generator SplitMix64.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// Returns a number from `low` to `high`, both included.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        low + (mixed ^ (mixed >> 31)) % (high - low + 1)
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.between(0, 99) < percent
    }

    /// Returns a delay in milliseconds that is usually short, and sometimes up to `longest`.
    pub(crate) fn delay(&mut self, longest: u64) -> u64 {
        let longest = if self.chance(15) { longest } else { 200 };
        self.between(0, longest)
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.between(0, items.len() as u64 - 1) as usize].clone()
    }
}
