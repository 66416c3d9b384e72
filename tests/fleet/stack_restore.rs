//! `bramble stack restore`, from stack backups and off-site backups.

use crate::{
    offsite::site::{REPOSITORY, Site},
    project::Project,
};

/// Has every kind of mount, and names that a copy must not share. It has no backup schedule,
/// because the first scheduled backup would become the newest one in the middle of a test.
const STACK: &str = "
services:
  app:
    image: shop
    command: httpd -f -h /data
    container_name: shopfront
    environment: {RELEASE: one}
    ports: ['8080:80']
    volumes: ['data:/data', 'named:/named', 'outside:/outside', './config:/config',
              './site:/site:ro', '/srv/bramble-shop:/bind']
    secrets: [token, shared]
    networks: [default, proxy]
    deploy:
      placement: {constraints: ['node.labels.data != no']}
      labels: {bramble.backup.to: 'board1/backups:'}
  worker:
    image: shop
    depends_on: [app]
volumes: {data: {}, named: {name: photos}, outside: {external: true}}
secrets: {token: {file: token}, shared: {external: true}}
networks: {proxy: {external: true}}
";
const DIRECTORIES: &str = "/data /named /outside /config /bind";
const DEPLOY: &str = "bramble stack deploy --prune -c own/compose.yml shop";
const SAVED: &str = "saved saved saved saved saved one page secret shared built";

/// Deploys the stack with its data on `node`.
fn deploy(site: &Site, node: u8) {
    let project = &site.project;
    project.write("own/Dockerfile", "FROM busybox\nRUN echo built > /built\n");
    project.write("own/compose.yml", STACK);
    project.write("own/site/index", "page\n");
    project.write("own/token", "secret\n");
    project.lab.docker(node, &["volume", "create", "outside"]);
    project.run("docker build -t shop own && docker network create -d overlay proxy && echo shared | docker secret create shared -");
    project.run(DEPLOY);
    write(site, "shop", "saved");
}

fn write(site: &Site, stack: &str, text: &str) {
    let script = format!("for path in {DIRECTORIES}; do echo {text} > $path/{text}.row; done");
    site.exec(&format!("{stack}_app"), &script);
}

/// All rows, and then what the definition and the images provide.
fn read(site: &Site, stack: &str) -> String {
    let rows = format!("for path in {DIRECTORIES}; do cat $path/*.row; done");
    let rest = "cat /site/index /run/secrets/token /run/secrets/shared /built";
    site.exec(&format!("{stack}_app"), &format!("echo $({rows}) $RELEASE $({rest})"))
}

fn remove(site: &Site) {
    site.project.run("bramble stack rm shop");
    site.project.await_output("echo left: $(docker ps -aq -f name=shop_ | wc -l)", "left: 0");
}

