//! The reconciliation loop: observe, plan and start actions until none is left, then wait for a
//! change.
//!
//! The loop is level-triggered, so startup, steady state and reconnection share one code path. A
//! round does not wait for the actions that it starts.

use tokio::time::{Instant, sleep_until};

use crate::error::AgentError;

/// The maximum number of consecutive rounds. The second schedules the deadlines that result from
/// the first one's actions.
const MAX_ROUNDS: u32 = 3;

/// Reconciles one kind of resource: tasks, or their reloadable files.
pub(crate) trait Reconcile: Send {
    /// Compares desired and observed state, and starts the actions that converge them.
    fn step(&mut self) -> Step;

    /// Waits until another round is needed. Cancel-safe.
    fn changed(&mut self) -> impl Future<Output = Result<(), AgentError>> + Send;
}

/// The result of a round.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    /// Whether any action was started.
    pub(crate) started_actions: bool,
    /// When to run the next round if nothing changes first.
    pub(crate) wake_at: Option<Instant>,
}

/// Reconciles until a component that it depends on exits.
pub(crate) async fn run<R: Reconcile>(mut reconciler: R) -> Result<!, AgentError> {
    loop {
        let mut wake_at = None;
        for _ in 0..MAX_ROUNDS {
            let step = reconciler.step();
            wake_at = step.wake_at;
            if !step.started_actions {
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

    /// Counts up to the desired value, by one per round.
    struct Counter {
        desired: watch::Receiver<u32>,
        count: u32,
        progress: watch::Sender<Progress>,
    }

    #[derive(Default)]
    struct Progress {
        rounds: u64,
        is_settled: bool,
    }

    impl Reconcile for Counter {
        fn step(&mut self) -> Step {
            let started_actions = self.count < *self.desired.borrow_and_update();
            self.count += u32::from(started_actions);
            let wake_at = started_actions.then(|| Instant::now() + Duration::from_millis(1));
            self.progress.send_modify(|progress| {
                progress.rounds += 1;
                progress.is_settled = !started_actions;
            });
            Step { started_actions, wake_at }
        }

        async fn changed(&mut self) -> Result<(), AgentError> {
            self.desired.changed().await.map_err(|_| AgentError::ComponentExited)
        }
    }

    #[tokio::test]
    async fn a_reconciler_converges_and_resumes_when_the_desired_state_changes() {
        let (desired, receiver) = watch::channel(10);
        let (sender, mut progress) = watch::channel(Progress::default());
        let running = tokio::spawn(run(Counter { desired: receiver, count: 0, progress: sender }));
        let settled = progress
            .wait_for(|progress| progress.is_settled)
            .await
            .expect("the reconciler is running");
        assert_eq!(settled.rounds, 11, "one round per action, and a final idle round");
        drop(settled);
        desired.send_replace(12);
        progress.wait_for(|progress| progress.rounds > 11 && progress.is_settled).await.unwrap();
        drop(desired);
        assert!(matches!(running.await, Ok(Err(AgentError::ComponentExited))));
    }
}
