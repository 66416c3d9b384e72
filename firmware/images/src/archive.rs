//! Loads the output of `docker save`, `skopeo` and `buildctl` from a stream or a directory.
//!
//! An archive's index may come before or after its blobs. Every file is therefore spooled and
//! hashed first, and the index then determines which ones form images.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read, Write},
    path::Path,
    sync::Arc,
};

use bramble_cluster::{Digest, ImageName};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use super::{
    BlobError, DocumentError, ImageStore, LoadError, OverLimit, Progress, StoredImage, TarError,
    blobs::SpooledBlob,
    clock,
    compression::{CHUNK_BYTES, Decoder},
    import::Import,
    manifest::{self, Descriptor, Document, Manifest, media},
    store::{Inner, Pins},
    tar_stream::{EntryKind, TarReader},
};

/// Bytes between progress reports.
const PROGRESS_INTERVAL_BYTES: u64 = 1 << 20;
/// Maximum length of a chain of links.
const LINK_HOPS: usize = 8;
/// Where both OCI layouts and newer `docker save` archives keep their blobs.
const BLOBS_DIRECTORY: &str = "blobs/sha256/";

impl ImageStore {
    /// Loads all images from a `docker save` archive (legacy or OCI layout) or an OCI archive,
    /// optionally compressed. `total` is the stream's length, if known.
    pub async fn load(
        &self,
        archive: impl AsyncRead + Send + Unpin + 'static,
        total: Option<u64>,
        progress: impl FnMut(Progress) + Send + 'static,
    ) -> Result<Vec<StoredImage>, LoadError> {
        let store = self.clone();
        // The semaphore is never closed.
        let permit = Arc::clone(&self.inner.loads).acquire_owned().await.ok();
        let archive = SyncIoBridge::new(archive);
        super::blocking(move || {
            let _permit = permit;
            store.load_from(archive, total, progress)
        })
        .await
    }

    /// Loads all images from a synchronous reader. Blocks.
    pub fn load_from(
        &self,
        archive: impl Read,
        total: Option<u64>,
        mut progress: impl FnMut(Progress),
    ) -> Result<Vec<StoredImage>, LoadError> {
        self.collect_after(|pins| {
            let mut files = Files::new(&self.inner);
            files.read_archive(archive, total, &mut progress)?;
            files.import(pins, &mut progress)
        })
    }

    /// Runs an operation that adds blobs, and garbage-collects them if it fails.
    pub(super) fn collect_after<T, E>(
        &self,
        action: impl FnOnce(&mut Pins) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut pins = Pins::new(Arc::clone(&self.inner));
        let result = action(&mut pins);
        drop(pins);
        if result.is_err() {
            self.inner.collect_garbage();
        }
        result
    }
}

/// Writes an OCI layout directory as a loadable archive. Blocks.
pub fn archive_directory(directory: &Path, archive: impl Write) -> io::Result<()> {
    let mut builder = tar::Builder::new(archive);
    builder.mode(tar::HeaderMode::Deterministic);
    for name in ["oci-layout", "index.json", "manifest.json"] {
        let path = directory.join(name);
        if path.is_file() {
            builder.append_path_with_name(path, name)?;
        }
    }
    let blobs = directory.join("blobs/sha256");
    let mut names = fs::read_dir(&blobs)?.collect::<io::Result<Vec<_>>>()?;
    names.sort_by_key(fs::DirEntry::file_name);
    for entry in names {
        let name = Path::new(BLOBS_DIRECTORY).join(entry.file_name());
        builder.append_path_with_name(entry.path(), name)?;
    }
    builder.finish()
}

/// One file of an archive.
enum Part {
    /// A regular file, spooled to disk.
    Spooled(SpooledBlob),
    /// A link to another path.
    Link(String),
}

/// The files of an archive, by their paths in it.
struct Files<'a> {
    store: &'a Arc<Inner>,
    parts: BTreeMap<String, Part>,
    by_digest: BTreeMap<Digest, String>,
    total: u64,
}

