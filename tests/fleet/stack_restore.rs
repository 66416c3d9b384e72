//! `bramble stack restore`, from stack backups and off-site backups.

use crate::offsite::site::{REPOSITORY, Site};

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

mod extended {
    use super::{REPOSITORY, SAVED, Site, deploy, read, remove, write};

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
        let restore = "bramble stack restore shop --offsite --overwrite";
        let refusal = project.refused(restore, "shop_data was created again");
        let earlier = &refusal.split("--backup ").nth(1).unwrap()[..8];
        project.run(&format!("{restore} --backup {earlier}"));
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
