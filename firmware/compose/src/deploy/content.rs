//! Packs the files of a stack into a content image. The same files give the same digest, so a plan
//! can name the image without uploading it.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use bramble_api_types::stack::SentFiles;
use bramble_cluster::{CONTENT_ROOT, Digest};
use ring::digest::{Context, SHA256};
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use crate::stack::Access;

/// The maximum size of the files in one content image.
const BYTES: u64 = 1 << 30;
/// The maximum number of files and directories in one content image.
const ENTRIES: usize = 50_000;
const MEDIA_TYPE: &str = "application/vnd.oci.image";

/// The files around a Compose file, with their metadata.
pub trait FileTree {
    /// Describes a path, following symbolic links; `None` if it does not exist.
    fn entry(&self, path: &Path) -> io::Result<Option<FileEntry>>;

    /// Up to `limit` entries of a directory, by name. Symbolic links are not followed.
    fn children(&self, path: &Path, limit: usize) -> io::Result<Vec<(String, FileEntry)>>;
}

/// A file, directory or symbolic link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileEntry {
    /// Its type and content.
    pub data: FileData,
    /// Its mode and owner.
    pub access: Access,
    /// Its modification time, in seconds since the Unix epoch.
    pub modified: u64,
    /// See [`inode_identity`]; empty if unknown.
    pub identity: String,
}

/// The type and content of a [`FileEntry`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileData {
    /// A directory.
    Directory,
    /// A file on this computer, and its size.
    OnDisk(PathBuf, u64),
    /// A file that came in a request.
    InMemory(Vec<u8>),
    /// A symbolic link and its target.
    Link(PathBuf),
}

impl FileEntry {
    /// A directory that is known only as the parent of a file.
    #[must_use]
    pub const fn implied_directory() -> Self {
        let access = Access { mode: 0o755, user: 0, group: 0 };
        Self { data: FileData::Directory, access, modified: 0, identity: String::new() }
    }

    /// Whether it is a regular file.
    #[must_use]
    pub const fn is_file(&self) -> bool {
        matches!(self.data, FileData::OnDisk(..) | FileData::InMemory(_))
    }

    pub(crate) const fn size(&self) -> u64 {
        match &self.data {
            FileData::OnDisk(_, size) => *size,
            FileData::InMemory(bytes) => bytes.len() as u64,
            FileData::Directory | FileData::Link(_) => 0,
        }
    }
}

/// A value that is equal on two computers only if they see the very same file.
#[cfg(unix)]
pub fn inode_identity(metadata: &std::fs::Metadata) -> String {
    use std::os::unix::fs::MetadataExt;
    format!("{}-{}.{}", metadata.ino(), metadata.ctime(), metadata.ctime_nsec())
}

/// An image that holds the files for one volume.
#[derive(Debug, Clone)]
pub struct ContentImage {
    /// The digest of its manifest.
    pub digest: Digest,
    entries: BTreeMap<String, FileEntry>,
    layer: (Digest, u64),
    config: String,
    manifest: String,
}

impl ContentImage {
    /// Reads `sources`, which maps paths in the volume to local paths.
    pub(crate) fn pack(
        tree: &impl FileTree,
        sources: &BTreeMap<String, String>,
    ) -> io::Result<Self> {
        let entries = scan(tree, sources)?;
        let layer = write_layer(&entries, Hasher::new())?.finish();
        let rootfs = json!({"diff_ids": [layer.0.to_string()], "type": "layers"});
        let labels = json!({"org.opencontainers.image.title": "Bramble stack files"});
        let config = json!({
            "architecture": "unknown", "config": {"Labels": labels}, "os": "linux", "rootfs": rootfs,
        });
        let config = config.to_string();
        let manifest = json!({
            "config": descriptor("config.v1+json", hash(&config)),
            "layers": [descriptor("layer.v1.tar", layer)],
            "mediaType": format!("{MEDIA_TYPE}.manifest.v1+json"),
            "schemaVersion": 2,
        });
        let manifest = manifest.to_string();
        Ok(Self { digest: hash(&manifest).0, entries, layer, config, manifest })
    }

    /// Writes the image as an OCI archive. The receiver refuses it if a file has changed since.
    ///
    /// # Errors
    /// If a file cannot be read or the output cannot be written.
    pub fn write(&self, output: impl Write) -> io::Result<()> {
        let blob = |digest: Digest| format!("blobs/sha256/{}", digest.hex());
        let manifests = [descriptor("manifest.v1+json", hash(&self.manifest))];
        let index = json!({"manifests": manifests, "schemaVersion": 2}).to_string();
        let access = Access { mode: 0o644, user: 0, group: 0 };
        let mut archive = Builder::new(output);
        for (path, text) in [
            ("index.json".to_owned(), &index),
            (blob(self.digest), &self.manifest),
            (blob(hash(&self.config).0), &self.config),
        ] {
            archive.append_data(&mut header(access, text.len() as u64), path, text.as_bytes())?;
        }
        // The layer is streamed after its header. As a tar archive, it needs no padding.
        archive.append_data(&mut header(access, self.layer.1), blob(self.layer.0), io::empty())?;
        write_layer(&self.entries, archive.get_mut())?;
        archive.into_inner()?.flush()
    }
}

