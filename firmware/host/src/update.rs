//! A/B updates of the operating system.
//!
//! An update is written to the inactive slot ([`install`]), booted once ([`TryBoot`]) and committed
//! ([`Card::commit`]) when it is healthy. After a power cut, a panic, a hang or a daemon that stays
//! unhealthy, the old slot boots automatically.
//!
//! # Terms
//! - **update file**: a signed [`Header`] and the compressed bytes of a slot, see `bramble-update`.
//! - **default**: the slot that the firmware normally boots.
//! - **trial**: any boot of the non-default slot, so it needs no record. It is committed once
//!   healthy, or rolled back by a reboot.
//! - **boot settings**: the administrator's overlays, kernel arguments and `config.txt` options,
//!   [`BootSettings`]. A change is tried in a copy of the running slot, and an update inherits them.
//! - **counter**: increases with each published update. A node rejects a lower one.
//!
//! # Invariants
//! - No part of a file is trusted before its header's signature is verified, and no slot is booted
//!   before it has been read back and matched against the header's digest.
//! - The running slot is never written, and neither is the default one.
//! - Each change of the next boot slot is an atomic write of one sector.

mod attempts;
mod autoboot;
mod boot_settings;
mod card;
mod config_txt;
mod disk;
mod history;
mod install;
mod medium;
mod settings_trial;
mod slot_files;
mod try_boot;

pub use attempts::{ATTEMPTS_SECTOR, Attempts};
pub use autoboot::{AUTOBOOT_BYTES, Autoboot};
pub use boot_settings::{BootSettings, SettingsError};
pub use bramble_update::{
    Compression, Content, Header, ReadHeadError, Trust, TrustError, peek_head, read_head,
    signed_bytes, write_head,
};
pub use card::{Card, CardError, TrialState, at_boot};
pub use disk::Disk;
pub use history::{Failure, HistoryError, Staged, Trial, UpdateHistory};
pub use install::{InstallError, Installed, RunningSystem, family, install};
pub use medium::{Medium, SECTOR};
pub use settings_trial::{
    SettingsState, begin_settings_trial, check_settings, commit_settings, duplicate_slot,
};
pub use try_boot::{
    ArmError, CountedTryBoot, EMULATOR_SECTOR, EmulatorFlag, FlagTryBoot, KernelTryBoot, Reboot,
    RebootFlag, TryBoot, choose_try_boot, emulator,
};
