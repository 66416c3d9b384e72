//! The delays between attempts while a registry is temporarily unavailable.

use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(10);

/// Exponential delays with a limit on their sum.
#[derive(Debug)]
pub(crate) struct Backoff {
    delay: Duration,
    remaining: Duration,
}

impl Backoff {
    /// How long a pull waits for one name or blob.
    pub(crate) const PULL: Duration = Duration::from_secs(60);

    pub(crate) const fn new(total: Duration) -> Self {
        Self { delay: FIRST_DELAY, remaining: total }
    }

    /// Sleeps for at least `minimum`. Returns `false` immediately if that would exceed the limit.
    pub(crate) async fn wait(&mut self, minimum: Duration) -> bool {
        let Some(delay) = self.next_delay(minimum) else { return false };
        tokio::time::sleep(delay).await;
        true
    }

    fn next_delay(&mut self, minimum: Duration) -> Option<Duration> {
        let delay = self.delay.max(minimum);
        self.remaining = self.remaining.checked_sub(delay)?;
        self.delay = DELAY_MAX.min(self.delay * 2);
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, Duration};

    #[test]
    fn delays_grow_respect_the_minimum_and_end() {
        let delays = |minimum| {
            let mut backoff = Backoff::new(Backoff::PULL);
            let delays = std::iter::from_fn(|| backoff.next_delay(Duration::from_secs(minimum)));
            delays.map(|delay| delay.as_secs()).collect::<Vec<_>>()
        };
        assert_eq!(delays(0), [0, 0, 1, 2, 4, 8, 10, 10, 10, 10]);
        assert_eq!(delays(25), [25, 25]);
        assert!(delays(u64::MAX).is_empty());
    }
}
