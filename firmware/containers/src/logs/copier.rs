//! The daemon's task that copies rings to their destinations. Each log has its own worker, so a
//! slow destination delays no other.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    time::Duration,
};

use bramble_threads::{JoinSet, blocking};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    driver::Destination,
    follow::Watch,
    position::Position,
    store::{Failure, LogStore, Route},
    syslog::{Forwarder, options::Syslog},
};

/// Lines that arrive within this time are copied together.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between two saved failures of one group. It bounds the wear of a crash loop,
/// and is shorter than the default task history lasts at the default restart delay.
const FAILURE_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for a retry, in retry intervals.
const MAX_BACKOFF: u32 = 10;
/// Failed attempts before a health warning, so that a server restart does not cause one.
const ATTEMPTS_BEFORE_WARNING: u32 = 3;

type Warnings = watch::Sender<BTreeMap<PathBuf, String>>;

/// Saves and forwards the queued logs. `warn` receives the current errors whenever they change.
pub async fn copy_logs(store: LogStore, warn: impl Fn(Vec<String>)) -> ! {
    let (warnings, mut warned) = watch::channel(BTreeMap::new());
    let (queue_changed, queue_changes) = watch::channel(());
    let mut workers = JoinSet::new();
    workers.spawn(save_failures(store.clone(), queue_changes));
    let mut ends: BTreeMap<PathBuf, watch::Sender<Position>> = BTreeMap::new();
    let mut reported = BTreeSet::new();
    // Without inotify, which has per-user limits, the loop polls.
    let files = store.queue().and_then(|queue| Watch::new(&queue)).ok();
    loop {
        let mut watched = files.as_ref();
        let mut previous = std::mem::take(&mut ends);
        for Route { log, destination } in store.routes() {
            watched = watched.filter(|files| files.add(&log).is_ok());
            let sender = previous.remove(&log).unwrap_or_else(|| {
                let (sender, end) = watch::channel(Position::default());
                let worker = Worker { log: log.clone(), end, warnings: warnings.clone() };
                match destination {
                    Destination::Disk { bytes } => workers.spawn(worker.save(store.clone(), bytes)),
                    Destination::Syslog(syslog) => workers.spawn(worker.forward(syslog)),
                };
                sender
            });
            let end = Position::end(&log);
            sender.send_if_modified(|known| std::mem::replace(known, end) != end);
            ends.insert(log, sender);
        }
        drop(previous);
        while workers.try_join_next().is_some() {}
        queue_changed.send_replace(());
        let texts: BTreeSet<String> = warned.borrow_and_update().values().cloned().collect();
        if texts != reported {
            warn(texts.iter().cloned().collect());
            reported = texts;
        }
        sleep(BATCH_INTERVAL).await;
        match watched {
            Some(files) => tokio::select! {
                _ = files.changed() => {}
                _ = warned.changed() => {}
            },
            None => sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Copies one log until the sender of `end` is dropped.
struct Worker {
    log: PathBuf,
    end: watch::Receiver<Position>,
    warnings: Warnings,
}

impl Worker {
    async fn save(mut self, store: LogStore, bytes: u64) {
        let mut sync_at: Option<Instant> = None;
        while self.end.has_changed().is_ok() {
            let is_due = sync_at.take_if(|at| *at <= Instant::now()).is_some();
            let (store, log) = (store.clone(), self.log.clone());
            let saved: io::Result<()> = blocking(move || {
                store.copy(&log, bytes)?;
                if is_due { store.sync(&log) } else { Ok(()) }
            })
            .await;
            self.warn(
                saved.as_ref().err().map(|error| format!("cannot save container logs: {error}")),
            );
            if saved.is_err() {
                sleep(RETRY_INTERVAL * MAX_BACKOFF).await;
            } else if is_due {
                let _ = self.end.changed().await;
            } else {
                let at = *sync_at.get_or_insert_with(|| Instant::now() + SYNC_INTERVAL);
                let _ = timeout_at(at, self.end.changed()).await;
            }
        }
        self.warn(None);
    }

    async fn forward(mut self, syslog: Syslog) {
        let address = syslog.address.to_string();
        let (mut forwarder, mut attempts) = (Forwarder::new(syslog, self.log.clone()), 0);
        while self.end.has_changed().is_ok() {
            match forwarder.send_batch().await {
                Ok(has_advanced) => {
                    attempts = 0;
                    self.warn(None);
                    if !has_advanced {
                        forwarder.idle(self.end.changed()).await;
                    }
                }
                Err(error) => {
                    attempts = MAX_BACKOFF.min(attempts + 1);
                    // Once per outage, because each change of a warning is replicated.
                    if attempts == ATTEMPTS_BEFORE_WARNING {
                        self.warn(Some(format!(
                            "cannot forward container logs to {address}: {error}"
                        )));
                    }
                    sleep(RETRY_INTERVAL * attempts).await;
                }
            }
        }
        self.warn(None);
    }

    fn warn(&self, text: Option<String>) {
        self.warnings.send_if_modified(|all| match text {
            Some(text) => all.insert(self.log.clone(), text.clone()) != Some(text),
            None => all.remove(&self.log).is_some(),
        });
    }
}

async fn save_failures(store: LogStore, mut queue_changes: watch::Receiver<()>) {
    let mut limit = FailureLimit::default();
    while queue_changes.has_changed().is_ok() {
        let failures = store.failures();
        let wait = if failures.is_empty() { Duration::MAX } else { RETRY_INTERVAL };
        for failure in limit.admit(failures, Instant::now()) {
            let store = store.clone();
            if let Err(error) = blocking(move || store.save_failure(&failure)).await {
                tracing::warn!(%error, "failed to save the last lines of a container");
            }
        }
        let _ = timeout(wait, queue_changes.changed()).await;
    }
}

/// When each group last had a failure saved.
#[derive(Default)]
struct FailureLimit(BTreeMap<String, Instant>);

impl FailureLimit {
    /// The failures to save now: the newest of each group that is due.
    fn admit(&mut self, mut failures: Vec<Failure>, now: Instant) -> Vec<Failure> {
        self.0.retain(|_, at| now < *at + FAILURE_INTERVAL);
        failures.sort_by_key(|it| Reverse(it.at_nanoseconds));
        failures.retain(|it| {
            let is_due = !self.0.contains_key(&it.group);
            self.0.entry(it.group.clone()).or_insert(now);
            is_due
        });
        failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Layout, LogStream, logs::Ring};

    #[test]
    fn a_crash_loop_is_rate_limited_and_delays_no_other_service() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let layout = Layout::new(directory.path().join("run"), directory.path(), "/");
        let (store, start) = (LogStore::new(&layout), Instant::now());
        let (mut limit, mut saved) = (FailureLimit::default(), Vec::new());
        for second in 0..40 {
            let log = layout.persistent_log(&second.to_string());
            let mut ring = Ring::new(log.clone(), 512, 8);
            ring.add(second, LogStream::Error, b"panic", false);
            ring.end(second);
            store.record_failure(&log, if second == 7 { "once" } else { "loop" }.to_owned())?;
            for failure in limit.admit(store.failures(), start + Duration::from_secs(second)) {
                store.save_failure(&failure)?;
                saved.push(failure.at_nanoseconds);
            }
        }
        assert_eq!(saved, [0, 7, 15, 30]);
        Ok(())
    }
}
