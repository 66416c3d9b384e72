//! The replicated state: a cluster's objects, the commands that change them, and how those apply.
//!
//! This crate makes no decisions (see `planner`) and has no clock, randomness, I/O or threads:
//! every manager applies the same entries in the same order and must end with the same bytes.
//!
//! # Terms
//! - **node**: a cluster member.
//! - **manager**: a Raft voter, which holds the log; **worker**: any other node.
//! - **leader**: the manager that plans and dispatches.
//! - **service**: a desired workload; **task**: one run of its container on one node; **slot**: a
//!   task's position (a number for replicated services, a node for global ones). A task is replaced
//!   in its slot, never restarted.
//! - **entry**: a log entry, with commands and their proposal time. **command**: one change.
//!   **outcome**: the result of applying it.
//! - **version**: the number of the entry that last changed an object. A command planned against an
//!   older version is rejected as stale.
//! - **assignment**: one node's desired state, with its **generation**; **report**: the status of a
//!   node's tasks; **network map**: the routing and DNS data shared by all nodes.
//! - **address**: a container's IP or a service's virtual IP on a **network**; **endpoint**: a
//!   service's virtual IPs and ports.
//! - **attached container**: a standalone container attached to overlay networks.
//! - **revision** of a secret or config: the entry that last changed its content.
//! - **volume**: one data set on one node, which outlives the services that are **bound** to it.
//! - **device**: a file under `/dev` that only some nodes have.
//! - **authority**: the CA that signs node certificates. After a rotation, *former* CAs are trusted
//!   until no node needs them.
//! - **image**: identified by its manifest digest; **holder**: a node that has all its blobs.
//!
//! # Invariants
//! - [`ClusterState::apply`] never panics and is a function of the state and the entry alone.
//! - A task's state only moves forward along [`TaskState`]'s order.
//! - Every collection that input can grow has a limit in [`limits`].
//! - All types are encoded with [`mod@format`], so fields and variants are append-only.

#![forbid(unsafe_code)]

pub mod acme;
pub mod database;
pub mod format;
pub mod format1;
pub mod ingress;
pub mod limits;
pub mod notifications;
pub mod operation;
pub mod snapshot;
pub mod validate;

mod activity;
mod admin;
mod apply;
mod assignment;
mod attached_container;
mod backup;
mod backup_keys;
mod cause;
mod changes;
mod clock_steps;
mod cluster;
mod cold_start;
mod command;
mod counted;
mod credential;
mod delta;
mod devices;
mod digest;
mod disk;
mod export;
mod feature;
mod ids;
mod image;
mod image_name;
mod index;
mod intention;
mod lan;
mod local_volume;
mod mapped_ingress;
mod metric;
mod network;
mod network_map;
mod node;
mod offsite;
mod os_rollout;
mod own_registry;
mod prefetch;
mod privileges;
mod protection;
mod rejection;
mod replication_queries;
mod restore;
mod running;
#[cfg(test)]
mod sample;
mod schedule;
mod secret_or_config;
mod sensor_readings;
mod service;
pub mod settings;
pub mod shared_folder;
mod sidecar;
mod socket_scope;
mod spec;
mod stack;
mod stack_files;
mod state;
mod status_reason;
mod subnet;
mod table;
mod task;
pub mod template;
mod time;
mod tmpfs;
mod update_settings;
mod volume;
mod volume_queries;
mod witness;

