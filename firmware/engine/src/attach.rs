//! Attaching to a container's standard streams.

use bramble_cluster::ContainerId;
use bramble_containers::{Attachment, Supervisor};

use crate::{engine::Engine, error::EngineError, event::Event, id::Id};

/// An attach stream for a container's current run, or for the next if it is not running.
#[derive(Debug)]
pub struct AttachStream {
    /// The container's output and input.
    pub attachment: Attachment,
    /// Whether the container has a TTY, which merges stdout and stderr.
    pub has_terminal: bool,
    supervisor: Supervisor,
    run: ContainerId,
    stdin_once: bool,
}

impl AttachStream {
    /// Handles the end of the client's input: closes stdin if `StdinOnce` is set and there is no
    /// TTY.
    pub async fn close_input(&self) {
        if self.stdin_once && !self.has_terminal {
            // The container may already have exited.
            drop(self.supervisor.close_input(self.run).await);
        }
    }
}

impl Engine {
    /// Attaches to a container.
    ///
    /// # Errors
    /// If it does not exist, or there are too many attachments.
    pub async fn attach(&self, id: Id) -> Result<AttachStream, EngineError> {
        let container = self.get(id)?;
        let (supervisor, run) = (self.supervisor().clone(), container.state.run);
        let attachment = supervisor.attach(run).await?;
        self.emit(Event::of(&container, "attach"));
        let (has_terminal, stdin_once) = (container.config.tty, container.config.stdin_once);
        Ok(AttachStream { attachment, has_terminal, supervisor, run, stdin_once })
    }
}
