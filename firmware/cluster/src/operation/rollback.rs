//! A rollback of a stack, or a deployment that is rolled back if it fails.
//!
//! | Phase | The operation |
//! | --- | --- |
//! | `Staging` | watches the new deployment |
//! | `Undoing` | deploys the previous state |
//! | `Finishing` | watches that state converge; a requested rollback starts here |
//!
//! Each of its changes is one log entry, so it needs no lock. Any other change to the stack ends it.

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Content, Service, StackDeployment, UpdateState, Version};

/// The work of a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The stack's name.
    pub stack: String,
    /// The deployment that the entry which starts the operation applies. It is not kept.
    pub deployment: Option<Box<StackDeployment>>,
    /// The entry of the deployment that it watches.
    pub watched: Version,
    /// The revision to return to after a failure.
    pub revision: Option<u64>,
    /// The stack's objects before the deployment, in the format of a revision; empty to use those of
    /// `revision`. They include orphaned services and changes made through the Docker API.
    pub objects: Content,
}

impl Service {
    /// Whether its own rollback has replaced the specification that the entry `deployed` gave it.
    pub fn is_reverted_since(&self, deployed: Version) -> bool {
        use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
        let state = self.update_status.as_ref().map(|status| status.state);
        self.spec_version > deployed
            && matches!(state, Some(RollbackStarted | RollbackPaused | RollbackCompleted))
    }
}

impl ClusterState {
    /// Whether a stack was removed, stopped, locked or edited after the entry `deployed`.
    pub fn is_stack_changed_since(&self, name: &str, deployed: Version) -> bool {
        let is_edited = |service: &Service| {
            let completion = service.late_mounts.filter(|late| late.added == service.spec_version);
            // The leader starts a scheduled job by updating it.
            completion.map_or(service.spec_version, |late| late.deployed) > deployed
                && !service.spec.mode.is_job()
                && !service.is_reverted_since(deployed)
        };
        self.stacks().get(name).is_none_or(|stack| stack.version != deployed)
            || self.operation_on(name).is_some()
            || self.services_of(name).any(|service| service.is_suspended() || is_edited(service))
    }
}
