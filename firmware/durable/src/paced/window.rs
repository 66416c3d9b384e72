//! Decides when a writer sends its data to the device, and when it waits.
//!
//! A position is a count of the bytes that all writers have written to a device. Devices serve
//! requests roughly in order, so a wait for one file also covers the files that were sent earlier.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use nix::{errno::Errno, sys::stat::major};

/// The device writes one step while the writers produce the next.
pub(super) const STEP_BYTES: u64 = 1 << 20;
/// For file systems without a block device number. An NFS server commits each step to its disks.
const SHARE_STEP_BYTES: u64 = 4 << 20;
const BLOCK_BYTES: u64 = 4_096;
/// On a fast device, smaller files are left to the kernel, which writes them in cheaper batches.
const SMALL_FILE_BYTES: u64 = 64 << 10;
/// A device that takes this long for a request counts as slow for the next `SLOW_BYTES`.
const SLOW_WAIT: Duration = Duration::from_millis(40);
const SLOW_BYTES: u64 = 128 << 20;

/// What to do with a file's dirty pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Send,
    /// Waits only for the pages that were sent earlier.
    WaitThenSend,
    SendThenWait,
}

/// How long a request took, or why it failed.
pub(super) type Outcome = Result<Duration, Errno>;

/// The positions that the writers of one file system share.
#[derive(Debug, Default)]
pub(super) struct Device {
    is_share: bool,
    written: AtomicU64,
    completed: AtomicU64,
    slow_until: AtomicU64,
}

/// One file's part of the data in flight.
#[derive(Debug)]
pub(super) struct Window {
    device: Arc<Device>,
    /// The position at which the file was started or last sent.
    step_start: u64,
    has_sent: bool,
    unsent_bytes: u64,
    failure: Option<Errno>,
}

impl Device {
    /// Entries are never removed, because the kernel reuses device numbers.
    pub(super) fn shared(number: u64) -> Arc<Self> {
        static DEVICES: Mutex<BTreeMap<u64, Arc<Device>>> = Mutex::new(BTreeMap::new());
        let create = || Arc::new(Self { is_share: major(number) == 0, ..Self::default() });
        let mut devices = DEVICES.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(devices.entry(number).or_insert_with(create))
    }

    fn step_bytes(&self) -> u64 {
        if self.is_share { SHARE_STEP_BYTES } else { STEP_BYTES }
    }

    /// Returns the new position.
    fn advance(&self, bytes: u64) -> u64 {
        self.written.fetch_add(bytes, Relaxed) + bytes
    }
}

impl Window {
    pub(super) fn new(device: Arc<Device>) -> Self {
        let step_start = device.written.load(Relaxed);
        Self { device, step_start, has_sent: false, unsent_bytes: 0, failure: None }
    }

    pub(super) fn after_write(
        &mut self,
        bytes: u64,
        perform: impl FnOnce(Request) -> Outcome,
    ) -> Result<(), Errno> {
        self.failure.map_or(Ok(()), Err)?;
        self.unsent_bytes += bytes;
        let position = self.device.advance(bytes);
        if position - self.step_start < self.device.step_bytes() {
            return Ok(());
        }
        self.send(Request::WaitThenSend, position, perform)
    }

    pub(super) fn finish(&mut self, perform: impl FnOnce(Request) -> Outcome) -> Result<(), Errno> {
        self.failure.map_or(Ok(()), Err)?;
        let padding = self.unsent_bytes.next_multiple_of(BLOCK_BYTES) - self.unsent_bytes;
        self.unsent_bytes += padding;
        let position = self.device.advance(padding);
        let in_flight = position.saturating_sub(self.device.completed.load(Relaxed));
        let is_slow = position < self.device.slow_until.load(Relaxed);
        if in_flight >= 2 * self.device.step_bytes() {
            self.send(Request::SendThenWait, position, perform)
        } else if is_slow || self.unsent_bytes >= SMALL_FILE_BYTES {
            self.send(Request::Send, position, perform)
        } else {
            Ok(())
        }
    }

    fn send(
        &mut self,
        request: Request,
        position: u64,
        perform: impl FnOnce(Request) -> Outcome,
    ) -> Result<(), Errno> {
        let outcome = perform(request);
        self.failure = outcome.err();
        if outcome? >= SLOW_WAIT {
            self.device.slow_until.fetch_max(position + SLOW_BYTES, Relaxed);
        }
        let completed = match request {
            Request::SendThenWait => position,
            Request::WaitThenSend if self.has_sent => self.step_start,
            Request::WaitThenSend | Request::Send => 0,
        };
        self.device.completed.fetch_max(completed, Relaxed);
        self.step_start = position;
        self.has_sent = true;
        self.unsent_bytes = 0;
        Ok(())
    }
}
