//! Automatic image eviction.
//!
//! Only images fetched automatically, for a task or a mirror client, are evicted, because they can
//! be fetched again. An image that a user loaded, pulled, built or tagged may be the last copy and
//! stays until the user removes it.

use std::{
    collections::BTreeSet,
    fs,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bramble_cluster::{Digest, Timestamp};

use super::{
    FetchError, ImageStore, LoadError, UnpackError, blobs::BlobError, clock, store::Inner,
};

/// An image unused for this long is evicted regardless of free space.
const MAX_IDLE: Duration = Duration::from_secs(14 * 24 * 3_600);
/// An image used this recently is kept regardless of free space, because the next task may need it.
const MIN_IDLE: Duration = Duration::from_secs(600);

/// The properties of an image that decide its eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Candidate {
    image: Digest,
    used_at: Timestamp,
    /// Whether a container uses it.
    is_in_use: bool,
    /// Whether a user named it.
    is_user_named: bool,
    /// Whether it is a service's current or previous image, which a failover or rollback needs
    /// immediately.
    is_service_image: bool,
}

/// The images to evict, least recently used first: all old ones, and under disk pressure all not
/// used recently. A service's image is never removed: this node may hold the last copy.
fn to_remove(mut candidates: Vec<Candidate>, now: Timestamp, is_scarce: bool) -> Vec<Digest> {
    let age = if is_scarce { MIN_IDLE } else { MAX_IDLE };
    candidates.retain(|it| !it.is_in_use && !it.is_user_named && !it.is_service_image);
    candidates.retain(|it| now.since(it.used_at) >= age);
    candidates.sort_by_key(|it| (it.used_at, it.image));
    candidates.into_iter().map(|it| it.image).collect()
}

impl ImageStore {
    /// Sets the current and rollback images of the cluster's services.
    pub fn set_services(&self, images: BTreeSet<Digest>) {
        self.inner.state().services = Some(images);
    }

    /// Sets the images of stored stack revisions. They do not expire, but ten versions of an
    /// application can fill an SD card, so copies that can be fetched again are evicted under disk
    /// pressure.
    pub fn set_revisions(&self, images: BTreeSet<Digest>) {
        self.inner.state().revisions = images;
    }

    /// The free space on the store's disk, in bytes.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.inner.directory)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    /// Evicts old, unused images that were fetched automatically, and newer ones too if space
    /// `is_scarce`. Returns the number removed.
    pub async fn evict_unused(&self, is_scarce: bool) -> usize {
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || inner.evict_unused(is_scarce)).await
    }
}

impl Inner {
    /// The images to keep; `None` until the cluster has named them.
    fn referenced(&self, is_scarce: bool) -> Option<BTreeSet<Digest>> {
        let state = self.state();
        let services = state.services.as_ref()?;
        Some(if is_scarce { services.clone() } else { services | &state.revisions })
    }

    fn evict_unused(&self, is_scarce: bool) -> usize {
        let services = self.referenced(is_scarce);
        let removed = self.change(|images, containers| {
            let candidates = images.values().map(|image| Candidate {
                image: image.digest,
                used_at: self.used_at(image.manifest),
                is_in_use: containers.values().any(|(used, _)| *used == image.digest),
                is_user_named: image.named_at != Timestamp::default(),
                is_service_image: services.as_ref().is_none_or(|it| it.contains(&image.digest)),
            });
            let evicted = to_remove(candidates.collect(), clock::now(), is_scarce);
            for digest in &evicted {
                tracing::info!(image = %digest, is_scarce, "removing an unused image");
                images.remove(digest);
            }
            Ok::<_, crate::IndexError>(evicted.len())
        });
        let removed = removed.unwrap_or_else(|error| {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to remove unused images"
            );
            0
        });
        let removed = removed + self.evict_mirrored(is_scarce);
        if removed > 0 || is_scarce {
            self.collect_garbage();
        }
        removed
    }

    /// Evicts mirrored content by the same rules.
    fn evict_mirrored(&self, is_scarce: bool) -> usize {
        let mut removed = 0;
        let services = self.referenced(is_scarce).unwrap_or_default();
        let changed = self.change_pushed(|pushed| {
            let candidates = pushed.artifacts.iter().map(|(digest, artifact)| Candidate {
                image: *digest,
                used_at: self.used_at(*digest),
                is_in_use: false,
                is_user_named: artifact.named_at != Timestamp::default(),
                is_service_image: services.contains(digest),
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
            Self::Unusable { source, .. } => matches!(
                **source,
                LoadError::Blob(BlobError::DiskFull(_))
                    | LoadError::Unpack(UnpackError::DiskFull { .. })
            ),
            _ => false,
        }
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
