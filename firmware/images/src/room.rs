//! Room on the card: which images go by themselves, and when.
//!
//! Only what came by itself, for a task or for a computer that has the board for a mirror: it can be had
//! again. What a person loaded, pulled, built or
//! named stays until he removes it; it may be the last copy.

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

/// An image that nothing used for so long goes, however much room there is.
const OLD: Duration = Duration::from_secs(14 * 24 * 3_600);
/// One that was in use so short a time ago stays, however little room there is: the next task may
/// want it.
const RECENT: Duration = Duration::from_secs(600);

/// An image, as far as it matters whether it goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Candidate {
    image: Digest,
    used_at: Timestamp,
    /// Whether a container stands on it.
    is_in_use: bool,
    /// Whether a person gave it its name.
    is_given: bool,
    /// Whether a service runs it, or ran it before its last update: a board that fails or an update that
    /// is taken back would want it at once.
    is_services: bool,
}

/// Which images go, the longest unused first: all that are old, and if room is scarce all that nobody
/// needed of late. A service's image is never removed: this node may hold the last copy.
fn to_remove(mut candidates: Vec<Candidate>, now: Timestamp, is_scarce: bool) -> Vec<Digest> {
    let age = if is_scarce { RECENT } else { OLD };
    candidates.retain(|it| !it.is_in_use && !it.is_given && !it.is_services);
    candidates.retain(|it| now.since(it.used_at) >= age);
    candidates.sort_by_key(|it| (it.used_at, it.image));
    candidates.into_iter().map(|it| it.image).collect()
}

impl ImageStore {
    /// Hears what the cluster's services run, and would run again if their last update were taken back.
    pub fn set_services(&self, images: BTreeSet<Digest>) {
        self.inner.state().services = Some(images);
    }

    /// Sets the images of stored stack revisions. They do not expire, but ten versions of an
    /// application can fill a card, so copies that can be fetched again yield to a full disk.
    pub fn set_revisions(&self, images: BTreeSet<Digest>) {
        self.inner.state().revisions = images;
    }

    /// The free space on the store's disk, in bytes.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.inner.folder)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    /// Removes images that came by themselves and that nothing needs any more: old ones, and if room
    /// `is_scarce` younger ones. Returns how many went.
    pub async fn make_room(&self, is_scarce: bool) -> usize {
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || inner.make_room(is_scarce)).await
    }
}

impl Inner {
    /// The images to keep; `None` until the cluster has named them.
    fn referenced(&self, is_scarce: bool) -> Option<BTreeSet<Digest>> {
        let state = self.state();
        let services = state.services.as_ref()?;
        Some(if is_scarce { services.clone() } else { services | &state.revisions })
    }

    fn make_room(&self, is_scarce: bool) -> usize {
        let services = self.referenced(is_scarce);
        let removed = self.change(|images, containers| {
            let candidates = images.values().map(|image| Candidate {
                image: image.digest,
                used_at: self.used_at(image.manifest),
                is_in_use: containers.values().any(|(used, _)| *used == image.digest),
                is_given: image.named_at != Timestamp::default(),
                is_services: services.as_ref().is_none_or(|it| it.contains(&image.digest)),
            });
            let gone = to_remove(candidates.collect(), clock::now(), is_scarce);
            for digest in &gone {
                tracing::info!(image = %digest, is_scarce, "removing an unused image");
                images.remove(digest);
            }
            Ok::<_, crate::IndexError>(gone.len())
        });
        let removed = removed.unwrap_or_else(|error| {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to remove unused images"
            );
            0
        });
        let removed = removed + self.forget_mirrored(is_scarce);
        if removed > 0 || is_scarce {
            self.collect_garbage();
        }
        removed
    }

    /// The same for what was passed on from other registries.
    fn forget_mirrored(&self, is_scarce: bool) -> usize {
        let mut removed = 0;
        let services = self.referenced(is_scarce).unwrap_or_default();
        let changed = self.change_pushed(|pushed| {
            let candidates = pushed.artifacts.iter().map(|(digest, artifact)| Candidate {
                image: *digest,
                used_at: self.used_at(*digest),
                is_in_use: false,
                is_given: artifact.named_at != Timestamp::default(),
                is_services: services.contains(digest),
            });
            let gone = to_remove(candidates.collect(), clock::now(), is_scarce);
            gone.iter().for_each(|digest| drop(pushed.artifacts.remove(digest)));
            removed = gone.len();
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

    /// When an image was last used: its manifest's file keeps that. One without is as good as new.
    fn used_at(&self, manifest: Digest) -> Timestamp {
        let modified = fs::metadata(self.blobs.path(manifest)).and_then(|it| it.modified());
        modified
            .ok()
            .filter(|at| *at >= SystemTime::UNIX_EPOCH)
            .map_or_else(clock::now, clock::timestamp)
    }

    /// Notes that an image was in use until now.
    pub(crate) fn note_use(&self, image: Digest) {
        if let Some(image) = self.image(image) {
            self.note_use_of(image.manifest);
        }
    }

    /// The same, given its manifest.
    pub(crate) fn note_use_of(&self, manifest: Digest) {
        let file = fs::File::options().write(true).open(self.blobs.path(manifest));
        let noted = file.and_then(|file| file.set_modified(std::time::SystemTime::now()));
        if let Err(error) = noted {
            tracing::debug!(%error, "failed to record when an image was last used");
        }
    }
}

impl FetchError {
    /// Whether there was no room.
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
    use super::{Candidate, Digest, Duration, OLD, RECENT, Timestamp, to_remove};

    const HOUR: Duration = Duration::from_secs(3_600);

    fn image(byte: u8, age: Duration) -> Candidate {
        let used_at = Timestamp::default() + OLD * 2 - age;
        let image = Digest::from_bytes([byte; 32]);
        Candidate { image, used_at, is_in_use: false, is_given: false, is_services: false }
    }

    fn gone(images: &[Candidate], is_scarce: bool) -> Vec<u8> {
        let gone = to_remove(images.to_vec(), Timestamp::default() + OLD * 2, is_scarce);
        gone.iter().map(|digest| digest.as_bytes()[0]).collect()
    }

    #[test]
    fn old_images_go_and_young_ones_only_when_room_is_scarce() {
        let images = [image(1, HOUR), image(2, OLD), image(3, OLD + HOUR), image(4, RECENT / 2)];
        assert_eq!(gone(&images, false), [3, 2]);
        assert_eq!(gone(&images, true), [3, 2, 1]);
    }

    #[test]
    fn what_is_in_use_or_was_given_by_a_person_stays() {
        let used = Candidate { is_in_use: true, ..image(1, OLD * 2) };
        let given = Candidate { is_given: true, ..image(2, OLD * 2) };
        assert!(gone(&[used, given], true).is_empty());
    }

    #[test]
    fn images_of_services_stay_even_on_a_full_disk() {
        let previous = Candidate { is_services: true, ..image(1, OLD * 2) };
        let younger = Candidate { is_services: true, ..image(2, OLD) };
        assert!(gone(&[previous, younger], false).is_empty());
        assert_eq!(gone(&[previous, younger, image(3, HOUR)], true), [3]);
        assert!(gone(&[younger, previous], true).is_empty());
    }
}
