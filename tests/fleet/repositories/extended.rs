//! Other sources, targets and readers of repositories, and interrupted backups.

use std::process::Child;

use super::shop::{Layout, ONE_NODE, Shop, TWO_NODES, assert_one_moment};
use crate::{adopted_disks::plug_in, project::Project};

const RESTIC: &str = "$BRAMBLE_RESTIC --quiet --insecure-no-password --no-cache --no-lock --repo";

#[tier::deep]
fn a_snapshot_on_another_node_is_browsed_downloaded_and_gives_back_a_single_file() {
    let mut project = Project::new(2);
    project.node = 2;
    let shop = Shop::deploy(&project, TWO_NODES);
    shop.back_up();
    project.run("ls backups/shop_photos-*.restic && rm -r photos/album && echo later > photos/log");
    assert_eq!(shop.read("volume files ls -q shop_photos:album --latest"), "photo");
    shop.read("volume files restore shop_photos:album/photo --latest");
    assert_eq!(project.run("cmp photo photos/album/photo && cat photos/log"), "later");

    let file = shop.read("volume backups shop_photos -q");
    let url =
        format!("http://node/bramble/backups/files/{file}?node=board1&location={}", shop.location);
    project.run(&format!("curl -sSf --unix-socket ../2/bramble.sock -o saved.tar.zst '{url}'"));
    project.run("bramble volume restore copy saved.tar.zst --node board1");
    let copy = "../1/data/volumes/copy/data";
    assert_eq!(project.run(&format!("cmp photo {copy}/album/photo && cat {copy}/log")), "first");
}

#[tier::deep]
fn a_bound_directory_and_a_bound_file_are_restored() {
    let directory = tempfile::tempdir().unwrap();
    let host = directory.path().display();
    let project = Project::new(1);
    let stack = format!(
        "services:
  app:
    image: busybox
    volumes: ['{host}/pages:/pages', '{host}/settings:/settings']
    deploy: {{labels: {{bramble.backup.format: repository}}}}"
    );
    project.write("own/compose.yml", &stack);
    let write = |text: &str| {
        project.run(&format!("cd {host} && echo {text} | tee pages/index settings neighbour"))
    };
    project.run(&format!("mkdir {host}/pages"));
    write("old");
    project.run("bramble stack deploy -c own/compose.yml site");
    for text in ["saved", "later"] {
        project.run("bramble stack backup site --to backups:");
        write(text);
    }
    assert_eq!(project.run("find ../1/data/volumes/backups -name '*.restic' | wc -l"), "2");
    project.run("bramble stack restore site --overwrite --from backups:");
    assert_eq!(project.run("bramble exec site_app cat /pages/index /settings"), "saved\nsaved");
    assert_eq!(project.run(&format!("cat {host}/neighbour")), "later");
}

#[tier::deep]
fn a_dump_is_stored_in_a_repository_and_loaded_from_it() {
    let project = Project::new(1);
    let shop = Shop::deploy(&project, Layout { has_dump: true, ..ONE_NODE });
    let backup = shop.back_up();
    assert!(shop.read("volume backups shop_rows -q").ends_with(".dump.zst"));
    assert_eq!(project.run("find backups/ -name '*.dump.zst'"), "");
    project.run(&format!("{RESTIC} backups/shop_rows-*.restic restore latest --target plain"));
    assert_eq!(project.run("cat plain/*"), "first");
    project.run("echo later > rows/log");
    shop.restore(&backup);
    assert_eq!(project.run("cat rows/log"), "first");
}

#[tier::deep]
fn an_adopted_disk_holds_repositories_that_another_node_can_take_over() {
    let project = Project::new(2);
    project.run("mkfs.ext4 -q spare 64m");
    let (device, _open) = plug_in(&project, "spare");
    project.run(&format!("bramble disk adopt spare board2 {device}"));
    let mut shop = Shop::deploy(&project, TWO_NODES);
    shop.location = "board2/spare:kept".into();
    let backup = shop.back_up();

    project.run(&format!("bramble disk adopt spare board1 {device}"));
    project.await_output("docker run --rm -v /mnt/spare:/d:ro busybox ls /d/kept", ".restic");
    shop.location = "board1/spare:kept".into();
    project.run("rm -r photos/album rows/log");
    shop.restore(&backup);
    assert_eq!(project.run("cmp photo photos/album/photo && cat rows/log"), "first");
}

#[tier::deep]
fn archives_and_snapshots_of_one_volume_are_listed_and_restored_side_by_side() {
    let project = Project::new(1);
    let shop = Shop::deploy(&project, ONE_NODE);
    let mut backups = Vec::new();
    for (round, format) in ["archive", "repository", "archive"].into_iter().enumerate() {
        project.run(&format!("sed -i 's/format: [a-z]*}}/format: {format}}}/' own/compose.yml"));
        project.run("bramble stack deploy -c own/compose.yml shop");
        project.run(&format!("echo {round} | tee rows/log photos/log"));
        backups.push(shop.back_up());
        assert_eq!(shop.read("volume files cat shop_photos:log --latest"), round.to_string());
    }
    assert_eq!(project.run("ls backups/shop_*.tar.zst | wc -l"), "2");
    assert_eq!(shop.read("volume backups shop_photos -q").lines().count(), 3);
    for (round, backup) in backups.iter().enumerate() {
        shop.restore(backup);
        assert_eq!(project.run("cat rows/log photos/log"), format!("{round}\n{round}"));
    }
}

