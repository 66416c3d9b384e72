//! Lets a replicated volume grow when a restore's staged files have filled it.

use std::time::Duration;

use bramble_cluster::operation::RestorePart;
use tokio::time::{Instant, sleep};

use crate::{Control, ControlError};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the primary takes to notice that a volume is nearly full, and to request more space.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Growth waits for the second node.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(300);

/// Repeats a failed job as long as its volume grows.
pub(super) async fn retry<T, F: Future<Output = Result<T, ControlError>>>(
    control: &Control,
    part: &RestorePart,
    job: impl Fn() -> F,
) -> Result<T, ControlError> {
    loop {
        let before = sizes(control, part);
        let (error, usable) = match (job().await, before) {
            (Err(error), Some((usable, _))) => (error, usable),
            (result, _) => return result,
        };
        if !grows_beyond(control, part, usable).await {
            return Err(error);
        }
    }
}

async fn grows_beyond(control: &Control, part: &RestorePart, size: u64) -> bool {
    let started = Instant::now();
    while let Some((usable, requested)) = sizes(control, part) {
        let timeout = if requested > size { GROWTH_TIMEOUT } else { REQUEST_TIMEOUT };
        if usable > size || started.elapsed() > timeout {
            return usable > size;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

/// The usable and the requested size; `None` for a plain volume.
fn sizes(control: &Control, part: &RestorePart) -> Option<(u64, u64)> {
    let map = control.node.network_map();
    let replication = map.volumes.get(&part.existing?)?.replication.as_ref()?;
    Some((replication.usable_size, replication.size))
}
