//! The image of a task, from wherever it is: this board, another one, or its registry.
//!
//! An image crosses the home's way out once: the leader names the boards that have it, or the one
//! that fetches it from the registry, and the others take it from there. Only if none of them gives it
//! does a board ask the registry itself. What does not come is tried again, ever more seldom, and the
//! task says why it waits.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{
    AssignedTask, Content, Digest, ImageName, Peer, Platform, TaskId, TaskReport, TaskState,
    TaskStatus, chain,
};
use bramble_images::{
    BlobSource, BoardSource, Credentials, FetchError, ImageStore, Progress, PullError,
    RegistrySource, StoredImage,
};
use bramble_peering::Dial;
use tokio::time::{sleep, timeout};

use crate::{orders::Orders, outbox::Outbox};

/// How often other boards are asked before the registry is: the one that fetches the image may have
/// heard of it a moment later.
const BOARD_ROUNDS: usize = 4;
/// Between two of these rounds.
const BOARD_PAUSE: Duration = Duration::from_secs(1);
/// After the first failure; it doubles with each.
const AGAIN_FIRST: Duration = Duration::from_secs(5);
/// After many failures.
const AGAIN_MAX: Duration = Duration::from_secs(300);
/// Between two words on how far an image is: each is an entry in the cluster's log.
const NEWS: Duration = Duration::from_secs(5);

/// Gets images for tasks.
#[derive(Clone)]
pub(crate) struct Images {
    pub(crate) store: ImageStore,
    /// Opens a conversation about blobs.
    pub(crate) dial: Dial,
    /// What this board is.
    pub(crate) platform: Platform,
    pub(crate) orders: Orders,
    pub(crate) outbox: Outbox,
}

/// An image and where to get it.
pub(crate) struct Wanted<'a> {
    pub(crate) name: &'a ImageName,
    /// Whether the local copy gets the name.
    pub(crate) is_named: bool,
    pub(crate) image: Option<Digest>,
    pub(crate) holders: &'a [Peer],
    /// The registry credentials; `None` if the registry must not be asked.
    pub(crate) login: Option<&'a Content>,
}

