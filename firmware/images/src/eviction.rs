//! Automatic image eviction.
//!
//! Only images fetched automatically, for a task or a mirror client, are evicted, because they can
//! be fetched again. An image that a user loaded, pulled, built or tagged may be the last copy and
//! stays until the user removes it. One that a revision or the trash refers to goes only after its
//! registry has confirmed that it has the image.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant, SystemTime},
};

use bramble_cluster::{Digest, Timestamp};

use super::{
    FetchError, ImageStore, LoadError, UnpackError,
    blobs::BlobError,
    clock,
    store::{ConfirmReplaceable, Inner, Question},
};

/// An image unused for this long is evicted regardless of free space.
const MAX_IDLE: Duration = Duration::from_secs(14 * 24 * 3_600);
/// A new image is kept this long regardless of free space, because the next task may need it.
const MIN_IDLE: Duration = Duration::from_secs(600);
/// Images give way below this much free space, or a quarter of a small disk. That is well before a
/// disk counts as nearly full, and before backups are refused.
const HEADROOM_BYTES: u64 = 4 << 30;
/// How long a disk that stays short of space waits before the registries are asked again.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// Why images are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Occasion {
    /// Old images expire.
    Expiry,
    /// A periodic check has found little free space.
    Shortage,
    /// A write needs the space now.
    Demand,
}

/// The properties of an image that decide its eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Candidate {
    image: Digest,
    used_at: Timestamp,
    /// Whether it was fetched for a user who may not have started it yet.
    is_fresh: bool,
    /// Whether a container uses it.
    is_in_use: bool,
    /// Whether a user named it.
    is_user_named: bool,
    /// Whether it is a service's current or previous image, which a failover or rollback needs
    /// immediately.
    is_service_image: bool,
}

/// The images to evict, least recently used first: all old ones, and under disk pressure all but
/// the new ones. A service's image is never removed: this node may hold the last copy.
fn to_remove(mut candidates: Vec<Candidate>, now: Timestamp, is_scarce: bool) -> Vec<Digest> {
    let age = if is_scarce { MIN_IDLE } else { MAX_IDLE };
    candidates.retain(|it| !it.is_in_use && !it.is_user_named && !it.is_service_image);
    candidates.retain(|image| now.since(image.used_at) >= age || (is_scarce && !image.is_fresh));
    candidates.sort_by_key(|it| (it.used_at, it.image));
    candidates.into_iter().map(|it| it.image).collect()
}

impl ImageStore {
    /// Lets the images of older revisions be evicted. Only the first call has an effect.
    pub fn confirm_with(&self, confirm: ConfirmReplaceable) {
        drop(self.inner.evictions.confirm.set(confirm));
    }

    /// The free space on the store's disk, in bytes.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.inner.directory)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    /// The device number of the store's file system.
    pub fn device(&self) -> std::io::Result<u64> {
        Ok(rustix::fs::stat(&self.inner.directory)?.st_dev)
    }

    /// Evicts old, unused images that were fetched automatically, and newer ones too if space
    /// `is_scarce`. Returns the number removed, including those of a concurrent call.
    pub async fn evict_unused(&self, is_scarce: bool) -> usize {
        self.evict(if is_scarce { Occasion::Demand } else { Occasion::Expiry }).await
    }

    /// Evicts images if the disk would be short of space after `bytes` are written.
    pub(crate) async fn make_room(&self, bytes: u64) {
        if bytes > 0 && self.is_short_after(bytes).await {
            self.evict(Occasion::Demand).await;
        }
    }

    /// Evicts images if the disk is short of space.
    pub(crate) async fn relieve_disk(&self) {
        if self.is_short_after(0).await {
            self.evict(Occasion::Shortage).await;
        }
    }

