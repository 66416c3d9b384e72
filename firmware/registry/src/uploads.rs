//! Uploads under way: few, bounded, and gone when nobody goes on with them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_control::random::random;
use bramble_images::{ImageStore, Upload};
use tokio::time::sleep;

use crate::refusal::{Code, Refusal};

/// Uploads at the same time. Docker's client has five.
const UPLOADS: usize = 64;
/// How long an upload waits for its next piece.
const IDLE: Duration = Duration::from_secs(15 * 60);
/// After the last upload, how long blobs wait for the manifest that names them.
const UNNAMED: Duration = Duration::from_secs(60 * 60);
/// Between two looks at what was given up.
const LOOK: Duration = Duration::from_secs(60);

/// Uploads to this board. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uploads(Arc<Mutex<Open>>);

#[derive(Debug, Default)]
struct Open {
    uploads: BTreeMap<String, Waiting>,
    /// When somebody last sent something; `None` while nothing is left of any upload.
    last: Option<Instant>,
}

#[derive(Debug)]
struct Waiting {
    repository: String,
    /// `None` while a piece of it comes.
    upload: Option<Upload>,
    since: Instant,
}

impl Uploads {
    /// Begins one and says what it is called.
    pub(super) async fn begin(
        &self,
        images: &ImageStore,
        repository: &str,
    ) -> Result<String, Refusal> {
        let upload = Some(images.begin_upload().await?);
        let number: [u8; 16] = random().map_err(|error| Refusal::new(Code::Unknown, error))?;
        let id = hex::encode(number);
        self.watch(images);
        let mut open = self.lock();
        if open.uploads.len() >= UPLOADS {
            let message =
                format!("{UPLOADS} uploads are in progress: try again when one has finished");
            return Err(Refusal::new(Code::TooManyRequests, message));
        }
        let (repository, since) = (repository.to_owned(), Instant::now());
        open.uploads.insert(id.clone(), Waiting { repository, upload, since });
        Ok(id)
    }

    /// Takes one to go on with it. It has to be given back, or ended.
    pub(super) fn take(&self, repository: &str, id: &str) -> Result<Upload, Refusal> {
        let mut open = self.lock();
        let waiting = open.uploads.get_mut(id).filter(|it| it.repository == repository);
        let unknown =
            || Refusal::new(Code::BlobUploadUnknown, "upload not found: restart the upload");
        let busy = || {
            Refusal::new(Code::TooManyRequests, "another chunk of this upload is still in progress")
        };
        waiting.ok_or_else(unknown)?.upload.take().ok_or_else(busy)
    }

    /// Gives one back to wait for its next piece, unless it was cancelled.
    pub(super) fn give_back(&self, id: &str, upload: Upload) {
        let mut open = self.lock();
        let now = Instant::now();
        open.last = Some(now);
        if let Some(waiting) = open.uploads.get_mut(id) {
            (waiting.upload, waiting.since) = (Some(upload), now);
        }
    }

    /// Forgets one; whether there was one.
    pub(super) fn end(&self, repository: &str, id: &str) -> bool {
        let mut open = self.lock();
        open.last = Some(Instant::now());
        let is_there = open.uploads.get(id).is_some_and(|it| it.repository == repository);
        is_there && open.uploads.remove(id).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sees to it that nothing is left of uploads that nobody goes on with.
    fn watch(&self, images: &ImageStore) {
        if self.lock().last.replace(Instant::now()).is_some() {
            return;
        }
        let (uploads, images) = (self.clone(), images.clone());
        bramble_threads::spawn(async move {
            loop {
                sleep(LOOK).await;
                if uploads.expire(Instant::now()) {
                    images.forget_loose_blobs().await;
                    return;
                }
            }
        });
    }

    /// Forgets what has waited too long; whether nothing is left, blobs without a manifest included.
    fn expire(&self, now: Instant) -> bool {
        let mut open = self.lock();
        open.uploads.retain(|_, it| it.upload.is_none() || now.duration_since(it.since) < IDLE);
        let is_quiet = open.last.is_none_or(|last| now.duration_since(last) >= UNNAMED);
        let is_over = open.uploads.is_empty() && is_quiet;
        if is_over {
            open.last = None;
        }
        is_over
    }
}

#[cfg(test)]
mod tests {
    use bramble_images::ImageStoreOptions;

    use super::*;

    #[tokio::test]
    async fn what_nobody_goes_on_with_is_forgotten() {
        let folder = tempfile::tempdir().expect("a folder");
        let images = ImageStore::open(ImageStoreOptions::new(folder.path())).expect("a store");
        let uploads = Uploads::default();
        let id = uploads.begin(&images, "a").await.expect("there is room");
        assert!(uploads.take("b", &id).is_err(), "it is another repository's");
        let upload = uploads.take("a", &id).expect("it waits");
        assert_eq!(uploads.take("a", &id).expect_err("busy").code, Code::TooManyRequests);
        let later = Instant::now() + IDLE;
        assert!(!uploads.expire(later), "a piece comes");
        uploads.give_back(&id, upload);
        assert!(!uploads.expire(later + Duration::from_secs(1)), "its blobs wait for a manifest");
        assert_eq!(uploads.take("a", &id).expect_err("gone").code, Code::BlobUploadUnknown);
        assert!(uploads.expire(later + UNNAMED));
        assert_eq!(std::fs::read_dir(folder.path().join("incoming")).expect("a folder").count(), 0);
    }

    #[tokio::test]
    async fn there_are_few_at_a_time() {
        let folder = tempfile::tempdir().expect("a folder");
        let images = ImageStore::open(ImageStoreOptions::new(folder.path())).expect("a store");
        let uploads = Uploads::default();
        for _ in 0..UPLOADS {
            uploads.begin(&images, "a").await.expect("there is room");
        }
        let refused = uploads.begin(&images, "a").await.expect_err("there is none");
        assert_eq!(refused.code, Code::TooManyRequests);
    }
}
