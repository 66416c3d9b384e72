//! Liveness monitoring: kills a hung daemon and feeds the hardware watchdog.
//!
//! The daemon sends a heartbeat every few seconds from its worker threads. If the heartbeats stop,
//! it is killed and restarted. The watchdog is left to expire only after a long time without a
//! responsive daemon, because a reboot also stops the containers.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use super::{SupervisorOptions, turn::State};

/// How often the watchdog is fed. The Raspberry Pi's expires after 15 s.
const FEED_INTERVAL: Duration = Duration::from_secs(4);

/// The daemon's liveness state.
#[derive(Debug)]
pub(super) struct Liveness {
    /// The heartbeat timeout after the handshake.
    daemon_timeout: Duration,
    /// The timeout for the handshake.
    start_timeout: Duration,
    /// How long the node may lack a responsive daemon.
    node_timeout: Duration,
    /// When the current daemon was started, if there is one.
    started: Option<Instant>,
    /// Whether the current daemon has completed the handshake.
    has_greeted: bool,
    /// The last heartbeat of any daemon, or the supervisor's start.
    last_heartbeat: Instant,
    feed_at: Instant,
}

impl Liveness {
    pub(super) fn new(options: &SupervisorOptions, now: Instant) -> Self {
        Self {
            daemon_timeout: options.daemon_timeout,
            start_timeout: options.start_timeout,
            node_timeout: options.node_timeout,
            started: None,
            has_greeted: false,
            last_heartbeat: now,
            feed_at: now,
        }
    }

    /// Records a daemon's start.
    pub(super) fn begins(&mut self, now: Instant) {
        self.started = Some(now);
        self.has_greeted = false;
    }

    /// Records the daemon's exit.
    pub(super) fn ends(&mut self) {
        self.started = None;
    }

    /// Records a heartbeat.
    pub(super) fn sign(&mut self, now: Instant) {
        self.has_greeted = true;
        self.last_heartbeat = now;
    }

    /// When the current daemon counts as hung; `None` if there is no daemon.
    pub(super) fn hung_at(&self) -> Option<Instant> {
        let started = self.started?;
        Some(match self.has_greeted {
            true => self.last_heartbeat.max(started) + self.daemon_timeout,
            false => started + self.start_timeout,
        })
    }

    /// Whether the watchdog may still be fed.
    fn is_node_alive(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_heartbeat) < self.node_timeout
    }
}

impl State {
    /// Kills a hung daemon, and feeds the watchdog while the node is alive. That includes a
    /// graceful shutdown, in which every step has its own deadline.
    pub(super) fn check_liveness(&mut self, now: Instant) {
        if self.ending.is_none() && self.life.hung_at().is_some_and(|at| at <= now) {
            tracing::error!("the daemon is unresponsive; killing it");
            self.daemon.signal(nix::sys::signal::Signal::SIGKILL);
            // Reset the timeout, so that the kill is repeated only if the daemon is slow to die.
            self.life.begins(now);
        }
        let Some(watchdog) = &self.options.watchdog else { return };
        if now < self.life.feed_at {
            return;
        }
        self.life.feed_at = now + FEED_INTERVAL;
        if self.ending.is_some() || self.life.is_node_alive(now) {
            // Any byte feeds it. Avoid `V`, which allows it to be disarmed (watchdog-api.rst).
            let _ = (&**watchdog).write(b"\0");
        }
    }

    /// The next deadline for `check_liveness`.
    pub(super) fn liveness_deadline(&self) -> Option<Instant> {
        let hung = self.life.hung_at().filter(|_| self.ending.is_none());
        let feed = self.options.watchdog.as_ref().map(|_| self.life.feed_at);
        hung.into_iter().chain(feed).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Layout;

    fn life(now: Instant) -> Liveness {
        Liveness::new(&SupervisorOptions::new(Layout::new("/r", "/d", "/c"), Vec::new()), now)
    }

    #[test]
    fn the_start_timeout_applies_until_the_handshake() {
        let now = Instant::now();
        let mut life = life(now);
        assert_eq!(life.hung_at(), None);
        life.begins(now);
        assert_eq!(life.hung_at(), Some(now + life.start_timeout));
    }

    #[test]
    fn each_heartbeat_extends_the_deadline() {
        let now = Instant::now();
        let mut life = life(now);
        life.begins(now);
        for second in 0..10 {
            let later = now + Duration::from_secs(second);
            life.sign(later);
            assert_eq!(life.hung_at(), Some(later + life.daemon_timeout));
        }
        life.ends();
        assert_eq!(life.hung_at(), None);
    }

    #[test]
    fn the_watchdog_is_fed_until_the_node_timeout_expires() {
        let now = Instant::now();
        let mut life = life(now);
        life.begins(now);
        life.sign(now);
        life.ends();
        life.begins(now + life.daemon_timeout);
        assert!(life.is_node_alive(now + life.daemon_timeout * 3));
        assert!(!life.is_node_alive(now + life.node_timeout));
    }
}