    async fn is_short_after(&self, bytes: u64) -> bool {
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || inner.is_short_after(bytes)).await
    }

    async fn evict(&self, occasion: Occasion) -> usize {
        let evictions = &self.inner.evictions;
        let before = evictions.count.load(Ordering::Relaxed);
        let mut last_question = evictions.turn.lock().await;
        let is_scarce = occasion != Occasion::Expiry;
        let inner = Arc::clone(&self.inner);
        let images = crate::blocking(move || inner.referenced_candidates(is_scarce)).await;
        let is_repeated = last_question.as_ref().is_some_and(|last| {
            occasion == Occasion::Shortage
                && images.is_subset(&last.images)
                && last.asked_at.elapsed() < CONFIRM_INTERVAL
        });
        let mut confirmed = BTreeSet::new();
        if let Some(confirm) =
            evictions.confirm.get().filter(|_| !images.is_empty() && !is_repeated)
        {
            confirmed = confirm(images.clone(), is_scarce).await;
            *last_question = Some(Question { images, asked_at: Instant::now() });
        }
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || {
            inner.pack();
            let removed =
                inner.evict_images(is_scarce, &confirmed) + inner.evict_mirrored(is_scarce);
            if removed > 0 || occasion == Occasion::Demand {
                inner.collect_garbage();
            }
            inner.evictions.count.fetch_add(removed, Ordering::Relaxed) + removed - before
        })
        .await
    }
}

impl Inner {
    /// Whether the disk would have less than its headroom after `bytes` are written. Blocks.
    pub(crate) fn is_short_after(&self, bytes: u64) -> bool {
        rustix::fs::statvfs(&self.directory).is_ok_and(|disk| {
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let headroom = HEADROOM_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 4);
            free.saturating_sub(bytes) < headroom
        })
    }

    /// The images that could be evicted if no revision referred to them. Blocks.
    fn candidates(&self, is_scarce: bool) -> Vec<Digest> {
        let images = Vec::from_iter(self.state().images.values().cloned());
        let candidates = images.iter().map(|image| {
            let used_at = self.used_at(image.manifest);
            let state = self.state();
            Candidate {
                image: image.digest,
                used_at,
                is_fresh: state.retention.is_fresh(image.digest),
                is_in_use: state.containers().values().any(|(used, _)| *used == image.digest),
                is_user_named: image.named_at != Timestamp::default(),
                is_service_image: state.retention.is_required(image.digest),
            }
        });
        to_remove(candidates.collect(), clock::now(), is_scarce)
    }

    fn referenced_candidates(&self, is_scarce: bool) -> BTreeSet<Digest> {
        let candidates = self.candidates(is_scarce).into_iter();
        candidates.filter(|image| self.state().retention.is_in_revision(*image)).collect()
    }

    fn evict_images(&self, is_scarce: bool, confirmed: &BTreeSet<Digest>) -> usize {
        let removed = self.change(|images, _| {
            let mut evicted = self.candidates(is_scarce);
            evicted.retain(|image| {
                confirmed.contains(image) || !self.state().retention.is_in_revision(*image)
            });
            for digest in &evicted {
                tracing::info!(image = %digest, is_scarce, "removing an unused image");
                images.remove(digest);
            }
            Ok::<_, crate::IndexError>(evicted.len())
        });
        removed.unwrap_or_else(|error| {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to remove unused images"
            );
            0
        })
    }

    /// Evicts mirrored content by the same rules.
    fn evict_mirrored(&self, is_scarce: bool) -> usize {
        let mut removed = 0;
        let is_needed = |image: Digest| {
            let retention = &self.state().retention;
            retention.is_known()
                && (retention.is_required(image) || (!is_scarce && retention.is_in_revision(image)))
        };
        let changed = self.change_pushed(|pushed| {
            let candidates = pushed.artifacts.iter().map(|(digest, artifact)| Candidate {
                image: *digest,
                used_at: self.used_at(*digest),
                is_fresh: true,
                is_in_use: false,
                is_user_named: artifact.named_at != Timestamp::default(),
                is_service_image: is_needed(*digest),
            });
            let evicted = to_remove(candidates.collect(), clock::now(), is_scarce);
            evicted.iter().for_each(|digest| drop(pushed.artifacts.remove(digest)));
            removed = evicted.len();
            Ok::<_, crate::IndexError>(())
        });
        if let Err(error) = changed {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to evict mirrored content"
            );
            return 0;
        }
        removed
    }

    /// An image's last use, stored as its manifest's mtime. Defaults to now.
    fn used_at(&self, manifest: Digest) -> Timestamp {
        let modified = fs::metadata(self.blobs.path(manifest)).and_then(|it| it.modified());
        modified
            .ok()
            .filter(|at| *at >= SystemTime::UNIX_EPOCH)
            .map_or_else(clock::now, clock::timestamp)
    }

    /// Records the current time as an image's last use.
    pub(crate) fn record_use(&self, image: Digest) {
        if let Some(image) = self.image(image) {
            self.record_manifest_use(image.manifest);
        }
    }

    /// Records a use by manifest digest.
    pub(crate) fn record_manifest_use(&self, manifest: Digest) {
        let file = fs::File::options().write(true).open(self.blobs.path(manifest));
        let result = file.and_then(|file| file.set_modified(std::time::SystemTime::now()));
        if let Err(error) = result {
            tracing::debug!(%error, "failed to record when an image was last used");
        }
    }
}

