//! The daemon's threads: one that computes for long must delay no heartbeat.
//!
//! Two of tokio's workers are not enough for that. One of them waits for sockets and timers while the other sleeps; it
//! does itself what it has found, and wakes nobody. Until it is done, nobody listens. So an alarm is set while any
//! worker is awake, and wakes the other. On an idle board it never rings.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::runtime::{Builder, Runtime};

/// Threads that run the daemon's tasks.
const WORKERS: usize = 2;
/// Threads for what blocks: unpacking, file system calls.
const BLOCKING_THREADS: usize = 16;
/// An idle board keeps no idle threads.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_secs(2);
/// For how long nobody may listen. A small part of a heartbeat.
const DEAF_AT_MOST: Duration = Duration::from_millis(25);

struct Alarm {
    timer: TimerFd,
    awake: Mutex<usize>,
}

impl Alarm {
    fn count(&self, change: isize) {
        let mut awake = self.awake.lock().unwrap_or_else(PoisonError::into_inner);
        let before = *awake;
        *awake = before.saturating_add_signed(change);
        let every = Expiration::Interval(DEAF_AT_MOST.into());
        // The kernel refuses only what is no timer, or no time.
        let _ = match (before, *awake) {
            (_, 0) => self.timer.unset(),
            (0, _) => self.timer.set(every, TimerSetTimeFlags::empty()),
            _ => Ok(()),
        };
    }
}

/// Starts them, for as long as the process lives.
pub(super) fn start() -> io::Result<Runtime> {
    let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC)?;
    timer.set(Expiration::Interval(DEAF_AT_MOST.into()), TimerSetTimeFlags::empty())?;
    let alarm = Arc::new(Alarm { timer, awake: Mutex::new(WORKERS) });
    let counter = |change| {
        let alarm = Arc::clone(&alarm);
        move || alarm.count(change)
    };
    let runtime = Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .max_blocking_threads(BLOCKING_THREADS)
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .on_thread_unpark(counter(1))
        .on_thread_park(counter(-1))
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new().name("alarm".to_owned()).spawn(move || {
        let _inside = handle.enter();
        while alarm.timer.wait().is_ok() {
            // Whoever wakes up for this listens afterwards.
            bramble_threads::spawn(async {});
        }
    })?;
    Ok(runtime)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::sleep;

    use super::*;

    #[test]
    fn a_task_that_holds_its_thread_keeps_no_timer_from_ringing() {
        let runtime = start().expect("threads");
        for _ in 0..3 {
            let (ring, rung) = mpsc::channel();
            runtime.spawn(async move {
                sleep(Duration::from_millis(300)).await;
                ring.send(())
            });
            let holding = runtime.spawn(async move {
                sleep(Duration::from_millis(100)).await;
                rung.recv_timeout(Duration::from_secs(20))
            });
            assert_eq!(runtime.block_on(holding).expect("it ends"), Ok(()));
        }
    }
}
