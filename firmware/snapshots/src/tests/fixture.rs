//! A volume, a target, and a model of what each backup must hold.

use std::{
    collections::BTreeSet,
    env, fs,
    io::{self, Read},
    os::unix::{fs::MetadataExt, net::UnixStream},
    path::PathBuf,
    process::Command,
    sync::Mutex,
    thread,
};

use bramble_durable::if_exists;
use bramble_images::{Files, UnpackOptions};
use tempfile::TempDir;

use super::{
    proxy::{Rule, connect, undisturbed},
    trees::{Description, SPARSE, describe, noise, scratch, walk},
};
use crate::{
    engine::Engine,
    jobs::{Check, Destination, Export, Reading, Report},
    keys::Keys,
    records::{Catalog, Record},
    worker::work,
};

pub(super) const REPOSITORY: &str = "photos.restic";
/// An exit code of restic.
const WRONG_PASSWORD: i32 = 12;

pub(super) struct Fixture {
    pub(super) volume: TempDir,
    pub(super) target: TempDir,
    pub(super) keys: Keys,
    /// How many backups remain after each new one.
    pub(super) keep: usize,
    /// The time of a backup is its position here, so that unacknowledged ones are known too.
    model: Mutex<Vec<Contents>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Contents {
    Files(Description),
    Dump(Vec<u8>),
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self {
            volume: scratch(),
            target: scratch(),
            keys: Keys::default(),
            keep: usize::MAX,
            model: Mutex::default(),
        }
    }

    /// A path in the volume.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.volume.path().join(name)
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    pub(super) fn repository(&self) -> PathBuf {
        self.target.path().join(REPOSITORY)
    }

    /// The files at or below a path in the repository, smallest first.
    pub(super) fn stored(&self, path: &str) -> Vec<PathBuf> {
        let mut files = walk(&self.repository().join(path));
        files.retain(|file| file.is_file());
        files.sort_by_cached_key(|file| file.metadata().unwrap().len());
        files
    }

    pub(super) fn largest_pack(&self) -> PathBuf {
        self.stored("data").pop().unwrap()
    }

    pub(super) fn pack_bytes(&self) -> u64 {
        self.stored("data").iter().map(|pack| pack.metadata().unwrap().len()).sum()
    }

    pub(super) fn catalog(&self) -> Option<Catalog> {
        if_exists(Catalog::open(self.target.path(), REPOSITORY)).unwrap()
    }

    pub(super) fn records(&self) -> Vec<Record> {
        self.catalog().map(|catalog| catalog.records().unwrap()).unwrap_or_default()
    }

    pub(super) fn forget(&self, record: &Record) {
        self.catalog().unwrap().forget(record).unwrap();
    }

    /// Runs `action` with a new engine. Panics if the engine does.
    pub(super) fn run<T>(
        &self,
        rule: Rule<'_>,
        action: impl FnOnce(Engine) -> io::Result<T>,
    ) -> io::Result<T> {
        connect(self.target.path(), rule, |target| {
            thread::scope(|scope| {
                let (near, far) = UnixStream::pair().unwrap();
                scope.spawn(move || work(far, target));
                action(Engine::attach(near, None, &self.keys).unwrap())
            })
        })
    }

    pub(super) fn start(&self, engine: &Engine) -> io::Result<bool> {
        engine.start(REPOSITORY, self.volume.path())
    }

    pub(super) fn seal(&self, engine: &Engine) -> io::Result<Destination> {
        engine.prepare(false)?;
        engine.seal(REPOSITORY, self.volume.path())?;
        Ok(self.expect_volume())
    }

    /// The destination of a backup that must hold the volume as it is now.
    pub(super) fn expect_volume(&self) -> Destination {
        self.expect_contents(Contents::Files(describe(self.volume.path())))
    }

    fn expect_contents(&self, contents: Contents) -> Destination {
        let mut model = self.model.lock().unwrap();
        let taken_at_millis = model.len() as u64 * 1_000;
        model.push(contents);
        Destination {
            repository: REPOSITORY.to_owned(),
            taken_at_millis,
            retention: self.keep.to_string(),
        }
    }

    fn expected(&self, record: &Record) -> Contents {
        self.model.lock().unwrap()[usize::try_from(record.taken_at).unwrap()].clone()
    }

