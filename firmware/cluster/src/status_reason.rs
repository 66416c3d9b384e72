//! The states that Docker's status objects have no field for.

use serde::{Deserialize, Serialize};

use crate::{TaskStatus, UpdateStatus};

/// The typed reason for a task's error or a rolling update's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatusReason {
    /// The cluster holds updates.
    Held,
    /// An image is being pulled.
    Pulling,
    /// The pull for an update failed.
    PullFailed,
    /// The task has a suitable node, but its fixed address is in use.
    AddressInUse,
    /// The container was stopped because its health check failed.
    Unhealthy,
}

impl StatusReason {
    const ALL: [Self; 5] =
        [Self::Held, Self::Pulling, Self::PullFailed, Self::AddressInUse, Self::Unhealthy];

    /// The identifier in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Pulling => "pulling",
            Self::PullFailed => "pull_failed",
            Self::AddressInUse => "address_in_use",
            Self::Unhealthy => "unhealthy",
        }
    }

    /// The reason in an API response. Earlier releases send only the text.
    pub fn from_api(name: Option<&str>, text: &str) -> Option<Self> {
        let Some(name) = name else { return Self::decode_legacy(text) };
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Decodes a status that was written without [`crate::Feature::StatusReasons`].
    fn decode_legacy(text: &str) -> Option<Self> {
        let prefixes = [
            ("updates are on hold", Self::Held),
            ("pulling ", Self::Pulling),
            ("its fixed address ", Self::AddressInUse),
            ("unhealthy container", Self::Unhealthy),
        ];
        let found = prefixes.into_iter().find(|(prefix, _)| text.starts_with(prefix));
        // A rollback quotes the failed pull that caused it.
        found
            .map(|(_, it)| it)
            .or_else(|| text.contains("failed to pull ").then_some(Self::PullFailed))
    }
}

impl TaskStatus {
    /// The reason for the error, whichever release wrote it.
    pub fn reason(&self) -> Option<StatusReason> {
        self.reason.or_else(|| StatusReason::decode_legacy(&self.error))
    }
}

impl UpdateStatus {
    /// The reason for the message, whichever release wrote it.
    pub fn reason(&self) -> Option<StatusReason> {
        self.reason.or_else(|| StatusReason::decode_legacy(&self.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Version, format,
        sample::{admission, apply_one, bootstrapped, new_task, task_id},
    };

    #[test]
    fn a_stored_reason_does_not_depend_on_the_text() {
        let mut state = bootstrapped();
        apply_one(&mut state, 2_000, new_task(1, 7, 1, None)).unwrap();
        for reason in StatusReason::ALL.map(Some) {
            let (id, error) = (task_id(1), "pulling web".to_owned());
            let explain = Command::ExplainTask { id, version: Version(0), error, reason };
            apply_one(&mut state, 3_000, explain).unwrap();
            let bytes = format::encode(&state.task(id).unwrap().status);
            assert_eq!(format::decode_strict::<TaskStatus>(&bytes).unwrap().reason(), reason);
            assert_eq!(StatusReason::from_api(reason.map(StatusReason::name), ""), reason);
        }
    }

    #[test]
    fn a_cluster_with_an_earlier_release_uses_the_text() {
        let (mut state, mut old) = (bootstrapped(), admission(9));
        old.description.capabilities = format::survey::<crate::TaskState>();
        apply_one(&mut state, 2_000, Command::AdmitNode(Box::new(old))).unwrap();
        assert_eq!(state.storable_reason(Some(StatusReason::Pulling)), None);
        let status = TaskStatus { error: "pulling web".into(), ..TaskStatus::default() };
        assert_eq!(status.reason(), Some(StatusReason::Pulling));
    }
}