pub use activity::{Activity, ActivityScope};
pub use admin::{DASHBOARD_PORT, FIRST_VISIT_WINDOW, PasswordHash};
pub use assignment::{
    AssignedTask, Assignment, AssignmentChange, Attachment, ChangedTask, Gate, Generation,
    LanInterface, Peer, PinnedSlot, PinnedSlots, TaskReport,
};
pub use attached_container::{AttachedContainer, OverlayAttachment};
pub use backup::{
    BACKUP_COMMAND_LABEL, BACKUP_DUMPS_LABEL, BACKUP_EXCLUDE_LABEL, BACKUP_FORMAT_LABEL,
    BACKUP_KEEP_LABEL, BACKUP_LABEL, BACKUP_RESTORE_LABEL, BACKUP_TARGET_LABEL,
    BACKUP_TIMEOUT_LABEL, BackupFormat, BackupHistory, BackupKind, BackupName, BackupRule,
    BackupTarget, Medium, RESTORED_FROM_LABEL, Retention, Tiers,
};
pub use backup_keys::{BackupKey, BackupKeys};
pub use cause::chain;
pub use changes::{Change, Changes};
pub use clock_steps::ClockSteps;
pub use cluster::{
    CertificateAuthority, Cluster, ClusterSpec, FormerAuthority, JoinSecrets, SharedClusterKey,
    UnlockKey,
};
pub use cold_start::{ColdStartRecord, SavedTask};
pub use command::{Command, Entry, NewTask, NodeAdmission};
pub use counted::counted;
pub use credential::{ClientCredential, ClientCredentials, MetricsDigests};
pub use delta::Delta;
pub use devices::{
    DEVICES_LABEL, DeviceSource, DeviceUse, NodeDevice, ParseDeviceError, UsbDevice,
};
pub use digest::{Digest, ParseDigestError};
pub use disk::{DISKS_LABEL, DiskCommand, DiskSpec, DiskSpecs};
pub use feature::{Feature, Unsupported};
pub use ids::{
    ClusterId, ContainerId, CopyId, CredentialId, NetworkId, NodeId, OperationId, ParseIdError,
    SecretOrConfigId, ServiceId, TaskId, VolumeId,
};
pub use image::{Image, ImageReference};
pub use image_name::{ImageName, ParseImageNameError};
pub use intention::Intention;
pub use lan::Lan;
pub use local_volume::{VOLUME_LABEL, VolumeLocation};
pub use mapped_ingress::MappedIngress;
pub use metric::{Metric, MetricKind, Sample, to_f64};
pub use network::{
    Address, ENCRYPTED_OPTION, INGRESS, Network, NetworkDriver, NetworkSpec, SubnetSpec,
};
pub use network_map::{
    MappedAttachedContainer, MappedAuthority, MappedEndpoint, MappedNetwork, MappedNode,
    MappedTask, NetworkMap, NetworkMapChange,
};
pub use node::{
    Availability, DISKLESS_LABEL, DRAINED_LABEL, FORMER_NAMES_LABEL, FULL_LABEL, Labels,
    MODEL_LABEL, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, PROBLEMS_LABEL, Platform,
    RETIRING_LABEL, Resources, Role, SELF_TEST_LABEL, TunnelKey,
};
pub use offsite::{Offsite, OffsiteCommand, OffsiteReport, OffsiteRepository, OffsiteSettings};
pub use os_rollout::{
    AvailabilityChange, OsRollout, OsRolloutCommand, OsRolloutState, OsStep, UpdatingNode,
};
pub use own_registry::{REGISTRY_PORT, RESERVED_REGISTRY_PORT};
pub use prefetch::{
    Prefetch, PrefetchCommand, PrefetchOrder, PrefetchPurpose, PrefetchReport, PrefetchState,
};
pub use privileges::TaskPrivileges;
pub use protection::{BackupPolicy, PathImport, Protection, ProtectionCommand, StackPolicy};
pub use rejection::{Applied, Kind, Outcome, Rejection};
pub use restore::{ClusterBackup, ClusterContent, RestoreStep};
pub use running::Replicas;
pub use schedule::{CLUSTER_ZONE_KEY, SCHEDULE_LABEL, Schedule, TIME_ZONE_LABEL};
pub use secret_or_config::{
    AssignedSecretOrConfig, Content, SecretOrConfig, SecretOrConfigFile, SecretOrConfigKind,
    SecretOrConfigRevision, SecretOrConfigSpec,
};
pub use sensor_readings::SensorReadings;
pub use service::{
    Endpoint, EndpointMode, EndpointSpec, FailureAction, LateMounts, PortConfig, PortProtocol,
    PublishMode, Service, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder, UpdateState,
    UpdateStatus,
};
pub use sidecar::{CONTAINER_NAME_LABEL, NETWORK_OF_LABEL};
pub use socket_scope::{SOCKET_SCOPE_LABEL, SocketScope};
pub use spec::{
    Constraint, ConstraintOperator, ContainerNetwork, ContainerSpec, Healthcheck, LogDriver, Mount,
    MountKind, NetworkAttachment, OnPartition, Placement, Propagation, ResourceLimits,
    RestartCondition, RestartPolicy, SpreadPreference, TaskSpec, Ulimit,
};
pub use stack::{
    APP_SOURCE_LABEL, RevisionOutcome, STACK_LABEL, Stack, StackDeployment, StackOwner,
    StackRevision,
};
pub use stack_files::{CONTENT_LABEL, CONTENT_ROOT, SUBPATH_LABEL};
pub use state::ClusterState;
pub use status_reason::StatusReason;
pub use subnet::{ParseSubnetError, Subnet};
pub use table::{Named, Objects};
pub use task::{DesiredState, Origin, Restarts, Slot, Task, TaskCause, TaskState, TaskStatus};
pub use time::{Timestamp, Version};
pub use update_settings::{UpdateSettings, UpdateWindow};
pub use volume::{
    DIRECTORY_LABEL, Divergence, Migration, MigrationPhase, Volume, VolumeCopy, VolumeState,
    VolumeSurvey, VolumeUser,
    catalog::Volumes,
    class::MountClass,
    command::{MigrationStep, VolumeCommand, VolumeReport},
    input::{InputReports, InputState},
    mounted::{MountedData, OVERLAP_LABEL},
    path::{FILE_LABEL, PATH_LABEL, path_labels, path_volume_name},
    replication::{
        Handover, REPLICATION_AVAILABLE, REPLICATION_LABEL, Replica, ReplicaFailure, Replication,
        ReplicationPhase, ReplicationSecret, RetiredCopy,
        command::{ReplicationCommand, ReplicationStep},
        integrity::{Integrity, Mismatch},
        options::{MAX_REPLICATED_SIZE, managed_size, plain_options, replicated_size},
    },
    source::{
        DataSource, has_shared_options, is_network_file_system, is_within, normalize_path,
        path_on_node,
    },
};
