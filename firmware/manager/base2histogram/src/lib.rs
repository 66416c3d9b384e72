//! A replacement for `base2histogram` 0.2.3, which openraft uses for size and latency metrics.
//!
//! On first use, that crate builds 26 MB of lookup tables for all widths, more memory than the rest
//! of the firmware needs. Cargo's `[patch]` substitutes this crate, which has one bucket per power
//! of two and takes 520 bytes. Percentiles are accurate to a factor of two. Remove it when upstream
//! builds its tables on demand.

#![forbid(unsafe_code)]

use std::{fmt, marker::PhantomData};

/// One bucket for 0 and one for each position of the highest set bit.
const BUCKETS: usize = 65;

/// A histogram with power-of-two buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    buckets: [u64; BUCKETS],
    slot: PhantomData<T>,
}

/// Percentiles of the recorded values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "each name is the percentile that it holds")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

/// Several histograms, a line each.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart(Vec<(String, PercentileStats)>);

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub const fn new() -> Self {
        Self { buckets: [0; BUCKETS], slot: PhantomData }
    }

    /// Records a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records several occurrences of a value.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let bucket = (u64::BITS - value.leading_zeros()) as usize;
        self.buckets[bucket] = self.buckets[bucket].saturating_add(times);
    }

    /// The usual percentiles.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.samples(),
            p0_1: self.percentile(1),
            p1: self.percentile(10),
            p5: self.percentile(50),
            p10: self.percentile(100),
            p50: self.percentile(500),
            p90: self.percentile(900),
            p99: self.percentile(990),
            p99_9: self.percentile(999),
        }
    }

    fn samples(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The lower bound of the bucket that contains the `permille` quantile.
    fn percentile(&self, permille: u64) -> u64 {
        let threshold = u128::from(self.samples()) * u128::from(permille);
        let mut cumulative = 0_u128;
        for (bucket, count) in self.buckets.iter().enumerate() {
            cumulative += u128::from(*count) * 1_000;
            if *count > 0 && cumulative >= threshold {
                return if bucket == 0 { 0 } else { 1 << (bucket - 1) };
            }
        }
        0
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p1, p50, p99, p99_9, .. } = self;
        write!(formatter, "[samples: {samples}, P1: {p1}, P50: {p50}, P99: {p99}, P99.9: {p99_9}]")
    }
}

impl AsciiChart {
    /// Creates an empty chart.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a line for a histogram.
    #[must_use]
    pub fn add<T>(mut self, name: &str, histogram: Histogram<T>) -> Self {
        self.0.push((name.to_owned(), histogram.percentile_stats()));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, stats)| writeln!(formatter, "{name:>24} {stats}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_right_to_within_a_factor_of_two() {
        let mut histogram = Histogram::<()>::new();
        (0..=1_000).for_each(|value| histogram.record(value));
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 1_002);
        assert!((250..=500).contains(&stats.p50), "{stats}");
        assert!((495..=990).contains(&stats.p99), "{stats}");
    }

    #[test]
    fn an_empty_histogram_has_zero_percentiles() {
        assert_eq!(Histogram::<()>::new().percentile_stats(), PercentileStats::default());
    }
}
