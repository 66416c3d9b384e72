use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
};

use bramble_units::Ignore;
use proptest::{
    collection::vec,
    prelude::prop_assert_eq,
    sample::select,
    test_runner::{Config, TestRunner},
};
use tempfile::TempDir;

use super::{Copier, normalize_destination};
use crate::selection::{SelectError, SourceRoot};

/// A build context, a root file system, and a file outside both that must stay unreachable.
fn fixture() -> TempDir {
    assert!(rustix::process::geteuid().is_root(), "owners need root: run these tests as root");
    let fixture = tempfile::tempdir().expect("create the directory");
    let at = |name: &str| fixture.path().join(name);
    for directory in ["context/folder/sub", "root/usr/lib", "root/folder/sub"] {
        fs::create_dir_all(at(directory)).expect("create the directory");
    }
    for file in
        ["secret", "context/file", "context/folder/a.txt", "context/folder/sub/b", "root/old"]
    {
        fs::write(at(file), file).expect("write the file");
    }
    fs::write(at("root/folder/sub/kept"), "kept").expect("write the file");
    fs::set_permissions(at("context/file"), fs::Permissions::from_mode(0o750))
        .expect("set the mode");
    fs::hard_link(at("context/folder/a.txt"), at("context/folder/second"))
        .expect("create the link");
    symlink("../../secret", at("context/out")).expect("create the link");
    symlink("file", at("context/link")).expect("create the link");
    symlink("usr/lib", at("root/lib")).expect("create the link");
    symlink("../../../../old", at("root/folder/to-old")).expect("create the link");
    fixture
}

