//! Builds images from a list of files. The built-in `whoami` image contains the firmware binary.
//!
//! Builds are reproducible, so every node produces the same image.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write},
    path::PathBuf,
};

use bramble_cluster::{Digest, ImageName, Platform};
use serde::Serialize;

use super::{
    blobs::{Hasher, digest_of},
    manifest::{Descriptor, Manifest, media, native_platform},
};

/// The content of a file in a new image.
#[derive(Debug, Clone)]
pub enum FileContent {
    /// A copy of a local file.
    Copy(PathBuf),
    /// These bytes.
    Bytes(Vec<u8>),
}

/// An image could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A file could not be read, or the archive not written.
    #[error("cannot write the image")]
    Write(#[source] io::Error),
    /// A file changed while it was read.
    #[error("a file of the image changed while it was read")]
    Changed,
    /// The manifest or configuration could not be encoded.
    #[error("cannot encode the image metadata")]
    Describe(#[source] serde_json::Error),
}

/// Builds a single-layer image from files and a runtime configuration.
#[derive(Debug, Clone)]
pub struct ImageBuilder {
    platform: Platform,
    entries: BTreeMap<String, Node>,
    run: RunConfig,
}

#[derive(Debug, Clone)]
enum Node {
    Directory { mode: u32 },
    File { content: FileContent, mode: u32 },
    Symlink { target: String },
}

#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RunConfig {
    #[serde(skip_serializing_if = "String::is_empty")]
    user: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    exposed_ports: BTreeMap<String, BTreeMap<(), ()>>,
    env: Vec<String>,
    entrypoint: Vec<String>,
    cmd: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    working_dir: String,
    labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_signal: Option<String>,
}

#[derive(Serialize)]
struct Config<'a> {
    architecture: &'a str,
    os: &'a str,
    created: &'static str,
    config: &'a RunConfig,
    rootfs: RootFs,
}

