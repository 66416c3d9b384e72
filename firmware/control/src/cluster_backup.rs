//! Backs up and restores the cluster's state and own images. Every operation works on any node.

mod images;
mod state;

use std::{
    io::{self, Read},
    sync::Arc,
};

use bramble_api_types::cluster_backup::Restored;
use bramble_cluster::chain;
use bramble_images::StagedBlobs;
use bramble_recovery::{BackupWriter, Contents, Manifest, ReadError, read_backup};
pub use bramble_recovery::{OwnImage, RecoveryKey, STATE_BYTES};
use tokio::runtime::Handle;

pub(crate) use self::state::state_after_import;
pub use self::{
    images::{export_image, import_image, own_images},
    state::{STATE_ROUTE, check_state, export_state, import_state, install_state, local_state},
};
use crate::{
    Control, ControlError, peer,
    transfers::{Chunks, on_thread, reader, written},
};

/// Streams an encrypted backup. Unless `may_skip` is set, an image without a ready node is an error.
pub async fn back_up(
    control: Arc<Control>,
    key: RecoveryKey,
    may_skip: bool,
) -> Result<Chunks, ControlError> {
    let state = export_state(&control).await?;
    let (skipped, images): (Vec<_>, _) =
        own_images(&control, &state).await?.into_iter().partition(|it| it.holders.is_empty());
    if !skipped.is_empty() && !may_skip {
        return Err(ControlError::Unavailable(format!(
            "no running node has these images: {}; start their nodes, or leave them out with \
             --skip-unavailable",
            Vec::from_iter(skipped.iter().map(OwnImage::label)).join(", ")
        )));
    }
    tracing::info!("sending a cluster backup");
    let (contents, runtime) =
        (Contents { manifest: Manifest { images, skipped }, state }, Handle::current());
    Ok(written(move |output| {
        let mut writer = BackupWriter::new(&key, &contents, output)?;
        for image in &contents.manifest.images {
            let open =
                async { export_image(&control, image).await.map(peer::stream_body).map(reader) };
            let archive = runtime.block_on(open).map_err(io::Error::other);
            archive.and_then(|archive| writer.add_image(archive)).map_err(|error| {
                io::Error::other(format!(
                    "cannot back up image {}: {}",
                    image.label(),
                    chain(&error)
                ))
            })?;
        }
        writer.finish()
    }))
}

/// Restores a backup from a blocking reader. Nothing changes before the whole file is verified, and
/// from then on the restore continues if the caller is dropped.
pub async fn restore(
    control: Arc<Control>,
    key: RecoveryKey,
    input: impl Read + Send + 'static,
) -> Result<Restored, ControlError> {
    let runtime = Handle::current();
    on_thread(move || {
        let mut blobs = StagedBlobs::new(control.images.clone());
        let check = |contents: &Contents| runtime.block_on(check_state(&control, &contents.state));
        let Contents { manifest, state } = read_backup(&key, input, check, |blob| blobs.add(blob))?;
        // The upload may have taken long, and importing an image can move a tag.
        runtime.block_on(check_state(&control, &state))?;
        for image in &manifest.images {
            images::import_staged(&mut blobs, image)?;
        }
        let mut restored = runtime.block_on(async {
            control.node.images_listed().await;
            import_state(&control, state).await
        })?;
        restored.images = manifest.images.len();
        restored.warnings.extend(manifest.skipped.iter().map(|image| {
            format!("image {} is not in the backup: build, load or deploy it again", image.label())
        }));
        Ok(restored)
    })
    .await?
}

impl From<ReadError> for ControlError {
    fn from(error: ReadError) -> Self {
        let message = format!("{}; nothing was changed", chain(&error));
        match error {
            ReadError::Io(_) => Self::Internal(message),
            _ => Self::BadRequest(message),
        }
    }
}