fn copy(
    fixture: &TempDir,
    source: &str,
    destination: &str,
    owner: (u32, u32),
) -> Result<(), String> {
    let origin = SourceRoot::open(&fixture.path().join("context"), true).expect("open the context");
    let selected = origin.select(source).map_err(|error| error.to_string())?;
    let rootfs = fixture.path().join("root");
    let mut copier = Copier::open(&rootfs).expect("open the rootfs");
    copier.owner = Some(owner);
    for selected in &selected {
        copier.copy(&origin, selected, destination).map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn files_and_directories_go_where_docker_puts_them() {
    let fixture = fixture();
    let at = |name: &str| fixture.path().join("root").join(name);
    let text = |name: &str| fs::read_to_string(at(name)).unwrap_or_default();
    for (source, destination, result) in [
        ("file", "/new/deep/name", "new/deep/name"),
        ("./file", "/folder", "folder/file"),
        ("/file", "/made/", "made/file"),
        ("link", "/linked/", "linked/link"),
        ("file", "/lib/file", "usr/lib/file"),
        ("file", "/folder/to-old", "old"),
        ("fi*", "/by-pattern/", "by-pattern/file"),
    ] {
        copy(&fixture, source, destination, (7, 8)).expect(source);
        assert_eq!(text(result), "context/file", "{source} to {destination}");
    }
    let file = fs::metadata(at("new/deep/name")).expect("the path exists");
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o7777), (7, 8, 0o750));
    assert_eq!(
        fs::metadata(at("new")).expect("the path exists").uid(),
        7,
        "created parents have the same owner"
    );

    copy(&fixture, "folder", "/folder", (0, 0)).expect("copy the directory");
    assert_eq!(
        (text("folder/sub/kept"), text("folder/sub/b")),
        ("kept".into(), "context/folder/sub/b".into())
    );
    assert_eq!(fs::metadata(at("folder/second")).expect("the path exists").nlink(), 2);
    // A directory replaces a file, and vice versa.
    fs::write(at("old"), "").expect("write the file");
    fs::create_dir_all(fixture.path().join("context/swap/old/x")).expect("create the directory");
    fs::write(fixture.path().join("context/swap/folder"), "now a file").expect("write the file");
    copy(&fixture, "swap", "/", (0, 0)).expect("copy the directory");
    assert!(at("old/x").is_dir());
    assert_eq!(text("folder"), "now a file");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn no_path_leaves_the_context_or_the_image() {
    let fixture = fixture();
    let select = |source: &str| {
        let origin =
            SourceRoot::open(&fixture.path().join("context"), true).expect("open the context");
        origin.select(source).map(|selected| selected.len())
    };
    assert!(matches!(select("../secret"), Err(SelectError::Outside { .. })));
    assert!(matches!(select("folder/../../secret"), Err(SelectError::Outside { .. })));
    assert!(
        matches!(select("out"), Err(SelectError::NotInContext { .. })),
        "symlinks are confined"
    );
    assert_eq!(select("folder/../file").ok(), Some(1));
    assert_eq!(select("none*").ok(), Some(0));
    symlink("/../../..", fixture.path().join("root/up")).expect("create the link");
    copy(&fixture, "file", "/up/secret", (0, 0)).expect("copy into the rootfs");
    assert_eq!(
        fs::read_to_string(fixture.path().join("secret")).expect("the path exists"),
        "secret"
    );
    assert!(Path::new(&fixture.path().join("root/secret")).exists());
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn digests_are_equal_only_for_equal_files() {
    let (one, other) = (fixture(), fixture());
    let digest = |fixture: &TempDir, source: &str| {
        let origin =
            SourceRoot::open(&fixture.path().join("context"), true).expect("open the context");
        origin.select(source).expect(source).remove(0).digest
    };
    for source in ["folder", "file", "."] {
        assert_eq!(digest(&one, source), digest(&other, source), "{source}");
    }
    let before = digest(&one, "folder");
    fs::write(one.path().join("context/folder/sub/b"), "context/folder/sub/B")
        .expect("write the file");
    assert_ne!(digest(&one, "folder"), before);
    let mode = fs::Permissions::from_mode(0o777);
    fs::set_permissions(other.path().join("context/folder/sub/b"), mode).expect("set the mode");
    assert_ne!(digest(&other, "folder"), before);
}

/// Regression test: replacing a `..` destination removed the parent directory, even above the root.
#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn copying_to_a_parent_directory_removes_nothing() {
    let fixture = fixture();
    for destination in ["new/..", "/new/../..", "..", "new/../../..", "/folder/sub/.."] {
        copy(&fixture, "link", destination, (0, 0)).expect(destination);
        let expected = ["secret", "context/file", "root/old", "root/folder/sub/kept"];
        let exists = |name: &&str| fixture.path().join(name).exists();
        assert_eq!(expected.iter().filter(|name| !exists(name)).count(), 0, "{destination}");
    }
    assert_eq!(normalize_destination("/a/./b/../c"), "/a/c");
    assert_eq!(normalize_destination("../a/b/."), "/a/b/");
    assert_eq!(normalize_destination(".."), "/");
}

/// Mounts and archives are accessed by host path, where symbolic links resolve differently.
#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_symlink_in_the_context_cannot_reach_host_files() {
    let fixture = fixture();
    let context = fixture.path().canonicalize().expect("resolve the path").join("context");
    symlink("/", context.join("all")).expect("create the link");
    symlink("/folder", context.join("inside")).expect("create the link");
    let origin = SourceRoot::open(&context, true).expect("open the context");
    let host_path = |source: &str| {
        let selected = origin.select(source).expect(source).remove(0);
        origin.host_path(&selected).expect(source)
    };
    assert_eq!(host_path("all"), context);
    assert_eq!(host_path("inside"), context.join("folder"));
    assert_eq!(host_path("all/inside/a.txt"), context.join("folder/a.txt"));
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn no_source_or_destination_escapes_its_root() {
    const NAMES: [&str; 16] = [
        "..", "..", "/", "/", ".", "out", "link", "folder", "up", "to-old", "*", "?", "[a-z]*",
        "\\", "secret", "~",
    ];
    let fixture = fixture();
    // Symbolic links that try to escape each root.
    fs::write(fixture.path().join("context/secret"), "inside").expect("write the file");
    symlink("..", fixture.path().join("context/up")).expect("create the link");
    symlink("/../../..", fixture.path().join("root/up")).expect("create the link");
    let path = || vec(select(&NAMES[..]), 1..8);
    let mut runner = TestRunner::new(Config { cases: 300, ..Config::default() });
    let result = runner.run(&(path(), path()), |(source, destination)| {
        let _ = copy(&fixture, &source.join("/"), &destination.join("/"), (0, 0));
        let secret = fs::read_to_string(fixture.path().join("secret")).unwrap_or_default();
        prop_assert_eq!(secret, "secret");
        prop_assert_eq!(fs::read_dir(fixture.path()).map(Iterator::count).unwrap_or(0), 3);
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    // The outside file was not copied in.
    let found = std::process::Command::new("grep")
        .args(["--recursive", "--no-messages", "--line-regexp", "secret", "root"])
        .current_dir(fixture.path())
        .output();
    assert_eq!(found.expect("grep runs").stdout, b"");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn parents_and_excludes_decide_which_paths_are_created() {
    for (source, has_parents, excludes, present, absent) in [
        ("folder/sub/b", true, "", "folder/sub/b", "folder/a.txt"),
        ("folder/./sub", true, "", "sub/b", "folder"),
        ("**/b", true, "", "folder/sub/b", "file"),
        ("folder/*", true, "folder/sub", "folder/a.txt", "folder/sub"),
        ("folder", false, "*.txt", "second", "a.txt"),
        ("folder/*", false, "*.txt", "second", "a.txt"),
        ("folder", false, "*\n!sub/b", "sub/b", "second"),
        ("alias/*.txt", false, "", "a.txt", "second"),
    ] {
        let fixture = fixture();
        symlink("folder", fixture.path().join("context/alias")).expect("create the link");
        let mut origin =
            SourceRoot::open(&fixture.path().join("context"), true).expect("open the context");
        (origin.has_parents, origin.excludes) = (has_parents, Ignore::parse(excludes));
        let rootfs = fixture.path().join("root");
        let mut copier = Copier::open(&rootfs).expect("open the rootfs");
        for selected in origin.select(source).expect(source) {
            copier.copy(&origin, &selected, "/to/").expect(source);
        }
        let exists = [present, absent].map(|path| rootfs.join("to").join(path).exists());
        assert_eq!(exists, [true, false], "{source} without {excludes}");
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn digests_cover_the_pivot_and_omit_excluded_files() {
    let fixture = fixture();
    let mut origin =
        SourceRoot::open(&fixture.path().join("context"), true).expect("open the context");
    (origin.has_parents, origin.excludes) = (true, Ignore::parse("**/*.md"));
    let digest = |source: &str| origin.select(source).expect(source).remove(0).digest;
    let before = digest("folder/sub");
    fs::write(fixture.path().join("context/folder/sub/new.md"), "").expect("write the file");
    assert_eq!(digest("folder/sub"), before);
    assert_ne!(digest("folder/./sub"), before);
}