#[tier::core]
fn a_running_stopped_or_removed_stack_returns_and_its_copy_is_separate() {
    let disk = tempfile::tempdir().unwrap();
    let site = &Site::new(1, disk.path());
    let project = &site.project;
    deploy(site, 1);
    project.refused("bramble stack restore shop", "found no backup");
    let first = project.run("bramble stack backup shop");
    project.write("own/compose.yml", &STACK.replace("one}", "two}").replace("worker", "later"));
    project.write("own/token", "changed\n");
    project.run(DEPLOY);
    write(site, "shop", "newer");
    let newer = read(site, "shop");
    project.refused("bramble stack restore shop", "--overwrite");
    project.refused("bramble stack restore shop --as shop --overwrite", "different name");
    project.refused("bramble stack restore shop --as ../x", "invalid stack name");

    project.run("bramble stack restore shop --as trial");
    assert_eq!(read(site, "trial"), SAVED);
    write(site, "trial", "copy");
    for host in ["app", "shop_app", "shopfront"] {
        assert_eq!(site.exec("trial_worker", &format!("wget -qO- {host}/copy.row")), "copy");
        assert_eq!(site.exec("shop_later", &format!("wget -qO- {host}/newer.row")), "newer");
    }
    assert!(project.reaches(1, "10.67.0.1:8080/newer.row"));
    assert!(project.reaches(1, "10.67.0.1:30000/copy.row"));
    project.refused("bramble stack backup trial", "--to");
    assert!(!project.run("docker volume inspect trial_data").contains("shop"));
    project.run("bramble stack rm trial");
    assert_eq!(read(site, "shop"), newer);

    project.run("bramble stack backup shop");
    project.run(&format!("bramble stack restore shop --overwrite --backup {first}"));
    assert_eq!(read(site, "shop"), SAVED);
    assert_eq!(project.run("docker service ls --format '{{.Name}}'"), "shop_app\nshop_worker");
    assert_eq!(project.run("bramble stack export shop"), STACK.trim());

    project.run("bramble stack stop shop && bramble stack restore shop --overwrite");
    assert_eq!(read(site, "shop"), newer);

    remove(site);
    project.refused("bramble stack restore shop", "--overwrite");
    project.run("docker volume rm shop_data photos outside && docker secret rm shared && docker network rm proxy");
    project.run("docker rmi -f shop && docker image prune -f && docker tag busybox shop");
    project.run(&format!("bramble stack restore shop --overwrite --backup {first}"));
    assert_eq!(read(site, "shop"), SAVED);
    assert_eq!(project.run("docker images -q shop"), project.run("docker images -q busybox"));

    // These volumes are new, but a restore filled them, so their first backup is the default.
    write(site, "shop", "latest");
    let latest = read(site, "shop");
    project.run("bramble stack backup shop");
    write(site, "shop", "unsaved");
    project.run("bramble stack restore shop --overwrite");
    assert_eq!(read(site, "shop"), latest);
}

#[tier::core]
fn the_backup_of_a_rejected_version_is_restored_only_by_name() {
    let project = &Project::new(1);
    let define = |version: u8| {
        let app = format!(
            "image: busybox, volumes: ['data:/data'], environment: [VERSION={version}], \
             deploy: {{update_config: {{monitor: 1s}}, labels: ['bramble.backup.to=safe:']}}"
        );
        project
            .write("compose.yaml", &format!("services: {{app: {{{app}}}}}\nvolumes: {{data: }}"));
    };
    let exec = |line: &str| project.run(&format!("bramble exec shop_app sh -c '{line}'"));
    define(1);
    project.run("bramble stack deploy shop");
    exec("echo good >/data/row");
    project.run("bramble stack backup shop");
    define(2);
    project.run("bramble stack update shop -c compose.yaml --monitor 1s");
    exec("echo rejected >/data/row");
    let rejected = project.run("bramble stack backup shop");
    project.run("bramble stack rollback shop --with-data --yes");

    assert_eq!(project.run("bramble volume files cat shop_data:row --latest"), "good");
    exec("echo damaged >/data/row");
    project.run("bramble stack restore shop --overwrite");
    assert_eq!(exec("echo $VERSION $(cat /data/row)"), "1 good");
    project.run(&format!("bramble stack restore shop --overwrite --backup {rejected}"));
    assert_eq!(exec("echo $VERSION $(cat /data/row)"), "2 rejected");
}

mod extended {
    use super::{Project, REPOSITORY, SAVED, Site, deploy, read, remove, write};
    use crate::trash::undo_command;

    #[tier::deep]
    fn a_trash_restore_fails_if_its_stack_does_not_run_and_can_still_be_undone() {
        let project = &Project::new(1);
        project.write(
            "compose.yaml",
            "services:
  app:
    image: busybox
    command: sh -c 'test -e /data/broken && exit 1; exec sleep 1d'
    volumes: ['data:/data']
    deploy: {restart_policy: {delay: 100ms}}
volumes: {data: {}}",
        );
        project.run("bramble stack deploy shop && bramble exec shop_app touch /data/good");
        project.run("bramble stack backup shop --to safe:");
        project.run("bramble exec shop_app touch /data/broken");
        project.run("bramble stack restore shop --overwrite");
        let restore = "bramble trash restore $(bramble trash ls -q)";
        let output = project.refused(restore, "stack shop is not running");
        project.run(undo_command(&output));
        assert_eq!(project.run("bramble exec shop_app ls /data"), "good");
    }

