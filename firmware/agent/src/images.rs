//! Gets a task's image from the local store, another node or its registry.
//!
//! The cluster downloads each image once: the leader names the nodes that hold it, or the one that
//! is pulling it, and the others fetch it from there. A node falls back to the registry only if all
//! of those fail. Failures are retried with backoff and shown in the task's status.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{
    AssignedTask, Content, Digest, ImageName, Peer, Platform, StatusReason, TaskId, TaskReport,
    TaskState, TaskStatus, chain,
};
use bramble_images::{
    BlobSource, Credentials, FetchError, ImageStore, PeerSource, Progress, PullError, StoredImage,
};
use bramble_peering::Dial;
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use crate::{assignment::AssignmentState, outbox::Outbox};

/// The attempts to fetch from peers before using the registry. The node that pulls the image may
/// receive its assignment slightly later.
const PEER_ATTEMPTS: usize = 4;
/// The delay between those attempts.
const PEER_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The initial retry delay. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_secs(5);
/// The maximum retry delay.
const RETRY_MAX: Duration = Duration::from_secs(300);
/// The interval between progress reports, each of which costs a Raft log entry.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Gets images for tasks.
#[derive(Clone)]
pub(crate) struct Images {
    pub(crate) store: ImageStore,
    /// Opens a blob stream to a peer.
    pub(crate) dial: Dial,
    /// This node's platform.
    pub(crate) platform: Platform,
    pub(crate) assignments: AssignmentState,
    pub(crate) outbox: Outbox,
}

/// An image and where to get it.
pub(crate) struct ImageRequest<'a> {
    pub(crate) name: &'a ImageName,
    /// Whether the local copy gets the name.
    pub(crate) is_named: bool,
    /// Whether it is a spare copy, which may stay packed.
    pub(crate) is_spare: bool,
    pub(crate) image: Option<Digest>,
    pub(crate) holders: &'a [Peer],
    /// The registry credentials; `None` if the registry must not be contacted.
    pub(crate) login: Option<&'a Content>,
}

impl Images {
    /// Waits without a timeout until a task's image is available locally. Errors are permanent.
    pub(crate) async fn get(&self, task: &AssignedTask) -> Result<Digest, String> {
        let text = &task.spec.container.image.name;
        if let Some(image) = self.find(task) {
            return self.check(text, &image);
        }
        let name: ImageName = text.parse().map_err(|error| chain(&error))?;
        let mut failures = 0;
        loop {
            // The holders can change between attempts.
            let task = self.latest_task(task);
            let error = match self.fetch(&task, &name).await {
                Ok(image) => return self.check(text, &image),
                Err(error) => error,
            };
            if let PullError::Fetch(full) = &error
                && full.is_disk_full()
                && self.store.evict_unused(true).await > 0
            {
                continue;
            }
            let is_retryable = matches!(
                error,
                PullError::Refused(_)
                    | PullError::Fetch(FetchError::Refused { .. } | FetchError::NoSource { .. })
            );
            if !is_retryable {
                return Err(chain(&error));
            }
            let pause = retry_delay(failures);
            failures += 1;
            let reason = chain(&error);
            tracing::info!(name = text, reason, ?pause, "failed to pull image");
            self.report_status(task.id, format!("{reason}; retrying in {} s", pause.as_secs()));
            self.wait(&task, pause).await;
        }
    }

    /// The image of a task, if this node has it.
    pub(crate) fn find(&self, task: &AssignedTask) -> Option<StoredImage> {
        match task.image {
            Some(image) => self.store.find(image),
            None => self.store.resolve(&task.spec.container.image.name).ok(),
        }
    }

    /// Rejects an image for another architecture, which would exit with 126 in a restart loop.
    pub(crate) fn check(&self, name: &str, image: &StoredImage) -> Result<Digest, String> {
        if image.runs_on(&self.platform) {
            return Ok(image.digest);
        }
        let (built_for, native) = (&image.platform, &self.platform);
        Err(format!(
            "image {name} is built for {}/{}, but this node is {}/{}",
            built_for.os, built_for.architecture, native.os, native.architecture
        ))
    }

    /// Makes one attempt to fetch a task's image.
    async fn fetch(&self, task: &AssignedTask, name: &ImageName) -> Result<StoredImage, PullError> {
        let request = ImageRequest {
            name,
            is_named: true,
            is_spare: false,
            image: task.image,
            holders: &task.image_holders,
            login: Some(&task.registry_login),
        };
        self.download(request, || self.progress(task.id, name)).await
    }

