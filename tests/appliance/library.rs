//! A volume that is backed up to a repository, and what each of its backups must restore.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::BackupName;
use rustix::fs::{XattrFlags, lgetxattr, setxattr};

use crate::{
    command::{all_output, random_hex, run, test_input},
    observer::{NAME, Observer},
    segment::Segment,
};

const ATTRIBUTE: &str = "user.caption";
const SMALL_BYTES: u64 = 100_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const FIXTURE: &str = "mkdir -p \"$0\"; cd \"$0\"; mkdir album empty; echo cover > album/cover
    ln album/cover hard; ln -s album/cover soft; truncate -s 4M sparse; echo end >> sparse
    chown -h 1001:1002 . album album/cover soft; chmod 2750 album; chmod 640 hard
    touch -d 2020-02-02 hard";

/// The metadata and checksum of each entry of a directory tree.
type Tree = BTreeMap<PathBuf, String>;

/// The volume. Its backups are restored on the observer, whose files the test can read.
pub struct Library<'a> {
    observer: &'a Observer,
    name: String,
    keep: usize,
    /// The host's copy of the files.
    original: PathBuf,
    /// The contents of each acknowledged backup, by sequence number.
    acknowledged: BTreeMap<u64, Tree>,
}

impl<'a> Library<'a> {
    /// Creates the volume on `node`, and backs it up when it is new, unchanged and changed.
    pub fn create(
        segment: &Segment,
        observer: &'a Observer,
        node: &str,
        target: &str,
        keep: usize,
    ) -> Self {
        let name = format!("photos{}", random_hex(4));
        let original = segment.directory().join(&name);
        run("sh", &["-ec", FIXTURE, text(&original)]);
        for entry in ["album", "album/cover"] {
            setxattr(original.join(entry), ATTRIBUTE, b"sea\0side", XattrFlags::empty())
                .expect("set the attribute");
        }
        observer.docker_with_retry(&["node", "update", "--availability=active", NAME]);
        let labels = [
            "--label=bramble.backup=0 0 1 1 *",
            "--label=bramble.backup.format=repository",
            &format!("--label=bramble.backup.keep={keep}"),
            &format!("--label=bramble.backup.to={target}"),
        ];
        volume(observer, &[&["create", &name, "--node", node], &labels[..]].concat());
        let mut library = Self { observer, name, keep, original, acknowledged: BTreeMap::new() };
        library.add_file(SMALL_BYTES);
        library.back_up();
        library.back_up();
        library.add_file(SMALL_BYTES);
        library.back_up();
        library
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Adds incompressible data, by uploading all files again.
    pub fn add_file(&self, bytes: u64) {
        let mut random = File::open("/dev/urandom").expect("open the device").take(bytes);
        let mut file = File::create(self.original.join(random_hex(4))).expect("create the file");
        io::copy(&mut random, &mut file).expect("write the file");
        let archive = self.original.with_extension("tar.zst");
        run("tar", &["--xattrs", "--zstd", "-cf", text(&archive), "-C", text(&self.original), "."]);
        volume(self.observer, &["restore", &self.name, text(&archive)]);
    }

    /// Returns as soon as a backup is acknowledged.
    pub fn back_up(&mut self) {
        let contents = describe(&self.original);
        let output = volume(self.observer, &["backup", &self.name, "--now"]);
        let backup = output.split([' ', '/', ':']).find_map(BackupName::parse);
        self.acknowledged.insert(backup.expect("a backup's name").sequence, contents);
    }

    /// Its repository in the directory of a target.
    pub fn repository(&self, target: &Path) -> PathBuf {
        let is_own = |name: &String| name.starts_with(&self.name) && name.ends_with(".restic");
        target.join(names(target).into_iter().find(is_own).expect("the target has a repository"))
    }

    /// Whether the newest backup in the directory of a target is the last acknowledged one.
    pub fn ends_with_last_backup(&self, target: &Path) -> bool {
        snapshots(&self.repository(target)).keys().max() == self.acknowledged.keys().max()
    }

    /// Restores every listed backup with Bramble, and with restic from the directory `target`.
    pub fn check(&self, target: &Path) {
        let mut listed: Vec<BackupName> = Vec::new();
        self.observer.wait_every(RETRY_INTERVAL, "the target lists backups", || {
            let output = volume(self.observer, &["backups", &self.name, "--format", "{{.File}}"]);
            listed = output.lines().filter_map(BackupName::parse).collect();
            !listed.is_empty()
        });
        assert!((2..=self.keep).contains(&listed.len()), "{listed:?}");
        // A scheduled backup may have taken one of the places.
        for kept in self.acknowledged.keys().rev().take(self.keep - 1) {
            assert!(listed.iter().any(|backup| backup.sequence == *kept), "{kept}: {listed:?}");
        }
        let repository = self.repository(target);
        let snapshots = snapshots(&repository);
        restic(&repository, &["check", "--read-data"]);
        for backup in listed {
            let copy = format!("copy{}", random_hex(4));
            let file = backup.to_string();
            volume(self.observer, &["restore", &copy, "--backup", &file, "--node", NAME]);
            let restored = self.observer.volume_directory(&copy);
            let contents = describe(&restored);
            match self.acknowledged.get(&backup.sequence) {
                Some(expected) => assert_eq!(&contents, expected, "{file} with Bramble"),
                // The schedule's first backup and its retries can start at any time.
                None if self.acknowledged.values().any(|tree| *tree == contents) => {}
                None => assert_eq!(contents, describe(&self.original), "{file} with Bramble"),
            }
            let sparse = fs::metadata(restored.join("sparse")).expect("stat the file");
            assert!(sparse.blocks() * 512 < sparse.len() / 4, "{file}: the hole was filled");

            let output = self.original.with_extension(&copy);
            let Some(snapshot) = snapshots.get(&backup.sequence) else {
                // Only a retry can be newer than the copy of a card.
                assert!(Some(&backup.sequence) > self.acknowledged.keys().max(), "{file} is lost");
                continue;
            };
            restic(&repository, &["restore", snapshot, "--target", text(&output)]);
            assert_eq!(describe(&output.join("volume")), contents, "{file} with restic");
        }
    }
}

/// Runs `bramble volume`, and returns all its output. It retries while nodes reconnect or the
/// volume is busy, but not after a backup process has failed or found damage.
pub fn volume(observer: &Observer, arguments: &[&str]) -> String {
    let mut printed = String::new();
    observer.wait_every(RETRY_INTERVAL, &format!("bramble volume {arguments:?}"), || {
        let output = observer.try_bramble(&[&["volume"], arguments].concat());
        printed = all_output(&output);
        println!("bramble volume {}: {printed}", arguments.join(" "));
        let is_final = ["cannot back up", "cannot read", "damage", "invalid", "Usage:"]
            .iter()
            .any(|sign| printed.contains(sign));
        assert!(output.status.success() || !is_final, "{arguments:?}: {printed}");
        output.status.success()
    });
    printed
}

fn restic(repository: &Path, arguments: &[&str]) {
    let options = ["--insecure-no-password", "--no-cache", "--no-lock", "--repo", text(repository)];
    run(text(&test_input("BRAMBLE_RESTIC")), &[&options[..], arguments].concat());
}

/// restic's ID for each backup, by sequence number.
fn snapshots(repository: &Path) -> BTreeMap<u64, String> {
    let records = names(&repository.join("bramble/backups"));
    let complete = records.iter().filter(|record| !record.ends_with(".pending"));
    let parsed = complete.filter_map(|record| {
        Some((record.split_once('-')?.0.parse().ok()?, record.rsplit_once('-')?.1.to_owned()))
    });
    parsed.collect()
}

fn describe(root: &Path) -> Tree {
    let mut tree = Tree::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(entry) = pending.pop() {
        let path = root.join(&entry);
        let metadata = path.symlink_metadata().expect("stat the entry");
        let content = if metadata.is_dir() {
            pending.extend(names(&path).iter().map(|name| entry.join(name)));
            String::new()
        } else if metadata.is_symlink() {
            path.read_link().expect("read the link").display().to_string()
        } else {
            let checksum = crc32fast::hash(&fs::read(&path).expect("read the file"));
            format!("{checksum:08x}, {} links, modified {}", metadata.nlink(), metadata.mtime())
        };
        let mut buffer = [0_u8; 64];
        let length = lgetxattr(&path, ATTRIBUTE, &mut buffer[..]).unwrap_or(0);
        let attribute = buffer[..length].escape_ascii();
        let owner = format!("{}:{}", metadata.uid(), metadata.gid());
        tree.insert(entry, format!("{:o} {owner} [{attribute}] {content}", metadata.mode()));
    }
    tree
}

fn names(directory: &Path) -> Vec<String> {
    run("ls", &["-A", text(directory)]).lines().map(str::to_owned).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}
