//! Random timing for injected faults.

use std::time::Duration;

use crate::command::random_hex;

pub fn fresh_seed() -> u64 {
    u64::from_str_radix(&random_hex(8), 16).expect("hexadecimal digits") | 1
}

/// A seeded generator, so that fault timing is reproducible.
pub struct Rng(pub u64);

impl Rng {
    pub fn below(&mut self, bound: u64) -> u64 {
        // Xorshift: statistical quality does not matter here.
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }

    pub fn within(&mut self, bound: Duration) -> Duration {
        let milliseconds = u64::try_from(bound.as_millis()).expect("a short duration");
        Duration::from_millis(self.below(milliseconds))
    }
}
