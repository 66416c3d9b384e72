//! How the health warnings of each source are presented.

use super::{Action, ProblemKind, Severity, source::Source};

/// The presentation of one source's warnings.
pub(super) struct Topic {
    pub(super) kind: ProblemKind,
    /// A headline. That of a node continues its name.
    pub(super) title: &'static str,
    pub(super) severity: Severity,
    pub(super) scope: Scope,
}

/// What a source's warnings concern.
pub(super) enum Scope {
    /// The node that raises them, with a remedy on that node.
    Node(Action),
    /// The cluster, whichever nodes raise them, with the page and the command that show more.
    Cluster { link: &'static str, command: &'static str },
}

const GENERAL: Topic = Topic::node(ProblemKind::NodeWarning, "has a health warning");

impl Topic {
    /// `source` is `None` if this release does not know it.
    pub(super) fn of(source: Option<Source>) -> Self {
        source.map_or(GENERAL, Self::of_known)
    }

    #[expect(clippy::too_many_lines, reason = "a table of all sources")]
    const fn of_known(source: Source) -> Self {
        match source {
            Source::Offsite => {
                Self::node(ProblemKind::Offsite, "The off-site backup needs attention")
                    .of_cluster("#/storage?tab=backups", "offsite status")
            }
            Source::Certificates | Source::LocalCa => {
                Self::node(ProblemKind::Certificates, "Certificates are not renewed")
                    .of_cluster("#/settings/ingress", "ingress cert ls")
            }
            Source::Ingress | Source::Routes => {
                Self::node(ProblemKind::Ingress, "Some routes do not work")
                    .of_cluster("#/settings/ingress", "ingress ls")
            }
            Source::OsUpdates => Self::node(ProblemKind::OsUpdate, "The OS update failed")
                .of_cluster("#/nodes?tab=os", "os status"),
            Source::Operations => {
                Self::node(ProblemKind::Operations, "A restore or update is waiting")
                    .of_cluster("#/stacks", "operation ls")
            }
            Source::StackUpdates => {
                Self::node(ProblemKind::StackUpdates, "Unattended updates have stopped")
                    .of_cluster("#/stacks", "stack ls")
            }
            Source::Notifications => {
                Self::node(ProblemKind::Notifications, "Notifications are not being delivered")
                    .of_cluster("#/settings/notifications", "notify test")
            }
            Source::Mqtt | Source::Broker | Source::Telemetry => {
                Self::node(ProblemKind::Mqtt, "MQTT reports are not delivered")
                    .of_cluster("#/settings/mqtt", "settings ls")
            }
            Source::Trash => Self::node(ProblemKind::Trash, "The trash takes space on a full disk")
                .of_cluster("#/trash", "trash"),
            Source::DuplicateName => {
                Self::node(ProblemKind::DuplicateName, "Several nodes have the same name")
                    .of_cluster("#/nodes", "node ls")
            }
            Source::Retirement => {
                Self::node(ProblemKind::RetirementWaiting, "A retirement is waiting")
                    .of_cluster("#/nodes", "node ls")
            }
            Source::Power => Self::node(ProblemKind::Power, "has a power or cooling problem"),
            Source::DiskSpace => Self::node(ProblemKind::Disk, "is running out of disk space")
                .with(Action::PruneImages),
            Source::SlowDisk => Self::node(ProblemKind::SlowDisk, "has a slow disk"),
            Source::Disks => Self::node(ProblemKind::Disks, "cannot use a disk or share"),
            Source::Memory => Self::node(ProblemKind::Memory, "is short of memory"),
            Source::Corruption => Self {
                severity: Severity::Critical,
                ..Self::node(ProblemKind::Corruption, "found corrupt data")
                    .with(Action::ViewNodeLogs)
            },
            Source::Volumes | Source::Replication => {
                Self::node(ProblemKind::Volumes, "has a problem with a volume")
            }
            Source::Clock | Source::Ntp | Source::TimeZone => {
                Self::node(ProblemKind::Clock, "may have the wrong time")
            }
            Source::Network | Source::Subnets | Source::FloatingIp => {
                Self::node(ProblemKind::Network, "has a network problem")
            }
            Source::Mdns | Source::MdnsName => {
                Self::node(ProblemKind::Mdns, "cannot announce a .local name")
            }
            Source::Firewall => {
                Self::node(ProblemKind::Firewall, "has a firewall that blocks traffic")
            }
            Source::Ports | Source::Api => Self::node(ProblemKind::Ports, "has a port conflict"),
            Source::Proxy => Self::node(ProblemKind::Proxy, "does not serve the current routes")
                .with(Action::ViewNodeLogs),
            Source::Logs => {
                Self::node(ProblemKind::Logs, "cannot forward logs").with(Action::ViewNodeLogs)
            }
            Source::Cgroups => Self::node(ProblemKind::Cgroups, "ignores memory limits"),
            Source::Configuration => {
                Self::node(ProblemKind::Configuration, "has an invalid setting")
            }
            Source::Boot => Self::node(ProblemKind::Boot, "had a problem while booting")
                .with(Action::ViewNodeLogs),
            Source::AdminPassword
            | Source::Backups
            | Source::Firmware
            | Source::FloatingIpSetting
            | Source::Identity
            | Source::ImagerPassword
            | Source::Layers
            | Source::Reset => GENERAL,
        }
    }

    const fn node(kind: ProblemKind, title: &'static str) -> Self {
        Self { kind, title, severity: Severity::Warning, scope: Scope::Node(Action::Inspect) }
    }

    const fn with(self, action: Action) -> Self {
        Self { scope: Scope::Node(action), ..self }
    }

    const fn of_cluster(self, link: &'static str, command: &'static str) -> Self {
        Self { scope: Scope::Cluster { link, command }, ..self }
    }
}
