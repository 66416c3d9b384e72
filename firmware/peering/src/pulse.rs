//! The beat of heartbeats. It is the kernel's timer: tokio's own wakes a board twice for whatever is further away
//! than 64 ms, and a board that does nothing is woken by little else.

use std::{io, os::fd::AsFd, time::Duration};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::net::unix::pipe;

/// Beats until it is dropped.
#[derive(Debug)]
pub struct Pulse(pipe::Receiver);

impl Pulse {
    /// The first beat comes after one period.
    pub fn every(period: Duration) -> io::Result<Self> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, flags)?;
        timer.set(Expiration::Interval(period.into()), TimerSetTimeFlags::empty())?;
        // Only the way of reading is a pipe's.
        pipe::Receiver::from_owned_fd_unchecked(timer.as_fd().try_clone_to_owned()?).map(Self)
    }

    /// Waits for the next beat; all that were missed are one. Cancel-safe.
    pub async fn beat(&self) -> io::Result<()> {
        loop {
            self.0.readable().await?;
            match self.0.try_read(&mut [0; 8]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map(drop),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn beats_that_were_missed_are_not_made_up_for() {
        let (period, began) = (Duration::from_millis(10), Instant::now());
        let pulse = Pulse::every(period).unwrap();
        tokio::time::sleep(period * 5).await;
        for _ in 0..5 {
            pulse.beat().await.unwrap();
        }
        assert!(began.elapsed() >= period * 9, "{:?}", began.elapsed());
    }
}
