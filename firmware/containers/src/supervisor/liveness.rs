//! Liveness monitoring: kills a hung daemon and feeds the hardware watchdog.
//!
//! The daemon sends a heartbeat every few seconds from its worker threads. If the heartbeats stop,
//! it is killed and restarted. The watchdog is left to expire only after a long time without a
//! responsive daemon, because a reboot also stops the containers.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use super::{SupervisorOptions, event_loop::State};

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
    has_handshake: bool,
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
            has_handshake: false,
            last_heartbeat: now,
            feed_at: now,
        }
    }

    /// Records a daemon's start.
    pub(super) fn record_start(&mut self, now: Instant) {
        self.started = Some(now);
        self.has_handshake = false;
    }

    /// Records the daemon's exit.
    pub(super) fn record_exit(&mut self) {
        self.started = None;
    }

    /// Records a heartbeat.
    pub(super) fn record_heartbeat(&mut self, now: Instant) {
        self.has_handshake = true;
        self.last_heartbeat = now;
    }

    /// When the current daemon counts as hung; `None` if there is no daemon.
    pub(super) fn hung_at(&self) -> Option<Instant> {
        let started = self.started?;
        Some(match self.has_handshake {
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
        if self.shutdown.is_none() && self.liveness.hung_at().is_some_and(|at| at <= now) {
            tracing::error!("the daemon is unresponsive; killing it");
            self.daemon.signal(nix::sys::signal::Signal::SIGKILL);
            // Reset the timeout, so that the kill is repeated only if the daemon is slow to die.
            self.liveness.record_start(now);
        }
        let Some(watchdog) = &self.options.watchdog else { return };
        if now < self.liveness.feed_at {
            return;
        }
        self.liveness.feed_at = now + FEED_INTERVAL;
        if self.shutdown.is_some() || self.liveness.is_node_alive(now) {
            // Any byte feeds it. Avoid `V`, which allows it to be disarmed (watchdog-api.rst).
            let _ = (&**watchdog).write(b"\0");
        }
    }

    /// The next deadline for `check_liveness`.
    pub(super) fn liveness_deadline(&self) -> Option<Instant> {
        let hung = self.liveness.hung_at().filter(|_| self.shutdown.is_none());
        let feed = self.options.watchdog.as_ref().map(|_| self.liveness.feed_at);
        hung.into_iter().chain(feed).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Layout;

    fn liveness(now: Instant) -> Liveness {
        Liveness::new(&SupervisorOptions::new(Layout::new("/r", "/d", "/c"), Vec::new()), now)
    }

    #[test]
    fn the_start_timeout_applies_until_the_handshake() {
        let now = Instant::now();
        let mut liveness = liveness(now);
        assert_eq!(liveness.hung_at(), None);
        liveness.record_start(now);
        assert_eq!(liveness.hung_at(), Some(now + liveness.start_timeout));
    }

    #[test]
    fn each_heartbeat_extends_the_deadline() {
        let now = Instant::now();
        let mut liveness = liveness(now);
        liveness.record_start(now);
        for second in 0..10 {
            let later = now + Duration::from_secs(second);
            liveness.record_heartbeat(later);
            assert_eq!(liveness.hung_at(), Some(later + liveness.daemon_timeout));
        }
        liveness.record_exit();
        assert_eq!(liveness.hung_at(), None);
    }

    #[test]
    fn the_watchdog_is_fed_until_the_node_timeout_expires() {
        let now = Instant::now();
        let mut liveness = liveness(now);
        liveness.record_start(now);
        liveness.record_heartbeat(now);
        liveness.record_exit();
        liveness.record_start(now + liveness.daemon_timeout);
        assert!(liveness.is_node_alive(now + liveness.daemon_timeout * 3));
        assert!(!liveness.is_node_alive(now + liveness.node_timeout));
    }
}