impl FetchError {
    /// Whether the disk was full.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Blob(BlobError::DiskFull(_)) => true,
            Self::Unusable { source, .. } => source.is_disk_full(),
            _ => false,
        }
    }
}

impl LoadError {
    pub(crate) const fn is_disk_full(&self) -> bool {
        matches!(
            self,
            Self::Blob(BlobError::DiskFull(_)) | Self::Unpack(UnpackError::DiskFull { .. })
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Digest, Duration, MAX_IDLE, MIN_IDLE, Timestamp, to_remove};

    const HOUR: Duration = Duration::from_secs(3_600);

    fn image(byte: u8, age: Duration) -> Candidate {
        let used_at = Timestamp::default() + MAX_IDLE * 2 - age;
        let image = Digest::from_bytes([byte; 32]);
        Candidate {
            image,
            used_at,
            is_fresh: true,
            is_in_use: false,
            is_user_named: false,
            is_service_image: false,
        }
    }

    fn evicted(images: &[Candidate], is_scarce: bool) -> Vec<u8> {
        let evicted = to_remove(images.to_vec(), Timestamp::default() + MAX_IDLE * 2, is_scarce);
        evicted.iter().map(|digest| digest.as_bytes()[0]).collect()
    }

    #[test]
    fn newer_images_are_evicted_only_under_disk_pressure() {
        let images =
            [image(1, HOUR), image(2, MAX_IDLE), image(3, MAX_IDLE + HOUR), image(4, MIN_IDLE / 2)];
        assert_eq!(evicted(&images, false), [3, 2]);
        assert_eq!(evicted(&images, true), [3, 2, 1]);
    }

    #[test]
    fn images_in_use_or_named_by_a_user_are_kept() {
        let used = Candidate { is_in_use: true, ..image(1, MAX_IDLE * 2) };
        let named = Candidate { is_user_named: true, ..image(2, MAX_IDLE * 2) };
        assert!(evicted(&[used, named], true).is_empty());
    }

    #[test]
    fn images_of_services_stay_even_on_a_full_disk() {
        let previous = Candidate { is_service_image: true, ..image(1, MAX_IDLE * 2) };
        let younger = Candidate { is_service_image: true, ..image(2, MAX_IDLE) };
        assert!(evicted(&[previous, younger], false).is_empty());
        assert_eq!(evicted(&[previous, younger, image(3, HOUR)], true), [3]);
        assert!(evicted(&[younger, previous], true).is_empty());
    }
}