    #[tier::deep]
    fn an_offsite_backup_of_a_stack_that_started_empty_is_not_the_default() {
        let disk = tempfile::tempdir().unwrap();
        let site = Site::new(1, disk.path());
        let project = &site.project;
        deploy(&site, 1);
        project.run(&format!("bramble offsite enable {REPOSITORY} --key-file disk/key"));
        remove(&site);
        project.run(&format!(
            "docker volume rm shop_data && {} && bramble offsite run",
            super::DEPLOY
        ));
        let volume_restore = "bramble offsite restore --volume shop_data --overwrite";
        project.refused(volume_restore, "shop_data was created again");
        let restore = "bramble stack restore shop --offsite --overwrite";
        let refusal = project.refused(restore, "shop_data was created again");
        let earlier = &refusal.split("--backup ").nth(1).unwrap()[..8];
        project.run(&format!("{restore} --backup {earlier}"));
        assert_eq!(read(&site, "shop"), SAVED);
    }

    #[tier::deep]
    fn a_new_directory_neither_expires_nor_hides_the_offsite_backup_of_a_lost_one() {
        let disk = tempfile::tempdir().unwrap();
        let site = Site::new(1, disk.path());
        let project = &site.project;
        deploy(&site, 1);
        let earlier = project.run(&format!(
            "bramble offsite enable {REPOSITORY} --key-file disk/key --schedule @yearly \
             --keep 2 --keep-weekly 0"
        ));
        remove(&site);
        project.run("mv ../1/data/paths/srv/bramble-shop lost");
        project.run(&format!("{} --detach", super::DEPLOY));
        project.await_output("bramble stack ps --no-trunc shop", "missing from the disk");
        project.run("bramble volume discard /srv/bramble-shop --node board1");
        project.run(super::DEPLOY);
        write(&site, "shop", "new");
        project.run("bramble offsite run");
        let restore = "bramble stack restore shop --offsite --overwrite";
        project.refused(restore, &format!("the earlier data with --backup {earlier}"));

        project.run("bramble offsite run");
        let warning = format!("the last backup of its earlier data is {earlier}");
        for line in [restore, "bramble offsite restore --volume /srv/bramble-shop --overwrite"] {
            let output = project.run(&format!("{line} 2>&1"));
            assert!(output.contains(&warning), "{output}");
        }
        project.run(&format!("{restore} --backup {earlier}"));
        // The restored directory is new too, but its first backup needs no choice.
        project.run(&format!("bramble offsite run && {restore}"));
        assert_eq!(read(&site, "shop"), SAVED);
    }

    #[tier::wide]
    fn a_stack_returns_after_the_loss_of_its_node_and_of_the_cluster() {
        let disk = tempfile::tempdir().unwrap();
        let repository = format!("{REPOSITORY} --key-file disk/key");
        let mut old = Site::new(3, disk.path());
        old.project.run("docker node update --label-add data=no board1");
        deploy(&old, 3);
        old.project
            .run(&format!("bramble stack backup shop && bramble offsite enable {repository}"));
        write(&old, "shop", "lost");
        old.project.lab.kill(3);
        old.project.node = 2;
        old.project.await_output("docker node ls", "Down");
        old.project.run("bramble stack restore shop");
        assert_eq!(read(&old, "shop"), SAVED);

        write(&old, "shop", "newer");
        remove(&old);
        old.project.run("bramble offsite run");
        old.project.run("bramble stack restore shop --offsite --overwrite");
        assert_eq!(read(&old, "shop"), SAVED);
        old.project.node = 1;
        old.project.run("docker run --rm -v backups:/b busybox tar -cC /b . > disk/backups.tar");
        drop(old);

        let new = Site::new(1, disk.path());
        new.project.refused(
            &format!("bramble stack restore other --offsite {repository}"),
            "no off-site backup with stack other",
        );
        new.project.run(&format!("bramble stack restore shop --as trial --offsite {repository}"));
        assert_eq!(read(&new, "trial"), SAVED);
        new.project.run("docker run --rm -i -v usb:/b busybox tar -xC /b < disk/backups.tar");
        new.project.run("bramble stack restore shop --from board1/usb:");
        assert_eq!(read(&new, "shop"), SAVED);
    }
}
