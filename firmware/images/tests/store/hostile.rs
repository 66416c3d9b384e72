//! Malicious archives must fail with a clear error or stay confined to their layer.

use std::{
    fs,
    io::{self, Read},
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::chain;
use bramble_images::Limits;
use proptest::{
    collection::vec,
    prelude::{any, prop_assert_eq, proptest},
    test_runner::{Config, TestRunner},
};
use serde_json::json;

use crate::{
    archives::{Tar, descriptor, gzip, hex_of, image, oci, oci_of, plain, saved, zstd},
    fixture::{Fixture, fingerprint},
};

/// Asserts that a layer is rejected and nothing changes.
fn assert_rejected(layer: impl Fn(&str) -> Vec<u8>, reason: &str) {
    let fixture = Fixture::new();
    let outside = fixture.outside().display().to_string();
    let parts = image(&[layer(&outside)], gzip);
    assert_archive_rejected(&fixture, &oci(&parts, Some("evil")), reason);
    assert_archive_rejected(&fixture, &saved(&image(&[layer(&outside)], plain), "evil"), reason);
}

fn assert_archive_rejected(fixture: &Fixture, archive: &[u8], reason: &str) {
    let before = fixture.fingerprint();
    let error = fixture.load(archive).expect_err(reason);
    assert!(chain(&error).contains(reason), "{} is not {reason}", chain(&error));
    assert!(fixture.fingerprint() == before, "{reason}: something changed");
    assert!(fixture.store.list().is_empty());
}

/// Loads an unusual layer, asserts that nothing outside changed, and returns its directory.
fn load_confined(layer: impl Fn(&str) -> Vec<u8>) -> (Fixture, PathBuf) {
    let fixture = Fixture::new();
    let outside = fixture.outside();
    let before = fingerprint(&outside);
    let parts = image(&[layer(&outside.display().to_string())], gzip);
    let images = fixture.load(&oci(&parts, Some("strange"))).unwrap_or_else(|error| {
        panic!("{}", chain(&error));
    });
    assert!(fingerprint(&outside) == before, "something outside changed");
    let directory = fixture.layer(images[0].layers[0]);
    (fixture, directory)
}

#[test]
fn paths_that_leave_the_layer_are_refused() {
    assert_rejected(|_| Tar::new().file("../evil", b"x").end(), "escapes the layer");
    assert_rejected(|_| Tar::new().file("a/../../evil", b"x").end(), "escapes the layer");
    assert_rejected(|_| Tar::new().file("/../evil", b"x").end(), "escapes the layer");
    assert_rejected(|_| Tar::new().directory("..").end(), "escapes the layer");
    assert_rejected(|_| Tar::new().symlink("../evil", "/etc").end(), "escapes the layer");
    assert_rejected(
        |_| Tar::new().hard_link("evil", "../../outside/secret").end(),
        "escapes the layer",
    );
    assert_rejected(|_| Tar::new().file("a/../../.wh.secret", b"").end(), "escapes the layer");
}

#[test]
fn absolute_paths_are_relative_to_the_layer() {
    let (_scene, directory) = load_confined(|outside| {
        Tar::new().file("/etc/evil", b"x").file(&format!("{outside}/secret"), b"x").end()
    });
    assert!(directory.join("etc/evil").is_file());
}

#[test]
fn writing_through_a_link_stays_inside_or_fails() {
    // The target exists outside and not inside.
    let through =
        |outside: &str| Tar::new().symlink("link", outside).file("link/secret", b"x").end();
    assert_rejected(through, "not a directory");
    let relative =
        |_: &str| Tar::new().symlink("link", "../../../../outside").file("link/secret", b"x").end();
    assert_rejected(relative, "not a directory");
    // The target exists inside the layer, where the link is resolved.
    let (_scene, directory) = load_confined(|outside| {
        Tar::new()
            .directory(&outside[1..])
            .symlink("link", outside)
            .symlink("up", "../../../../../..")
            .file("link/secret", b"x")
            .file("up/top", b"x")
            .end()
    });
    assert_eq!(fs::read(directory.join("top")).unwrap(), b"x");
    // A file replaces a symlink at its path, not the symlink's target.
    let (_scene, directory) = load_confined(|outside| {
        let secret = format!("{outside}/secret");
        Tar::new().symlink("link", &secret).file("link", b"mine").end()
    });
    assert!(fs::symlink_metadata(directory.join("link")).unwrap().is_file());
    // A symlink loop, and an empty target.
    assert_rejected(
        |_| Tar::new().symlink("a", "b").symlink("b", "a").file("a/x", b"").end(),
        "a/x",
    );
    assert_rejected(|_| Tar::new().symlink("a", "").end(), "empty link target");
}

#[test]
fn a_directory_replaces_a_symlink_without_following_it() {
    let (_scene, directory) = load_confined(|outside| {
        Tar::new()
            .symlink("link", &format!("{outside}/folder"))
            .mode(b'5', "link", 0o777, b"")
            .file("link/file", b"mine")
            .end()
    });
    assert!(fs::symlink_metadata(directory.join("link")).unwrap().is_dir());
    assert_eq!(fs::read(directory.join("link/file")).unwrap(), b"mine");
}

#[test]
fn hard_links_reach_nothing_outside() {
    let missing = "hard link to a file that is not in the layer";
    assert_rejected(
        |outside| Tar::new().hard_link("a", &format!("{outside}/secret")).end(),
        missing,
    );
    assert_rejected(|_| Tar::new().hard_link("a", "/etc/passwd").end(), missing);
    assert_rejected(
        |outside| Tar::new().symlink("l", outside).hard_link("a", "l/secret").end(),
        missing,
    );
    assert_rejected(
        |_| Tar::new().directory("d").hard_link("a", "d").end(),
        "hard link to a directory",
    );
    assert_rejected(|_| Tar::new().hard_link("a", "/").end(), missing);
    // The link replaces its target's parent directory.
    let (_scene, directory) =
        load_confined(|_| Tar::new().directory("d").file("d/f", b"").hard_link("d", "d/f").end());
    assert!(directory.join("d").is_file());
    let (_scene, directory) = load_confined(|outside| {
        let secret = format!("{outside}/secret");
        // A hard link to a symlink does not follow it.
        Tar::new().symlink("link", &secret).hard_link("second", "link").file("second", b"x").end()
    });
    assert_eq!(fs::read(directory.join("second")).unwrap(), b"x");
    let (_scene, directory) = load_confined(|_| {
        Tar::new().file("a", b"x").hard_link("b", "/a").hard_link("a", "a").end()
    });
    assert_eq!(fs::metadata(directory.join("b")).unwrap().nlink(), 2);
}

#[test]
fn whiteouts_with_invalid_names_are_rejected() {
    for name in [".wh.", ".wh..", ".wh...", "a/.wh.."] {
        assert_rejected(|_| Tar::new().file(name, b"").end(), "whiteout with an invalid name");
    }
    assert_rejected(|_| Tar::new().file("../.wh.outside", b"").end(), "escapes the layer");
    let (_scene, directory) = load_confined(|outside| {
        Tar::new()
            .symlink("link", "/")
            .file("link/.wh.hidden", b"")
            .file(&format!("{outside}/.wh.secret"), b"")
            .file(".wh..wh.plnk/x", b"")
            .file("/.wh..wh..opq", b"")
            .end()
    });
    let hidden = fs::symlink_metadata(directory.join("hidden")).unwrap();
    assert!(hidden.file_type().is_char_device() && hidden.rdev() == 0);
}

#[test]
fn wrong_sizes_are_detected() {
    assert_rejected(|_| Tar::new().file_with_size("a", 1 << 30, b"short").end(), "size is wrong");
    assert_rejected(|_| Tar::new().file_with_size("a", 1 << 40, b"short").end(), "limit");
    assert_rejected(|_| Tar::new().file_with_size("a", u64::MAX, b"short").end(), "limit");
    assert_rejected(|_| Tar::new().file_with_size("a", 0, &[1; 600]).end(), "checksum");
    assert_rejected(
        |_| Tar::new().pax(&[("size", b"18446744073709551615")]).file("a", b"").end(),
        "limit",
    );
    assert_rejected(|_| Tar::new().pax(&[("size", b"-1")]).file("a", b"").end(), "pax");
    let fixture = Fixture::new();
    let parts = image(&[Tar::new().file("a", b"x").end()], gzip);
    for wrong in [0, 1, u64::MAX] {
        let mut root = descriptor(&parts, None);
        root["size"] = json!(wrong);
        let index = json!({"schemaVersion": 2, "manifests": [root]}).to_string().into_bytes();
        let outer = json!({"digest": format!("sha256:{}", hex_of(&index)), "size": index.len()});
        let mut blobs = parts.blobs.clone();
        blobs.insert(hex_of(&index), index);
        assert_archive_rejected(&fixture, &oci_of(&blobs, &[outer]).end(), "bytes instead of");
    }
    // The outer archive is truncated or has a wrong size.
    let archive = oci(&parts, None);
    assert_archive_rejected(&fixture, &archive[..700], "cannot load the archive");
    assert_archive_rejected(
        &fixture,
        &Tar::new().file_with_size("index.json", 1 << 40, b"{}").end(),
        "limit",
    );
}

#[test]
fn digest_mismatches_are_rejected() {
    let fixture = Fixture::new();
    let parts = image(&[Tar::new().file("a", b"x").end()], gzip);
    // Corrupt the layer, the configuration and the manifest in turn.
    for hex in [&parts.layers[0], &parts.config, &parts.manifest] {
        let mut tar = Tar::new();
        for (name, bytes) in &parts.blobs {
            let mut bytes = bytes.clone();
            if name == hex {
                *bytes.last_mut().unwrap() ^= 1;
            }
            tar = tar.file(&format!("blobs/sha256/{name}"), &bytes);
        }
        let index = json!({"schemaVersion": 2, "manifests": [descriptor(&parts, None)]});
        let archive = tar.file("index.json", index.to_string().as_bytes()).end();
        assert_archive_rejected(&fixture, &archive, "does not match its digest");
    }
    // The layer does not match the configuration's diff ID.
    let other = image(&[Tar::new().file("a", b"y").end()], gzip);
    let config = parts.blobs[&parts.config].clone();
    let layer = &other.blobs[&other.layers[0]];
    let manifest = json!({"schemaVersion": 2,
        "config": {"digest": format!("sha256:{}", parts.config), "size": config.len()},
        "layers": [{"digest": format!("sha256:{}", hex_of(layer)), "size": layer.len()}]});
    let manifest = manifest.to_string().into_bytes();
    let root = json!({"digest": format!("sha256:{}", hex_of(&manifest)), "size": manifest.len()});
    let blobs = [config, layer.clone(), manifest];
    let blobs = blobs.into_iter().map(|bytes| (hex_of(&bytes), bytes)).collect();
    assert_archive_rejected(&fixture, &oci_of(&blobs, &[root]).end(), "does not match its digest");
}

#[test]
fn a_ten_gibibyte_bomb_fails_quickly_and_uses_no_space() {
    const SIZE: u64 = 10 << 30;
    let fixture = Fixture::new();
    let before = fixture.fingerprint();
    // The bomb is ten megabytes when compressed once, and a few kilobytes when compressed twice.
    let tar = Tar::new().file_with_size("zeros", SIZE, b"");
    let mut layer = flate2::read::GzEncoder::new(
        io::Cursor::new(tar.0).chain(io::repeat(0).take(SIZE + 1024)),
        // Level 1 uses fixed Huffman codes, which compress too little to make a bomb.
        flate2::Compression::new(2),
    );
    let mut bomb = Vec::new();
    // Generating all of it would take minutes, and the load fails before the digest check.
    layer.by_ref().take(5 << 20).read_to_end(&mut bomb).unwrap();
    let mut parts = image(&[Tar::new().file("a", b"x").end()], gzip);
    let manifest = String::from_utf8(parts.blobs[&parts.manifest].clone()).unwrap();
    let small = &parts.blobs[&parts.layers[0]];
    let manifest = manifest
        .replace(&hex_of(small), &hex_of(&bomb))
        .replace(&format!("\"size\":{}}}]", small.len()), &format!("\"size\":{}}}]", bomb.len()));
    let manifest = manifest.into_bytes();
    parts.manifest = hex_of(&manifest);
    parts.manifest_size = manifest.len();
    parts.blobs.insert(hex_of(&manifest), manifest);
    parts.blobs.insert(hex_of(&bomb), bomb.clone());
    let archives = [oci(&parts, None), gzip(&oci(&parts, None)), bomb];
    for archive in archives {
        let started = Instant::now();
        let error = fixture.load(&archive).unwrap_err();
        let took = started.elapsed();
        let text = chain(&error);
        assert!(text.contains("limit") || text.contains("bomb"), "{text}");
        assert!(took < Duration::from_secs(60), "{took:?}");
        assert!(fixture.fingerprint() == before, "files were left behind");
    }
}

#[test]
fn every_exceeded_limit_is_reported() {
    let fixture = Fixture::with(Limits {
        layer_entries: 50,
        archive_entries: 60,
        archive_bytes: 1 << 20,
        unpacked_bytes: 1 << 20,
        layers: 5,
        depth: 20,
        ..Limits::default()
    });
    let of = |layer: Vec<u8>, compress| oci(&image(&[layer], compress), None);
    let mut many_entries = Tar::new();
    for number in 0..51 {
        many_entries = many_entries.file(&number.to_string(), b"");
    }
    assert_archive_rejected(
        &fixture,
        &of(many_entries.clone().end(), gzip),
        "entries in an archive",
    );
    assert_archive_rejected(
        &fixture,
        &many_entries.clone().file("a", b"").0.repeat(2),
        "entries in an archive",
    );
    let large = Tar::new().file("large", &[1; 2 << 20]).end();
    assert_archive_rejected(&fixture, &of(large.clone(), plain), "archive size");
    assert_archive_rejected(&fixture, &of(large.clone(), gzip), "unpacked image size");
    let half = |byte| Tar::new().file("half", &[byte; 700 << 10]).end();
    let halves = image(&[half(1), half(2)], zstd);
    assert_archive_rejected(&fixture, &oci(&halves, None), "unpacked image size");
    let layer = Tar::new().file("a", b"").end();
    assert_archive_rejected(
        &fixture,
        &oci(&image(&vec![layer; 6], gzip), None),
        "layers in an image",
    );
    let deep = "d/".repeat(21);
    assert_archive_rejected(
        &fixture,
        &of(Tar::new().directory(&deep).end(), gzip),
        "deeper than 20",
    );
    let long = "n".repeat(300);
    assert_archive_rejected(
        &fixture,
        &of(Tar::new().file(&long, b"").end(), gzip),
        "more than 255",
    );
    let endless = format!("{}x", "./".repeat(3_000));
    assert_archive_rejected(
        &fixture,
        &of(Tar::new().file(&endless, b"").end(), gzip),
        "path in bytes",
    );
    let directories = Tar::new().directory("a").0.repeat(49);
    assert!(fixture.load(&of(Tar(directories).end(), gzip)).is_ok(), "all below the limits");
}

#[test]
fn depth_through_symlinks_is_bounded() {
    let mut tar = Tar::new();
    let step = "d/".repeat(100);
    let mut prefix = String::new();
    for number in 0..8 {
        tar = tar
            .directory(&format!("{prefix}{step}"))
            .symlink(&format!("link{number}"), &format!("{prefix}{step}"));
        prefix = format!("link{number}/");
    }
    let archive = tar.end();
    assert_rejected(move |_| archive.clone(), "too deeply after resolving symbolic links");
}

#[test]
fn a_later_entry_replaces_an_earlier_one() {
    let (_scene, directory) = load_confined(|outside| {
        Tar::new()
            .file("a", b"first")
            .file("a", b"second")
            .file("b", b"file")
            .directory("b")
            .file("b/inside", b"x")
            .directory("c/deep/deeper")
            .symlink("c/link", outside)
            .file("c", b"file again")
            .symlink("d", "a")
            .symlink("d", "b")
            .device(b'3', "e", (1, 3))
            .file("e", b"no device")
            .end()
    });
    assert_eq!(fs::read(directory.join("a")).unwrap(), b"second");
    assert_eq!(fs::read(directory.join("b/inside")).unwrap(), b"x");
    assert_eq!(fs::read(directory.join("c")).unwrap(), b"file again");
    assert_eq!(fs::read_link(directory.join("d")).unwrap(), PathBuf::from("b"));
    assert_eq!(fs::read(directory.join("e")).unwrap(), b"no device");
}

#[test]
fn invalid_outer_archive_entries_are_rejected() {
    let fixture = Fixture::new();
    for (tar, reason) in [
        (Tar::new(), "contains no image"),
        (Tar::new().file("repositories", b"{}"), "contains no image"),
        (Tar::new().file("../index.json", b"{}"), "not part of an image"),
        (Tar::new().device(b'3', "index.json", (1, 3)), "not part of an image"),
        (Tar::new().symlink("index.json", "/etc/passwd"), "missing"),
        (Tar::new().hard_link("manifest.json", "manifest.json"), "missing"),
        (Tar::new().symlink("index.json", "../../../etc/passwd"), "not part of an image"),
        (Tar::new().file("index.json", b"{"), "not valid"),
        (Tar::new().file("index.json", b"{}"), "expected a manifest or an index"),
        (Tar::new().file("index.json", br#"{"manifests":[]}"#), "contains no image"),
        (Tar::new().file("manifest.json", b"[{}]"), "not valid"),
        (Tar::new().file("manifest.json", b"[]"), "contains no image"),
        (
            Tar::new().file("manifest.json", br#"[{"Config":"/etc/passwd","Layers":["x"]}]"#),
            "missing",
        ),
    ] {
        assert_archive_rejected(&fixture, &tar.end(), reason);
    }
    assert_archive_rejected(&fixture, b"not an archive at all".repeat(100).as_slice(), "checksum");
    let deep = [b"[".repeat(1 << 20), b"]".repeat(1 << 20)].concat();
    assert_archive_rejected(&fixture, &Tar::new().file("manifest.json", &deep).end(), "not valid");
    let parts = image(&[Tar::new().file("a", b"x").end()], gzip);
    assert_archive_rejected(
        &fixture,
        &oci(&parts, Some("../Evil Name")),
        "invalid image reference",
    );
    // Indexes nested beyond the depth limit.
    let mut blobs = parts.blobs.clone();
    let mut root = descriptor(&parts, None);
    for _ in 0..5 {
        let index = json!({"schemaVersion": 2, "manifests": [root]}).to_string().into_bytes();
        root = json!({"digest": format!("sha256:{}", hex_of(&index)), "size": index.len()});
        blobs.insert(hex_of(&index), index);
    }
    assert_archive_rejected(&fixture, &oci_of(&blobs, &[root]).end(), "index nesting depth");
    // Three levels of 200 identical references would expand to eight million manifests.
    let mut blobs = parts.blobs.clone();
    let mut root = descriptor(&parts, None);
    for _ in 0..3 {
        let index = json!({"schemaVersion": 2, "manifests": vec![root; 200]});
        let index = index.to_string().into_bytes();
        root = json!({"digest": format!("sha256:{}", hex_of(&index)), "size": index.len()});
        blobs.insert(hex_of(&index), index);
    }
    let images = fixture.load(&oci_of(&blobs, &[root]).end()).expect("the unusual image loads");
    assert_eq!(images[0].blobs.len(), parts.blobs.len() + 3);
}

#[test]
fn owners_attributes_and_devices_are_bounded() {
    assert_rejected(|_| Tar::new().pax(&[("uid", b"4294967295")]).file("a", b"").end(), "owner");
    assert_rejected(|_| Tar::new().pax(&[("gid", b"99999999999")]).file("a", b"").end(), "owner");
    assert_rejected(
        |_| {
            Tar::new()
                .pax(&[("SCHILY.xattr.security.capability", b"nonsense")])
                .file("a", b"")
                .end()
        },
        "bad extended attribute",
    );
    let (_scene, directory) = load_confined(|_| {
        Tar::new()
            .pax(&[
                ("SCHILY.xattr.trusted.overlay.opaque", b"y"),
                ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
                ("SCHILY.xattr.security.selinux", b"label"),
                ("SCHILY.xattr.user.mine", b"kept"),
            ])
            .directory("a")
            .device(b'4', "disk", (8, 0))
            .end()
    });
    let mut value = vec![0; 100];
    let attribute =
        |name: &str, value: &mut [u8]| rustix::fs::lgetxattr(directory.join("a"), name, value);
    assert!(attribute("trusted.overlay.opaque", &mut value).is_err());
    assert!(attribute("trusted.overlay.redirect", &mut value).is_err());
    assert!(attribute("security.selinux", &mut value).is_err());
    assert_eq!(attribute("user.mine", &mut value), Ok(4));
    // Only root can reach the device node.
    let layers = directory.parent().unwrap();
    assert_eq!(fs::metadata(layers).unwrap().mode() & 0o777, 0o700);
}

#[test]
fn corrupt_archives_neither_panic_nor_escape() {
    let fixture = Fixture::new();
    let before = fingerprint(&fixture.outside());
    let layer = Tar::new()
        .directory("folder")
        .file("folder/file", b"content")
        .symlink("link", "folder")
        .hard_link("second", "folder/file")
        .file(".wh.hidden", b"")
        .end();
    let archive = saved(&image(&[layer], plain), "name");
    let length = archive.len();
    let mut runner =
        TestRunner::new(Config { cases: 200, failure_persistence: None, ..Config::default() });
    let strategy = vec((0..length, any::<u8>()), 1..12);
    runner
        .run(&strategy, |changes| {
            let mut archive = archive.clone();
            for (index, value) in changes {
                archive[index] = value;
            }
            let _ = fixture.load(&archive);
            prop_assert_eq!(fingerprint(&fixture.outside()) == before, true);
            Ok(())
        })
        .unwrap();
}

proptest! {
    #![proptest_config(Config { cases: 60, failure_persistence: None, ..Config::default() })]

    /// Random entries with malicious names must stay inside the layer.
    #[test]
    fn no_sequence_of_entries_reaches_outside(
        entries in vec((0..8_u8, 0..NAMES.len(), 0..NAMES.len()), 1..40),
    ) {
        let fixture = Fixture::new();
        let outside = fixture.outside();
        let before = fingerprint(&outside);
        let name = |index: usize| NAMES[index].replace("OUTSIDE", &outside.display().to_string());
        let mut tar = Tar::new();
        for (kind, path, link) in entries {
            let (path, link) = (name(path), name(link));
            tar = match kind {
                0 | 1 => tar.file(&path, b"evil"),
                2 => tar.directory(&path),
                3 | 4 => tar.symlink(&path, &link),
                5 => tar.hard_link(&path, &link),
                6 => tar.file(&format!("{path}/.wh.{}", link.rsplit('/').next().unwrap()), b""),
                _ => tar.file(&format!("{path}/.wh..wh..opq"), b""),
            };
        }
        let loaded = fixture.load(&oci(&image(&[tar.end()], plain), None));
        prop_assert_eq!(fingerprint(&outside) == before, true);
        if loaded.is_err() {
            for directory in ["blobs/sha256", "layers", "incoming", "unpacking", "trash"] {
                let count = fs::read_dir(fixture.images().join(directory)).unwrap().count();
                prop_assert_eq!(count, 0);
            }
        }
    }
}

/// Paths that collide or try to escape.
const NAMES: [&str; 14] = [
    "a",
    "b",
    "a/b",
    "a/b/c",
    "c",
    "/a",
    "OUTSIDE",
    "OUTSIDE/folder",
    "OUTSIDE/secret",
    "..",
    "../../../outside",
    "a/../b",
    ".",
    "../../../../../../../../proc/self/cwd",
];
