//! One awkward file tree goes through every way to copy a volume. `offsite::rest` covers off-site
//! backups, and a unit test of `storage` the conversion to a replicated volume.

use crate::project::Project;

/// The script that creates, changes and describes the tree.
pub(crate) const TREE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fleet/fidelity/tree.py");

/// Runs a command of the script.
pub(crate) fn tree(project: &Project, command: &str, directory: &str) -> String {
    project.run(&format!("python3 '{TREE}' {command} {directory}"))
}

/// A volume's directory, relative to the project's shell.
pub(crate) fn directory(node: u8, volume: &str) -> String {
    format!("../{node}/data/volumes/{volume}/data")
}

#[track_caller]
pub(crate) fn assert_same(found: &str, expected: &str) {
    let only = |first: &str, second: &str| {
        let lines = first.lines().filter(|line| !second.contains(line));
        lines.take(20).collect::<Vec<_>>().join("\n")
    };
    let (extra, missing) = (only(found, expected), only(expected, found));
    assert!(found == expected, "found:\n{extra}\nexpected:\n{missing}");
}

#[tier::core]
fn every_copy_of_a_volume_is_exact() {
    let project = &Project::new(2);
    let describe = |node: u8, volume: &str| tree(project, "describe", &directory(node, volume));
    project.run("bramble volume create files --label bramble.backup=@yearly --label bramble.backup.to=board2/safe:");
    let original = directory(1, "files");
    tree(project, "create", &original);
    let expected = describe(1, "files");
    assert!(expected.contains("security.NTACL") && expected.contains("holes"), "{expected}");

    project.run("bramble volume backup files --to files.tar && bramble volume restore --node board1 uploaded files.tar");
    assert_same(&describe(1, "uploaded"), &expected);

    project.run("bramble volume backup files --now");
    tree(project, "change", &original);
    let nested = tree(project, "describe", &format!("{original}/new"));
    project.run("bramble volume cp files:/new board2/copied:");
    assert_same(&tree(project, "describe", &format!("{}/new", directory(2, "copied"))), &nested);
    let local = project.run("bramble volume cp files:/new local 2>&1 && cat local/samba");
    assert!(local.contains("block: skipped a device node") && local.ends_with("samba"), "{local}");

    project.run("bramble volume restore files --latest");
    assert_same(&describe(1, "files"), &expected);
    project.run("bramble volume move files board2");
    assert_same(&describe(2, "files"), &expected);

    // An image keeps fewer attributes, and a new volume gets all that the image has.
    project.run("mkdir -p root/bin root/tree && cp /usr/bin/busybox root/bin");
    tree(project, "create", "root/tree");
    project.run(
        "tar -C root --xattrs --xattrs-include='*' --exclude=.wh.x -cf root.tar . && docker import root.tar awkward && \
         docker run --rm -v filled:/tree awkward /bin/busybox true && docker run -d awkward /bin/busybox sleep 1d",
    );
    let process = project.lab.container_processes(1)[0];
    let image = tree(project, "describe", &format!("/proc/{process}/root/tree"));
    assert!(image.contains("security.capability") && image.contains("holes"), "{image}");
    assert!(!image.contains("trusted.") && !image.contains("NTACL"), "{image}");
    assert_same(&describe(1, "filled"), &image);
}
