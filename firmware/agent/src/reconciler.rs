//! The loop that everything a board should have goes through: look, plan, begin, until there is
//! nothing left to begin; then wait until something changes.
//!
//! Start-up, steady state and the return of a lost leader are the same path: a wake-up carries no
//! data, each round looks at everything anew. What a round begins it does not wait for.

use std::convert::Infallible;

use tokio::time::{Instant, sleep_until};

use crate::error::AgentError;

/// Rounds without a wait. The second plans what the first one's actions make due later.
const ROUNDS: u32 = 3;

/// One kind of thing that a board should have: tasks, or the files of those that reload them.
pub(crate) trait Reconcile: Send {
    /// Looks at what there should be and what there is, and begins what leads from one to the other.
    fn step(&mut self) -> Step;

    /// Waits until there is reason to look again. Cancel-safe.
    fn changed(&mut self) -> impl Future<Output = Result<(), AgentError>> + Send;
}

/// What a round came to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    /// Whether anything was begun.
    pub(crate) has_begun: bool,
    /// When to look again if nothing changes before.
    pub(crate) wake_at: Option<Instant>,
}

/// Reconciles until a part of the board is gone.
pub(crate) async fn run<R: Reconcile>(mut reconciler: R) -> Result<Infallible, AgentError> {
    loop {
        let mut wake_at = None;
        for _ in 0..ROUNDS {
            let step = reconciler.step();
            wake_at = step.wake_at;
            if !step.has_begun {
                break;
            }
        }
        tokio::select! {
            changed = reconciler.changed() => changed?,
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::watch;

    use super::*;

    /// Should have as many things as it was told last, and begins one a round.
    struct Counter {
        wanted: watch::Receiver<u32>,
        begun: u32,
        progress: watch::Sender<Progress>,
    }

    #[derive(Default)]
    struct Progress {
        rounds: u64,
        is_settled: bool,
    }

    impl Reconcile for Counter {
        fn step(&mut self) -> Step {
            let has_begun = self.begun < *self.wanted.borrow_and_update();
            self.begun += u32::from(has_begun);
            let wake_at = has_begun.then(|| Instant::now() + Duration::from_millis(1));
            self.progress.send_modify(|progress| {
                progress.rounds += 1;
                progress.is_settled = !has_begun;
            });
            Step { has_begun, wake_at }
        }

        async fn changed(&mut self) -> Result<(), AgentError> {
            self.wanted.changed().await.map_err(|_| AgentError::Ended)
        }
    }

    #[tokio::test]
    async fn a_reconciler_goes_on_until_it_is_settled_and_again_when_more_is_wanted() {
        let (wanted, wants) = watch::channel(10);
        let (sender, mut progress) = watch::channel(Progress::default());
        let running = tokio::spawn(run(Counter { wanted: wants, begun: 0, progress: sender }));
        let settled = progress.wait_for(|progress| progress.is_settled).await.expect("it runs");
        assert_eq!(settled.rounds, 11, "one for each thing, and one that finds nothing to do");
        drop(settled);
        wanted.send_replace(12);
        progress.wait_for(|progress| progress.rounds > 11 && progress.is_settled).await.unwrap();
        drop(wanted);
        assert!(matches!(running.await, Ok(Err(AgentError::Ended))));
    }
}
