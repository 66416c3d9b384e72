//! Locates the unpacked layers of an image.
//!
//! Most layers are self-contained, and all images share them as `layers/DIGEST`. A layer that
//! inherits from those below is valid for one stack, which its chain ID identifies. Its first copy
//! keeps that name, which earlier releases need after a fallback; others are `layers/DIGEST.CHAIN`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::Digest;

use crate::{blobs::digest_of, store::Inner};

/// The extended attribute that restricts `layers/DIGEST` to one stack.
const CHAIN: &str = "trusted.bramble.chain";

pub(crate) fn restrict_to_stack(path: &Path, chain: Digest) -> io::Result<()> {
    rustix::fs::lsetxattr(path, CHAIN, chain.hex().as_bytes(), rustix::fs::XattrFlags::empty())?;
    bramble_durable::sync_directory(path)
}

pub(crate) fn is_for_other_stack(path: &Path, chain: Digest) -> bool {
    let mut value = [0_u8; 64];
    rustix::fs::lgetxattr(path, CHAIN, &mut value[..])
        .is_ok_and(|length| &value[..length] != chain.hex().as_bytes())
}

/// The OCI chain ID of each layer, lowest first.
pub(crate) fn chain_ids(layers: &[Digest]) -> impl Iterator<Item = Digest> + '_ {
    layers.iter().scan(None, |below: &mut Option<Digest>, layer| {
        *below =
            Some(below.map_or(*layer, |below| digest_of(format!("{below} {layer}").as_bytes())));
        *below
    })
}

/// Splits the directory name of an inheriting layer into its digest and its chain ID.
pub(crate) fn parse_name(name: &str) -> Option<(Digest, Digest)> {
    let parse = |hex| format!("sha256:{hex}").parse().ok();
    let (layer, chain) = name.split_once('.')?;
    Some((parse(layer)?, parse(chain)?))
}

impl Inner {
    /// The directories of a stack of layers, lowest first. They may not exist.
    pub(crate) fn layer_paths(&self, layers: &[Digest]) -> Vec<PathBuf> {
        let paths = layers.iter().zip(chain_ids(layers)).map(|(layer, chain)| {
            let inheriting = self.inheriting_layer_path(*layer, chain);
            let shared = self.layer_path(*layer);
            if inheriting.is_dir() || is_for_other_stack(&shared, chain) {
                inheriting
            } else {
                shared
            }
        });
        paths.collect()
    }

    pub(crate) fn is_unpacked(&self, layers: &[Digest]) -> bool {
        self.layer_paths(layers).iter().all(|path| path.is_dir())
    }

    pub(crate) fn inheriting_layer_path(&self, layer: Digest, chain: Digest) -> PathBuf {
        self.committed_layer_path(layer).with_extension(chain.hex())
    }

    /// A layer's directory in any stack, for measuring its size.
    pub(crate) fn any_layer_path(&self, layer: Digest) -> PathBuf {
        let shared = self.layer_path(layer);
        if shared.is_dir() {
            return shared;
        }
        let entries = fs::read_dir(self.directory.join("layers")).into_iter().flatten().flatten();
        let found =
            entries.map(|entry| entry.path()).find(|path| path.file_stem() == shared.file_name());
        found.unwrap_or(shared)
    }
}
