//! Limits failed login attempts, per client and in total.
//!
//! The leader counts for the cluster, and each node counts for its own dashboard. A new leader starts
//! from zero, so the nodes' counters keep a leader change from granting more attempts.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use hyper::StatusCode;

use crate::ControlError;

/// How long a failed attempt counts.
const WINDOW: Duration = Duration::from_secs(10 * 60);
/// Failed attempts per client within that time.
const PER_CLIENT: usize = 5;
/// Failed attempts of all clients: about 4,000 a day.
const TOTAL: usize = 30;

/// Counts failed login attempts.
#[derive(Debug, Default)]
pub struct AttemptCounter(Mutex<Failures>);

impl AttemptCounter {
    /// Counts an attempt as failed until it succeeds, so concurrent attempts cannot evade the limit.
    ///
    /// # Errors
    /// If this client, or all clients together, have failed too often.
    pub fn begin(&self, client: &str) -> Result<(), ControlError> {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.begin(client, Instant::now()).map_err(|wait| ControlError::Refused {
            status: StatusCode::TOO_MANY_REQUESTS,
            message: format!(
                "too many failed login attempts: try again in {} minutes",
                wait.as_secs().div_ceil(60)
            ),
        })
    }

    /// Takes back a client's latest attempt, which revealed nothing about the password.
    pub fn cancel(&self, client: &str) {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = failures.0.iter().rposition(|(_, other)| other == client) {
            failures.0.remove(index);
        }
    }

    /// Clears a client's failures after a successful login.
    pub fn forget(&self, client: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).forget(client);
    }
}

/// The recent failed attempts, oldest first.
#[derive(Debug, Default)]
struct Failures(VecDeque<(Instant, String)>);

impl Failures {
    /// Records an attempt as failed, or returns how long the client must wait.
    fn begin(&mut self, client: &str, now: Instant) -> Result<(), Duration> {
        let age = |at: Instant| now.saturating_duration_since(at);
        self.0.retain(|(at, _)| age(*at) < WINDOW);
        let own = || self.0.iter().filter(|(_, other)| other == client);
        let oldest = match (own().count() >= PER_CLIENT, self.0.len() >= TOTAL) {
            (true, _) => own().next(),
            (false, true) => self.0.front(),
            (false, false) => None,
        };
        if let Some((at, _)) = oldest {
            return Err(WINDOW.saturating_sub(age(*at)));
        }
        self.0.push_back((now, client.to_owned()));
        Ok(())
    }

    fn forget(&mut self, client: &str) {
        self.0.retain(|(_, other)| other != client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_limited_to_five_failures_in_ten_minutes() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        for second in 0..5 {
            assert_eq!(failures.begin("a", at(second)), Ok(()));
        }
        assert_eq!(failures.begin("a", at(60)), Err(Duration::from_secs(540)));
        assert_eq!(failures.begin("b", at(60)), Ok(()), "other clients are unaffected");
        assert_eq!(failures.begin("a", at(600)), Ok(()));
        assert_eq!(failures.begin("a", at(600)), Err(Duration::from_secs(1)));
        failures.forget("a");
        assert_eq!(failures.begin("a", at(600)), Ok(()));
    }

    #[test]
    fn all_clients_together_are_limited_to_thirty_failures() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        for client in 0..TOTAL {
            assert_eq!(failures.begin(&client.to_string(), start), Ok(()));
        }
        assert_eq!(failures.begin("another", start), Err(WINDOW));
        assert_eq!(failures.0.len(), TOTAL);
        assert_eq!(failures.begin("another", start + WINDOW), Ok(()));
        assert_eq!(failures.0.len(), 1);
    }
}
