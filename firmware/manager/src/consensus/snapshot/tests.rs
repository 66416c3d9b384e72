use std::collections::BTreeSet;

use bramble_cluster::NodeId;
use tempfile::TempDir;

use super::*;

fn key() -> DiskKey {
    DiskKey::derive(b"this board's")
}

fn image(index: u64) -> SnapshotContents {
    let voters = VoterSets {
        sets: vec![BTreeSet::from([NodeId::from_random(7)])],
        learners: BTreeSet::new(),
    };
    let head = SnapshotHeader {
        applied: Some(Position { term: 2, index }),
        voters_since: Some(Position { term: 1, index: 0 }),
        voters,
        at: Timestamp::from_millis(300),
    };
    SnapshotContents { head, state: Arc::default() }
}

#[test]
fn a_snapshot_survives_a_reopen_and_leftovers_are_removed() {
    let directory = TempDir::new().unwrap();
    let (snapshots, found) = SnapshotDirectory::open(directory.path(), &key()).unwrap();
    assert!(found.is_none() && snapshots.current().is_none());
    snapshots.save(&image(5)).expect("save the snapshot");
    fs::write(directory.path().join("snapshot.new"), "half").expect("write succeeds");
    let (snapshots, found) = SnapshotDirectory::open(directory.path(), &key()).expect("reopen");
    assert_eq!(found, Some(image(5)));
    assert_eq!(snapshots.current().unwrap().0, image(5).head);
    assert!(!directory.path().join("snapshot.new").exists());
}

#[test]
fn an_older_snapshot_does_not_replace_a_newer_one() {
    let directory = TempDir::new().unwrap();
    let (snapshots, _) = SnapshotDirectory::open(directory.path(), &key()).unwrap();
    let (_, newer) = snapshots.save(&image(9)).expect("save the snapshot");
    let (head, file) = snapshots.save(&image(8)).unwrap();
    assert_eq!(head, image(9).head);
    assert_eq!(file.read().unwrap(), newer.read().unwrap());
    assert_eq!(
        SnapshotDirectory::open(directory.path(), &key()).expect("reopen").1,
        Some(image(9))
    );
}

#[test]
fn a_snapshot_can_be_read_while_a_newer_one_replaces_it() {
    let directory = TempDir::new().unwrap();
    let (snapshots, _) = SnapshotDirectory::open(directory.path(), &key()).unwrap();
    let (_, older) = snapshots.save(&image(1)).expect("save the snapshot");
    snapshots.save(&image(2)).expect("save the snapshot");
    let bytes = older.bytes().unwrap().to_vec();
    assert_eq!(bytes.len() as u64, older.len());
    assert_eq!(SnapshotFile::received(bytes).read().unwrap(), image(1));
}

#[test]
fn an_io_error_names_the_file_and_is_not_corruption() {
    let directory = TempDir::new().unwrap();
    // Opening a directory succeeds, but reading it fails.
    fs::create_dir_all(directory.path().join(NAME).join("anything")).unwrap();
    let error =
        SnapshotDirectory::open(directory.path(), &key()).expect_err("the snapshot is unreadable");
    let SnapshotError::File { action: "read", path, .. } = error else { panic!("{error}") };
    assert_eq!(path, directory.path().join(NAME));
}

#[test]
fn corruption_at_any_byte_is_detected() {
    let bytes = encode(&image(5)).unwrap();
    for at in 0..bytes.len() {
        let mut corrupt = bytes.clone();
        corrupt[at] ^= 0x40;
        assert!(decode(&corrupt).is_err(), "byte {at}");
        assert!(decode(&bytes[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn a_state_with_unknown_fields_is_reported_as_newer() {
    // A struct of 100 fields in 100 bytes, all zero.
    let state = [&[100, 100], [0; 100].as_slice()].concat();
    let bytes = frame(&Body { head: image(5).head, state }).unwrap();
    assert!(matches!(decode(&bytes), Err(SnapshotError::Newer)), "{:?}", decode(&bytes));
}

#[test]
fn the_bytes_of_a_snapshot_are_frozen() {
    let mut image = image(5);
    let body = Body { head: std::mem::take(&mut image.head), state: vec![1, 2, 3] };
    let bytes = frame(&body).unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, "4252534e41500100a292ef7601020501010001010700ac0203010203");
}
