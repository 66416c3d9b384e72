//! Kills a process at each step with which it deletes, overwrites or renames a single file.

use std::{
    fs,
    path::{Path, PathBuf},
    process,
    sync::Arc,
    time::Instant,
};

use async_trait::async_trait;
use bramble_cluster::{BackupTarget, NetworkMap, NodeId, TaskId, VolumeId};
use bramble_containers::{Layout, Supervisor};
use bramble_engine::{Engine, EnvironmentSource, NetworkEnvironment, Networks, Options};
use bramble_images::{ImageStore, ImageStoreOptions};
use bramble_network::ContainerLinks;

use super::OpenVolume;
use crate::{
    backup::{
        Arrival, BackupError, BackupState, Backups, ClusterAccess, Deposit, LocalTask,
        ServiceRules, Shrinkage, SpoolReader, StoredBackup, kills::kill_at_every_step,
        source::Source,
    },
    files::{Condition, VolumeFiles, VolumePath},
    trash::Trash,
};

/// The file that is changed, and its journal.
const PATHS: [&str; 2] = ["state/file", "state/file-wal"];
const PLAIN: Contents = [Some("text"), None];
const DATABASE: Contents = [Some("SQLite format 3\0pages"), Some("rows")];
const REPLACEMENT: &str = "SQLite format 3\0other pages";

/// What each of [`PATHS`] holds.
type Contents = [Option<&'static str>; 2];

/// A cluster that allows every change.
struct IdleCluster;

#[async_trait]
impl ClusterAccess for IdleCluster {
    fn node(&self) -> NodeId {
        NodeId::from_random(1)
    }

    fn map(&self) -> Arc<NetworkMap> {
        Arc::default()
    }

    fn tasks(&self) -> Vec<LocalTask> {
        Vec::new()
    }

    async fn rules(&self) -> Result<ServiceRules, BackupError> {
        Err(unexpected())
    }

    async fn check_writable(&self, _: VolumeId, _: &str) -> Result<(), BackupError> {
        Ok(())
    }

    async fn set_long_pauses(&self, _: VolumeId, _: bool) -> Result<(), BackupError> {
        Err(unexpected())
    }

    async fn stop_task(&self, _: TaskId) -> Result<(), BackupError> {
        Err(unexpected())
    }

    async fn store(
        &self,
        _: NodeId,
        _: Deposit,
        _: SpoolReader,
    ) -> Result<StoredBackup, BackupError> {
        Err(unexpected())
    }

    async fn check_shrinkage(
        &self,
        _: NodeId,
        _: &BackupTarget,
        _: VolumeId,
        _: bool,
    ) -> Result<Option<Shrinkage>, BackupError> {
        Err(unexpected())
    }

    async fn connect_target(
        &self,
        _: NodeId,
        _: &BackupTarget,
        _: tokio::net::UnixStream,
    ) -> Result<(), BackupError> {
        Err(unexpected())
    }

    async fn arrive(&self, _: NodeId, _: Arrival) -> Result<bool, BackupError> {
        Err(unexpected())
    }

    async fn back_up_stack(&self, _: &str, _: &BackupTarget) -> Result<bool, BackupError> {
        Err(unexpected())
    }
}

fn unexpected() -> BackupError {
    BackupError::Failed("unexpected request to the cluster".to_owned())
}

fn live(layout: &Layout) -> PathBuf {
    layout.data_dir().join("live")
}

fn open_backups(layout: &Layout) -> Backups {
    // The recovery does not depend on how far the killed process got with these stores.
    let own = layout.data_dir().join(process::id().to_string());
    let images = ImageStore::open(ImageStoreOptions::new(own.as_path())).unwrap();
    let links = ContainerLinks::new(PathBuf::new());
    let environment: EnvironmentSource = Arc::new(NetworkEnvironment::default);
    let networks = Networks::open(&own, &own.join("run"), &links, environment).unwrap();
    let supervisor = Supervisor::absent(layout.clone());
    let engine = Engine::open(Options { supervisor, images, networks }).unwrap();
    Backups { engine, state: BackupState::open(&own), cluster: Arc::new(IdleCluster) }
}

/// Runs `change` on this thread, because strace counts each thread's calls separately.
fn with_file(layout: &Layout, change: impl FnOnce(&VolumeFiles, &VolumePath)) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let volume = OpenVolume {
        path: live(layout),
        backups: runtime.block_on(async { open_backups(layout) }),
        source: Source {
            name: "app".to_owned(),
            directory: Some(live(layout)),
            ..Source::default()
        },
        runtime: runtime.handle().clone(),
        opened_at: Instant::now(),
        _visit: None,
    };
    change(&VolumeFiles::open(volume).unwrap(), &VolumePath::parse(PATHS[0]).unwrap());
}

