//! Waiting for a container to exit.

use crate::{
    container::Phase,
    engine::{Engine, ExitStatus},
    error::EngineError,
    id::Id,
};

/// The condition to wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Condition {
    /// The container is not running, which may already be true.
    #[default]
    NotRunning,
    /// The container's next exit.
    NextExit,
    /// The container's removal.
    Removed,
}

impl Engine {
    /// Waits for a condition. Observation starts at this call, not at the first poll.
    ///
    /// # Errors
    /// If the container does not exist.
    pub fn wait(
        &self,
        id: Id,
        condition: Condition,
    ) -> Result<impl Future<Output = ExitStatus> + Send + use<>, EngineError> {
        let mut exits = self.subscribe_exits(id)?;
        let container = self.get(id)?;
        let before = exits.borrow_and_update().clone();
        let is_running = matches!(container.state.phase, Phase::Running | Phase::Restarting);
        let past_exit = (condition == Condition::NotRunning && !is_running)
            .then(|| ExitStatus { code: container.state.exit_code, ..before.clone() });
        Ok(async move {
            if let Some(past_exit) = past_exit {
                return past_exit;
            }
            let is_satisfied = |exit: &ExitStatus| match condition {
                Condition::Removed => exit.is_removed,
                _ => exit.is_removed || exit.count > before.count,
            };
            let exit = exits.wait_for(is_satisfied).await.map(|exit| exit.clone());
            // The channel closes when the engine is dropped.
            exit.unwrap_or(before)
        })
    }
}
