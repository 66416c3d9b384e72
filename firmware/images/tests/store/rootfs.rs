//! Root file systems through a real overlayfs.

use std::{
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use bramble_images::RootfsError;

use crate::{
    archives::{Tar, gzip, image, oci, plain},
    fixture::Fixture,
    overlay,
};

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

fn mounts_under(directory: &Path) -> usize {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    mounts.lines().filter(|line| line.contains(&*directory.to_string_lossy())).count()
}

#[tokio::test]
async fn whiteouts_hide_only_their_targets() {
    let fixture = Fixture::new();
    let layers = [
        Tar::new()
            .file("kept", b"1")
            .file("gone", b"1")
            .file("replaced", b"1")
            .directory("folder")
            .file("folder/old", b"1")
            .directory("whole")
            .file("whole/a/b", b"1")
            .directory("opaque")
            .file("opaque/old", b"1")
            .file("became-folder", b"1")
            .directory("became-file/x")
            .file("twice/x", b"1")
            .end(),
        Tar::new()
            .file(".wh.gone", b"")
            .file("replaced", b"2")
            .file("folder/new", b"2")
            .file("folder/.wh.old", b"")
            .file(".wh.whole", b"")
            // The opaque marker may follow entries of its own layer.
            .file("opaque/new", b"2")
            .file("opaque/.wh..wh..opq", b"")
            .directory("became-folder")
            .file("became-folder/y", b"2")
            .file("became-file", b"2")
            // Deleted and recreated, so only the new content is visible.
            .file(".wh.twice", b"")
            .file("twice/y", b"2")
            .end(),
        Tar::new().file("whole/c", b"3").file(".wh.never-was", b"").end(),
    ];
    let image = fixture.load(&oci(&image(&layers, gzip), None)).unwrap().remove(0);
    let rootfs = fixture.store.mount("one", image.digest).await.unwrap();
    let expected =
        ["became-file", "became-folder", "folder", "kept", "opaque", "replaced", "twice", "whole"];
    assert_eq!(names(&rootfs), expected);
    assert_eq!(names(&rootfs.join("folder")), ["new"]);
    assert_eq!(names(&rootfs.join("opaque")), ["new"]);
    assert_eq!(names(&rootfs.join("twice")), ["y"]);
    assert_eq!(names(&rootfs.join("whole")), ["c"]);
    assert_eq!(names(&rootfs.join("became-folder")), ["y"]);
    assert_eq!(fs::read(rootfs.join("replaced")).unwrap(), b"2");
    assert_eq!(fs::read(rootfs.join("became-file")).unwrap(), b"2");
    fixture.store.unmount("one").await.unwrap();
    assert_eq!(mounts_under(&fixture.images()), 0);
}

#[tokio::test]
async fn a_layer_can_appear_twice() {
    let fixture = Fixture::new();
    let created = Tar::new().file("a/b", b"1").end();
    let gone = Tar::new().file(".wh.a", b"").file("c", b"2").end();
    let layers = [created.clone(), gone, created];
    let image = fixture.load(&oci(&image(&layers, gzip), None)).unwrap().remove(0);
    let rootfs = fixture.store.mount("one", image.digest).await.unwrap();
    assert_eq!(
        (names(&rootfs), names(&rootfs.join("a"))),
        (vec!["a".into(), "c".into()], vec!["b".into()])
    );
    fixture.store.unmount("one").await.unwrap();
}

#[tokio::test]
async fn all_file_metadata_is_preserved() {
    let fixture = Fixture::new();
    // The capability to bind low ports, as setcap writes it.
    let capability = [1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let layer = Tar::new()
        .mode(b'5', "tmp", 0o1777, b"")
        .mode(b'5', "./", 0o751, b"")
        .mode(b'0', "sudo", 0o4755, b"binary")
        .pax(&[
            ("SCHILY.xattr.security.capability", &capability),
            ("SCHILY.xattr.user.note", b"hello"),
            ("mtime", b"1000000000.25"),
            ("uid", b"100000"),
        ])
        .mode(b'0', "server", 0o755, b"binary")
        .symlink("link", "/sudo")
        .hard_link("second", "sudo")
        .device(b'3', "null", (1, 3))
        .mode(b'6', "pipe", 0o622, b"")
        .file("tmp/later", b"changes the folder's time")
        .file(&format!("{}/file", "long-name/".repeat(30)), b"long")
        .end();
    let image = fixture.load(&oci(&image(&[layer], gzip), None)).unwrap().remove(0);
    let rootfs = fixture.store.mount("one", image.digest).await.unwrap();
    let stat = |name: &str| fs::symlink_metadata(rootfs.join(name)).unwrap();
    let time = i64::from_str_radix("7346545000", 8).unwrap();
    let sudo = stat("sudo");
    assert_eq!((sudo.mode() & 0o7777, sudo.uid(), sudo.gid()), (0o4755, 0o1750, 0o1751));
    assert_eq!((sudo.mtime(), sudo.nlink()), (time, 2));
    assert_eq!((stat("tmp").mode() & 0o7777, stat("tmp").mtime()), (0o1777, time));
    let server = stat("server");
    assert_eq!((server.uid(), server.mtime()), (100_000, 1_000_000_000));
    assert_eq!(server.mtime_nsec(), 250_000_000);
    let mut value = [0; 64];
    let length = rustix::fs::getxattr(rootfs.join("server"), "user.note", &mut value).unwrap();
    assert_eq!(&value[..length], b"hello");
    let name = "security.capability";
    assert_eq!(rustix::fs::getxattr(rootfs.join("server"), name, &mut value), Ok(20));
    let link = stat("link");
    assert_eq!(fs::read_link(rootfs.join("link")).unwrap(), PathBuf::from("/sudo"));
    assert_eq!((link.uid(), link.mtime()), (0o1750, time));
    assert!(stat("null").file_type().is_char_device() && stat("null").rdev() == 0x103);
    assert!(stat("pipe").file_type().is_fifo());
    assert_eq!(fs::read(rootfs.join("long-name/".repeat(30)).join("file")).unwrap(), b"long");
    // An image's device nodes exist but cannot be opened.
    let refused = fs::write(rootfs.join("null"), "x").unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::PermissionDenied);
    assert_eq!(rootfs.metadata().unwrap().mode() & 0o777, 0o755);
    fixture.store.unmount("one").await.unwrap();
}

#[tokio::test]
async fn containers_share_layers_and_nothing_else() {
    let mut fixture = Fixture::new();
    let layer = Tar::new().file("file", b"image").end();
    let image = fixture.load(&oci(&image(&[layer], plain), Some("app"))).unwrap().remove(0);
    let one = fixture.store.mount("one", image.digest).await.unwrap();
    let two = fixture.store.mount("two", image.digest).await.unwrap();
    fs::write(one.join("file"), "one").unwrap();
    fs::remove_file(two.join("file")).unwrap();
    assert_eq!(fs::read(one.join("file")).unwrap(), b"one");
    assert_eq!(fs::read(fixture.layer(image.layers[0]).join("file")).unwrap(), b"image");
    // Mounting is idempotent, and the mount survives a reopen of the store.
    assert_eq!(fixture.store.mount("one", image.digest).await.unwrap(), one);
    fixture.reopen();
    assert_eq!(fixture.store.containers(), ["one", "two"]);
    assert_eq!(fixture.store.mount("one", image.digest).await.unwrap(), one);
    assert_eq!(fs::read(one.join("file")).unwrap(), b"one");
    // A removed image's layers remain while containers use them.
    assert_eq!(fixture.store.users(image.digest), ["one", "two"]);
    fixture.remove("app").await;
    assert!(fixture.store.list().is_empty());
    assert_eq!(fs::read(one.join("file")).unwrap(), b"one");
    fixture.reopen();
    assert!(fixture.layer(image.layers[0]).exists());
    fixture.store.unmount("two").await.unwrap();
    assert_eq!(fixture.store.containers(), ["one"]);
    fixture.store.unmount("one").await.unwrap();
    fixture.store.unmount("one").await.unwrap();
    for directory in ["layers", "containers", "blobs/sha256", "trash"] {
        assert!(names(&fixture.images().join(directory)).is_empty(), "{directory}");
    }
    assert_eq!(mounts_under(&fixture.images()), 0);
}

#[tokio::test]
async fn the_layer_count_is_not_limited_by_mount_option_length() {
    let fixture = Fixture::new();
    let layers: Vec<_> = (0..200)
        .map(|number| Tar::new().file("top", number.to_string().as_bytes()).end())
        .collect();
    let image = fixture.load(&oci(&image(&layers, plain), None)).unwrap().remove(0);
    let rootfs = fixture.store.mount("deep", image.digest).await.unwrap();
    assert_eq!(fs::read(rootfs.join("top")).unwrap(), b"199");
    fixture.store.unmount("deep").await.unwrap();
}

#[test]
fn both_mount_apis_give_the_same_result() {
    let directory = tempfile::tempdir().unwrap();
    // Paths too long for fsconfig are passed as descriptors.
    for base in
        [directory.path().join("short"), directory.path().join("long-".repeat(50)).join("er")]
    {
        let layers: Vec<PathBuf> = (0..130).map(|number| base.join(number.to_string())).collect();
        for (number, layer) in layers.iter().enumerate() {
            fs::create_dir_all(layer).unwrap();
            fs::write(layer.join("top"), number.to_string()).unwrap();
        }
        let [upper, work, target] = ["upper", "work", "target"].map(|name| base.join(name));
        let all = [
            overlay::mount,
            |layers: &[PathBuf], upper: &Path, work: &Path, at: &Path, is_persistent: bool| {
                Ok(overlay::mount_one_by_one(layers, upper, work, at, is_persistent)?)
            },
            |layers: &[PathBuf], upper: &Path, work: &Path, at: &Path, is_persistent: bool| {
                Ok(overlay::mount_by_options(layers, upper, work, at, is_persistent)?)
            },
        ];
        for mount in all {
            for path in [&upper, &work, &target] {
                fs::create_dir(path).unwrap();
            }
            mount(&layers, &upper, &work, &target, false).expect("mounting requires root");
            assert_eq!(fs::read(target.join("top")).unwrap(), b"0", "the first is the topmost");
            fs::write(target.join("top"), "written").unwrap();
            assert_eq!(fs::read(upper.join("top")).unwrap(), b"written");
            assert_eq!(fs::read(layers[0].join("top")).unwrap(), b"0");
            rustix::mount::unmount(&target, rustix::mount::UnmountFlags::empty()).unwrap();
            for path in [&upper, &work, &target] {
                fs::remove_dir_all(path).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn a_missing_layer_is_unpacked_again() {
    let fixture = Fixture::new();
    let layers = [Tar::new().file("a", b"1").end(), Tar::new().file("b", b"2").end()];
    let image = fixture.load(&oci(&image(&layers, gzip), None)).unwrap().remove(0);
    fs::remove_dir_all(fixture.layer(image.layers[0])).unwrap();
    let rootfs = fixture.store.mount("one", image.digest).await.unwrap();
    assert_eq!(names(&rootfs), ["a", "b"]);
    fixture.store.unmount("one").await.unwrap();
}

#[tokio::test]
async fn a_failed_mount_leaves_nothing_behind() {
    let fixture = Fixture::new();
    let unknown = fixture.store.mount("one", bramble_cluster::Digest::default()).await;
    assert!(matches!(unknown, Err(RootfsError::UnknownImage { .. })));
    let bad = fixture.store.mount("../one", bramble_cluster::Digest::default()).await;
    assert!(matches!(bad, Err(RootfsError::BadId { .. })));
    assert!(names(&fixture.images().join("containers")).is_empty());
    assert!(fixture.store.containers().is_empty());
}

#[tokio::test]
async fn concurrent_mounts_and_unmounts_succeed() {
    let fixture = Fixture::new();
    let layer = Tar::new().file("file", b"image").end();
    let image = fixture.load(&oci(&image(&[layer], plain), None)).unwrap().remove(0);
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..200 {
        let store = fixture.store.clone();
        tasks.spawn(async move {
            let id = format!("task{number}");
            let rootfs = store.mount(&id, image.digest).await.unwrap();
            fs::write(rootfs.join("file"), &id).unwrap();
            assert_eq!(fs::read(rootfs.join("file")).unwrap(), id.as_bytes());
            store.unmount(&id).await.unwrap();
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
    assert_eq!(mounts_under(&fixture.images()), 0);
    assert!(names(&fixture.images().join("containers")).is_empty());
}

#[tokio::test]
async fn a_shared_layer_inherits_from_each_image_separately() {
    let mut fixture = Fixture::new();
    let top = Tar::new().file("tmp/x", b"").hard_link("link", "bin/file").end();
    let bases = [("one", 0o1777), ("two", 0o710)];
    for (name, mode) in bases {
        let base =
            Tar::new().mode(b'5', "tmp", mode, b"").mode(b'0', "bin/file", 0o4711, name.as_bytes());
        fixture
            .load(&oci(
                &image(&[base.end(), top.clone()], gzip),
                Some(&format!("docker.io/library/{name}:latest")),
            ))
            .unwrap();
    }
    fixture.reopen();
    for ((name, mode), layers_left) in bases.into_iter().zip([3, 0]) {
        let root =
            fixture.store.mount(name, fixture.store.resolve(name).unwrap().digest).await.unwrap();
        let [tmp, link, file] =
            ["tmp", "link", "bin/file"].map(|it| root.join(it).metadata().unwrap());
        assert_eq!(u64::from(tmp.mode() & 0o7777), mode);
        assert_eq!((link.ino(), link.mode() & 0o7777), (file.ino(), 0o4711));
        assert_eq!(fs::read_to_string(root.join("link")).unwrap(), name);
        fixture.store.unmount(name).await.unwrap();
        fixture.remove(name).await;
        assert_eq!(names(&fixture.images().join("layers")).len(), layers_left);
    }
}

#[test]
fn hard_links_do_not_reach_hidden_or_outside_files_through_lower_layers() {
    let fixture = Fixture::new();
    let outside = fixture.outside().display().to_string();
    for middle in [
        Tar::new().file("d/.wh.secret", b""),
        Tar::new().file("d/.wh..wh..opq", b""),
        Tar::new().file(".wh.d", b""),
        Tar::new().symlink("d", &outside),
        Tar::new().symlink("d/secret", &format!("{outside}/secret")),
    ] {
        let layers =
            [Tar::new().file("d/secret", b""), middle, Tar::new().hard_link("a", "d/secret")];
        let error = fixture.load(&oci(&image(&layers.map(Tar::end), plain), None)).unwrap_err();
        assert!(bramble_cluster::chain(&error).contains("is a hard link"), "{error:?}");
    }
}

#[test]
fn a_layer_may_lack_its_last_padding_but_no_data() {
    let fixture = Fixture::new();
    let tar = Tar::new().file("file", b"data").end();
    let load = |length: usize| fixture.load(&oci(&image(&[tar[..length].to_vec()], gzip), None));
    assert!(load(515).is_err());
    assert_eq!(
        fs::read(fixture.layer(load(516).unwrap()[0].layers[0]).join("file")).unwrap(),
        b"data"
    );
}
