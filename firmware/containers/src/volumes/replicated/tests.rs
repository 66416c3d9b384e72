//! A plain directory stands in for the mounted image.

use bramble_cluster::ContainerId;

use super::*;
use crate::volumes;

struct Node {
    _root: tempfile::TempDir,
    layout: Layout,
    volume: VolumeCopy,
    directory: ReplicatedDirectory,
    file: PathBuf,
}

fn node() -> Node {
    let root = tempfile::tempdir().unwrap();
    let layout = Layout::new(root.path().join("run"), root.path().join("data"), "/test");
    volumes::create(&layout.volumes(), "db", &VolumeMetadata::default()).unwrap();
    let id = VolumeIdentity::of(&layout.volumes().join("db")).unwrap().id;
    let (directory, file) =
        (ReplicatedDirectory::new(&layout, id), layout.volumes().join("db/data/rows"));
    fs::create_dir_all(directory.mount_point()).unwrap();
    fs::write(&file, "old").unwrap();
    let volume = VolumeCopy { id, name: "db".to_owned(), ..VolumeCopy::default() };
    Node { _root: root, layout, volume, directory, file }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from.join("data/rows"), to.join("data/rows")).map(drop)
}

fn full(_: &Path, _: &Path) -> io::Result<()> {
    Err(io::ErrorKind::StorageFull.into())
}

#[test]
fn a_round_trip_keeps_the_latest_files_when_steps_are_repeated() {
    let Node { layout, volume, directory, file, .. } = &node();
    let home = layout.volumes().join("db");
    fs::write(home.join(POPULATING_MARKER), "").unwrap();
    directory.import(volume, copy).unwrap();
    for text in ["newer", "newest"] {
        directory.link(volume).unwrap();
        fs::write(file, text).unwrap();
        directory.export("db", 7, copy).unwrap();
        delete_file(&state_directory(&home).join(POPULATING_MARKER), Reason::Scratch).unwrap();
    }
    directory.export("db", 7, full).unwrap_err();
    delete_tree(directory.mount_point(), Reason::Scratch).unwrap();
    for _ in 0..2 {
        directory.unlink("db", true).unwrap();
    }
    // A stale map must not cause the exported files to be replaced again.
    directory.link(volume).unwrap_err();
    assert_eq!(fs::read_to_string(file).unwrap(), "newest");
    assert!(!home.join(POPULATING_MARKER).exists(), "the next container would clear the volume");
    assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 1);
}

#[test]
fn files_that_were_not_imported_are_never_deleted() {
    let Node { layout, volume, directory, file, .. } = &node();
    directory.import(volume, full).unwrap_err();
    directory.link(volume).unwrap_err();
    directory.unlink("db", false).unwrap();

    let namesake = VolumeCopy { id: VolumeId::from_random(1), epoch: 5, ..volume.clone() };
    let other = ReplicatedDirectory::new(layout, namesake.id);
    other.link(&namesake).unwrap_err();
    other.unlink("db", false).unwrap();
    assert_eq!(fs::read_to_string(file).unwrap(), "old");
}

#[test]
fn an_unmounted_volume_cannot_be_used_restored_or_removed() {
    let Node { layout, volume, directory, file, .. } = &node();
    volumes::remove(layout, "db").unwrap();
    directory.link(volume).unwrap();
    fs::write(file, "lost").unwrap_err();
    let visited = volumes::mount_temporarily(layout, ContainerId::from_random(1), "db");
    assert!(matches!(visited, Err(VolumeError::Unmounted { .. })));
    crate::Replacement::of_volume(layout, "db", None).unwrap_err();
    assert!(matches!(volumes::remove(layout, "db"), Err(VolumeError::Replicated { .. })));
    // Without an export, the image is the only copy.
    directory.unlink("db", true).unwrap_err();
    directory.unlink("db", false).unwrap();
    assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 0);
}

#[test]
fn a_finished_copy_keeps_writers_out_until_the_conversion_is_cancelled() {
    let Node { layout, volume, directory, .. } = &node();
    let visit = || volumes::mount_temporarily(layout, ContainerId::from_random(1), "db");
    directory.import(volume, copy).unwrap();
    assert!(matches!(visit(), Err(VolumeError::Converting { .. })));
    directory.unlink("db", true).unwrap();
    visit().unwrap();
}

#[test]
fn a_stale_record_does_not_cancel_an_export() {
    let Node { layout, volume, directory, .. } = &node();
    directory.import(volume, copy).and_then(|()| directory.link(volume)).unwrap();
    directory.export("db", 7, copy).unwrap();
    for (epoch, is_gone) in [(6, false), (8, true)] {
        assert_eq!(directory.cancel_export("db", epoch).unwrap(), is_gone);
        assert_eq!(layout.volumes().join("db").join(EXPORTED).exists(), !is_gone);
    }
}

#[test]
fn the_dump_marker_moves_into_the_image_and_does_not_return_once_cleared() {
    let Node { layout, volume, directory, .. } = &node();
    let home = layout.volumes().join("db");
    fs::write(dump_marker(&home).unwrap(), "").unwrap();
    directory.import(volume, copy).unwrap();
    directory.link(volume).unwrap();
    assert_eq!(dump_marker(&home), None);
    unlink(&directory.mount_point().join(AWAITING_DUMP), Reason::Scratch)
        .expect("the image has the file");
    directory.export("db", 7, copy).unwrap();
    directory.unlink("db", true).unwrap();
    assert!(!dump_marker(&home).unwrap().exists());
}
