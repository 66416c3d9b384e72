//! The kinds of problems.

use std::fmt;

use crate::health::Kind;

macro_rules! kinds {
    ($($variant:ident = $name:literal,)*) => {
        /// The kind of a problem. `api-types` has an enum with the same names, for clients.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $(#[doc = concat!("`", $name, "` in JSON.")] $variant,)*
        }

        impl ProblemKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The stable identifier in JSON, metrics and the keys of problems.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

kinds! {
    AddressUnheld = "address_unheld",
    BackupDamaged = "backup_damaged",
    BackupFailed = "backup_failed",
    BackupNoTarget = "backup_no_target",
    BackupShrank = "backup_shrank",
    BackupTargetFailed = "backup_target_failed",
    BackupTargetFilling = "backup_target_filling",
    BackupThinned = "backup_thinned",
    BackupUnprotected = "backup_unprotected",
    BackupUnverified = "backup_unverified",
    Boot = "boot",
    Certificates = "certificates",
    Cgroups = "cgroups",
    Clock = "clock",
    Configuration = "configuration",
    Corruption = "corruption",
    CrashLoop = "crash_loop",
    DataAtRisk = "data_at_risk",
    Degraded = "degraded",
    Disk = "disk",
    DiskWithoutNode = "disk_without_node",
    Disks = "disks",
    DuplicateName = "duplicate_name",
    Firewall = "firewall",
    FloatingIpTaken = "floating_ip_taken",
    Ingress = "ingress",
    LanChanged = "lan_changed",
    Logs = "logs",
    Mdns = "mdns",
    Memory = "memory",
    MemoryPressure = "memory_pressure",
    Mqtt = "mqtt",
    Network = "network",
    NewerData = "newer_data",
    NoQuorum = "no_quorum",
    NodeDown = "node_down",
    NodeWarning = "node_warning",
    Notifications = "notifications",
    Offsite = "offsite",
    Operations = "operations",
    OsUpdate = "os_update",
    OutOfMemory = "out_of_memory",
    Ports = "ports",
    Power = "power",
    Proxy = "proxy",
    RepairedFiles = "repaired_files",
    RestartsExhausted = "restarts_exhausted",
    RetirementStopped = "retirement_stopped",
    RetirementWaiting = "retirement_waiting",
    RouteClosed = "route_closed",
    SlowDisk = "slow_disk",
    StackBackupFailed = "stack_backup_failed",
    StackUpdates = "stack_updates",
    TaskFailed = "task_failed",
    Trash = "trash",
    TrashedData = "trashed_data",
    UnmountedData = "unmounted_data",
    UpdatePaused = "update_paused",
    UpdateWindowIdle = "update_window_idle",
    VolumeDegraded = "volume_degraded",
    VolumeUnavailable = "volume_unavailable",
    Volumes = "volumes",
}

impl From<Kind> for ProblemKind {
    fn from(symptom: Kind) -> Self {
        match symptom {
            Kind::NodeDown => Self::NodeDown,
            Kind::VolumeUnavailable => Self::VolumeUnavailable,
            Kind::RestartsExhausted => Self::RestartsExhausted,
            Kind::CrashLoop => Self::CrashLoop,
            Kind::TaskFailed => Self::TaskFailed,
            Kind::DataAtRisk => Self::DataAtRisk,
            Kind::UpdatePaused => Self::UpdatePaused,
            Kind::Degraded => Self::Degraded,
            Kind::VolumeDegraded => Self::VolumeDegraded,
            Kind::NodeWarning => Self::NodeWarning,
        }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
