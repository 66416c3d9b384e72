//! Whether all members can read the commands of a feature.
//!
//! Nodes that are down count, because they could not read the log when they return.

use std::{fmt, sync::Arc};

use crate::{
    ClusterState, Command, Node, NodeId, OffsiteCommand, OsRolloutCommand, PrefetchCommand,
    ReplicationCommand, ReplicationStep, ServiceId, StackOwner, StatusReason, VolumeCommand,
    VolumeId,
    format::{self, SchemaUsage},
    ingress::IngressCommand,
    notifications::NotificationCommand,
    operation::{Operation, OperationCommand},
};

/// A capability that earlier releases lack. It is never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// The volume catalog.
    Volumes,
    /// OS rollouts that survive an election.
    OsRollouts,
    /// Stored stacks.
    Stacks,
    /// Image prefetches.
    Prefetch,
    /// Replicated volumes.
    Replication,
    /// Off-site backups.
    Offsite,
    /// The volumes in the report of an off-site backup.
    OffsiteVolumes,
    /// Routes and their certificates.
    Ingress,
    /// Tunnels and proxies in front of ingress.
    TrustedProxies,
    /// The owners of stacks.
    StackOwners,
    /// Operations.
    Operations,
    /// The outcomes of revisions, and rollbacks as operations.
    Rollbacks,
    /// The verification of replicated volumes, their automatic growth, and reverted takeovers.
    Verification,
    /// Protection policies, and the conversion of bind mounts.
    Protection,
    /// Adopted disks and network shares.
    Disks,
    /// Tasks that outlive a failing first health check, and resolve by their container name.
    ComposeTasks,
    /// Updates with a checkpoint, and services that are closed to clients.
    Updates,
    /// Recorded steps of the cluster clock.
    ClockSteps,
    /// Stored registry logins.
    RegistryLogins,
    /// The time zone, MQTT and update settings of the cluster.
    Settings,
    /// Host names that the cluster assigns, and rejected pending nodes.
    NodeNames,
    /// Passwords from Raspberry Pi Imager, and claims after the cluster's first hour.
    FirstPassword,
    /// The CA for `.local` names.
    LocalCa,
    /// Notification channels.
    Notifications,
    /// Typed reasons in the status of tasks and rolling updates.
    StatusReasons,
    /// Restores from the trash, and the definitions that belong to its entries.
    Trash,
    /// The conflict table, as a part of `apply`.
    ConflictTable,
    /// Bind mounts below `/usr/lib` and `/usr/src` as data.
    InstalledData,
    /// The record that a replicated volume was claimed with an unverified copy.
    UnverifiedClaims,
    /// Incremental backups in restic repositories, and the policies that use them.
    Repositories,
    /// New subnets for an existing macvlan or ipvlan network.
    Renumbering,
    /// The retirement of nodes.
    Retirement,
    /// Tasks that keep their previous image, or wait for their volumes, until an image has arrived.
    AwaitedImages,
    /// Shared folders.
    SharedFolders,
    /// Operations that remove a stack, and put its data in the trash.
    Uninstall,
    /// Containers that reach the dashboard of their own node, and the routes' names on the VPN.
    Vpn,
    /// `docker start`, `stop` and `restart` with Compose's meaning, for the containers of stacks.
    ContainerActions,
    /// `docker stop` for one of several replicas.
    StoppedReplicas,
}

/// A member's release lacks a feature.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("node {hostname} runs a release without {feature}: update or remove it first")]
pub struct Unsupported {
    hostname: String,
    feature: Feature,
}