impl Images {
    /// The image of a task, once it is here. Waits as long as it takes; an error is for good.
    pub(crate) async fn get(&self, task: &AssignedTask) -> Result<Digest, String> {
        let text = &task.spec.container.image.name;
        if let Some(image) = self.find(task) {
            return self.check(text, &image);
        }
        let name: ImageName = text.parse().map_err(|error| chain(&error))?;
        let mut failures = 0;
        loop {
            // Who has it changes while it is waited for.
            let task = self.renewed(task);
            let error = match self.fetch(&task, &name).await {
                Ok(image) => return self.check(text, &image),
                Err(error) => error,
            };
            if let PullError::Fetch(full) = &error
                && full.is_disk_full()
                && self.store.make_room(true).await > 0
            {
                continue;
            }
            let may_come = matches!(
                error,
                PullError::Refused(_)
                    | PullError::Fetch(FetchError::Refused { .. } | FetchError::NoSource { .. })
            );
            if !may_come {
                return Err(chain(&error));
            }
            let pause = again_after(failures);
            failures += 1;
            let reason = chain(&error);
            tracing::info!(name = text, reason, ?pause, "failed to pull image");
            self.tell(task.id, format!("{reason}; retrying in {} s", pause.as_secs()));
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

    /// An image for another processor would start, end with 126, and start again.
    pub(crate) fn check(&self, name: &str, image: &StoredImage) -> Result<Digest, String> {
        if image.runs_on(&self.platform) {
            return Ok(image.digest);
        }
        let (of, own) = (&image.platform, &self.platform);
        Err(format!(
            "image {name} is built for {}/{}, but this node is {}/{}",
            of.os, of.architecture, own.os, own.architecture
        ))
    }

    /// One attempt.
    async fn fetch(&self, task: &AssignedTask, name: &ImageName) -> Result<StoredImage, PullError> {
        let wanted = Wanted {
            name,
            is_named: true,
            image: task.image,
            holders: &task.image_holders,
            login: Some(&task.registry_login),
        };
        self.download(wanted, || self.progress(task.id, name)).await
    }

    /// One attempt to get an image from its holders, and then from its registry.
    pub(crate) async fn download<P: FnMut(Progress) + Send + 'static>(
        &self,
        wanted: Wanted<'_>,
        progress: impl Fn() -> P,
    ) -> Result<StoredImage, PullError> {
        let Wanted { name, is_named, image, holders, login } = wanted;
        let (may_pull, login) = (login.is_some(), login.and_then(|it| Credentials::read(it)));
        let Some(image) = image else {
            return Ok(self.store.pull(name, login, |_| Vec::new(), progress()).await?.image);
        };
        let names = BTreeSet::from_iter(is_named.then(|| name.clone()));
        tracing::info!(%name, %image, holders = holders.len(), "pulling image");
        let rounds = if holders.is_empty() { 0 } else { BOARD_ROUNDS };
        for _ in 0..rounds {
            let sources = holders.iter().map(|holder| self.source(holder)).collect();
            let progress = progress();
            match self.store.fetch(image, names.clone(), sources, progress).await {
                Err(FetchError::Refused { .. }) if may_pull => sleep(BOARD_PAUSE).await,
                result => return Ok(result?),
            }
        }
        let registries = self.store.registries().sessions(name, login).into_iter();
        let registries = registries.filter(|_| may_pull).map(|session| {
            let source: Box<dyn BlobSource> = Box::new(RegistrySource::new(session));
            source
        });
        let progress = progress();
        Ok(self.store.fetch(image, names, registries.collect(), progress).await?)
    }

    /// A board that has an image, or will.
    pub(crate) fn source(&self, holder: &Peer) -> Box<dyn BlobSource> {
        let (dial, holder) = (Arc::clone(&self.dial), holder.clone());
        let address = holder.addresses.first().map(|address| address.ip().to_string());
        let name = address.unwrap_or_else(|| holder.id.to_string());
        Box::new(BoardSource::new(name, move || dial(holder.clone())))
    }

    /// The task as it is ordered now.
    fn renewed(&self, task: &AssignedTask) -> AssignedTask {
        let assignment = Arc::clone(&self.orders.subscribe().borrow().assignment);
        let renewed = assignment.tasks.iter().find(|other| other.id == task.id);
        renewed.unwrap_or(task).clone()
    }

    /// Waits for a while, or until others have the image, or it may be had by another log-in.
    async fn wait(&self, task: &AssignedTask, pause: Duration) {
        let mut current = self.orders.subscribe();
        let others = current.wait_for(|current| {
            let renewed = current.assignment.tasks.iter().find(|other| other.id == task.id);
            renewed.is_some_and(|renewed| {
                renewed.image_holders != task.image_holders
                    || renewed.registry_login != task.registry_login
            })
        });
        let _ = timeout(pause, others).await;
    }

    /// Says how far an image is, if that takes long.
    fn progress(&self, id: TaskId, name: &ImageName) -> impl FnMut(Progress) + Send + use<> {
        let (images, name) = (self.clone(), name.familiar());
        let mut told = Instant::now();
        move |step| {
            let Progress::Fetching { bytes, total } = step else { return };
            if told.elapsed() >= NEWS && total > 0 {
                told = Instant::now();
                images.tell(id, format!("pulling {name}, {} %", bytes.saturating_mul(100) / total));
            }
        }
    }

    /// Tells the cluster what a task waits for.
    pub(crate) fn tell(&self, id: TaskId, error: String) {
        let status = TaskStatus {
            state: TaskState::Preparing,
            since: self.orders.now(),
            message: "preparing".into(),
            error: error.into(),
            ..TaskStatus::default()
        };
        self.outbox.put(TaskReport { id, status }, Instant::now());
    }
}

/// How long to wait after an attempt that failed, and so many before it.
pub(crate) fn again_after(failures: u32) -> Duration {
    AGAIN_FIRST.saturating_mul(1_u32.checked_shl(failures).unwrap_or(u32::MAX)).min(AGAIN_MAX)
}

#[cfg(test)]
mod tests {
    use super::{Duration, again_after};

    #[test]
    fn what_does_not_come_is_tried_ever_more_seldom() {
        let pauses = [0, 1, 2, 6, 40].map(again_after);
        assert_eq!(pauses, [5, 10, 20, 300, 300].map(Duration::from_secs));
    }
}
