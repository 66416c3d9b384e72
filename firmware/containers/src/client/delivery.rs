//! Delivers the files of a stack to a container's volume before the container is created.

use std::{collections::BTreeMap, io, path::PathBuf};

use bramble_cluster::{ContainerId, Digest, Labels};
use bramble_threads::blocking;

use super::{Supervisor, mounted::Mounted};
use crate::volumes::{self, DeliveryStatus, NewVolume, VolumeError, delivery::Record};

/// A content image and its target volume.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The container that will mount the volume.
    pub container: ContainerId,
    /// The volume's name.
    pub name: String,
    /// The mount's labels.
    pub labels: Labels,
    /// The mount's driver options.
    pub options: Labels,
    /// The content image.
    pub image: Digest,
}

impl Supervisor {
    /// Merges the image's files, if `content` provides their path, and returns the volume's status.
    ///
    /// # Errors
    /// If the volume cannot be mounted or written.
    pub async fn deliver(
        &self,
        delivery: Delivery,
        content: Option<PathBuf>,
    ) -> Result<DeliveryStatus, VolumeError> {
        let Delivery { container, name, labels, options, image } = delivery;
        let _guard =
            self.shared.volume_locks.wait_until_unlocked(|| vec![Mounted::volume(&name)]).await?;
        let volume = NewVolume { name, labels, options, populate_from: None };
        let (layout, image) = (self.layout().clone(), image.to_string());
        blocking(move || volumes::deliver(&layout, container, &volume, &image, content.as_deref()))
            .await
    }

    /// The files that a delivery would skip now. `sent` has the SHA-256 and size of each, and
    /// whether it is binary.
    ///
    /// # Errors
    /// If the volume cannot be read.
    pub async fn preview_delivery(
        &self,
        name: &str,
        sent: BTreeMap<String, (String, u64, bool)>,
    ) -> io::Result<Vec<PathBuf>> {
        let (directory, name) = (self.layout().volumes(), name.to_owned());
        blocking(move || {
            let home = volumes::replicated::state_directory(&directory.join(&name));
            volumes::delivery::preview(&home, &volumes::data(&directory, &name), sent)
        })
        .await
    }

    /// The paths that the last delivery to a volume did not write, and those that it left behind.
    pub async fn undelivered_files(&self, name: &str) -> (Vec<PathBuf>, Vec<PathBuf>) {
        let (directory, name) = (self.layout().volumes(), name.to_owned());
        blocking(move || {
            let Record { skipped, mut leftovers, .. } =
                Record::read(&volumes::replicated::state_directory(&directory.join(&name)));
            let files = volumes::data(&directory, &name);
            leftovers.retain(|path| files.join(path).symlink_metadata().is_ok());
            (skipped, leftovers)
        })
        .await
    }
}
