//! Waiting for a container to exit.

use crate::{
    container::Phase,
    engine::{Ended, Engine},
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
    ) -> Result<impl Future<Output = Ended> + Send + use<>, EngineError> {
        let mut endings = self.subscribe_exits(id)?;
        let container = self.get(id)?;
        let before = endings.borrow_and_update().clone();
        let runs = matches!(container.state.phase, Phase::Running | Phase::Restarting);
        let over = (condition == Condition::NotRunning && !runs)
            .then(|| Ended { code: container.state.exit_code, ..before.clone() });
        Ok(async move {
            if let Some(over) = over {
                return over;
            }
            let is_it = |ended: &Ended| match condition {
                Condition::Removed => ended.is_removed,
                _ => ended.is_removed || ended.count > before.count,
            };
            let ended = endings.wait_for(is_it).await.map(|ended| ended.clone());
            // The channel closes when the engine is dropped.
            ended.unwrap_or(before)
        })
    }
}
