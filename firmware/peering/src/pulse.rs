//! The timer of a node's session heartbeats.
//!
//! It has its own thread. While one tokio worker is busy, the other can stay asleep with no thread
//! polling timers or sockets, and the leader would mark a healthy node as down. A wake-up from
//! outside the runtime reaches the sleeping worker.

use std::{
    io,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use tokio::sync::Semaphore;

/// A timer that ticks until it is dropped.
#[derive(Debug)]
pub struct Pulse {
    beats: Arc<Semaphore>,
    _running: mpsc::Sender<!>,
}

impl Pulse {
    /// Starts the timer. The first tick comes after one period.
    pub fn every(period: Duration) -> io::Result<Self> {
        let (running, stopped) = mpsc::channel();
        let beats = Arc::new(Semaphore::new(0));
        let due = Arc::clone(&beats);
        thread::Builder::new().name("pulse".to_owned()).spawn(move || {
            while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                if due.available_permits() == 0 {
                    due.add_permits(1);
                }
            }
        })?;
        Ok(Self { beats, _running: running })
    }

    /// Waits for the next tick. Missed ticks are coalesced. Cancel-safe.
    pub async fn beat(&self) -> io::Result<()> {
        self.beats.acquire().await.map_err(io::Error::other)?.forget();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn missed_ticks_are_coalesced() {
        let period = Duration::from_millis(10);
        let pulse = Pulse::every(period).unwrap();
        tokio::time::sleep(period * 10).await;
        let started_at = Instant::now();
        for _ in 0..5 {
            pulse.beat().await.unwrap();
        }
        // The first beat is stored, and the second may be due at once.
        assert!(started_at.elapsed() >= period * 3, "{:?}", started_at.elapsed());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_blocked_worker_does_not_stop_the_beats() {
        let (sender, beaten) = mpsc::channel();
        let pulse = Pulse::every(Duration::from_millis(300)).unwrap();
        bramble_threads::spawn(async move { sender.send(pulse.beat().await.is_ok()) });
        let blocked = bramble_threads::spawn(async move {
            // The worker that polls the timers resumes this task.
            tokio::time::sleep(Duration::from_millis(100)).await;
            beaten.recv_timeout(Duration::from_secs(20))
        });
        assert_eq!(blocked.await.unwrap(), Ok(true));
    }
}
