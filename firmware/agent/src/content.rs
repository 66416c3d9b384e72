//! Provides the files of a stack to a task, from the content images that its mounts name.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use bramble_cluster::{
    CONTENT_ROOT, Digest, Mount, MountKind, NodeId, Peer, Propagation, SUBPATH_LABEL, TaskId, chain,
};
use bramble_containers::{Delivery, DeliveryStatus, Supervisor, prepare_subpath};
use bramble_images::FetchError;
use bramble_threads::blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::images::Images;

/// The delay between attempts to fetch a content image.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The attempts after which a task starts on the files that its volume already has.
const OPTIONAL_ATTEMPTS: usize = 3;

/// The preparation of one task's mounts.
pub(crate) struct Content<'a> {
    pub(crate) images: &'a Images,
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) node: NodeId,
    pub(crate) task: TaskId,
    /// The name of the task's root file system. Content images are mounted as `NAME.INDEX`.
    pub(crate) rootfs: String,
    pub(crate) cancel: &'a CancellationToken,
}

/// The task's root file system, given its own name or that of one of its content images.
pub(crate) fn owning_rootfs(name: &str) -> &str {
    name.split_once('.').map_or(name, |(owner, _)| owner)
}

impl Content<'_> {
    /// Delivers files to named volumes, and turns unnamed mounts into read-only binds of the image.
    pub(crate) async fn provide(&self, mounts: &mut [Mount]) -> Result<(), String> {
        for (index, mount) in mounts.iter_mut().enumerate() {
            let Some(image) = mount.content_image() else { continue };
            let MountKind::Volume { name, labels, options, .. } = mount.kind.clone() else {
                continue;
            };
            let rootfs = format!("{}.{index}", self.rootfs);
            if !name.is_empty() {
                let container = self.task.into();
                let delivery = Delivery { container, name, labels, options, image };
                self.deliver(delivery, &rootfs, &mount.target).await?;
                continue;
            }
            self.fetch(image, &mount.target, usize::MAX).await?;
            let root = self.mount(&rootfs, image).await?;
            let subpath = labels.get(SUBPATH_LABEL).cloned().unwrap_or_default();
            let source = blocking(move || prepare_subpath(&root, &subpath)).await;
            let source = source.map_err(|error| chain(&error))?.to_string_lossy().into_owned();
            mount.kind = MountKind::Bind { source, propagation: Propagation::Private };
            mount.is_read_only = true;
        }
        Ok(())
    }

    async fn deliver(&self, delivery: Delivery, rootfs: &str, target: &str) -> Result<(), String> {
        let status = self.supervisor.deliver(delivery.clone(), None).await;
        let attempts = match status.map_err(|error| chain(&error))? {
            DeliveryStatus::Current => return Ok(()),
            DeliveryStatus::Outdated => OPTIONAL_ATTEMPTS,
            DeliveryStatus::Required => usize::MAX,
        };
        if !self.fetch(delivery.image, target, attempts).await? {
            let volume = delivery.name;
            tracing::warn!(volume, "no node has the stack's files: using the volume as it is");
            return Ok(());
        }
        let content = self.mount(rootfs, delivery.image).await?;
        self.supervisor.deliver(delivery, Some(content)).await.map_err(|error| chain(&error))?;
        self.images.store.unmount(rootfs).await.map_err(|error| chain(&error))
    }

    async fn mount(&self, rootfs: &str, image: Digest) -> Result<PathBuf, String> {
        let root = self.images.store.mount(rootfs, image).await.map_err(|error| chain(&error))?;
        blocking(move || prepare_subpath(&root, CONTENT_ROOT)).await.map_err(|error| chain(&error))
    }

    /// Fetches an image from any ready node. Returns whether one had it.
    async fn fetch(&self, image: Digest, target: &str, attempts: usize) -> Result<bool, String> {
        let store = &self.images.store;
        let fetching = async {
            for attempt in 0..attempts {
                if store.find(image).is_some() {
                    return Ok(true);
                }
                let sources = self.peers().iter().map(|peer| self.images.source(peer)).collect();
                match store.fetch(image, BTreeSet::new(), sources, |_| {}).await {
                    Ok(_) => return Ok(true),
                    Err(FetchError::Refused { .. } | FetchError::NoSource { .. }) => {}
                    Err(error) => return Err(chain(&error)),
                }
                if attempt == OPTIONAL_ATTEMPTS {
                    let reason = format!(
                        "no reachable node has the files for {target}: deploy the stack again"
                    );
                    self.images.report_status(self.task, reason);
                }
                sleep(RETRY_DELAY).await;
            }
            Ok(false)
        };
        self.cancel.run_until_cancelled(fetching).await.ok_or("cancelled")?
    }

    fn peers(&self) -> Vec<Peer> {
        let map = self.images.assignments.map();
        let map = map.borrow();
        let others = map.nodes.iter().filter(|(id, node)| node.is_ready && **id != self.node);
        others.map(|(id, node)| Peer { id: *id, addresses: node.addresses.clone() }).collect()
    }
}