    /// One attempt to get an image from its holders, and then from its registry.
    pub(crate) async fn download<P: FnMut(Progress) + Send + 'static>(
        &self,
        request: ImageRequest<'_>,
        progress: impl Fn() -> P,
    ) -> Result<StoredImage, PullError> {
        let ImageRequest { name, is_named, is_spare, image, holders, login } = request;
        let (may_pull, login) = (login.is_some(), login.and_then(|it| Credentials::read(it)));
        let Some(image) = image else {
            return Ok(self.store.pull(name, login, |_| Vec::new(), progress()).await?.image);
        };
        let names = BTreeSet::from_iter(is_named.then(|| name.clone()));
        tracing::info!(%name, %image, holders = holders.len(), "pulling image");
        let fetch = |sources| match is_spare {
            true => self.store.fetch_spare(image, names.clone(), sources).boxed(),
            false => self.store.fetch(image, names.clone(), sources, progress()).boxed(),
        };
        let attempts = if holders.is_empty() { 0 } else { PEER_ATTEMPTS };
        for _ in 0..attempts {
            let sources = holders.iter().map(|holder| self.source(holder)).collect();
            match fetch(sources).await {
                Err(FetchError::Refused { .. }) if may_pull => sleep(PEER_RETRY_DELAY).await,
                result => return Ok(result?),
            }
        }
        if !may_pull {
            return Ok(fetch(Vec::new()).await?);
        }
        // The leader has read the manifests for the deployment, and a registry counts each download.
        let leader = self.leader().map(|leader| self.source(&leader));
        self.store.gather_documents(image, Vec::from_iter(leader)).await;
        Ok(fetch(self.store.registries().lookup(name, login).into_sources()).await?)
    }

    fn leader(&self) -> Option<Peer> {
        let id = self.assignments.subscribe().borrow().leader?;
        let addresses = self.assignments.map().borrow().nodes.get(&id)?.addresses.clone();
        Some(Peer { id, addresses })
    }

    /// Waits without a timeout if a task must not start because a `VOLUME` of its image has no
    /// mount. The leader replaces such a task.
    pub(crate) async fn await_declared_mounts(
        &self,
        task: &AssignedTask,
        image: Digest,
    ) -> Result<(), String> {
        if !task.spec.requires_declared_mounts {
            return Ok(());
        }
        let config = self.store.config(image).await.map_err(|error| chain(&error))?;
        let paths = task.spec.unmounted_paths(&config.volumes).join(", ");
        if paths.is_empty() {
            return Ok(());
        }
        self.report_wait(
            task.id,
            format!("waiting for a volume at {paths}"),
            Some(StatusReason::Pulling),
        );
        std::future::pending().await
    }

    /// A blob source for a node that holds an image or is pulling it.
    pub(crate) fn source(&self, holder: &Peer) -> Box<dyn BlobSource> {
        let (dial, holder) = (Arc::clone(&self.dial), holder.clone());
        let address = holder.addresses.first().map(|address| address.ip().to_string());
        let name = address.unwrap_or_else(|| holder.id.to_string());
        Box::new(PeerSource::new(name, move || dial(holder.clone())))
    }

    /// The task as it appears in the current assignment.
    fn latest_task(&self, task: &AssignedTask) -> AssignedTask {
        let assignment = Arc::clone(&self.assignments.subscribe().borrow().assignment);
        let latest = assignment.tasks.iter().find(|other| other.id == task.id);
        latest.unwrap_or(task).clone()
    }

    /// Waits for `pause`, or until the image's holders or the registry credentials change.
    async fn wait(&self, task: &AssignedTask, pause: Duration) {
        let mut current = self.assignments.subscribe();
        let changed = current.wait_for(|current| {
            let latest = current.assignment.tasks.iter().find(|other| other.id == task.id);
            latest.is_some_and(|latest| {
                latest.image_holders != task.image_holders
                    || latest.registry_login != task.registry_login
            })
        });
        let _ = timeout(pause, changed).await;
    }

    /// Reports the progress of a slow pull.
    fn progress(&self, id: TaskId, name: &ImageName) -> impl FnMut(Progress) + Send + use<> {
        let (images, name) = (self.clone(), name.familiar());
        let mut reported_at = Instant::now();
        move |step| {
            let Progress::Fetching { bytes, total } = step else { return };
            if reported_at.elapsed() >= PROGRESS_INTERVAL && total > 0 {
                reported_at = Instant::now();
                let percent = bytes.saturating_mul(100) / total;
                images.report_wait(
                    id,
                    format!("pulling {name}, {percent} %"),
                    Some(StatusReason::Pulling),
                );
            }
        }
    }

    /// Reports why a task is waiting.
    pub(crate) fn report_status(&self, id: TaskId, error: String) {
        self.report_wait(id, error, None);
    }

    fn report_wait(&self, id: TaskId, error: String, reason: Option<StatusReason>) {
        let status = TaskStatus {
            state: TaskState::Preparing,
            since: self.assignments.now(),
            message: "preparing".into(),
            error: error.into(),
            reason,
            ..TaskStatus::default()
        };
        self.outbox.put(TaskReport { id, status }, Instant::now());
    }
}

/// The retry delay, given the number of earlier failures.
pub(crate) fn retry_delay(failures: u32) -> Duration {
    RETRY_MIN.saturating_mul(1_u32.checked_shl(failures).unwrap_or(u32::MAX)).min(RETRY_MAX)
}

#[cfg(test)]
mod tests {
    use super::{Duration, retry_delay};

    #[test]
    fn retries_back_off_exponentially() {
        let pauses = [0, 1, 2, 6, 40].map(retry_delay);
        assert_eq!(pauses, [5, 10, 20, 300, 300].map(Duration::from_secs));
    }
}