    pub(super) fn try_backup(&self, rule: Rule<'_>) -> io::Result<Record> {
        self.run(rule, |engine| {
            let is_unchanged = self.start(&engine)?;
            engine.publish(if is_unchanged { self.expect_volume() } else { self.seal(&engine)? })
        })
    }

    pub(super) fn back_up(&self) -> Record {
        self.try_backup(&mut undisturbed).unwrap()
    }

    pub(super) fn try_dump(&self, rule: Rule<'_>, dump: &[u8]) -> io::Result<Record> {
        let destination = self.expect_contents(Contents::Dump(dump.to_vec()));
        let compressed = zstd::encode_all(dump, 1)?;
        self.run(rule, |engine| engine.save_dump(destination, &compressed[..]))
    }

    /// Verifies and prunes the repository.
    pub(super) fn try_check(&self, rule: Rule<'_>, reading: Reading) -> io::Result<Report> {
        let job = Check {
            repository: REPOSITORY.to_owned(),
            reading,
            prune_budget: Some(u64::MAX),
            expendable: BTreeSet::new(),
        };
        self.run(rule, |engine| engine.check(job))
    }

    pub(super) fn check(&self) -> Report {
        self.try_check(&mut undisturbed, Reading::Everything).unwrap()
    }

    /// Leaves one backup, which needs only a small part of a pack. Returns the unneeded content.
    pub(super) fn waste_space(&self) -> Vec<u8> {
        let unneeded = noise(1, 30_000);
        self.write("kept", "kept");
        self.write("deleted", &unneeded);
        let first = self.back_up();
        fs::remove_file(self.path("deleted")).unwrap();
        self.back_up();
        self.forget(&first);
        unneeded
    }

    pub(super) fn export(&self, record: &Record) -> io::Result<Vec<u8>> {
        let job = Export { repository: REPOSITORY.to_owned(), record: record.clone() };
        let mut compressed = Vec::new();
        self.run(&mut undisturbed, |engine| engine.export(job)?.read_to_end(&mut compressed))?;
        zstd::decode_all(&compressed[..])
    }

    pub(super) fn assert_restores(&self, record: &Record) {
        let bytes = self.export(record).unwrap();
        if record.is_dump {
            assert_eq!(record.bytes, bytes.len() as u64);
            assert!(Contents::Dump(bytes) == self.expected(record), "{record} differs");
            return;
        }
        let home = scratch();
        let restored = home.path().join("data");
        fs::create_dir(&restored).unwrap();
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        Files::of_volume(home.path()).unwrap().unpack("data", &bytes[..], options).unwrap();
        assert_eq!(Contents::Files(describe(&restored)), self.expected(record), "{record}");
        if let Ok(sparse) = restored.join(SPARSE).metadata() {
            assert!(sparse.blocks() * 512 <= sparse.len() / 2, "the holes were filled");
        }
    }

    pub(super) fn assert_all_restore(&self) {
        let records = self.records();
        assert!(!records.is_empty());
        for record in &records {
            self.assert_restores(record);
        }
    }

    pub(super) fn assert_restic_restores(&self, record: &Record) {
        let home = scratch();
        self.restic(&["restore", &record.snapshot, "--target", home.path().to_str().unwrap()]);
        let restored = match record.is_dump {
            true => Contents::Dump(fs::read(home.path().join("dump")).unwrap()),
            false => Contents::Files(describe(&home.path().join("volume"))),
        };
        assert_eq!(restored, self.expected(record), "{record}, restored by restic");
    }

    pub(super) fn assert_restic_accepts(&self) {
        self.restic(&["check", "--read-data"]);
    }

    fn restic(&self, arguments: &[&str]) {
        let program = env::var_os("BRAMBLE_RESTIC").expect("tests/run sets BRAMBLE_RESTIC");
        for password in self.keys.current.iter().map(Some).chain([None]) {
            let mut command = Command::new(&program);
            command.env_clear().args(["--no-cache", "--no-lock", "--repo"]).arg(self.repository());
            match password {
                Some(password) => command.env("RESTIC_PASSWORD", password),
                None => command.arg("--insecure-no-password"),
            };
            let output = command.args(arguments).output().unwrap();
            if output.status.code() != Some(WRONG_PASSWORD) {
                assert!(output.status.success(), "restic {arguments:?}: {output:?}");
                return;
            }
        }
        panic!("restic accepts no password");
    }
}
