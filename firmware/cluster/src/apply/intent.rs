//! Classifies commands for the locks and the conflict table. The matches have no wildcard, so a new
//! command does not compile until it is classified.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Command, NodeId, OsRolloutCommand, OsStep, PathImport, ProtectionCommand, ReplicationCommand,
    ServiceId, ServiceSpec, StackDeployment, StackPolicy, VolumeCommand, VolumeId,
    operation::{Operation, OperationCommand},
};

/// The part of a command that may disturb a running activity.
pub(super) enum Intent<'a> {
    /// It advances or ends an activity, reports a fact, or is unrelated to activities.
    Unrestricted,
    PutService {
        id: ServiceId,
        spec: &'a ServiceSpec,
    },
    RemoveService(ServiceId),
    RollBackService(ServiceId),
    StopOrStartStack(&'a str),
    StopOrStartService(ServiceId),
    Deploy(&'a StackDeployment),
    ReplaceVolume(VolumeId),
    ReplaceVolumes(&'a BTreeMap<VolumeId, VolumeId>),
    StartOperations(&'a [Operation]),
    Move {
        ids: &'a BTreeSet<VolumeId>,
        to: NodeId,
    },
    Replicate(VolumeId),
    Unreplicate(VolumeId),
    Protect {
        stack: &'a str,
        policy: &'a StackPolicy,
        inputs: &'a BTreeMap<String, PathImport>,
    },
    Unprotect(&'a str),
    UpdateOs(NodeId),
}

impl<'a> Intent<'a> {
    #[expect(clippy::too_many_lines, reason = "one line for each command")]
    pub(super) fn of(command: &'a Command) -> Self {
        match command {
            // The leader starts a scheduled job by updating it.
            Command::UpdateService { spec, .. } if spec.mode.is_job() => Self::Unrestricted,
            Command::CreateService { id, spec } | Command::UpdateService { id, spec, .. } => {
                Self::PutService { id: *id, spec }
            }
            Command::RemoveService { id } => Self::RemoveService(*id),
            Command::RollbackService { id, .. } => Self::RollBackService(*id),
            Command::SetStackStopped { name, .. } => Self::StopOrStartStack(name),
            Command::SetServiceStopped { id, .. } | Command::SetSlotStopped { id, .. } => {
                Self::StopOrStartService(*id)
            }
            Command::DeployStack(deployment) => Self::Deploy(deployment),
            Command::Operation(command) => Self::of_operation(command),
            Command::Volume(command) => Self::of_volume(command),
            Command::Protection(command) => Self::of_protection(command),
            Command::OsRollout(command) => Self::of_rollout(command),
            Command::Bootstrap { .. }
            | Command::AdmitNode(..)
            | Command::UpdateNode { .. }
            | Command::RemoveNode { .. }
            | Command::DescribeNode { .. }
            | Command::SetNodeState { .. }
            | Command::SetNodeRole { .. }
            | Command::SetUpdateStatus { .. }
            | Command::CreateTask(..)
            | Command::AssignTask { .. }
            | Command::ExplainTask { .. }
            | Command::SetDesiredState { .. }
            | Command::RemoveTask { .. }
            | Command::ReportTasks { .. }
            | Command::OrphanTask { .. }
            | Command::ReportImages { .. }
            | Command::UpdateCluster { .. }
            | Command::RotateJoinSecrets { .. }
            | Command::ActivateAfterUpdate { .. }
            | Command::AddCredential(..)
            | Command::RemoveCredential { .. }
            | Command::SetAdminPassword { .. }
            | Command::CreateNetwork { .. }
            | Command::RemoveNetwork { .. }
            | Command::SetSubnets { .. }
            | Command::SetEndpoint { .. }
            | Command::NumberNode { .. }
            | Command::CreateSecretOrConfig { .. }
            | Command::UpdateSecretOrConfig { .. }
            | Command::RemoveSecretOrConfig { .. }
            | Command::MarkNodeLeft { .. }
            | Command::MoveVolumes { .. }
            | Command::PutAttachedContainer(..)
            | Command::SettleAttachedContainer { .. }
            | Command::RemoveAttachedContainer { .. }
            | Command::ReplaceAuthority { .. }
            | Command::DistrustAuthorities { .. }
            | Command::SetUnlockKey { .. }
            | Command::Prefetch { .. }
            | Command::Restore { .. }
            | Command::Offsite(..)
            | Command::Ingress(..)
            | Command::Acme(..)
            | Command::SetStackOwner { .. }
            | Command::SetRevisionOutcome { .. }
            | Command::Disk(..)
            | Command::SetUpdateSettings(..)
            | Command::SetRegistryLogin { .. }
            | Command::RemoveRegistryLogin(..)
            | Command::StepClock { .. }
            | Command::SwapAdminPassword(..)
            | Command::AdmitNamedNode(..)
            | Command::RenameNode(..)
            | Command::Notification(..)
            | Command::RenumberNetwork(..)
            | Command::ConflictTable => Self::Unrestricted,
        }
    }

    fn of_operation(command: &'a OperationCommand) -> Self {
        match command {
            OperationCommand::Start(batch) => Self::StartOperations(batch),
            OperationCommand::Step { .. }
            | OperationCommand::Cancel { .. }
            | OperationCommand::Accept(..)
            | OperationCommand::DiscardCheckpoints(..) => Self::Unrestricted,
        }
    }

    fn of_volume(command: &'a VolumeCommand) -> Self {
        match command {
            VolumeCommand::Remove { id, .. }
            | VolumeCommand::Use { id, .. }
            | VolumeCommand::Discard { id } => Self::ReplaceVolume(*id),
            VolumeCommand::UseAll(switches) => Self::ReplaceVolumes(switches),
            VolumeCommand::StartMigration { ids, to } => Self::Move { ids, to: *to },
            VolumeCommand::Replication(command) => match command {
                ReplicationCommand::Enable { id, .. } => Self::Replicate(*id),
                ReplicationCommand::Disable { id } => Self::Unreplicate(*id),
                ReplicationCommand::Promote { .. }
                | ReplicationCommand::RequireConsent
                | ReplicationCommand::Deleted(..)
                | ReplicationCommand::Step { .. } => Self::Unrestricted,
            },
            VolumeCommand::Track
            | VolumeCommand::TrackInstalledData
            | VolumeCommand::Report(..)
            | VolumeCommand::SurveyInputs(..)
            | VolumeCommand::ReportInputs { .. }
            | VolumeCommand::Dismiss(..)
            | VolumeCommand::Place { .. }
            | VolumeCommand::StepMigration { .. } => Self::Unrestricted,
        }
    }

    fn of_protection(command: &'a ProtectionCommand) -> Self {
        match command {
            ProtectionCommand::Protect { stack, policy, inputs } => {
                Self::Protect { stack, policy, inputs }
            }
            ProtectionCommand::Unprotect(stack) => Self::Unprotect(stack),
            // The leader's commands continue a conversion that began when its tasks were stopped.
            ProtectionCommand::SetDefault(..)
            | ProtectionCommand::SetTarget(..)
            | ProtectionCommand::StartImport(..)
            | ProtectionCommand::AbortImport(..)
            | ProtectionCommand::Replicate(..)
            | ProtectionCommand::SetLongPauses(..)
            | ProtectionCommand::Encrypt(..)
            | ProtectionCommand::Unlock(..)
            | ProtectionCommand::Redirect => Self::Unrestricted,
        }
    }

    fn of_rollout(command: &OsRolloutCommand) -> Self {
        match command {
            OsRolloutCommand::Step { step, .. } => match *step {
                OsStep::Drain { node, .. } | OsStep::Try(node) => Self::UpdateOs(node),
                OsStep::Wait | OsStep::Restore(_) | OsStep::Finish | OsStep::Stop => {
                    Self::Unrestricted
                }
            },
            OsRolloutCommand::Start { .. } | OsRolloutCommand::Cancel => Self::Unrestricted,
        }
    }
}
