//! `bramble volume files`, and the part of `volume cp` that writes to volumes.

mod extended;

use crate::project::Project;

const FILES: &str = "bramble volume files";

/// Creates the volume `app` on a node, with a link `live` to its directory.
fn create(project: &Project, node: u8) {
    project.run(&format!(
        "set -e; bramble volume create app --node board{node} --label bramble.backup=@yearly --label bramble.backup.to=board1/safe:
         ln -s ../{node}/data/volumes/app/data live; cd live/; mkdir album
         echo typo > conf; echo cat > album/cat; echo dog > 'album/é [*]'; ln album/cat linked
         ln -s conf rel; ln -s album pictures
         chown -R 70:71 .; chmod 600 conf"
    ));
}

/// Loses files of [`create`], and gets them back from the backup that `choice` selects.
fn restore_files(project: &Project, choice: &str) {
    let files = |command: &str| project.run(&format!("{FILES} {command} {choice}"));
    project.run(&format!("{FILES} rm -r app:album && {FILES} rm app:linked"));
    assert_eq!(files("ls -q app:album"), "cat\né [*]");
    assert_eq!([files("cat app:linked"), files("cat app:album/cat")], ["cat", "cat"]);
    assert_eq!(project.run(&format!("{FILES} cat app:album {choice} | tar -xO album/cat")), "cat");
    files("restore 'app:album/é [*]'");
    assert_eq!(project.run("cat live/album/*; stat -c %u live/album live/album/*"), "dog\n70\n70");
    project.run("echo newer | tee live/album/* live/album/extra");
    project
        .refused(&format!("{FILES} restore app:album {choice}"), "/album/é [*]; use --overwrite");
    project.refused(&format!("{FILES} restore app:none {choice}"), "no such file in this backup");
    for (path, message) in
        [("rel", r#"/rel is a symbolic link to "conf""#), ("pictures/cat", r#"link to "album""#)]
    {
        project.refused(&format!("{FILES} cat app:{path} {choice}"), message);
    }
    let album = || project.run("cd live/album; cat cat extra é*; true");
    assert_eq!(album(), "newer\nnewer");
    files("restore app:album --skip-existing");
    assert_eq!(album(), "cat\nnewer\nnewer");
    files("restore app:album --overwrite");
    assert_eq!(album(), "cat\nnewer\ndog");
    files("restore app: --to /old");
    files("restore app:linked");
    assert_eq!(project.run("cat live/linked; stat -c %h live/old/linked"), "cat\n2");
}

#[tier::core]
fn files_on_another_node_are_edited_copied_and_restored() {
    let project = &Project::new(2);
    create(project, 2);
    let describe = |path: &str| {
        project.run(&format!("echo $(stat -c '%u:%g %a' live/{path}; cat live/{path})"))
    };
    project.run("python3 -c 'import os; os.setxattr(\"live/conf\", \"user.note\", b\"x\")'");
    project.run(&format!("VISUAL='sed -i s/typo/fixed/' {FILES} edit app:conf"));
    assert_eq!(describe("conf"), "70:71 600 fixed");
    let concurrent =
        format!("TMPDIR=$PWD VISUAL='echo other > live/conf; echo mine >' {FILES} edit app:conf");
    project.refused(&concurrent, "changed after you opened it");
    assert_eq!(project.run("cat live/conf bramble-edit-*/conf"), "other\nmine");

    project.run("echo laptop > own; chown 501:20 own; chmod 640 own");
    project.run("bramble volume cp own app:conf && bramble volume cp own app: && bramble volume cp -a own app:exact");
    assert_eq!(
        ["conf", "own", "exact"].map(describe),
        ["70:71 600 laptop", "70:71 640 laptop", "501:20 640 laptop"]
    );
    project.run("python3 -c 'import os; os.getxattr(\"live/conf\", \"user.note\")'");
    project.refused(
        "echo half > conf; tar -c conf own | head -c 1024 | bramble volume cp - app:",
        "truncated",
    );
    assert_eq!(describe("conf"), "70:71 600 laptop");

    project.run("echo through > text; bramble volume cp text app:rel && test -L live/rel");
    assert_eq!(describe("conf"), "70:71 600 through");
    project.refused("bramble volume ls app:", "volume files ls");

    project.run("mkfifo live/pipe; ln -s $PWD/own live/out");
    for (command, message) in [
        ("cat app:pipe", "not a regular file"),
        ("cat app:out", "not in this volume"),
        ("cat app:../identity.json", "leads out"),
        ("mv app:own conf", "already exists"),
        ("rm app:album", "not empty; use -r"),
        ("cat app/album/cat", "`app:album/cat`"),
        ("cp own app:", "bramble volume cp"),
        ("restore app:album", "no backup of volume app"),
        ("rm -r app:", "the volume itself"),
        ("chown pi app:", "expected UID"),
    ] {
        project.refused(&format!("{FILES} {command}"), message);
    }
    project.run("bramble volume backup app --now");
    restore_files(project, "--latest");
    project.run(&format!(
        "{FILES} mkdir app:a/b && {FILES} mv app:own a/b/ && {FILES} chown -R 5:6 app:"
    ));
    assert_eq!(project.run("stat -c %u:%g live/ live/a/b/own own"), "5:6\n5:6\n501:20");
    assert_eq!(project.run("find ../2/data/volumes -name '*upload*'"), "");
}
