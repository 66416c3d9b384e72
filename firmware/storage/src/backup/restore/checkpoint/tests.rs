mod copying;
mod counting;
mod refreshing;
mod reverting;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use bramble_containers::{Layout, Replacement};
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use tempfile::TempDir;

use super::store::{Store, staging_key};
use crate::tree::sync::CLOCK_TICK;

const SESSION: Option<&str> = Some("boot\n");
const TREE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fleet/fidelity/tree.py");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Named,
    Replicated,
    Directory,
    MountPoint,
}

/// A node with one volume, on an ext4 file system of its own that tests can fill and flush.
struct Fixture {
    store: Store,
    disk: PathBuf,
    _base: TempDir,
}

impl Fixture {
    fn new(kind: Kind) -> Self {
        Self::with_size(kind, "32M")
    }

    fn with_size(kind: Kind, size: &str) -> Self {
        let base = tempfile::tempdir().unwrap();
        let script = format!(
            "mkfs.ext4 -q -b 4096 -I 256 -m 0 -E lazy_journal_init image {size} && mkdir disk && \
             mount -o loop,nobarrier image disk"
        );
        output(Command::new("sh").args(["-c", &script]).current_dir(&base));
        let (disk, key) = (base.path().join("disk"), staging_key("1"));
        let layout = Layout::new(disk.join("run"), disk.join("node"), "/");
        let (home, bind) = (layout.volumes().join("db"), disk.join("srv/db"));
        let image = disk.join("run/replica-mounts/1");
        for directory in [&home, &bind, &image.join("data")] {
            fs::create_dir_all(directory).unwrap();
        }
        match kind {
            Kind::Named => fs::create_dir(home.join("data")).unwrap(),
            Kind::Replicated => {
                mount_bind(&image, &image).unwrap();
                std::os::unix::fs::symlink(image.join("data"), home.join("data")).unwrap();
            }
            Kind::Directory => {}
            Kind::MountPoint => mount_bind(&bind, &bind).unwrap(),
        }
        let (name, staging) = match kind {
            Kind::Named | Kind::Replicated => {
                ("db", Replacement::of_volume(&layout, "db", Some(&key)))
            }
            _ => ("/srv/db", Replacement::of_path(&layout, "/srv/db", &bind, Some(&key))),
        };
        let (name, key, staging) = (name.to_owned(), "1".to_owned(), staging.unwrap());
        let store = Store {
            layout,
            name,
            labels: Default::default(),
            key,
            staging,
            excluded: vec![],
            repositories: vec![],
        };
        Self { store, disk, _base: base }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.store.staging.target().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Waits first, so that the existing files get fingerprints.
    fn precopy(&self) {
        self.store.begin().unwrap();
        thread::sleep(CLOCK_TICK);
        self.store.precopy(SESSION, &mut |_| Ok(())).unwrap();
    }

    /// Returns the bytes written.
    fn seal(&self) -> u64 {
        let mut written = 0;
        let mut count = |bytes| {
            written += bytes;
            Ok(())
        };
        self.store.begin().and_then(|()| self.store.seal(SESSION, &mut count)).unwrap();
        written
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        unmount(&self.disk, UnmountFlags::DETACH).unwrap();
    }
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn tree(command: &str, directory: &Path) -> String {
    output(Command::new("python3").args([TREE, command]).arg(directory))
}
