use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use super::*;

const ONE: ContainerId = ContainerId::from_random(1);

fn volume(name: &str, populate_from: Option<&str>) -> NewVolume {
    NewVolume {
        name: name.to_owned(),
        labels: Labels::from([("room".to_owned(), "kitchen".to_owned())]),
        options: Labels::new(),
        populate_from: populate_from.map(PathBuf::from),
    }
}

fn node() -> (tempfile::TempDir, Layout, PathBuf) {
    let base = tempfile::tempdir().unwrap();
    let layout = Layout::new(base.path().join("run"), base.path(), "");
    let rootfs = base.path().join("root");
    fs::create_dir_all(&rootfs).unwrap();
    (base, layout, rootfs)
}

#[test]
fn a_new_volume_is_populated_from_the_image() {
    let (_base, layout, rootfs) = node();
    fs::create_dir_all(rootfs.join("var/data/deep")).unwrap();
    fs::write(rootfs.join("var/data/deep/file"), "text").unwrap();
    fs::set_permissions(rootfs.join("var/data"), fs::Permissions::from_mode(0o751)).unwrap();
    symlink("/etc/passwd", rootfs.join("var/data/link")).unwrap();
    symlink("/var/data", rootfs.join("alias")).unwrap();
    ensure(&layout, ONE, &rootfs, &volume("one", Some("/alias"))).unwrap();
    let files = data(&layout.volumes(), "one");
    assert_eq!(fs::read_to_string(files.join("deep/file")).unwrap(), "text");
    assert_eq!(fs::read_link(files.join("link")).unwrap(), Path::new("/etc/passwd"));
    assert_eq!(fs::metadata(&files).unwrap().mode() & 0o7777, 0o751);
    assert_eq!(VolumeMetadata::read(&layout.volumes().join("one")).labels["room"], "kitchen");
}

#[test]
fn a_volume_is_filled_from_another_file_system() {
    let (_base, layout, _) = node();
    let rootfs = tempfile::tempdir_in("/dev/shm").unwrap();
    fs::create_dir(rootfs.path().join("data")).unwrap();
    fs::write(rootfs.path().join("data/file"), "text").unwrap();
    ensure(&layout, ONE, rootfs.path(), &volume("one", Some("/data"))).unwrap();
    assert_eq!(fs::read(data(&layout.volumes(), "one").join("file")).unwrap(), b"text");
}

#[test]
fn a_volume_with_files_is_left_alone_and_an_empty_one_is_filled() {
    let (_base, layout, rootfs) = node();
    fs::create_dir_all(rootfs.join("data")).unwrap();
    fs::write(rootfs.join("data/of-image"), "").unwrap();
    let volumes = layout.volumes();
    for name in ["used", "empty"] {
        assert!(create(&volumes, name, &VolumeMetadata::default()).unwrap());
    }
    fs::write(data(&volumes, "used").join("own"), "").unwrap();
    let files = |name: &str| fs::read_dir(data(&volumes, name)).unwrap().count();
    for (name, populate_from) in
        [("used", Some("/data")), ("empty", Some("/data")), ("bare", None), ("none", Some("/no"))]
    {
        ensure(&layout, ONE, &rootfs, &volume(name, populate_from)).unwrap();
    }
    assert!(data(&volumes, "used").join("own").exists());
    assert!(data(&volumes, "empty").join("of-image").exists());
    assert_eq!([files("used"), files("empty"), files("bare"), files("none")], [1, 1, 0, 0]);
    assert_eq!(fs::read_dir(&volumes).unwrap().count(), 4, "no temporary files remain");
}

#[test]
fn an_interrupted_population_starts_over() {
    let (_base, layout, rootfs) = node();
    fs::create_dir_all(rootfs.join("data")).unwrap();
    fs::write(rootfs.join("data/whole"), "").unwrap();
    create(&layout.volumes(), "half", &VolumeMetadata::default()).unwrap();
    let volume_dir = layout.volumes().join("half");
    fs::write(volume_dir.join(POPULATING_MARKER), "").unwrap();
    fs::create_dir_all(volume_dir.join("data/part")).unwrap();
    ensure(&layout, ONE, &rootfs, &volume("half", Some("/data"))).unwrap();
    let names: Vec<_> =
        fs::read_dir(volume_dir.join("data")).unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(names, ["whole"]);
    assert!(!volume_dir.join(POPULATING_MARKER).exists());
}

#[test]
fn only_a_containers_anonymous_volumes_are_removed_with_it() {
    let (_base, layout, rootfs) = node();
    let two = ContainerId::from_random(2);
    for name in [anonymous_name(ONE, 0), anonymous_name(ONE, 1), anonymous_name(two, 0)] {
        assert_eq!(name.len(), 64);
        ensure(&layout, ONE, &rootfs, &volume(&name, None)).unwrap();
    }
    remove_anonymous(&layout, ONE).unwrap();
    assert_eq!(names(&layout.volumes()), [anonymous_name(two, 0)]);
}

#[test]
fn names_follow_dockers_rule() {
    assert!(is_valid_name("web_data-1.2"));
    for name in ["", ".hidden", "-x", "a/b", "..", "é", &"x".repeat(256)] {
        assert!(!is_valid_name(name), "{name}");
    }
}

#[test]
fn changed_driver_options_are_applied_to_a_share_and_refused_for_local_data() {
    let (_base, layout, _) = node();
    let volumes = layout.volumes();
    let share = |name, device| {
        let options = [("type", "nfs"), ("device", device)];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        NewVolume { options, ..volume(name, None) }
    };
    create_and_lock(&volumes, &share("nas", ":/old")).unwrap();
    apply_options(&volumes, &share("nas", ":/new")).unwrap();
    apply_options(&volumes, &volume("nas", None)).unwrap();
    assert_eq!(VolumeMetadata::read(&volumes.join("nas")).options["device"], ":/new");
    create_and_lock(&volumes, &volume("local", None)).unwrap();
    let refused = apply_options(&volumes, &share("local", ":/new"));
    assert!(matches!(refused, Err(VolumeError::Options { .. })));
}
