use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::Path,
};

use bramble_api_types::files::PageRequest;

use super::{VolumePath, path::text_of, root::Root};

fn path(text: &str) -> VolumePath {
    VolumePath::parse(text).unwrap()
}

#[test]
fn every_name_survives_its_text_form() {
    for name in
        [&b"caf\xe9"[..], "é\n\\".as_bytes(), "\u{10FEE9}\u{10FE2F}".as_bytes(), b"\xff\xfe"]
    {
        let name = OsStr::from_bytes(name);
        assert_eq!(path(&text_of(name)).name(), name);
    }
    for text in
        ["..", "a/../../b", "a\0", "a/.bramble-data-1/b", &"x".repeat(256), &"x/".repeat(256)]
    {
        assert!(VolumePath::parse(text).is_err(), "{text}");
    }
}

#[test]
fn pages_of_any_size_list_each_entry_once_and_in_order() {
    let base = tempfile::tempdir().unwrap();
    let expected = ["y", "Z", "A", "a", "a b", "a.txt", "B", "é"];
    for name in expected[..2].iter().chain(&[".bramble-delivery"]) {
        fs::create_dir(base.path().join(name)).unwrap();
    }
    for name in &expected[2..] {
        fs::write(base.path().join(name), "").unwrap();
    }
    let root = Root::open(base.path()).unwrap();
    for limit in 1..=9 {
        let (mut names, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let page = root
                .list(&path("/"), &PageRequest { after, limit, search: String::new() })
                .unwrap();
            assert!(page.total == 8 && (1..=limit).contains(&page.entries.len()));
            names.extend(page.entries.into_iter().map(|entry| entry.name));
            next = page.next;
        }
        assert_eq!(names, expected);
    }
}

#[test]
fn links_cannot_escape_the_volume() {
    let base = tempfile::tempdir().unwrap();
    let volume = base.path().join("volume");
    fs::create_dir_all(volume.join(".bramble-data-1")).unwrap();
    fs::create_dir(volume.join("real")).unwrap();
    fs::write(base.path().join("outside"), "").unwrap();
    symlink(base.path(), volume.join("absolute")).unwrap();
    for (name, target) in
        [("up", "../outside"), ("own", ".bramble-data-1"), ("loop", "loop"), ("good", "real")]
    {
        symlink(target, volume.join(name)).unwrap();
    }
    let root = Root::open(&volume).unwrap();
    for text in ["absolute/outside", "absolute/new", "up", "own", "own/new", "loop"] {
        assert!(root.resolve(&path(text)).is_err(), "{text}");
    }
    assert_eq!(root.resolve(&path("good/new/file")).unwrap().0, Path::new("real/new/file"));
    assert!(Root::open(&base.path().join("outside")).unwrap().resolve(&path("volume")).is_err());
}
