//! Random numbers for protocol jitter, so that nodes that boot together do not send at the same
//! time. Deterministic for a given seed, and unsuitable for secrets.

use std::time::Duration;

/// A splitmix64 generator.
#[derive(Debug, Clone)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn number(&mut self) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let [a, b, c, d, ..] = (mixed ^ (mixed >> 31)).to_be_bytes();
        u32::from_be_bytes([a, b, c, d])
    }

    /// A random duration below `longest`.
    pub(crate) fn below(&mut self, longest: Duration) -> Duration {
        longest * (self.number() >> 16) / (1 << 16)
    }

    /// A random duration within 20% of `middle`.
    pub(crate) fn around(&mut self, middle: Duration) -> Duration {
        middle * 4 / 5 + self.below(middle * 2 / 5)
    }
}
