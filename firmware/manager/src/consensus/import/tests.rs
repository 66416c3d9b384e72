//! These run on the data directories that the format 1 release wrote. They need root.

use std::{fs, process::Command};

use bramble_cluster::{ClusterState, ContainerNetwork};
use bramble_peering::Identity;
use tempfile::TempDir;

use super::*;
use crate::consensus::{log::segment, types::RaftVote};

const FIXTURE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/format-1-cluster.tar.zst");

/// One manager of the fixture.
struct Manager {
    root: TempDir,
    directory: PathBuf,
    node: NodeId,
    key: DiskKey,
}

impl Manager {
    fn unpack(number: u8) -> Self {
        let root = tempfile::tempdir().unwrap();
        execute(Command::new("tar").args(["-xf", FIXTURE, "-C"]).arg(root.path()));
        let data = root.path().join(format!("{number}/data"));
        let identity = Identity::load_or_create(&data.join("peering")).unwrap();
        let (node, key) = (identity.id(), identity.disk_key());
        Self { root, directory: data.join("consensus"), node, key }
    }

    fn old_log(&self) -> OldLog {
        reader::log(&self.directory.join(LOG_DIRECTORY), self.node).unwrap().unwrap()
    }

    fn segment(&self, number: u64) -> PathBuf {
        segment::path(&self.directory.join(LOG_DIRECTORY), number)
    }

    /// Appends a format 1 frame.
    fn append(&self, number: u64, changes: &[Change]) {
        let mut bytes = fs::read(self.segment(number)).unwrap_or_default();
        let mut end = 0;
        while let Some(body) = record::frame_at(&bytes, number, end) {
            end += record::HEADER_BYTES + body.len();
        }
        let mut body = vec![1];
        body.extend(changes.iter().flat_map(|change| record::encode(change).unwrap()));
        let location = [number, end as u64, body.len() as u64].map(u64::to_le_bytes).concat();
        bytes.truncate(end);
        bytes.extend(u32::try_from(body.len()).unwrap().to_le_bytes());
        bytes.extend(crc32fast::hash(&[&location[..], &body].concat()).to_le_bytes());
        bytes.extend(body);
        fs::write(self.segment(number), bytes).unwrap();
    }

    /// Starts on a directory as the daemon does, and checks that it then holds `expected`.
    async fn assert_starts_with(
        &self,
        directory: &Path,
        expected: &Converted,
    ) -> directory::OpenedStorage {
        run(directory, self.node, &self.key).unwrap();
        assert!(!directory.with_extension(STAGING).exists());
        let opened = directory::open(directory, self.node, &self.key).unwrap();
        assert_eq!(opened.log.vote(), expected.summary.vote);
        assert_eq!(opened.image.as_ref(), Some(&expected.snapshot));
        assert_eq!(opened.log.read(0..u64::MAX, usize::MAX).await.unwrap(), expected.uncommitted);
        opened
    }

    fn converted(&self) -> Converted {
        read(&self.directory, self.node).unwrap().unwrap()
    }
}

/// A mounted ext4 image. A copy of the image lacks what was never flushed, as after a power cut.
struct Mounted(TempDir);

impl Mounted {
    fn new(image: &Path) -> Self {
        let target = tempfile::tempdir().unwrap();
        let options = ["-o", "loop,commit=600,noauto_da_alloc"];
        execute(Command::new("mount").args(options).arg(image).arg(target.path()));
        Self(target)
    }

    fn consensus(&self) -> PathBuf {
        self.0.path().join("consensus")
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(self.0.path()).status());
    }
}

