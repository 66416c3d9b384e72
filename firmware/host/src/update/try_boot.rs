//! One-shot boot of a slot, by one of three methods, depending on the kernel and the firmware.

use std::io;

use super::{
    attempts::{ATTEMPTS_SECTOR, Attempts},
    card::{Card, CardError},
};
use crate::{
    board::Sources,
    mailbox::{self, Mailbox},
    slot::Slot,
};

/// The sector for trial boot requests to an emulator's firmware, after the attempt record.
pub const EMULATOR_SECTOR: u64 = ATTEMPTS_SECTOR + 1;
/// The reboot argument that Raspberry Pi's kernel passes to the firmware.
const TRY_BOOT: &str = "0 tryboot";

/// The kind of reboot that starts the trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reboot {
    /// An ordinary reboot.
    Plain,
    /// With an argument for the kernel (`LINUX_REBOOT_CMD_RESTART2`).
    Argument(&'static str),
}

/// The next boot could not be arranged; the old slot boots as before.
#[derive(Debug, thiserror::Error)]
pub enum ArmError {
    /// The disk could not be updated.
    #[error("failed to mark slot {0} for a trial boot on the SD card")]
    Card(Slot, #[source] CardError),
    /// The firmware request failed.
    #[error("failed to request a trial boot of slot {0} from the board's firmware")]
    Firmware(Slot, #[source] io::Error),
    /// The board could not roll back from the trial.
    #[error(
        "refusing a trial boot that could not be rolled back: the kernel module bramble_firmware \
         is not loaded, or the firmware does not respond"
    )]
    Unavailable,
}

/// A method to boot a slot once. Until [`Card::commit`], the next boot uses the old slot.
pub trait TryBoot: Send {
    /// The display name.
    fn name(&self) -> &'static str;

    /// Whether [`TryBoot::arm`] can succeed on this board.
    fn is_available(&self) -> bool {
        true
    }

    /// Whether the old slot boots again even if the new one never reaches PID 1.
    fn is_one_shot(&self) -> bool {
        true
    }

    /// Arranges that the next reboot is into `trial`.
    ///
    /// # Errors
    /// If the card or the firmware refuse.
    fn arm(&mut self, card: &mut Card, trial: Slot) -> Result<Reboot, ArmError>;
}

/// Sets the firmware's flag that makes the next boot, and that one alone, a trial.
pub trait RebootFlag: Send {
    /// Sets the flag.
    ///
    /// # Errors
    /// If the firmware cannot be reached.
    fn set(&mut self, card: &mut Card) -> io::Result<()>;
}

/// Uses the reboot argument, which Raspberry Pi's own kernel passes to the firmware.
#[derive(Debug, Clone, Copy, Default)]
pub struct KernelTryBoot;

impl TryBoot for KernelTryBoot {
    fn name(&self) -> &'static str {
        "kernel"
    }

    fn arm(&mut self, card: &mut Card, trial: Slot) -> Result<Reboot, ArmError> {
        reset_trial(card, trial)?;
        Ok(Reboot::Argument(TRY_BOOT))
    }
}

/// Sets the firmware's flag directly, before an ordinary reboot.
#[derive(Debug)]
pub struct FlagTryBoot<F>(pub F);

impl<F: RebootFlag> TryBoot for FlagTryBoot<F> {
    fn name(&self) -> &'static str {
        "firmware"
    }

    fn arm(&mut self, card: &mut Card, trial: Slot) -> Result<Reboot, ArmError> {
        reset_trial(card, trial)?;
        self.0.set(card).map_err(|error| ArmError::Firmware(trial, error))?;
        Ok(Reboot::Plain)
    }
}

/// For virtual machines whose firmware has no flag: the default changes, a record on the card marks
/// it as a trial, and PID 1 changes the default back. A slot that never reaches PID 1 stays the
/// default, so a Raspberry Pi never uses this.
#[derive(Debug, Clone, Copy, Default)]
pub struct CountedTryBoot;

impl TryBoot for CountedTryBoot {
    fn name(&self) -> &'static str {
        "counted"
    }

    fn is_one_shot(&self) -> bool {
        false
    }

    fn arm(&mut self, card: &mut Card, trial: Slot) -> Result<Reboot, ArmError> {
        reset_trial(card, trial)?;
        // Write the record first: without it, the new default would be permanent.
        card.set_attempts(Some(Attempts::once(trial)))
            .and_then(|()| card.set_default(trial))
            .map_err(|error| ArmError::Card(trial, error))?;
        Ok(Reboot::Plain)
    }
}

/// A Raspberry Pi whose firmware cannot be reached.
#[derive(Debug, Clone, Copy)]
struct NoTryBoot;

impl TryBoot for NoTryBoot {
    fn name(&self) -> &'static str {
        "unavailable"
    }

    fn is_available(&self) -> bool {
        false
    }

    fn is_one_shot(&self) -> bool {
        false
    }

    fn arm(&mut self, _: &mut Card, _: Slot) -> Result<Reboot, ArmError> {
        Err(ArmError::Unavailable)
    }
}

/// Makes the running slot the default, and clears any earlier trial record.
fn reset_trial(card: &mut Card, trial: Slot) -> Result<(), ArmError> {
    card.commit(trial.other()).map_err(|error| ArmError::Card(trial, error))
}

/// The protocol between a guest and an emulator's firmware.
pub mod emulator {
    /// The firmware supports a one-shot boot.
    pub const OFFER: &[u8; 16] = b"BRAMBLE CAN TRY\n";
    /// The guest requests a one-shot boot.
    pub const REQUEST: &[u8; 16] = b"BRAMBLE TRY ONE\n";

    /// Pads a message to a sector.
    pub fn sector(message: &[u8; 16]) -> [u8; 512] {
        let mut bytes = [0; 512];
        bytes[..message.len()].copy_from_slice(message);
        bytes
    }
}

/// The flag of an emulator's firmware: a sector of the card, in place of a mailbox.
#[derive(Debug, Clone, Copy, Default)]
pub struct EmulatorFlag;

impl EmulatorFlag {
    /// Whether the firmware that started this machine has such a flag.
    pub fn is_offered(card: &mut Card) -> bool {
        card.read_sector(EMULATOR_SECTOR)
            .is_ok_and(|bytes| bytes[..16] == *emulator::OFFER || bytes[..16] == *emulator::REQUEST)
    }
}

impl RebootFlag for EmulatorFlag {
    fn set(&mut self, card: &mut Card) -> io::Result<()> {
        card.write_sector(EMULATOR_SECTOR, &emulator::sector(emulator::REQUEST))
            .map_err(io::Error::other)
    }
}

/// Chooses how this board starts a trial boot.
pub fn choose_try_boot(card: &mut Card, sources: &Sources) -> Box<dyn TryBoot> {
    match Mailbox::open(sources) {
        Ok(mailbox) if !mailbox.responds() => Box::new(NoTryBoot),
        // Raspberry Pi's own kernel passes the reboot argument to the firmware.
        Ok(_) if mailbox::vendor_attribute(sources).is_some() => Box::new(KernelTryBoot),
        Ok(mailbox) => Box::new(FlagTryBoot(mailbox)),
        Err(_) if mailbox::is_raspberry_pi(sources) => Box::new(NoTryBoot),
        Err(_) if EmulatorFlag::is_offered(card) => Box::new(FlagTryBoot(EmulatorFlag)),
        Err(_) => Box::new(CountedTryBoot),
    }
}

impl RebootFlag for Mailbox {
    fn set(&mut self, _: &mut Card) -> io::Result<()> {
        self.try_other_slot_once().map_err(io::Error::other)
    }
}