#[tier::deep]
fn pruning_volumes_spares_a_target_that_holds_only_repositories() {
    let project = Project::new(1);
    let shop = Shop::deploy(&project, ONE_NODE);
    shop.back_up();
    // The node has no record of this volume as a target.
    project.run("docker volume create moved && docker volume create unused");
    project.run("mv backups/*.restic ../1/data/volumes/moved/data/");
    project.run("docker volume prune --force --filter all=true");
    assert!(!project.run("docker volume ls -q").contains("unused"));
    let read = "bramble volume files cat shop_photos:album/photo --latest --from moved:";
    project.run(&format!("{read} | cmp photo -"));
}

#[tier::deep]
fn plain_restic_checks_and_restores_a_later_backup() {
    let project = Project::new(1);
    let shop = Shop::deploy(&project, ONE_NODE);
    shop.back_up();
    project.run("cd photos && ln log hard && ln -s album soft && chown 70:71 log && chmod 640 log");
    shop.back_up();
    let restic = format!("{RESTIC} backups/shop_photos-*.restic");
    project.run(&format!("{restic} check --read-data && {restic} restore latest --target plain"));
    let describe = |root: &str| {
        project.run(&format!("cd {root} && find . -printf '%p %M %U:%G %n %T@ %l\\n' | sort"))
    };
    assert_eq!(describe("plain/*"), describe("photos"));
    project.run("diff -r photos/ plain/*");
}

#[tier::deep]
fn a_killed_engine_leaves_nothing_paused_and_every_backup_restorable() {
    let project = Project::new(2);
    let shop = Shop::deploy(&project, Layout { has_dump: true, ..TWO_NODES });
    let client = stall_second_backup(&shop);
    let daemon = project.lab.daemon(2).unwrap();
    let engine = project.run(&format!(
        "for pid in $(cat /proc/{daemon}/task/*/children); do
           if grep -qzx snapshots /proc/$pid/cmdline; then echo $pid; fi
         done"
    ));
    project.run(&format!("kill -KILL {}", engine.parse::<u32>().expect("one engine")));
    assert!(!finish(&shop, client), "the backup succeeded without its engine");
    assert_recovers(&shop);
}

#[tier::deep]
fn a_lost_target_leaves_nothing_paused_and_every_backup_restorable() {
    let mut project = Project::new(3);
    let leader = project.lab.leader(1).unwrap();
    let application = leader % 3 + 1;
    let target = application % 3 + 1;
    project.node = leader;
    let shop =
        Shop::deploy(&project, Layout { database: leader, application, target, has_dump: true });
    let client = stall_second_backup(&shop);
    project.lab.kill(target);
    assert!(!finish(&shop, client), "the backup succeeded without its target");
    project.lab.start(target);
    assert_recovers(&shop);
}

#[tier::deep]
fn a_lost_leader_leaves_nothing_paused_and_every_backup_restorable() {
    let mut project = Project::new(3);
    let leader = project.lab.leader(1).unwrap();
    let application = leader % 3 + 1;
    let database = application % 3 + 1;
    project.node = application;
    let shop =
        Shop::deploy(&project, Layout { database, application, target: database, has_dump: true });
    let client = stall_second_backup(&shop);
    project.lab.kill(leader);
    shop.await_progress();
    finish(&shop, client);
    project.lab.start(leader);
    assert_recovers(&shop);
}

/// Returns the client of a backup that has copied new data, and waits in its pause for the dump.
fn stall_second_backup(shop: &Shop<'_>) -> Child {
    shop.start_writing();
    shop.back_up();
    shop.project.run("touch rows/hang && head -c 100000 /dev/urandom | tee added > photos/added");
    let mut command = shop.project.command("bramble");
    let client = command.args(["stack", "backup", "shop", "--to", &shop.location]).spawn();
    shop.project.lab.wait("the application is paused", || shop.is_paused());
    client.unwrap()
}

/// Lets the dump end, and waits for the application. Returns whether the backup has succeeded.
fn finish(shop: &Shop<'_>, mut client: Child) -> bool {
    shop.project.run("rm rows/hang");
    shop.project.lab.wait("the backup ends", || client.try_wait().unwrap().is_some());
    shop.await_progress();
    assert!(!shop.is_paused());
    client.wait().unwrap().success()
}

/// Makes another backup, and restores all that are listed, oldest first.
fn assert_recovers(shop: &Shop<'_>) {
    let project = shop.project;
    project.lab.wait_until_ready();
    shop.back_up();
    for volume in ["shop_rows", "shop_photos"] {
        project.run(&format!("{RESTIC} backups/{volume}-*.restic check --read-data"));
    }
    let backups = shop.read("stack backups shop -q");
    assert!(backups.lines().count() >= 2, "{backups}");
    for backup in backups.lines().rev() {
        project.run("rm -r photos/album rows/log");
        shop.restore(backup);
        project.run("cmp photo photos/album/photo");
        assert_one_moment(&project.run("cat rows/log"), &project.run("cat photos/log"));
    }
    project.run("cmp added photos/added");
}
