//! The checks in their order, and the stored progress of the latest self-test.

use std::{fs, io, path::Path};

use bramble_api_types::self_test::SelfTest;
use serde::{Deserialize, Serialize};

const FILE: &str = "self-test.json";
const CHECKS: [Check; 9] = [
    Check::Container,
    Check::Flushes,
    Check::Dhcp,
    Check::Ntp,
    Check::Mdns,
    Check::Drbd,
    Check::WireGuard,
    Check::TrialBoot,
    Check::Watchdog,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Container,
    Flushes,
    Dhcp,
    Ntp,
    Mdns,
    Drbd,
    WireGuard,
    TrialBoot,
    Watchdog,
}

impl Check {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Container => "Container limits",
            Self::Flushes => "Card flushes",
            Self::Dhcp => "DHCP",
            Self::Ntp => "NTP",
            Self::Mdns => "mDNS",
            Self::Drbd => "DRBD",
            Self::WireGuard => "WireGuard",
            Self::TrialBoot => "Trial boot",
            Self::Watchdog => "Watchdog",
        }
    }

    pub(super) const fn reboots(self) -> bool {
        matches!(self, Self::TrialBoot | Self::Watchdog)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) test: SelfTest,
    /// Whether the leader may have drained the node, which must then ask to be released.
    pub(super) is_drained: bool,
}

impl Record {
    pub(super) fn new() -> Self {
        Self { test: SelfTest { is_running: true, ..SelfTest::default() }, is_drained: false }
    }

    /// `None` if there is no record, or if it is unreadable.
    pub(super) fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(data_dir.join(FILE)).ok()?).ok()
    }

    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        bramble_durable::write(&data_dir.join(FILE), &serde_json::to_vec(self)?)
    }

    pub(super) const fn is_unfinished(&self) -> bool {
        self.test.is_running || self.is_drained
    }

    pub(super) fn next_check(&self) -> Option<Check> {
        CHECKS.get(self.test.rows.len()).copied()
    }
}
