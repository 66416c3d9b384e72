//! Majority selection among time samples.

use std::time::Duration;

/// Two servers agree if they differ by no more than their error bounds plus this tolerance.
const TOLERANCE: Duration = Duration::from_millis(100);

/// A measured clock offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// The server's offset from the local clock; positive if the server is ahead.
    pub ahead_ns: i128,
    /// The error bound.
    pub error: Duration,
}

impl Sample {
    /// Applies the offset to `time`. Returns `None` on overflow.
    pub fn correct(&self, time: std::time::SystemTime) -> Option<std::time::SystemTime> {
        let size = Duration::from_nanos(u64::try_from(self.ahead_ns.unsigned_abs()).ok()?);
        if self.ahead_ns < 0 { time.checked_sub(size) } else { time.checked_add(size) }
    }

    fn agrees(&self, other: &Self) -> bool {
        let tolerated = (self.error + other.error + TOLERANCE).as_nanos();
        (self.ahead_ns - other.ahead_ns).unsigned_abs() <= tolerated
    }
}

/// No majority of the servers agrees.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the time servers contradict each other: only {agreeing} of {all} agree")]
pub struct Disagreement {
    /// The size of the largest agreeing group.
    agreeing: usize,
    /// The number of responses.
    all: usize,
}

/// The median of the largest agreeing group, if it is a majority. A single sample is accepted,
/// because there is nothing to compare it with.
pub(super) fn select_majority(samples: &[Sample]) -> Result<Sample, Disagreement> {
    let group = |middle: &Sample| -> Vec<Sample> {
        samples.iter().filter(|other| middle.agrees(other)).copied().collect()
    };
    let mut best = samples.iter().map(group).max_by_key(Vec::len).unwrap_or_default();
    let disagreement = Disagreement { agreeing: best.len(), all: samples.len() };
    if best.is_empty() || best.len() * 2 <= samples.len() {
        return Err(disagreement);
    }
    best.sort_by_key(|sample| sample.ahead_ns);
    Ok(best[best.len() / 2])
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::{Sample, select_majority};

    fn sample(milliseconds: i128) -> Sample {
        Sample { ahead_ns: milliseconds * 1_000_000, error: Duration::from_millis(10) }
    }

    #[test]
    fn a_single_sample_is_accepted() {
        assert_eq!(select_majority(&[sample(5000)]), Ok(sample(5000)));
    }

    #[test]
    fn the_median_of_the_majority_is_chosen() {
        let samples = [sample(20), sample(86_400_000), sample(0), sample(10)];
        assert_eq!(select_majority(&samples), Ok(sample(10)));
    }

    #[test]
    fn two_conflicting_samples_are_both_rejected() {
        let refused =
            select_majority(&[sample(0), sample(9000)]).expect_err("the samples conflict");
        assert_eq!(
            refused.to_string(),
            "the time servers contradict each other: only 1 of 2 agree"
        );
        assert!(select_majority(&[]).is_err());
    }

    #[test]
    fn a_clock_is_corrected_forwards_and_backwards() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(100);
        assert_eq!(sample(500).correct(now), Some(now + Duration::from_millis(500)));
        assert_eq!(sample(-500).correct(now), Some(now - Duration::from_millis(500)));
    }
}