fn execute(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// The state once every entry is committed.
fn final_state(converted: &Converted) -> ClusterState {
    let last = converted.uncommitted.iter().rev().find_map(|item| match &item.content {
        Content::Imported(it) => Some(bramble_cluster::snapshot::decode(&it.state).unwrap()),
        _ => None,
    });
    last.unwrap_or_else(|| ClusterState::clone(&converted.snapshot.state))
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn replaying_the_log_gives_the_snapshot_that_the_old_release_wrote() {
    let manager = Manager::unpack(1);
    let (head, state) = reader::snapshot(&manager.directory.join(SNAPSHOT_DIRECTORY)).unwrap();
    let mut machine = Machine::default();
    for (_, (position, content)) in manager.old_log().entries.range(..=head.applied.unwrap().index)
    {
        machine.apply(*position, content).unwrap();
    }
    assert_eq!(machine, Machine { head, state });
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn the_result_does_not_depend_on_the_snapshot_or_commit_position() {
    let manager = Manager::unpack(1);
    let expected = final_state(&manager.converted());
    assert!(expected.services().len() >= 4);
    for service in expected.services().values() {
        assert_eq!(service.spec.task.network(), ContainerNetwork::Host);
    }
    let mut log = manager.old_log();
    log.summary.purged = None;
    for uncommitted in [0, 1, 30] {
        log.committed = log.entries.values().nth_back(uncommitted).map(|(position, _)| *position);
        let converted = convert(&log, Machine::default()).unwrap();
        assert_eq!(converted.uncommitted.len(), uncommitted);
        assert_eq!(final_state(&converted), expected);
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_power_cut_after_any_step_loses_nothing() {
    let manager = Manager::unpack(1);
    fs::write(manager.directory.join(CATCH_UP_FILE), "").unwrap();
    let expected = manager.converted();
    assert!(!expected.uncommitted.is_empty());
    let image = manager.root.path().join("disk");
    let data = manager.directory.parent().unwrap();
    execute(Command::new("mkfs.ext4").args(["-q", "-d"]).arg(data).arg(&image).arg("16M"));

    let disk = Mounted::new(&image);
    let mut cuts = Vec::new();
    run_in_steps(&disk.consensus(), manager.node, &manager.key, &mut || {
        for commits_journal in [false, true] {
            if commits_journal {
                // Another writer's flush makes renames durable ahead of unflushed contents.
                bramble_durable::write(&disk.0.path().join("other"), b"x").unwrap();
            }
            let cut = image.with_extension(cuts.len().to_string());
            execute(Command::new("cp").arg("--sparse=always").arg(&image).arg(&cut));
            cuts.push(cut);
        }
    })
    .unwrap();

    let mut is_imported = Vec::new();
    for cut in cuts {
        let disk = Mounted::new(&cut);
        is_imported.push(!needs_import(&disk.consensus(), manager.node).unwrap());
        assert!(manager.assert_starts_with(&disk.consensus(), &expected).await.is_catching_up);
    }
    is_imported.dedup();
    assert_eq!(is_imported, [false, true]);
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_full_disk_leaves_the_old_data_for_the_next_start() {
    let manager = Manager::unpack(1);
    let image = manager.root.path().join("disk");
    let data = manager.directory.parent().unwrap();
    execute(Command::new("mkfs.ext4").args(["-q", "-d"]).arg(data).arg(&image).arg("8M"));
    let disk = Mounted::new(&image);
    let filler = disk.0.path().join("filler");
    fs::write(&filler, vec![1; 8 << 20]).unwrap_err();
    let error = run(&disk.consensus(), manager.node, &manager.key).unwrap_err();
    assert!(!error.is_corruption(), "{error:?}");
    fs::remove_file(filler).unwrap();
    manager.assert_starts_with(&disk.consensus(), &manager.converted()).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
async fn a_torn_last_frame_is_dropped() {
    let manager = Manager::unpack(1);
    let expected = manager.converted();
    let vote = RaftVote { term: 999, candidate: manager.node, is_won: false };
    manager.append(1, &[Change::Voted(vote)]);
    let bytes = fs::read(manager.segment(1)).unwrap();
    fs::write(manager.segment(1), &bytes[..bytes.len() - 3]).unwrap();
    manager.assert_starts_with(&manager.directory, &expected).await;
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn later_segments_can_replace_uncommitted_entries() {
    let manager = Manager::unpack(1);
    let log = manager.old_log();
    let position = Position { term: 999, index: log.committed.unwrap().index + 1 };
    let item = Item { position, content: Content::Blank };
    manager.append(2, &[Change::Opened(log.summary)]);
    manager.append(2, &[Change::Committed(position)]);
    assert_eq!(manager.converted().snapshot.head.applied, log.committed);
    manager.append(2, &[Change::Truncated(log.committed), Change::Appended(item.clone())]);
    assert_eq!(manager.converted().uncommitted, [item]);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_demoted_manager_keeps_only_its_vote() {
    let manager = Manager::unpack(1);
    let old = manager.old_log().summary;
    let emptied = Summary { era: old.era + 1, purged: None, last: None, ..old };
    manager.append(2, &[Change::Opened(emptied)]);
    run(&manager.directory, manager.node, &manager.key).unwrap();
    let opened = directory::open(&manager.directory, manager.node, &manager.key).unwrap();
    assert!(opened.log.is_empty() && opened.image.is_none());
    assert_eq!(opened.log.vote(), Some(old.vote.unwrap()));
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn corrupt_incomplete_or_foreign_data_is_refused_and_left_unchanged() {
    let manager = Manager::unpack(1);
    let assert_refused = |node| {
        let before = fs::read(manager.segment(1)).unwrap();
        let error = run(&manager.directory, node, &manager.key).unwrap_err();
        assert!(error.is_corruption(), "{error:?}");
        assert!(fs::read(manager.segment(1)).unwrap() == before);
    };
    assert_refused(NodeId::from_random(1));
    let snapshot = manager.directory.join("snapshot/snapshot");
    for path in [&manager.segment(1), &snapshot] {
        let original = fs::read(path).unwrap();
        let mut corrupt = original.clone();
        corrupt[1_000] ^= 1;
        fs::write(path, corrupt).unwrap();
        assert_refused(manager.node);
        fs::write(path, original).unwrap();
    }
    fs::remove_file(snapshot).unwrap();
    assert_refused(manager.node);
}
