//! Each container's image and layers, persisted in `containers/<id>/image`.

use std::{collections::BTreeMap, fs, io, path::Path};

use bramble_cluster::Digest;
use serde::{Deserialize, Serialize};

/// The image and layers of each container.
pub(super) type Containers = BTreeMap<String, (Digest, Vec<Digest>)>;

/// The stored form. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
enum ContainerFile {
    V1 { image: Digest, layers: Vec<Digest> },
}

/// Loads the container records of a previous process.
pub(super) fn read(directory: &Path) -> io::Result<Containers> {
    let mut containers = Containers::new();
    for entry in fs::read_dir(directory.join("containers"))? {
        let entry = entry?;
        let file = match fs::read(entry.path().join("image")) {
            Ok(bytes) => postcard::from_bytes(&bytes).ok(),
            Err(_) => None,
        };
        // An interrupted creation was never mounted and uses no layers.
        let (image, layers) = match file {
            Some(ContainerFile::V1 { image, layers }) => (image, layers),
            None => (Digest::default(), Vec::new()),
        };
        containers.insert(entry.file_name().to_string_lossy().into_owned(), (image, layers));
    }
    Ok(containers)
}

/// Records a container's image. Only a container that `is_persistent` across reboots needs the sync.
pub(super) fn write(
    file: &Path,
    image: Digest,
    layers: &[Digest],
    is_persistent: bool,
) -> io::Result<()> {
    let content = ContainerFile::V1 { image, layers: layers.to_vec() };
    let bytes = postcard::to_vec(&content).map_err(io::Error::other)?;
    if is_persistent { bramble_durable::write(file, &bytes) } else { fs::write(file, bytes) }
}
