//! `status.txt` on the settings partition: how far the node got, readable on any computer.
//!
//! The text has no time, so a stage that repeats is not written again.

use std::{fs, path::Path};

use crate::{
    SystemPaths,
    card_file::{CardFile, WriteFileError, section},
    kernel_log,
};

/// The file. Its length is fixed, so a write changes no FAT metadata.
pub const FILE: CardFile = CardFile { name: "status.txt", min_bytes: 8192, max_bytes: 8192 };
/// The text on a new card.
pub const NEVER_BOOTED: &str = "\
Bramble has never started from this card.

If the board has had power for two minutes with this card:

1. On a Raspberry Pi 4 or 400, update the bootloader first. A bootloader from
   before 2023 may be unable to start this card. In Raspberry Pi Imager, write
   \"Misc utility images\", \"Bootloader\", \"SD Card Boot\" to a spare card. Start the board
   from that card, and wait until its green LED blinks steadily.
2. Attach a screen or a serial console. It shows where the boot stops.
";
const FOOTER: &str = "\
This file describes the last boot that reached this card. To check whether a later boot does,
delete the file: Bramble creates it again.
";
const KERNEL_LINES: usize = 30;

/// How far a boot has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// PID 1 has found the card.
    Started,
    /// PID 1 cannot start the daemon.
    Stopped,
    /// The daemon has failed.
    Failed,
    /// The daemon has failed several times.
    CrashLoop,
    /// The daemon runs, but has no address that other devices can reach.
    NoNetwork,
    /// The daemon runs, and has an address.
    Running,
}

impl Stage {
    const fn headline(self) -> &'static str {
        match self {
            Self::Started => {
                "Bramble started, but its daemon has not reported yet.\n\n\
                 That takes up to a minute. If the card is being repaired, it can take 30 minutes\n\
                 for each 512 GiB of the card.\n\
                 If the board had power for longer, attach a screen or a serial console."
            }
            Self::Stopped => "Bramble started, but could not run its daemon.",
            Self::Failed => "Bramble started, but its daemon failed and is being restarted.",
            Self::CrashLoop => "Bramble started, but its daemon keeps failing.",
            Self::NoNetwork => "Bramble is running, but has no network.",
            Self::Running => "Bramble is running.",
        }
    }

    /// Records this stage on a disk, followed by `details`. Returns whether the text changed. Blocks.
    pub fn record(
        self,
        paths: &SystemPaths,
        device: &Path,
        details: &str,
    ) -> Result<bool, WriteFileError> {
        let version = fs::read_to_string(paths.image.join("version")).ok();
        let version = version.map(|version| format!("Bramble {}", version.trim()));
        let system = section("System", crate::model(&paths.sources).into_iter().chain(version));
        FILE.write(paths, device, &format!("{}\n\n{details}{system}{FOOTER}", self.headline()))
    }
}

/// The section with the kernel's last warnings.
pub fn kernel_warnings(paths: &SystemPaths) -> String {
    let warnings = kernel_log::warnings(paths, KERNEL_LINES);
    section(
        "Kernel warnings",
        warnings.unwrap_or_else(|error| vec![format!("cannot read them: {error}")]),
    )
}
