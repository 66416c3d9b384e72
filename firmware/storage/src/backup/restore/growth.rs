//! Lets a replicated volume grow while a restore fills it.
//!
//! A stream is paused until there is space, because an upload cannot be read twice. Programs that
//! write for a restore are run again.

use std::{
    io::{self, Read},
    path::PathBuf,
    time::Duration,
};

use bramble_cluster::VolumeId;
use bramble_drbd::used_percent;
use futures_util::future::BoxFuture;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::backup::context::Backups;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the primary takes to notice that a volume is nearly full, and to request more space.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Growth waits for the second node.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(300);
/// Above the usage at which the primary requests space. The rest is for the running application.
const PAUSE_PERCENT: u8 = 82;
/// The bytes read between two checks. An archive of small files takes up to eight times as much
/// space.
const CHECK_BYTES: usize = 64 << 10;

/// Follows the size of the volume that a restore overwrites.
#[derive(Debug, Clone)]
pub struct Growth {
    pub(in crate::backup) backups: Backups,
    pub(in crate::backup) volume: Option<VolumeId>,
}

/// Calls `make_room` before each read, until it returns false.
struct Paced<R, F> {
    input: R,
    make_room: Option<F>,
}

impl Growth {
    /// Repeats a failed job as long as its volume grows.
    pub async fn retry<'a, T, E>(
        &self,
        job: impl Fn() -> BoxFuture<'a, Result<T, E>>,
    ) -> Result<T, E> {
        loop {
            let before = self.sizes();
            let (error, usable) = match (job().await, before) {
                (Err(error), Some((usable, _))) => (error, usable),
                (result, _) => return result,
            };
            if !self.grows_beyond(usable).await {
                return Err(error);
            }
        }
    }

    /// Blocks reads while the file system of `directory` is nearly full. If the volume cannot grow,
    /// reading continues, because the rest may still fit.
    pub(in crate::backup) fn pace(
        self,
        input: impl Read,
        directory: PathBuf,
        runtime: Handle,
        cancel: CancellationToken,
    ) -> impl Read {
        Paced { input, make_room: Some(self.waiter(directory, runtime, cancel)) }
    }

    /// A function that blocks until there is free space, and returns false if the volume cannot
    /// grow.
    pub(super) fn waiter(
        self,
        directory: PathBuf,
        runtime: Handle,
        cancel: CancellationToken,
    ) -> impl FnMut() -> bool {
        move || loop {
            let Some((usable, _)) = self.sizes() else { return false };
            if used_percent(&directory).unwrap_or(0) < PAUSE_PERCENT {
                return true;
            }
            if runtime.block_on(cancel.run_until_cancelled(self.grows_beyond(usable))) != Some(true)
            {
                return false;
            }
        }
    }

    async fn grows_beyond(&self, size: u64) -> bool {
        let started = Instant::now();
        while let Some((usable, requested)) = self.sizes() {
            let timeout = if requested > size { GROWTH_TIMEOUT } else { REQUEST_TIMEOUT };
            if usable > size || started.elapsed() > timeout {
                return usable > size;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// The usable and the requested size; `None` for a plain volume.
    pub(super) fn sizes(&self) -> Option<(u64, u64)> {
        let map = self.backups.cluster.map();
        let replication = map.volumes.get(&self.volume?)?.replication.as_ref()?;
        Some((replication.usable_size, replication.size))
    }
}

impl<R: Read, F: FnMut() -> bool> Read for Paced<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.make_room.take_if(|make_room| !make_room());
        let limit = if self.make_room.is_some() { CHECK_BYTES } else { usize::MAX };
        let length = limit.min(buffer.len());
        self.input.read(&mut buffer[..length])
    }
}
