use super::{FILES, create, restore_files};
use crate::{
    offsite::site::{REPOSITORY, Site},
    project::Project,
};

const CURL: &str = "curl -s --noproxy '*' --unix-socket ${DOCKER_HOST#unix://}";
const VOLUMES: &str = "http://localhost/bramble/volumes";

#[tier::deep]
fn running_containers_see_edits_of_every_kind_of_mount() {
    let project = &Project::new(1);
    // The project is in /run, where bind mounts are not tracked.
    let directory = tempfile::tempdir().unwrap();
    let host = directory.path().display();
    project.run(&format!(
        "ln -s {host} host; mkdir host/media; echo old | tee host/single host/media/film"
    ));
    let mounts =
        format!("./config:/config, ./one.conf:/one, {host}/single:/single, {host}/media:/media");
    project.write(
        "own/compose.yml",
        &format!("services:\n  app:\n    image: busybox\n    volumes: [{mounts}]\n"),
    );
    project.write("own/config/settings", "old\n");
    project.write("own/one.conf", "old\n");
    let deploy = "bramble stack deploy -c own/compose.yml home 2>&1";
    project.run(deploy);
    let one = project.run("docker volume ls -q | grep one");
    let read = || {
        project.run(
            "echo $(docker exec $(docker ps -q) cat /config/settings /one /single /media/film)",
        )
    };
    let paths = format!("home.config:settings {one}:one.conf {host}/single: {host}/media:film");
    project.run(&format!(
        "set -e; echo copied > text; for path in {paths}; do bramble volume cp text $path; done"
    ));
    assert_eq!(read(), "copied copied copied copied");
    project.run(&format!(
        "set -e; for path in {paths}; do VISUAL='echo new >' {FILES} edit $path; done"
    ));
    assert_eq!(read(), "new new new new");
    let undo =
        format!("bramble trash restore $(bramble trash | grep -m 1 {host}/single | cut -c -12)");
    for expected in ["new new copied new", "new new new new"] {
        project.run(&undo);
        assert_eq!(read(), expected);
    }
    project.run("bramble trash empty --yes");
    assert_eq!(
        project.run(&format!(
            "bramble volume cp {host}/single:single back; cat back host/single; ls -A host"
        )),
        "new\nnew\nmedia\nsingle"
    );
    project.refused(&format!("{FILES} cat {host}/single:media/film"), "a single file");
    project.refused(&format!("bramble volume cp text {host}/single:other"), "a single file");
    project.run(&format!("VISUAL='grep new' {FILES} edit {one}:"));
    assert_eq!(project.run(&format!("{FILES} cat {one}:")), "new");
    project.refused(&format!("{FILES} rm {one}:one.conf"), "the volume itself");
    project.refused(&format!("{FILES} ls {host}:"), "no such volume");

    project.write("own/config/settings", "second\n");
    let plan = project.run("bramble stack diff -c own/compose.yml home 2>&1; true");
    assert!(plan.contains("settings will be skipped") && !plan.contains("one.conf will"), "{plan}");
    project.run(deploy);
    assert_eq!(read(), "new new new new");
}

#[tier::deep]
fn a_failed_upload_leaves_the_file_and_no_response_is_a_page() {
    let project = &Project::new(1);
    project.run("docker volume create small -o type=tmpfs -o device=tmpfs -o o=size=8m && docker run -d --name user -v small:/small busybox");
    let url = format!("'{VOLUMES}/small/files/content?path=page.html&overwrite=1'");
    let status = |options: &str| {
        project.run(&format!("{CURL} -o /dev/null -w '%{{http_code}}' {options} {url}; true"))
    };
    project.run("echo '<b>' > page; head -c 9000000 /dev/urandom > large");
    assert_eq!([status("-T page"), status("-T large")], ["200", "507"]);
    assert_ne!(status("-T large --limit-rate 200k -m 1"), "200");
    project.await_output("echo [$(docker exec user ls -A /small)]", "[page.html]");
    let response = project.run(&format!("{CURL} -i {url}")).to_lowercase();
    assert!(
        ["octet-stream", "nosniff", "attachment", "\n<b>"].iter().all(|it| response.contains(it)),
        "{response}"
    );
    assert_eq!(status("-H 'Bramble-Read-Only: 1'"), "403");
    project.run("truncate -s 1048577 large; bramble volume cp large small:");
    project.refused(&format!("VISUAL=true {FILES} edit small:large"), "limit of 1 MiB");
}

#[tier::wide]
fn no_acknowledged_save_is_lost_in_a_move_or_an_overlapping_restore() {
    let project = &Project::new(2);
    create(project, 1);
    project.run(&format!(
        r#"(n=0; until [ -e moved ]; do for node in 1 2; do n=$((n+1))
             {CURL} -f -X PUT -d $n "{VOLUMES}/app/files/content?path=log/$n&node=board$node" && echo $n >> saved
           done; done) &
           until [ -s saved ]; do sleep 0.1; done
           trap 'touch moved; wait' EXIT
           for node in 2 1 2 1; do bramble volume move app board$node || exit; done"#
    ));
    assert_eq!(project.run("ls live/log | sort -n"), project.run("cat saved"));

    let response = project.run(&format!(
        "bramble volume backup app --now
         (echo late; until ls -A ../1/data/volumes | grep -q upload; do sleep 0.1; done
          bramble volume restore app --latest >&2; echo end) | {CURL} -T - '{VOLUMES}/app/files/content?path=late'"
    ));
    assert!(response.contains("restored or removed meanwhile"), "{response}");
}

#[tier::deep]
fn a_merge_follows_inner_links_and_mixes_no_database_with_another_journal() {
    let project = &Project::new(1);
    create(project, 1);
    project.run("echo old | tee live/db live/db-wal; bramble volume backup app --now; rm live/db-wal; echo new > live/db");
    assert_eq!(
        project.run(&format!("{FILES} restore app: --skip-existing && cat live/db*")),
        "new"
    );
    project.refused(
        &format!("touch live/db-wal; {FILES} restore app:db --overwrite"),
        "database in use",
    );
    project.run("ln -s album live/media; mkdir media album; touch media/a album/b; tar -c media/a album/b | bramble volume cp -a - app:");
    assert_eq!(project.run("stat -c %u live/album live/album/a live/album/b"), "70\n0\n0");
}

#[tier::deep]
fn a_worker_gets_single_files_from_an_offsite_backup() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(2, disk.path());
    let project = &site.project;
    project.lab.leave_node_1_as_only_manager();
    create(project, 2);
    // Older files are read from the snapshot, and `busy` from the archive of changes.
    project.run(
        "bramble service create --name app --mount src=app,dst=/app busybox \
         sh -c 'while sleep 0.2; do echo tick >> /app/busy; done' && sleep 3",
    );
    project.run(&format!("bramble offsite enable {REPOSITORY} --key-file disk/key"));
    assert_eq!(
        project.run(&format!("{FILES} ls -q app: --offsite")),
        "album\nbusy\nconf\nlinked\npictures\nrel"
    );
    assert_eq!(project.run(&format!("{FILES} cat app:busy --offsite | uniq")), "tick");
    restore_files(project, "--offsite");
}