impl Feature {
    /// A command that exactly the releases with the feature can read.
    fn sample(self) -> Command {
        match self {
            Self::Volumes => Command::Volume(VolumeCommand::Track),
            Self::OsRollouts => Command::OsRollout(OsRolloutCommand::Cancel),
            Self::Stacks => Command::DeployStack(Box::default()),
            Self::Prefetch => Command::Prefetch {
                node: NodeId::from_random(0),
                command: PrefetchCommand::Set(ServiceId::from_random(0), None),
            },
            Self::Replication => ReplicationCommand::RequireConsent.into(),
            Self::Verification => {
                Command::Volume(ReplicationStep::Grow(0).at(VolumeId::from_random(0), 0))
            }
            Self::Protection => Command::Protection(crate::ProtectionCommand::Redirect),
            Self::Repositories => long_pauses(),
            Self::AwaitedImages => task_with_earlier_spec(),
            Self::SharedFolders | Self::Uninstall | Self::Vpn => placed_volume(),
            Self::ContainerActions => stopped_service(),
            Self::StoppedReplicas => stopped_replica(),
            Self::Renumbering | Self::Retirement => {
                Command::RenumberNetwork(Default::default(), Vec::new())
            }
            Self::Disks | Self::ComposeTasks => {
                Command::Disk(crate::DiskCommand::Remove(String::new()))
            }
            Self::Updates => Command::SetUpdateSettings(String::new(), Box::default()),
            Self::ClockSteps => {
                let at = crate::Timestamp::default();
                Command::StepClock { from: at, to: at, running_since: at }
            }
            Self::RegistryLogins => Command::RemoveRegistryLogin(String::new()),
            Self::FirstPassword => Command::SwapAdminPassword(None, Box::default()),
            Self::Notifications => NotificationCommand::RemoveChannel(String::new()).into(),
            Self::StatusReasons => explained_task(),
            Self::InstalledData => Command::Volume(VolumeCommand::TrackInstalledData),
            Self::ConflictTable => Command::ConflictTable,
            Self::UnverifiedClaims => {
                Command::Volume(ReplicationStep::Distrust.at(VolumeId::from_random(0), 0))
            }
            Self::NodeNames => Command::RenameNode(NodeId::from_random(0), String::new()),
            Self::Settings => {
                let settings = crate::settings::Settings([Default::default()].into());
                let spec = crate::ClusterSpec { settings, ..Default::default() };
                Command::UpdateCluster { version: Default::default(), spec }
            }
            Self::LocalCa => {
                let change = crate::acme::AcmeChange::SetLocalCa(0, None);
                Command::Acme(Box::new(crate::acme::AcmeCommand { generation: 0, change }))
            }
            Self::Offsite => Command::Offsite(OffsiteCommand::Disable),
            Self::OffsiteVolumes => report_with_volumes(),
            Self::Ingress => Command::Ingress(IngressCommand::Enable(Box::default())),
            Self::TrustedProxies => {
                let proxies = vec![crate::MappedIngress::upstream_range()];
                let settings = crate::ingress::IngressSettings { proxies, ..Default::default() };
                Command::Ingress(IngressCommand::Configure(Box::new(settings)))
            }
            Self::Operations => Command::Operation(OperationCommand::Start(Vec::new())),
            Self::Trash => {
                let sample = Operation { displaced: Some(Box::default()), ..Default::default() };
                Command::Operation(OperationCommand::Start(vec![sample]))
            }
            Self::Rollbacks => Command::SetRevisionOutcome {
                name: String::new(),
                version: Default::default(),
                outcome: Default::default(),
            },
            Self::StackOwners => {
                Command::SetStackOwner { name: String::new(), owner: StackOwner::System }
            }
        }
    }

    /// Whether the state depends on the feature, so that withholding it would help no member.
    fn is_established(self, state: &ClusterState) -> bool {
        match self {
            Self::Volumes => state.volumes.is_tracked(),
            Self::OsRollouts => state.os_rollout.is_some(),
            _ => false,
        }
    }

    /// Whether a node is assumed to have the feature because it has announced no capabilities.
    fn exempts(self, node: &Node) -> bool {
        matches!(self, Self::Stacks) && node.description.capabilities.is_empty()
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Volumes => "volume tracking",
            Self::OsRollouts => "replicated OS rollouts",
            Self::Stacks => "stored stacks",
            Self::Prefetch => "image prefetching",
            Self::Replication => "replicated volumes",
            Self::Verification => "volume verification",
            Self::Protection => "protection policies",
            Self::Repositories => "incremental backups",
            Self::Renumbering => "renumbering",
            Self::Retirement => "the retirement of nodes",
            Self::AwaitedImages => "waiting for images",
            Self::SharedFolders => "shared folders",
            Self::Uninstall => "uninstalling to the trash",
            Self::Vpn => "the VPN",
            Self::ContainerActions => "stopping a single container of a stack",
            Self::StoppedReplicas => "stopping one of several replicas",
            Self::Disks => "disks and shares",
            Self::ComposeTasks => "Compose's task life cycle",
            Self::Updates => "updates with a checkpoint",
            Self::ClockSteps => "clock steps",
            Self::RegistryLogins => "stored registry logins",
            Self::FirstPassword => "passwords from Raspberry Pi Imager",
            Self::Notifications => "notifications",
            Self::StatusReasons => "status reasons",
            Self::InstalledData => "data below /usr",
            Self::ConflictTable => "the conflict table",
            Self::UnverifiedClaims => "unverified claims",
            Self::NodeNames => "renaming and rejecting nodes",
            Self::Settings => "cluster settings",
            Self::LocalCa => "the local CA",
            Self::Offsite => "off-site backups",
            Self::OffsiteVolumes => "off-site status for each volume",
            Self::Ingress => "ingress",
            Self::Trash => "the trash",
            Self::TrustedProxies => "trusted proxies",
            Self::Rollbacks => "rollbacks by the leader",
            Self::StackOwners => "stack owners",
            Self::Operations => "restore operations",
        })
    }
}

