//! The response of `GET /bramble/problems`.

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// Everything that needs attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemList {
    /// The problems, most urgent first.
    pub problems: Vec<Problem>,
}

/// One cause, with everything that follows from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Condition"))]
#[serde(default)]
pub struct Problem {
    /// Identifies it while it lasts.
    pub key: String,
    /// Its kind.
    pub kind: ProblemKind,
    /// The object at fault.
    pub subject: Subject,
    /// How urgent it is.
    pub severity: Severity,
    /// When it began, in milliseconds since the Unix epoch.
    pub since: u64,
    /// A short headline.
    pub title: String,
    /// The explanation, in sentences.
    pub cause: String,
    /// The error of a task, or empty.
    pub detail: String,
    /// The remedies, best first.
    pub remedies: Vec<Remedy>,
    /// The problems that it causes.
    pub consequences: Vec<Consequence>,
    /// Its page in the dashboard, as a URL fragment.
    pub link: String,
    /// The ID of the task whose log shows the cause.
    pub task: Option<String>,
    /// Whether it is an expected part of maintenance or of a recovery.
    pub is_planned: bool,
}

open_enum! {
    /// The kind of a problem. These are the names of `planner::problems::ProblemKind`.
    pub enum ProblemKind {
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
}

open_enum! {
    /// How urgent a problem is.
    pub enum Severity {
        Critical = "critical",
        Warning = "warning",
        Info = "info",
    }
}

/// The object that a problem is about.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Subject {
    /// Its type.
    pub kind: SubjectKind,
    /// Its ID, or its name if it has none.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The stack that it belongs to.
    pub stack: Option<String>,
}

open_enum! {
    /// The type of a [`Subject`].
    pub enum SubjectKind {
        Cluster = "cluster",
        Node = "node",
        Stack = "stack",
        Service = "service",
        Volume = "volume",
        Certificate = "certificate",
    }
}

/// An action that addresses a problem.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Remedy {
    /// The action.
    pub action: RemedyAction,
    /// The action's target: a node's ID, or another object's name.
    pub target: String,
    /// The text of its button.
    pub label: String,
    /// The command, quoted for a shell.
    pub command: String,
}

open_enum! {
    /// The type of a [`Remedy`].
    pub enum RemedyAction {
        ViewLogs = "view_logs",
        EditFiles = "edit_files",
        RestartService = "restart_service",
        RollbackService = "rollback_service",
        RollbackStack = "rollback_stack",
        EditStack = "edit_stack",
        RestoreVolume = "restore_volume",
        BackUpVolume = "back_up_volume",
        UseCopies = "use_copies",
        DismissCopies = "dismiss_copies",
        RemoveNode = "remove_node",
        ActivateNode = "activate_node",
        PruneImages = "prune_images",
        ViewNodeLogs = "view_node_logs",
        Renumber = "renumber",
        RetireNode = "retire_node",
        RunCommand = "run_command",
        Inspect = "inspect",
    }
}

/// A secondary problem, which is resolved together with its cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Consequence {
    /// The key that it would have as an independent problem.
    pub key: String,
    /// The affected object.
    pub subject: Subject,
    /// A short headline.
    pub text: String,
}

impl Problem {
    /// Its subject, and those of its consequences.
    pub fn subjects(&self) -> impl Iterator<Item = &Subject> {
        [&self.subject].into_iter().chain(self.consequences.iter().map(|it| &it.subject))
    }

    /// The headlines of its consequences. One that several nodes report appears once.
    pub fn consequence_texts(&self) -> Vec<&str> {
        let mut texts = Vec::from_iter(self.consequences.iter().map(|effect| effect.text.as_str()));
        texts.dedup();
        texts
    }
}
