//! Stored stacks, and the command that deploys one.

use serde::{Deserialize, Serialize};

use crate::{
    Content, NetworkId, NetworkSpec, SecretOrConfigId, SecretOrConfigSpec, ServiceId, ServiceSpec,
    Timestamp, Version,
};

/// Docker's label for the objects of a stack. Its value is the stack's name.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The service label that names the store of an installed application.
pub const APP_SOURCE_LABEL: &str = "bramble.app.source";

/// The deployment history of a stack. It is removed with the stack's last service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// The entry that last deployed it.
    pub version: Version,
    /// Its latest revisions, oldest first.
    pub revisions: Vec<StackRevision>,
    /// Pruned networks, which the leader removes once their last task has stopped.
    pub retired_networks: Vec<NetworkId>,
    /// Whether a user or Bramble installed it. Later deployments keep the owner.
    pub owner: StackOwner,
    /// How it is updated.
    pub updates: crate::UpdateSettings,
}

/// The installer of a stack. Automation changes only its own stacks. Variants are only ever
/// appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StackOwner {
    /// A user deployed it.
    #[default]
    User,
    /// Bramble deployed it because of a setting.
    System,
}

/// One deployment of a stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackRevision {
    /// The revision number, starting at 1.
    pub number: u64,
    /// When it was deployed.
    pub created_at: Timestamp,
    /// The revision that it restored, if it was a rollback.
    pub restores: Option<u64>,
    /// The files, variables and objects, including secrets. Empty if they exceeded the size limit.
    pub content: Content,
    /// Whether its services came up.
    pub outcome: RevisionOutcome,
}

/// Whether the services of a revision came up. Variants are only ever appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionOutcome {
    /// They are still starting, or the revision was replaced first.
    #[default]
    Unknown,
    /// All of them converged.
    Succeeded,
    /// One did not, for this reason.
    Failed(String),
}

impl StackRevision {
    /// Whether its outcome is [`RevisionOutcome::Failed`].
    pub const fn has_failed(&self) -> bool {
        matches!(self.outcome, RevisionOutcome::Failed(_))
    }
}

impl Stack {
    /// The default target of a rollback: the newest earlier revision that did not fail.
    pub fn previous_revision(&self) -> Option<&StackRevision> {
        self.revisions.iter().rev().skip(1).find(|revision| !revision.has_failed())
    }
}

/// All changes of one deployment. An object is created if its ID is new, and updated otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackDeployment {
    /// The stack's name.
    pub name: String,
    /// The version of the state that it was planned against. A reference to a later revision of a
    /// secret or config means the one that this deployment creates.
    pub planned_at: Version,
    /// New networks.
    pub networks: Vec<(NetworkId, NetworkSpec)>,
    /// New and changed secrets and configs.
    #[serde(rename = "documents")]
    pub secrets_and_configs: Vec<(SecretOrConfigId, SecretOrConfigSpec)>,
    /// The services.
    pub services: Vec<(ServiceId, ServiceSpec)>,
    /// Services to remove.
    pub removed_services: Vec<ServiceId>,
    /// Secrets and configs to remove.
    #[serde(rename = "removed_documents")]
    pub removed_secrets_and_configs: Vec<SecretOrConfigId>,
    /// See [`Stack::retired_networks`].
    pub retired_networks: Vec<NetworkId>,
    /// See [`StackRevision::restores`].
    pub restores: Option<u64>,
    /// See [`StackRevision::content`].
    pub content: Content,
}

impl ServiceSpec {
    /// The name of the service's stack.
    pub fn stack(&self) -> Option<&str> {
        self.labels.get(STACK_LABEL).map(String::as_str)
    }
}
