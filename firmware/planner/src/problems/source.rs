//! The components that raise health warnings.

use std::fmt;

macro_rules! sources {
    ($($(#[$comment:meta])* $variant:ident = $name:literal,)*) => {
        /// A component that raises health warnings. Each replaces only its own.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Source {
            $($(#[$comment])* $variant,)*
        }

        impl Source {
            /// All sources.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name in labels, and the `kind` of the metric `bramble_board_problems`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// `None` for a source that only a newer release has.
            pub(super) fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

sources! {
    /// The admin password in `bramble.toml`.
    AdminPassword = "owner",
    /// The listener of the remote API.
    Api = "api",
    /// Scheduled backups and their repositories.
    Backups = "backups",
    /// PID 1.
    Boot = "boot",
    /// The built-in MQTT broker.
    Broker = "broker",
    /// The certificates of routes.
    Certificates = "certificates",
    /// The kernel's cgroup controllers.
    Cgroups = "cgroups",
    /// The node's clock, compared with the cluster's.
    Clock = "clock",
    /// `bramble.toml`.
    Configuration = "configuration",
    /// Corrupt files.
    Corruption = "damage",
    /// The free space of the data disk.
    DiskSpace = "disk",
    /// Adopted disks and shares.
    Disks = "disks",
    /// Host names that several nodes have.
    DuplicateName = "name",
    /// A Linux host's firewall.
    Firewall = "firewall",
    /// Data from a newer release.
    Firmware = "firmware",
    /// The holder of the floating IP.
    FloatingIp = "floating IP",
    /// The floating IP in `bramble.toml`.
    FloatingIpSetting = "address_shared",
    /// The node's identity and membership.
    Identity = "identity",
    /// The password from Raspberry Pi Imager.
    ImagerPassword = "Imager password",
    /// The deployment of the ingress proxy.
    Ingress = "ingress",
    /// The writable layers of containers.
    Layers = "layers",
    /// The CA for `.local` names.
    LocalCa = "local CA",
    /// Log forwarding.
    Logs = "logs",
    /// The `.local` names of routes.
    Mdns = "mDNS",
    /// The node's own `.local` name.
    MdnsName = "mDNS name",
    /// Memory pressure, and processes that the kernel has killed.
    Memory = "memory",
    /// The connection to the MQTT broker.
    Mqtt = "mqtt",
    /// The uplink.
    Network = "network",
    /// Notification channels.
    Notifications = "notifications",
    /// Time synchronization.
    Ntp = "ntp",
    /// Off-site backups.
    Offsite = "offsite",
    /// Restores, updates and rollbacks.
    Operations = "operations",
    /// OS updates.
    OsUpdates = "updates",
    /// Published ports.
    Ports = "ports",
    /// The power supply and the temperature.
    Power = "power",
    /// The configuration of this node's ingress proxy.
    Proxy = "proxy",
    /// Replicated volumes.
    Replication = "replication",
    /// `reset.txt`.
    Reset = "reset",
    /// The retirement of nodes.
    Retirement = "retirement",
    /// The ports behind routes.
    Routes = "routes",
    /// The flush times of the data disk.
    SlowDisk = "slow_disk",
    /// Unattended updates.
    StackUpdates = "stack updates",
    /// Cluster networks that overlap the LAN.
    Subnets = "subnets",
    /// MQTT reports.
    Telemetry = "telemetry",
    /// The node's time zone.
    TimeZone = "time zone",
    /// The trash.
    Trash = "trash",
    /// Plain volumes.
    Volumes = "volumes",
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