/// Hashes the files at or below `source`, shallowest first, while their JSON fits in `budget` bytes.
pub(super) fn describe(
    tree: &impl FileTree,
    source: &str,
    mut budget: usize,
) -> io::Result<SentFiles> {
    /// The JSON of one file, without its path.
    const ENTRY_BYTES: usize = 96;
    let mut entries = Vec::from_iter(scan(tree, &[(String::new(), source.to_owned())].into())?);
    entries.sort_by_cached_key(|(path, _)| path.matches('/').count());
    let mut files = SentFiles::new();
    for (path, entry) in entries {
        let path = path[CONTENT_ROOT.len()..].trim_start_matches('/');
        let Some(rest) = budget.checked_sub(path.len() + ENTRY_BYTES) else { break };
        let mut hasher = Hasher::new();
        match &entry.data {
            FileData::OnDisk(file, size) => {
                io::copy(&mut File::open(file)?.take(*size), &mut hasher).map(drop)?
            }
            FileData::InMemory(bytes) => hasher.write_all(bytes)?,
            FileData::Directory | FileData::Link(_) => continue,
        }
        let (has_nul, (digest, size)) = (hasher.has_nul, hasher.finish());
        files.insert(path.to_owned(), (digest.hex(), size, has_nul));
        budget = rest;
    }
    Ok(files)
}

/// Lists all entries by their path in the layer. Checks the limits before any file is read.
fn scan(
    tree: &impl FileTree,
    sources: &BTreeMap<String, String>,
) -> io::Result<BTreeMap<String, FileEntry>> {
    let (mut entries, mut bytes) = (BTreeMap::new(), 0);
    for (subpath, source) in sources {
        let top = format!("{CONTENT_ROOT}/{subpath}").trim_end_matches('/').to_owned();
        for (end, _) in top.match_indices('/') {
            entries.entry(top[..end].to_owned()).or_insert_with(FileEntry::implied_directory);
        }
        if entries.contains_key(&top) {
            continue;
        }
        let entry = tree.entry(Path::new(source))?.ok_or(io::ErrorKind::NotFound)?;
        let mut pending = vec![(top, PathBuf::from(source), entry)];
        while let Some((path, source, entry)) = pending.pop() {
            bytes += entry.size();
            if bytes > BYTES || entries.len() + pending.len() > ENTRIES {
                let limit = format!("{} GiB or {ENTRIES} files", BYTES >> 30);
                return Err(io::Error::other(format!("it exceeds the limit of {limit}")));
            }
            if path.contains("/.wh.") {
                let reason = io::Error::other("names that start with `.wh.` are reserved");
                return Err(at(&source, &reason));
            }
            if entry.data == FileData::Directory {
                let children = tree.children(&source, ENTRIES + 1);
                for (name, child) in children.map_err(|error| at(&source, &error))? {
                    pending.push((format!("{path}/{name}"), source.join(name), child));
                }
            }
            entries.insert(path, entry);
        }
    }
    Ok(entries)
}

fn write_layer<W: Write>(entries: &BTreeMap<String, FileEntry>, output: W) -> io::Result<W> {
    let mut layer = Builder::new(output);
    for (path, entry) in entries {
        let mut header = header(entry.access, entry.size());
        match &entry.data {
            FileData::Directory => {
                header.set_entry_type(EntryType::Directory);
                layer.append_data(&mut header, path, io::empty())?;
            }
            FileData::Link(target) => {
                header.set_entry_type(EntryType::Symlink);
                layer.append_link(&mut header, path, target)?;
            }
            FileData::InMemory(bytes) => {
                header.set_mtime(entry.modified);
                layer.append_data(&mut header, path, bytes.as_slice())?;
            }
            FileData::OnDisk(source, size) => {
                header.set_mtime(entry.modified);
                let mut file = File::open(source).map_err(|error| at(source, &error))?.take(*size);
                layer.append_data(&mut header, path, &mut file)?;
                if file.limit() > 0 || file.get_ref().metadata()?.len() != *size {
                    return Err(at(source, &io::Error::other("it changed while it was read")));
                }
            }
        }
    }
    layer.into_inner()
}

fn header(access: Access, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(access.mode);
    header.set_uid(access.user.into());
    header.set_gid(access.group.into());
    header.set_size(size);
    header
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn descriptor(kind: &str, (digest, size): (Digest, u64)) -> Value {
    json!({"digest": digest.to_string(), "mediaType": format!("{MEDIA_TYPE}.{kind}"), "size": size})
}

fn hash(text: &str) -> (Digest, u64) {
    let mut context = Context::new(&SHA256);
    context.update(text.as_bytes());
    Hasher { context, size: text.len() as u64, has_nul: false }.finish()
}

struct Hasher {
    context: Context,
    size: u64,
    has_nul: bool,
}

impl Hasher {
    fn new() -> Self {
        Self { context: Context::new(&SHA256), size: 0, has_nul: false }
    }

    fn finish(self) -> (Digest, u64) {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.context.finish().as_ref());
        (Digest::from_bytes(bytes), self.size)
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.context.update(bytes);
        self.has_nul = self.has_nul || bytes.contains(&0);
        self.size += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