/// One entry in the `manifest.json` of `docker save`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SavedImage {
    pub(super) config: String,
    pub(super) repo_tags: Option<Vec<String>>,
    pub(super) layers: Option<Vec<String>>,
}

impl<'a> Files<'a> {
    const fn new(store: &'a Arc<Inner>) -> Self {
        Self { store, parts: BTreeMap::new(), by_digest: BTreeMap::new(), total: 0 }
    }

    fn read_archive(
        &mut self,
        archive: impl Read,
        total: Option<u64>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<(), LoadError> {
        let limits = Arc::clone(&self.store.limits);
        let progress_reader =
            ProgressReader { inner: archive, bytes: 0, reported: 0, total, progress };
        let decoded = Decoder::new(progress_reader, &limits).map_err(TarError::Read)?;
        let mut archive = TarReader::new(decoded, limits.archive_entries, &limits);
        while let Some(entry) = archive.next_entry().map_err(to_load_error)? {
            let display_path = String::from_utf8_lossy(&entry.path).into_owned();
            let path = normalize(&entry.path)
                .ok_or_else(|| LoadError::NotAFile { path: display_path.clone() })?;
            match entry.kind {
                EntryKind::Directory => {}
                EntryKind::File => self.spool(path, entry.size, &mut archive)?,
                EntryKind::Symlink | EntryKind::HardLink => {
                    let directory = match entry.kind {
                        EntryKind::Symlink => {
                            path.rsplit_once('/').map_or("", |(directory, _)| directory)
                        }
                        _ => "",
                    };
                    let target = [directory.as_bytes(), b"/", &entry.link].concat();
                    let target =
                        normalize(&target).ok_or(LoadError::NotAFile { path: display_path })?;
                    self.parts.insert(path, Part::Link(target));
                }
                _ => return Err(LoadError::NotAFile { path: display_path }),
            }
        }
        // Drain trailing data, so that the sender does not get a broken pipe.
        let rest = limits.archive_bytes.saturating_sub(self.total);
        io::copy(&mut archive.into_inner().take(rest), &mut io::sink())
            .map_err(|error| to_load_error(TarError::Read(error)))?;
        Ok(())
    }

    /// Spools a file, replacing any earlier one with the same path.
    fn spool(&mut self, path: String, size: u64, data: &mut impl Read) -> Result<(), LoadError> {
        let limit = self.store.limits.archive_bytes;
        self.total = self.total.saturating_add(size);
        if self.total > limit {
            return Err(OverLimit { what: "archive size in bytes", limit }.into());
        }
        let mut writer = self.store.blobs.writer()?;
        // The name is only a hint. The digest is computed from the content.
        let named =
            path.strip_prefix(BLOBS_DIRECTORY).and_then(|hex| format!("sha256:{hex}").parse().ok());
        if named.is_some_and(|digest| self.store.blobs.size(digest).is_some()) {
            writer.disable_pacing();
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let count = super::unpack::fill(data, &mut chunk)
                .map_err(|error| to_load_error(TarError::Read(error)))?;
            if count == 0 {
                break;
            }
            writer.append(&chunk[..count])?;
        }
        let blob = writer.finish()?;
        self.by_digest.insert(blob.digest(), path.clone());
        self.parts.insert(path, Part::Spooled(blob));
        Ok(())
    }

    /// Follows links to a file.
    fn find(&self, path: &str) -> Result<(String, &SpooledBlob), LoadError> {
        let missing = || LoadError::Missing { path: path.to_owned() };
        let mut current = normalize(path.as_bytes()).ok_or_else(missing)?;
        for _ in 0..LINK_HOPS {
            match self.parts.get(&current).ok_or_else(missing)? {
                Part::Spooled(blob) => return Ok((current, blob)),
                Part::Link(target) => current.clone_from(target),
            }
        }
        Err(missing())
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, LoadError> {
        Ok(self.find(path)?.1.read(self.store.limits.document_bytes)?)
    }

    /// Imports the images that the files describe.
    fn import(
        mut self,
        pins: &mut Pins,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Vec<StoredImage>, LoadError> {
        let saved = match self.parts.contains_key("manifest.json") {
            true => self.saved_images()?,
            false => Vec::new(),
        };
        let roots = if self.parts.contains_key("index.json") {
            self.roots_of_index(&saved)?
        } else if saved.is_empty() {
            return Err(LoadError::NoImage);
        } else {
            self.roots_of_saved(&saved, pins)?
        };
        let mut images = Vec::new();
        for (root, names) in roots {
            let store = Arc::clone(self.store);
            let mut provide = |digest| self.provide(digest);
            let import = Import::new(&store, pins, &mut provide, progress);
            let image = import.run(root, &names, clock::now())?;
            // Report only the archive's names, although the image may have others.
            let names = names.iter().map(ImageName::full).collect();
            images.push(StoredImage { names, ..image });
        }
        Ok(images)
    }

    /// Moves a blob into the store unless it is there.
    fn provide(&mut self, digest: Digest) -> Result<(), LoadError> {
        if self.store.blobs.size(digest).is_some() {
            return Ok(());
        }
        let path = self.by_digest.get(&digest).cloned();
        let is_match = |part: &Part| matches!(part, Part::Spooled(blob) if blob.digest() == digest);
        let path = path.filter(|path| self.parts.get(path).is_some_and(is_match));
        let spooled = match path.and_then(|path| self.parts.remove(&path)) {
            Some(Part::Spooled(blob)) => blob,
            _ => {
                // A file that is named after the digest is a mismatch, not a missing blob.
                let path = format!("{BLOBS_DIRECTORY}{}", digest.hex());
                return match self.find(&path) {
                    Ok((_, blob)) => {
                        let found = blob.digest();
                        Err(BlobError::WrongDigest { expected: digest, found }.into())
                    }
                    Err(_) => Err(LoadError::Missing { path }),
                };
            }
        };
        spooled.commit()?;
        Ok(())
    }

    fn saved_images(&self) -> Result<Vec<SavedImage>, LoadError> {
        let path = "manifest.json";
        let bytes = self.read(path)?;
        let invalid = |source| LoadError::Document { path: path.to_owned(), source };
        let saved: Vec<SavedImage> =
            serde_json::from_slice(&bytes).map_err(|error| invalid(error.into()))?;
        let limit = self.store.limits.manifests;
        manifest::check_count("number of images in an archive", saved.len(), limit)
            .map_err(invalid)?;
        Ok(saved)
    }

    /// The images of an OCI layout, with names from its index or from `manifest.json`.
    fn roots_of_index(
        &self,
        saved: &[SavedImage],
    ) -> Result<BTreeMap<Digest, BTreeSet<ImageName>>, LoadError> {
        let path = "index.json";
        let bytes = self.read(path)?;
        let invalid = |source| LoadError::Document { path: path.to_owned(), source };
        let document = manifest::parse(&bytes, &self.store.limits).map_err(invalid)?;
        let Document::Index(manifests) = document else {
            return Err(invalid(DocumentError::UnknownStructure));
        };
        let mut roots: BTreeMap<Digest, BTreeSet<ImageName>> = BTreeMap::new();
        for descriptor in manifest::images(&manifests) {
            let names = roots.entry(descriptor.digest).or_default();
            names.extend(name_of(descriptor)?);
            names.extend(self.saved_names(descriptor.digest, saved)?);
        }
        if roots.is_empty() {
            return Err(LoadError::NoImage);
        }
        Ok(roots)
    }

    /// The names that `manifest.json` gives to the image with this manifest.
    fn saved_names(
        &self,
        digest: Digest,
        saved: &[SavedImage],
    ) -> Result<Vec<ImageName>, LoadError> {
        let Some(bytes) = self.by_digest.get(&digest).and_then(|path| self.read(path).ok()) else {
            return Ok(Vec::new());
        };
        let Ok(Document::Manifest(manifest)) = manifest::parse(&bytes, &self.store.limits) else {
            return Ok(Vec::new());
        };
        let mut names = Vec::new();
        for image in saved {
            let is_same =
                self.find(&image.config).is_ok_and(|(_, it)| it.digest() == manifest.config.digest);
            if is_same {
                names.extend(parse_names(image)?);
            }
        }
        Ok(names)
    }

    /// Generates manifests for the legacy `docker save` layout, which has none.
    fn roots_of_saved(
        &self,
        saved: &[SavedImage],
        pins: &mut Pins,
    ) -> Result<BTreeMap<Digest, BTreeSet<ImageName>>, LoadError> {
        let mut roots: BTreeMap<Digest, BTreeSet<ImageName>> = BTreeMap::new();
        for image in saved {
            let invalid = |source| LoadError::Document { path: image.config.clone(), source };
            let layers = image.layers.as_deref().unwrap_or_default();
            manifest::check_count(
                "number of layers in an image",
                layers.len(),
                self.store.limits.layers,
            )
            .map_err(invalid)?;
            let config = self.find(&image.config)?.1;
            let config = Descriptor::new(media::CONFIG, config.digest(), config.size());
            let mut descriptors = Vec::with_capacity(layers.len());
            for layer in layers {
                let blob = self.find(layer)?.1;
                let media_type = layer_media_type(&blob.first_bytes(4)?);
                descriptors.push(Descriptor::new(media_type, blob.digest(), blob.size()));
            }
            let manifest = serde_json::to_vec(&Manifest::of(config, descriptors))
                .map_err(|error| invalid(error.into()))?;
            pins.add(super::blobs::digest_of(&manifest));
            let root = self.store.blobs.write(&manifest)?;
            roots.entry(root).or_default().extend(parse_names(image)?);
        }
        Ok(roots)
    }
}

/// Detects a layer's media type from its first bytes.
const fn layer_media_type(magic: &[u8]) -> &'static str {
    match magic {
        [0x1f, 0x8b, ..] => media::LAYER_GZIP,
        [0x28, 0xb5, 0x2f, 0xfd] => media::LAYER_ZSTD,
        _ => media::LAYER,
    }
}

fn parse_names(image: &SavedImage) -> Result<Vec<ImageName>, LoadError> {
    let tags = image.repo_tags.as_deref().unwrap_or_default();
    check_names(tags.len())?;
    Ok(tags.iter().map(|tag| tag.parse()).collect::<Result<_, _>>()?)
}

fn check_names(count: usize) -> Result<(), OverLimit> {
    const LIMIT: usize = bramble_cluster::limits::IMAGE_NAMES;
    if count > LIMIT {
        return Err(OverLimit { what: "number of tags of an image", limit: LIMIT as u64 });
    }
    Ok(())
}

/// An image's name in an OCI layout: containerd's annotation, or the OCI one if it is more than a
/// tag.
fn name_of(descriptor: &Descriptor) -> Result<Option<ImageName>, LoadError> {
    let Some(annotations) = &descriptor.annotations else { return Ok(None) };
    let name = annotations.get("io.containerd.image.name").or_else(|| {
        annotations
            .get("org.opencontainers.image.ref.name")
            .filter(|name| name.contains([':', '/']))
    });
    Ok(name.map(|name| name.parse()).transpose()?)
}

/// Normalizes an archive path. Returns `None` if it escapes the archive or is not UTF-8.
fn normalize(path: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    for name in std::str::from_utf8(path).ok()?.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()?),
            _ => names.push(name),
        }
    }
    Some(names.join("/"))
}

/// Reports a decompression bomb as an exceeded limit instead of a read error.
fn to_load_error(error: TarError) -> LoadError {
    error.over_limit().map_or(LoadError::Archive(error), LoadError::OverLimit)
}

/// A reader that reports progress.
struct ProgressReader<'a, R> {
    inner: R,
    bytes: u64,
    reported: u64,
    total: Option<u64>,
    progress: &'a mut dyn FnMut(Progress),
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes += count as u64;
        if self.bytes - self.reported >= PROGRESS_INTERVAL_BYTES
            || (count == 0 && self.bytes != self.reported)
        {
            self.reported = self.bytes;
            (self.progress)(Progress::Reading { bytes: self.bytes, total: self.total });
        }
        Ok(count)
    }
}
