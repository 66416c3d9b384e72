//! Tokio, as openraft uses it, with fewer ticks and more patience.
//!
//! openraft looks at its timers fifty times a second, so that a heartbeat of 100 ms is never late by much.
//! A board that does nothing is woken by little else, and a small one notices. Twenty times is enough.

use std::{future::Future, sync::OnceLock, time::Duration};

use openraft::{
    OptionalSend,
    async_runtime::{AsyncRuntime, Instant},
    impls::TokioRuntime,
};

/// Two of these are a heartbeat and a little more, lest one that comes a moment early waits for a third.
const TICK: Duration = Duration::from_millis(51);
/// Whoever waits for no longer than this means it.
const AT_ONCE: Duration = Duration::from_millis(1);

/// How long an answer is waited for at least. openraft would drop the answer to a heartbeat when the next one
/// is due: on a slow Wi-Fi or a busy board that is every answer, and nobody could lead.
pub(super) const ANSWER_PATIENCE: Duration = Duration::from_millis(600);

#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

/// The first tick at or after `wanted`, both since the first one of all.
fn next_tick(wanted: Duration) -> Duration {
    let ticks = wanted.as_nanos().div_ceil(TICK.as_nanos());
    TICK * u32::try_from(ticks).unwrap_or(u32::MAX)
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    /// What waits for its next tick. Each process has ticks of its own, so that boards which wait for the
    /// same do not all wake at once.
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        static FIRST: OnceLock<<Runtime as AsyncRuntime>::Instant> = OnceLock::new();
        let first = *FIRST.get_or_init(Self::Instant::now);
        if deadline <= Self::Instant::now() + AT_ONCE || deadline < first {
            return TokioRuntime::sleep_until(deadline);
        }
        TokioRuntime::sleep_until(first + next_tick(deadline - first))
    }

    fn timeout<R, F>(duration: Duration, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        TokioRuntime::timeout(duration.max(ANSWER_PATIENCE), future)
    }

    fn timeout_at<R, F>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_due_at_the_second_tick() {
        let millis = Duration::from_millis;
        assert_eq!(next_tick(Duration::ZERO), Duration::ZERO);
        assert_eq!(next_tick(millis(1)), TICK);
        assert_eq!(next_tick(TICK), TICK);
        assert_eq!(next_tick(crate::consensus::HEARTBEAT), TICK * 2);
        assert!(TICK * 2 < crate::consensus::HEARTBEAT + millis(5));
    }

    #[tokio::test]
    async fn what_is_due_at_once_does_not_wait_for_a_tick() {
        let began = std::time::Instant::now();
        for _ in 0..100 {
            Runtime::sleep_until(<Runtime as AsyncRuntime>::Instant::now()).await;
        }
        assert!(began.elapsed() < TICK * 20, "{:?}", began.elapsed());
    }
}
