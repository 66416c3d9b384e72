//! Who sees what a container writes as it writes it, and types into it.

use bramble_cluster::ContainerId;
use bramble_containers::{Attachment, Keeper};

use crate::{engine::Engine, error::EngineError, event::Event, id::Id};

/// An attachment to a container: to the run under way, or to the next.
#[derive(Debug)]
pub struct Conversation {
    /// What the container writes, and where it reads.
    pub attachment: Attachment,
    /// Whether it has a terminal, which shows errors and output as one.
    pub has_terminal: bool,
    keeper: Keeper,
    run: ContainerId,
    is_input_once: bool,
}

impl Conversation {
    /// Whoever types has gone. The container's input ends then if it was asked to.
    pub async fn end_input(&self) {
        if self.is_input_once && !self.has_terminal {
            // A container that has ended needs none.
            drop(self.keeper.close_input(self.run).await);
        }
    }
}

impl Engine {
    /// Attaches to a container.
    ///
    /// # Errors
    /// If it is gone, or there are too many attachments.
    pub async fn attach(&self, id: Id) -> Result<Conversation, EngineError> {
        let container = self.get(id)?;
        let (keeper, run) = (self.keeper().clone(), container.state.run);
        let attachment = keeper.attach(run).await?;
        self.tell(Event::of(&container, "attach"));
        let (has_terminal, is_input_once) = (container.config.tty, container.config.stdin_once);
        Ok(Conversation { attachment, has_terminal, keeper, run, is_input_once })
    }
}
