//! A test store next to a directory that must not change.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_cluster::Digest;
use bramble_images::{ImageStore, ImageStoreOptions, Limits, LoadError, StoredImage};

/// A store, and beside it a directory that nothing may touch.
pub(crate) struct Fixture {
    directory: tempfile::TempDir,
    pub(crate) store: ImageStore,
}

/// A tree's file types, modes, owners, times, sizes and contents, without following symlinks.
pub(crate) type Fingerprint = BTreeMap<PathBuf, (u32, u32, u32, u64, i64, i64, Vec<u8>)>;

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with(Limits::default())
    }

    pub(crate) fn with(limits: Limits) -> Self {
        assert!(
            rustix::process::geteuid().is_root(),
            "owners, devices and mounts need root: run these tests as root"
        );
        let directory = tempfile::tempdir().expect("create the directory");
        let outside = directory.path().join("outside");
        fs::create_dir_all(outside.join("folder")).expect("the outside directory is created");
        fs::write(outside.join("secret"), "secret").expect("the outside file is written");
        fs::write(outside.join("folder/file"), "file").expect("the outside file is written");
        let store = open(&directory.path().join("images"), limits);
        Self { directory, store }
    }

    /// The directory that nothing may touch.
    pub(crate) fn outside(&self) -> PathBuf {
        self.directory.path().join("outside")
    }

    /// The store's directory.
    pub(crate) fn images(&self) -> PathBuf {
        self.directory.path().join("images")
    }

    /// Opens the store again, as another process would.
    pub(crate) fn reopen(&mut self) {
        self.store = open(&self.images(), Limits::default());
    }

    pub(crate) fn load(&self, archive: &[u8]) -> Result<Vec<StoredImage>, LoadError> {
        self.store.load_from(archive, None, |_| {})
    }

    /// Removes an image with all its names.
    pub(crate) async fn remove(&self, name: &str) {
        let image = self.store.resolve(name).expect("an image");
        self.store
            .untag_or_remove(image.digest, &image.names, true)
            .await
            .expect("remove the image");
    }

    /// The directory of an unpacked layer.
    pub(crate) fn layer(&self, digest: Digest) -> PathBuf {
        self.images().join("layers").join(digest.hex())
    }

    /// A fingerprint of the store and its surroundings, which a failed load must not change.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        fingerprint(self.directory.path())
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // Unmount everything, even if the test failed.
        for entry in fs::read_dir(self.images().join("containers")).into_iter().flatten().flatten()
        {
            let rootfs = entry.path().join("rootfs");
            let _ = rustix::mount::unmount(rootfs, rustix::mount::UnmountFlags::DETACH);
        }
    }
}

pub(crate) fn open(directory: &Path, limits: Limits) -> ImageStore {
    let options = ImageStoreOptions { limits, ..ImageStoreOptions::new(directory) };
    ImageStore::open(options).expect("the store opens")
}

/// A tree's fingerprint, ignoring the mtimes of the store's working directories.
pub(crate) fn fingerprint(directory: &Path) -> Fingerprint {
    let mut found = Fingerprint::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("list the directory") {
            let path = entry.expect("an entry").path();
            let metadata = fs::symlink_metadata(&path).expect("an entry");
            let content = if metadata.is_file() {
                fs::read(&path).expect("a file")
            } else if metadata.is_symlink() {
                fs::read_link(&path).expect("a link").into_os_string().into_encoded_bytes()
            } else {
                Vec::new()
            };
            let is_working =
                metadata.is_dir() && path.components().any(|it| it.as_os_str() == "images");
            let (seconds, nanoseconds) =
                if is_working { (0, 0) } else { (metadata.mtime(), metadata.mtime_nsec()) };
            let size = if metadata.is_dir() { 0 } else { metadata.size() };
            let (mode, owner, group) = (metadata.mode(), metadata.uid(), metadata.gid());
            if metadata.is_dir() {
                directories.push(path.clone());
            }
            found.insert(path, (mode, owner, group, size, seconds, nanoseconds, content));
        }
    }
    found
}
