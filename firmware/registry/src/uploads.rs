//! Uploads in progress. Their number is limited, and abandoned ones expire.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_control::random::random;
use bramble_images::{ImageStore, Upload};
use tokio::time::sleep;

use crate::error::{Code, ErrorResponse};

/// The maximum number of concurrent uploads. Docker's client uses five.
const UPLOADS_MAX: usize = 64;
/// How long an upload waits for its next chunk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// After the last upload, how long blobs wait for the manifest that names them.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// How often abandoned uploads are checked for.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The uploads to this node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uploads(Arc<Mutex<UploadTable>>);

#[derive(Debug, Default)]
struct UploadTable {
    uploads: BTreeMap<String, PendingUpload>,
    /// The time of the last activity; `None` once everything has been cleaned up.
    last_activity: Option<Instant>,
}

#[derive(Debug)]
struct PendingUpload {
    repository: String,
    /// `None` while a chunk is being received.
    upload: Option<Upload>,
    since: Instant,
}

impl Uploads {
    /// Starts an upload, and returns its ID.
    pub(super) async fn begin(
        &self,
        images: &ImageStore,
        repository: &str,
    ) -> Result<String, ErrorResponse> {
        let upload = Some(images.begin_upload().await?);
        let number: [u8; 16] =
            random().map_err(|error| ErrorResponse::new(Code::Unknown, error))?;
        let id = hex::encode(number);
        self.start_cleanup(images);
        let mut table = self.lock();
        if table.uploads.len() >= UPLOADS_MAX {
            let message =
                format!("{UPLOADS_MAX} uploads are in progress: try again when one has finished");
            return Err(ErrorResponse::new(Code::TooManyRequests, message));
        }
        let (repository, since) = (repository.to_owned(), Instant::now());
        table.uploads.insert(id.clone(), PendingUpload { repository, upload, since });
        Ok(id)
    }

    /// Takes an upload to continue it. The caller must release or remove it.
    pub(super) fn take(&self, repository: &str, id: &str) -> Result<Upload, ErrorResponse> {
        let mut table = self.lock();
        let pending = table.uploads.get_mut(id).filter(|it| it.repository == repository);
        let unknown =
            || ErrorResponse::new(Code::BlobUploadUnknown, "upload not found: restart the upload");
        let busy = || {
            ErrorResponse::new(
                Code::TooManyRequests,
                "another chunk of this upload is still in progress",
            )
        };
        pending.ok_or_else(unknown)?.upload.take().ok_or_else(busy)
    }

    /// Returns an upload to wait for its next chunk, unless it was cancelled.
    pub(super) fn release(&self, id: &str, upload: Upload) {
        let mut table = self.lock();
        let now = Instant::now();
        table.last_activity = Some(now);
        if let Some(pending) = table.uploads.get_mut(id) {
            (pending.upload, pending.since) = (Some(upload), now);
        }
    }

    /// Removes an upload, and returns whether it existed.
    pub(super) fn remove(&self, repository: &str, id: &str) -> bool {
        let mut table = self.lock();
        table.last_activity = Some(Instant::now());
        let exists = table.uploads.get(id).is_some_and(|it| it.repository == repository);
        exists && table.uploads.remove(id).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, UploadTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the cleanup task, unless it is running.
    fn start_cleanup(&self, images: &ImageStore) {
        if self.lock().last_activity.replace(Instant::now()).is_some() {
            return;
        }
        let (uploads, images) = (self.clone(), images.clone());
        bramble_threads::spawn(async move {
            loop {
                sleep(POLL_INTERVAL).await;
                if uploads.expire(Instant::now()) {
                    images.delete_unreferenced_blobs().await;
                    return;
                }
            }
        });
    }

    /// Removes idle uploads. Returns whether none is left and unreferenced blobs may be deleted.
    fn expire(&self, now: Instant) -> bool {
        let mut table = self.lock();
        table
            .uploads
            .retain(|_, it| it.upload.is_none() || now.duration_since(it.since) < IDLE_TIMEOUT);
        let is_idle =
            table.last_activity.is_none_or(|last| now.duration_since(last) >= MANIFEST_TIMEOUT);
        let is_finished = table.uploads.is_empty() && is_idle;
        if is_finished {
            table.last_activity = None;
        }
        is_finished
    }
}

#[cfg(test)]
mod tests {
    use bramble_images::ImageStoreOptions;

    use super::*;

    #[tokio::test]
    async fn abandoned_uploads_expire() {
        let directory = tempfile::tempdir().expect("create the directory");
        let images = ImageStore::open(ImageStoreOptions::new(directory.path()))
            .expect("open the image store");
        let uploads = Uploads::default();
        let id = uploads.begin(&images, "a").await.expect("below the limit");
        assert!(uploads.take("b", &id).is_err(), "the upload belongs to another repository");
        let upload = uploads.take("a", &id).expect("the upload is pending");
        assert_eq!(
            uploads.take("a", &id).expect_err("the upload is busy").code,
            Code::TooManyRequests
        );
        let later = Instant::now() + IDLE_TIMEOUT;
        assert!(!uploads.expire(later), "an active upload does not expire");
        uploads.release(&id, upload);
        assert!(!uploads.expire(later + Duration::from_secs(1)), "blobs are retained");
        assert_eq!(
            uploads.take("a", &id).expect_err("the upload has expired").code,
            Code::BlobUploadUnknown
        );
        assert!(uploads.expire(later + MANIFEST_TIMEOUT));
        assert_eq!(
            std::fs::read_dir(directory.path().join("incoming"))
                .expect("list the directory")
                .count(),
            0
        );
    }

    #[tokio::test]
    async fn concurrent_uploads_are_limited() {
        let directory = tempfile::tempdir().expect("create the directory");
        let images = ImageStore::open(ImageStoreOptions::new(directory.path()))
            .expect("open the image store");
        let uploads = Uploads::default();
        for _ in 0..UPLOADS_MAX {
            uploads.begin(&images, "a").await.expect("below the limit");
        }
        let refused = uploads.begin(&images, "a").await.expect_err("the limit is reached");
        assert_eq!(refused.code, Code::TooManyRequests);
    }
}