impl ClusterState {
    /// A reason, if all members can read it.
    pub fn storable_reason(&self, reason: Option<StatusReason>) -> Option<StatusReason> {
        reason.filter(|_| self.supports(Feature::StatusReasons))
    }

    /// Whether the commands of a feature may be proposed.
    pub fn supports(&self, feature: Feature) -> bool {
        self.node_without(feature).is_none()
    }

    /// [`Self::supports`] for a user's request.
    ///
    /// # Errors
    /// With the name of a node to update.
    pub fn require(&self, feature: Feature) -> Result<(), Unsupported> {
        let Some(node) = self.node_without(feature) else { return Ok(()) };
        Err(Unsupported { hostname: node.description.hostname.clone(), feature })
    }

    /// A member that must be updated before a feature is used.
    pub fn node_without(&self, feature: Feature) -> Option<&Node> {
        if feature.is_established(self) {
            return None;
        }
        let used = format::used(&feature.sample());
        self.members_lacking(&used).find(|node| !feature.exempts(node))
    }

    /// The members whose release does not support `used`, or that have announced no capabilities.
    pub fn members_lacking<'a>(&'a self, used: &SchemaUsage) -> impl Iterator<Item = &'a Node> {
        let members = self.nodes.values().map(Arc::as_ref).filter(|node| !node.has_left);
        members.filter(|node| node.description.capabilities.lacks(used).is_some())
    }
}

/// The sample of [`Feature::StatusReasons`].
fn explained_task() -> Command {
    Command::ExplainTask {
        id: crate::TaskId::from_random(0),
        version: Default::default(),
        error: String::new(),
        reason: Some(StatusReason::Unhealthy),
    }
}

/// The sample of [`Feature::SharedFolders`].
fn placed_volume() -> Command {
    let service = ServiceId::from_random(0);
    Command::Volume(VolumeCommand::Place { service, node: NodeId::from_random(0) })
}

/// The sample of [`Feature::ContainerActions`].
fn stopped_service() -> Command {
    Command::SetServiceStopped { id: ServiceId::from_random(0), is_stopped: true }
}

/// The sample of [`Feature::StoppedReplicas`].
fn stopped_replica() -> Command {
    let slot = crate::Slot::Replica(1);
    Command::SetSlotStopped { id: ServiceId::from_random(0), slot, is_stopped: true }
}

/// The sample of [`Feature::Repositories`].
fn long_pauses() -> Command {
    Command::Protection(crate::ProtectionCommand::SetLongPauses(VolumeId::from_random(0), true))
}

/// The sample of [`Feature::AwaitedImages`].
fn task_with_earlier_spec() -> Command {
    let id = crate::TaskId::from_random(1);
    Command::CreateTask(Box::new(crate::NewTask {
        id,
        service: ServiceId::from_random(0),
        service_version: Default::default(),
        slot: crate::Slot::Replica(1),
        node: None,
        cause: crate::TaskCause::Created,
        restarts: Default::default(),
        planned_at: Default::default(),
        addresses: Vec::new(),
        spec_of: Some(id),
    }))
}

/// The sample of [`Feature::OffsiteVolumes`].
fn report_with_volumes() -> Command {
    let volumes = [Default::default()].into();
    let report = Box::new(crate::OffsiteReport { volumes, ..Default::default() });
    Command::Offsite(OffsiteCommand::Report { version: Default::default(), report })
}
