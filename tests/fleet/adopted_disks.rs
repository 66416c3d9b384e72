//! `bramble disk` on loop devices. The emulated boards test unplugging, shares and moves.

use std::fs::File;

use crate::{household::remedies::await_problem, project::Project};

const COMPOSE: &str = "services:
  player:
    image: busybox
    volumes: ['/mnt/media/films:/films', '/mnt:/all:ro']
";

/// A partitionable loop device, which is detached when its last user closes it.
pub(crate) fn plug_in(project: &Project, image: &str) -> (String, File) {
    let path = project.run(&format!("losetup --find --show --partscan {image}"));
    let open = File::open(&path).unwrap();
    project.run(&format!("losetup --detach {path}"));
    (path.trim_start_matches("/dev/").to_owned(), open)
}

#[tier::core]
fn an_erased_disk_backs_a_path_and_nothing_falls_back_to_the_node() {
    let project = Project::new(2);
    project.run("truncate -s 64m blank");
    let (device, _open) = plug_in(&project, "blank");
    let erase = format!("bramble disk erase board2 {device} --confirm");
    let adopt = format!("bramble disk adopt media board2 {device}");
    project.refused(&adopt, "no file system");
    project.refused(&format!("{erase} board2/other"), "nothing was erased");
    project.run(&format!("cmp -n 67108864 blank /dev/zero && {erase} board2/{device}"));
    assert_eq!(project.run("blkid -po value -s PTTYPE blank"), "gpt");
    project.run(&adopt);
    project.refused(&format!("{erase} board2/{device}"), "adopted as media");

    project.write("compose.yml", COMPOSE);
    project.run("bramble stack deploy -c compose.yml home");
    project.run("bramble exec home_player sh -c 'echo film > /films/one'");
    assert_eq!(project.run("bramble exec home_player cat /all/media/films/one"), "film");
    let stray = "docker run --rm -v /mnt/media/films:/films busybox touch /films/stray";
    project.refused(stray, "is not mounted on this node");
    assert_eq!(project.run("find ../1/data/paths ../2/data/paths -type f"), "");
    project.refused("bramble disk rm media", "home_player uses media");
    project.refused("bramble disk check media", "is in use");

    project.run("bramble stack stop home");
    project.await_output("bramble disk check media", "is consistent");
    project.run("bramble stack rm home && bramble disk rm media");
    project.await_output(
        "curl -s --unix-socket ../1/bramble.sock 'http://node/bramble/volumes?all=1'",
        "missing",
    );
    project.run("bramble stack deploy --detach -c compose.yml home");
    project.await_output("bramble why home_player", "waits for volume /mnt/media/films");
    project.run(&adopt);
    project.await_output("bramble exec home_player cat /films/one", "film");
}

#[tier::core]
fn backups_survive_a_restore_of_their_disk_and_a_replacement_does_not_start_empty() {
    let project = Project::new(2);
    project.run("mkfs.ext4 -q old 64m && mkfs.ext4 -q new 64m && mkfs.ext4 -q spare 64m");
    let [old, new, spare] = ["old", "new", "spare"].map(|image| plug_in(&project, image));
    project.run(&format!("bramble disk adopt media board2 {}", old.0));
    project.run(&format!("bramble disk adopt spare board1 {}", spare.0));
    project.write("compose.yml", "services: {app: {image: busybox, volumes: ['/mnt/media:/d']}}");
    project.run("bramble stack deploy -c compose.yml home");
    project.run("bramble exec home_app sh -c 'echo photo > /d/one'");
    let saved = project.run("bramble stack backup home --to board2/media:kept | tail -1");
    project.run("bramble exec home_app rm /d/one");
    for _ in 0..2 {
        project.run(&format!(
            "bramble stack restore home --overwrite --backup {saved} --from board2/media:kept"
        ));
        assert_eq!(project.run("bramble exec home_app cat /d/one"), "photo");
    }

    project.run("bramble stack protect home --yes --to /mnt/spare/home");
    project.refused("bramble disk rm spare", "receives scheduled backups");
    project.run(&format!("bramble disk adopt media board1 {}", old.0));
    project.await_output("bramble exec home_app cat /d/one", "photo");
    project.run(&format!("bramble disk adopt media board1 {} --force", new.0));
    project.await_output("bramble why home_app", "waits for volume /mnt/media");
    project.run("bramble stack restore home --overwrite");
    assert_eq!(project.run("bramble exec home_app cat /d/one"), "photo");
}

#[tier::core]
fn a_filling_target_is_reported_while_backups_still_succeed() {
    let project = Project::new(1);
    project.run("mkfs.ext4 -q -m 0 spare 64m");
    let (device, _open) = plug_in(&project, "spare");
    project.run(&format!("bramble disk adopt spare board1 {device}"));
    project.run(
        "bramble service create --name app --stop-signal KILL --mount src=rows,dst=/rows \
         -l bramble.backup=@yearly -l bramble.backup.to=board1/spare:kept busybox",
    );
    let on_disk =
        |line: &str| project.run(&format!("docker run --rm -v /mnt/spare:/d busybox {line}"));
    // This leaves 10 MiB, of which about 6 are the reserve.
    let free: u64 = on_disk("df -Pk /d | awk 'END {print $4}'").parse().unwrap();
    on_disk(&format!("dd if=/dev/zero of=/d/film bs=1048576 count={}", free / 1024 - 10));
    project.run("bramble volume backup rows --now");
    project.await_output("bramble problems", "Backup target spare:kept on board1 is filling up");
    let problem = await_problem(&project, "backup_target_filling");
    assert!(project.run(problem["remedies"][0]["command"].as_str().unwrap()).contains("rows-"));

    on_disk("rm /d/film");
    project.lab.wait("the problem ends", || {
        project.run("bramble volume backup rows --now");
        let problems = project.lab.get(1, "/bramble/problems");
        problems.is_some_and(|problems| !problems.to_string().contains("backup_target_filling"))
    });
}
