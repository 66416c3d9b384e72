//! What each container stands on. `containers/<id>/image` keeps it from one process to the next.

use std::{collections::BTreeMap, fs, io, path::Path};

use bramble_cluster::Digest;
use serde::{Deserialize, Serialize};

/// The image and the layers that each container stands on.
pub(super) type Containers = BTreeMap<String, (Digest, Vec<Digest>)>;

/// What is kept of a container on the disk. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
enum ContainerFile {
    V1 { image: Digest, layers: Vec<Digest> },
}

/// The containers of an earlier process, and what they stand on.
pub(super) fn read(folder: &Path) -> io::Result<Containers> {
    let mut containers = Containers::new();
    for entry in fs::read_dir(folder.join("containers"))? {
        let entry = entry?;
        let file = match fs::read(entry.path().join("image")) {
            Ok(bytes) => postcard::from_bytes(&bytes).ok(),
            Err(_) => None,
        };
        // One that was cut short stands on nothing: it was never mounted.
        let (image, layers) = match file {
            Some(ContainerFile::V1 { image, layers }) => (image, layers),
            None => (Digest::default(), Vec::new()),
        };
        containers.insert(entry.file_name().to_string_lossy().into_owned(), (image, layers));
    }
    Ok(containers)
}

/// Records a container's image. Only a container that `is_kept` across reboots needs the sync.
pub(super) fn write(
    file: &Path,
    image: Digest,
    layers: &[Digest],
    is_kept: bool,
) -> io::Result<()> {
    let content = ContainerFile::V1 { image, layers: layers.to_vec() };
    let bytes = postcard::to_stdvec(&content).map_err(io::Error::other)?;
    if is_kept { bramble_durable::write(file, &bytes) } else { fs::write(file, bytes) }
}
