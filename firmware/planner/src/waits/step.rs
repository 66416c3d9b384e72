//! The steps that are stored in status messages.

/// A step that Docker's status objects have no field for. Every release stores it as the start of a
/// message, so these prefixes are part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The cluster holds updates.
    Held,
    /// An image is being pulled.
    Pulling,
    /// The pull for an update failed.
    PullFailed,
}

impl Step {
    /// The message for this step.
    pub fn encode(self, detail: &str) -> String {
        [self.prefix(), detail].concat()
    }

    /// The step in a message, and its detail. A rollback quotes the failed pull that caused it.
    pub fn decode(message: &str) -> Option<(Self, &str)> {
        let leading = |step: Self| Some((step, message.strip_prefix(step.prefix())?));
        let quoted = || Some((Self::PullFailed, message.split_once(Self::PullFailed.prefix())?.1));
        leading(Self::Held).or_else(|| leading(Self::Pulling)).or_else(quoted)
    }

    /// The step in a message.
    pub fn of(message: &str) -> Option<Self> {
        Self::decode(message).map(|(step, _)| step)
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Held => "updates are on hold",
            Self::Pulling => "pulling ",
            Self::PullFailed => "failed to pull ",
        }
    }
}
