//! Orders the restore jobs on a node: one at a time for each operation, and few long ones at once.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use bramble_cluster::OperationId;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, Semaphore};
use tokio_util::sync::CancellationToken;

use super::error::BackupError;

/// Each long job runs restic or a database. With two, one large volume does not delay all others.
static LONG_JOBS: Semaphore = Semaphore::const_new(2);

/// The queues of the operations that have a job on this node.
#[derive(Debug, Default)]
pub struct Turns(Mutex<BTreeMap<OperationId, Queue>>);

#[derive(Debug, Clone, Default)]
struct Queue {
    lock: Arc<AsyncMutex<()>>,
    cancel: CancellationToken,
}

/// Exclusive access to an operation's staged files.
#[derive(Debug)]
pub struct Turn {
    _guard: OwnedMutexGuard<()>,
    cancel: CancellationToken,
}

impl Turns {
    /// Waits for an operation's earlier jobs. With `interrupts`, the long ones are cancelled.
    pub async fn take(&self, operation: OperationId, interrupts: bool) -> Turn {
        let Queue { lock, cancel } = {
            let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            queues.retain(|_, queue| Arc::strong_count(&queue.lock) > 1);
            queues.entry(operation).or_default().clone()
        };
        if interrupts {
            cancel.cancel();
        }
        Turn { _guard: lock.lock_owned().await, cancel }
    }
}

impl Turn {
    /// Runs a job that writes only staged files, and so may be cancelled at any point.
    pub async fn run_long<T, E: From<BackupError>>(
        &mut self,
        job: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let limited = async {
            let _permit = LONG_JOBS.acquire().await;
            job.await
        };
        let cancelled =
            || Err(BackupError::Conflict("the operation was cancelled".to_owned()).into());
        self.cancel.run_until_cancelled(limited).await.unwrap_or_else(cancelled)
    }
}