fn holds(directory: &Path, contents: Contents) -> bool {
    let read = |path: &str| fs::read_to_string(directory.join(path)).ok();
    PATHS.into_iter().zip(contents).all(|(path, text)| read(path).as_deref() == text)
}

fn prepare(layout: &Layout, original: Contents) {
    fs::create_dir_all(layout.volumes()).unwrap();
    fs::create_dir_all(live(layout).join("state")).unwrap();
    for (path, text) in PATHS.into_iter().zip(original) {
        let Some(text) = text else { continue };
        fs::write(live(layout).join(path), text).unwrap();
    }
}

fn remove(layout: &Layout) {
    with_file(layout, |files, path| {
        assert!(files.remove_path(path, false, false).unwrap().trash.is_some());
    });
    assert!(holds(&live(layout), [None, None]));
}

fn remove_journal(layout: &Layout) {
    let journal = VolumePath::parse(PATHS[1]).unwrap();
    with_file(layout, |files, _| {
        files.remove_path(&journal, false, false).unwrap();
    });
    assert!(holds(&live(layout), [DATABASE[0], None]));
}

fn overwrite(layout: &Layout) {
    with_file(layout, |files, path| {
        let saved = files.save(path, &Condition::Any, REPLACEMENT.as_bytes()).unwrap();
        assert!(saved.trash.is_some());
    });
    assert!(holds(&live(layout), [Some(REPLACEMENT), None]));
}

fn rename(layout: &Layout) {
    fs::create_dir_all(live(layout).join("moved/state")).unwrap();
    let to = VolumePath::parse("moved/state/file").unwrap();
    with_file(layout, |files, path| {
        files.rename_path(path, &to).unwrap();
    });
    assert!(holds(&live(layout), [None, None]));
}

/// The original must be live, or return from a listed item that has all of it.
fn recover(layout: &Layout, original: Contents) {
    assert!(!holds(&live(layout), [Some(REPLACEMENT), DATABASE[1]]), "the old journal stayed");
    let items = Trash::new(layout).items().unwrap().into_iter().map(Result::unwrap);
    for item in items.filter(|item| item.is_listed(false)) {
        assert!(holds(&item.files().unwrap(), original), "an incomplete item is listed");
        with_file(layout, |files, path| {
            files.restore_from_trash(&item.record.key, path).unwrap();
        });
    }
    assert!(holds(&live(layout), original), "the original is lost");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_deletion_keeps_the_file() {
    kill_at_every_step(
        "a_killed_deletion_keeps_the_file",
        |layout| prepare(layout, PLAIN),
        remove,
        |layout| recover(layout, PLAIN),
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_overwrite_keeps_the_file() {
    kill_at_every_step(
        "a_killed_overwrite_keeps_the_file",
        |layout| prepare(layout, PLAIN),
        overwrite,
        |layout| recover(layout, PLAIN),
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_deletion_keeps_a_database_with_its_journal() {
    kill_at_every_step(
        "a_killed_deletion_keeps_a_database_with_its_journal",
        |layout| prepare(layout, DATABASE),
        remove,
        |layout| recover(layout, DATABASE),
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_overwrite_keeps_a_database_with_its_journal() {
    kill_at_every_step(
        "a_killed_overwrite_keeps_a_database_with_its_journal",
        |layout| prepare(layout, DATABASE),
        overwrite,
        |layout| recover(layout, DATABASE),
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_rename_keeps_a_database_with_its_journal() {
    kill_at_every_step(
        "a_killed_rename_keeps_a_database_with_its_journal",
        |layout| prepare(layout, DATABASE),
        rename,
        |layout| {
            if holds(&live(layout), DATABASE) {
                rename(layout);
            }
            assert!(holds(&live(layout).join("moved"), DATABASE), "the two were separated");
        },
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_deletion_keeps_a_journal_with_its_database() {
    kill_at_every_step(
        "a_killed_deletion_keeps_a_journal_with_its_database",
        |layout| prepare(layout, DATABASE),
        remove_journal,
        |layout| recover(layout, DATABASE),
    );
}