#[derive(Serialize)]
struct RootFs {
    r#type: &'static str,
    diff_ids: [String; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Index {
    schema_version: u32,
    manifests: [Descriptor; 1],
}

impl Default for ImageBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl ImageBuilder {
    /// Starts an empty image for the native platform.
    pub fn new() -> Self {
        Self { platform: native_platform(), entries: BTreeMap::new(), run: RunConfig::default() }
    }

    /// Sets the platform.
    pub fn platform(mut self, platform: Platform) -> Self {
        self.platform = platform;
        self
    }

    /// Adds a file and its parent directories.
    pub fn file(mut self, path: &str, content: FileContent, mode: u32) -> Self {
        self.add(path, Node::File { content, mode });
        self
    }

    /// Adds a directory.
    pub fn directory(mut self, path: &str, mode: u32) -> Self {
        self.add(path, Node::Directory { mode });
        self
    }

    /// Adds a symbolic link.
    pub fn symlink(mut self, path: &str, target: &str) -> Self {
        self.add(path, Node::Symlink { target: target.to_owned() });
        self
    }

    /// Sets the entrypoint.
    pub fn entrypoint<S: Into<String>>(mut self, arguments: impl IntoIterator<Item = S>) -> Self {
        self.run.entrypoint = arguments.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the default arguments.
    pub fn command<S: Into<String>>(mut self, arguments: impl IntoIterator<Item = S>) -> Self {
        self.run.cmd = arguments.into_iter().map(Into::into).collect();
        self
    }

    /// Adds to the environment, `NAME=value`.
    pub fn env(mut self, variable: &str) -> Self {
        self.run.env.push(variable.to_owned());
        self
    }

    /// Exposes a port, such as `80/tcp`.
    pub fn expose(mut self, port: &str) -> Self {
        self.run.exposed_ports.insert(port.to_owned(), BTreeMap::new());
        self
    }

    /// Adds a label.
    pub fn label(mut self, name: &str, value: &str) -> Self {
        self.run.labels.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Sets the user, as `user[:group]`.
    pub fn user(mut self, user: &str) -> Self {
        user.clone_into(&mut self.run.user);
        self
    }

    /// Sets the working directory.
    pub fn working_dir(mut self, path: &str) -> Self {
        path.clone_into(&mut self.run.working_dir);
        self
    }

    /// Sets the stop signal.
    pub fn stop_signal(mut self, signal: &str) -> Self {
        self.run.stop_signal = Some(signal.to_owned());
        self
    }

    /// Writes the image as an OCI archive and returns its digest. Blocks.
    pub fn write_archive(
        &self,
        name: &ImageName,
        archive: impl Write,
    ) -> Result<Digest, BuildError> {
        let (layer, layer_size) = self.hash_layer(io::sink())?;
        let (config, manifest) = self.documents(layer, layer_size)?;
        let digest = digest_of(&manifest);
        let full = name.full();
        let annotations = [
            ("io.containerd.image.name", full.as_str()),
            ("org.opencontainers.image.ref.name", name.tag().unwrap_or(&full)),
        ];
        let annotations = annotations.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let mut root = Descriptor::of(media::MANIFEST, &manifest);
        root.annotations = Some(annotations.into());
        let index = Index { schema_version: 2, manifests: [root] };
        let index = serde_json::to_vec(&index).map_err(BuildError::Describe)?;
        let mut tar = tar::Builder::new(archive);
        let blob = |digest: Digest| format!("blobs/sha256/{}", digest.hex());
        for (path, bytes) in [
            ("oci-layout".to_owned(), &br#"{"imageLayoutVersion":"1.0.0"}"#[..]),
            ("index.json".to_owned(), &index),
            (blob(digest), &manifest),
            (blob(digest_of(&config)), &config),
        ] {
            append(&mut tar, &path, bytes.len() as u64, 0o644, bytes)?;
        }
        let header = &mut header(tar::EntryType::Regular, layer_size, 0o644);
        let out = &mut tar;
        header.set_path(blob(layer)).map_err(BuildError::Write)?;
        header.set_cksum();
        let writer = out.get_mut();
        writer.write_all(header.as_bytes()).map_err(BuildError::Write)?;
        if self.hash_layer(&mut *writer)? != (layer, layer_size) {
            return Err(BuildError::Changed);
        }
        // The layer is itself a tar archive of whole blocks, so it needs no padding.
        tar.into_inner().and_then(|mut archive| archive.flush()).map_err(BuildError::Write)?;
        Ok(digest)
    }

    fn add(&mut self, path: &str, node: Node) {
        let path = path.trim_matches('/');
        for (end, _) in path.match_indices('/') {
            let directory = path[..end].to_owned();
            self.entries.entry(directory).or_insert(Node::Directory { mode: 0o755 });
        }
        self.entries.insert(path.to_owned(), node);
    }

    /// Writes the layer's archive.
    fn write_layer(&self, archive: impl Write) -> Result<(), BuildError> {
        let mut tar = tar::Builder::new(archive);
        for (path, node) in &self.entries {
            match node {
                Node::Directory { mode } => {
                    let mut header = header(tar::EntryType::Directory, 0, *mode);
                    tar.append_data(&mut header, path, io::empty()).map_err(BuildError::Write)?;
                }
                Node::Symlink { target } => {
                    let mut header = header(tar::EntryType::Symlink, 0, 0o777);
                    tar.append_link(&mut header, path, target).map_err(BuildError::Write)?;
                }
                Node::File { content: FileContent::Bytes(bytes), mode } => {
                    append(&mut tar, path, bytes.len() as u64, *mode, bytes.as_slice())?;
                }
                Node::File { content: FileContent::Copy(from), mode } => {
                    let file = File::open(from).map_err(BuildError::Write)?;
                    let size = file.metadata().map_err(BuildError::Write)?.len();
                    append(&mut tar, path, size, *mode, file.take(size))?;
                }
            }
        }
        tar.into_inner().and_then(|mut archive| archive.flush()).map_err(BuildError::Write)
    }

    /// Writes the layer's archive and returns its digest and size.
    fn hash_layer(&self, archive: impl Write) -> Result<(Digest, u64), BuildError> {
        let mut hashing = HashingWriter { inner: archive, hasher: Hasher::new(), size: 0 };
        self.write_layer(&mut hashing)?;
        Ok((hashing.hasher.finish(), hashing.size))
    }

    /// The configuration and the manifest.
    fn documents(&self, layer: Digest, size: u64) -> Result<(Vec<u8>, Vec<u8>), BuildError> {
        let config = Config {
            architecture: &self.platform.architecture,
            os: &self.platform.os,
            created: "1970-01-01T00:00:00Z",
            config: &self.run,
            rootfs: RootFs { r#type: "layers", diff_ids: [layer.to_string()] },
        };
        let config = serde_json::to_vec(&config).map_err(BuildError::Describe)?;
        let layers = vec![Descriptor::new(media::LAYER, layer, size)];
        let manifest = Manifest::of(Descriptor::of(media::CONFIG, &config), layers);
        let manifest = serde_json::to_vec(&manifest).map_err(BuildError::Describe)?;
        Ok((config, manifest))
    }
}

/// A header with a zero timestamp and owner.
pub(super) fn header(kind: tar::EntryType, size: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

fn append<W: Write>(
    tar: &mut tar::Builder<W>,
    path: &str,
    size: u64,
    mode: u32,
    content: impl Read,
) -> Result<(), BuildError> {
    let mut header = header(tar::EntryType::Regular, size, mode);
    // One byte more, to detect a file that has grown.
    let mut content = content.take(size.saturating_add(1));
    tar.append_data(&mut header, path, &mut content).map_err(BuildError::Write)?;
    if content.limit() == 1 { Ok(()) } else { Err(BuildError::Changed) }
}

struct HashingWriter<W> {
    inner: W,
    hasher: Hasher,
    size: u64,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.hasher.update(&bytes[..count]);
        self.size += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests;
