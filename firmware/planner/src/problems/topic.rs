//! How the health warnings of each source are presented.

use super::{Action, Severity};

/// The presentation of one source's warnings.
pub(super) struct Topic {
    pub(super) kind: &'static str,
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

impl Topic {
    /// A source is the `kind` of the metric `bramble_board_problems`. A newer node may have others.
    pub(super) fn of(source: &str) -> Self {
        Self::of_cluster(source).unwrap_or_else(|| Self::of_node(source))
    }

    fn of_cluster(source: &str) -> Option<Self> {
        let (kind, title, link, command) = match source {
            "offsite" => (
                "offsite",
                "The off-site backup needs attention",
                "#/storage?tab=backups",
                "offsite status",
            ),
            "certificates" | "local CA" => (
                "certificates",
                "Certificates are not renewed",
                "#/settings/ingress",
                "ingress cert ls",
            ),
            "ingress" => ("ingress", "Some routes do not work", "#/settings/ingress", "ingress ls"),
            "updates" => ("os_update", "The OS update failed", "#/nodes?tab=os", "os status"),
            "operations" => {
                ("operations", "A restore or update is waiting", "#/stacks", "operation ls")
            }
            "stack updates" => {
                ("stack_updates", "Unattended updates have stopped", "#/stacks", "stack ls")
            }
            "notifications" => (
                "notifications",
                "Notifications are not being delivered",
                "#/settings/notifications",
                "notify test",
            ),
            "mqtt" | "broker" | "telemetry" => {
                ("mqtt", "MQTT reports are not delivered", "#/settings/mqtt", "settings ls")
            }
            "trash" => ("trash", "The trash takes space on a full disk", "#/trash", "trash"),
            "name" => ("duplicate_name", "Several nodes have the same name", "#/nodes", "node ls"),
            _ => return None,
        };
        Some(Self {
            kind,
            title,
            severity: Severity::Warning,
            scope: Scope::Cluster { link, command },
        })
    }

    fn of_node(source: &str) -> Self {
        let (kind, title) = match source {
            "power" => ("power", "has a power or cooling problem"),
            "disk" => ("disk", "is running out of disk space"),
            "slow_disk" => ("slow_disk", "has a slow disk"),
            "disks" => ("disks", "cannot use a disk or share"),
            "damage" => ("corruption", "found corrupt data"),
            "volumes" | "replication" => ("volumes", "has a problem with a volume"),
            "clock" | "ntp" | "time zone" => ("clock", "may have the wrong time"),
            "network" | "subnets" | "floating IP" => ("network", "has a network problem"),
            "mDNS" | "mDNS name" => ("mdns", "cannot announce a .local name"),
            "firewall" => ("firewall", "has a firewall that blocks traffic"),
            "ports" | "api" => ("ports", "has a port conflict"),
            "proxy" => ("proxy", "does not serve the current routes"),
            "logs" => ("logs", "cannot forward logs"),
            "cgroups" => ("cgroups", "ignores memory limits"),
            "configuration" => ("configuration", "has an invalid setting"),
            "boot" => ("boot", "had a problem while booting"),
            _ => ("node_warning", "has a health warning"),
        };
        let (severity, action) = match source {
            "damage" => (Severity::Critical, Action::ViewNodeLogs),
            "disk" => (Severity::Warning, Action::PruneImages),
            "boot" | "proxy" | "logs" => (Severity::Warning, Action::ViewNodeLogs),
            _ => (Severity::Warning, Action::Inspect),
        };
        Self { kind, title, severity, scope: Scope::Node(action) }
    }
}
