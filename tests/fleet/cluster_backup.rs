//! A cluster backup brings a destroyed cluster back on blank nodes.

use std::fs;

use crate::project::Project;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/cluster-backup-1");
const COMPOSE: &str = "services:
  web:
    image: shop
    secrets: [key]
    volumes: ['./site:/site:ro']
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.labels.room==hall]}}
  db: {image: busybox, volumes: ['data:/data']}
  cache: {image: busybox, volumes: ['./cache:/cache']}
volumes: {data: {}}
secrets:
  key: {file: key.txt}
";
const SHOW: &str = "bramble exec shop_web sh -c 'echo $(cat /built /run/secrets/key /site/page)'";
const RESTORE: &str = "bramble cluster restore --key-file saved/key";
const OBJECTS: &str =
    "docker images -aq; docker service ls -q; docker secret ls -q; bramble cluster access ls -q";

/// Fills a cluster, and backs it up through a node that neither leads nor has every image.
fn back_up(old: &mut Project) {
    old.write("shop/compose.yaml", COMPOSE);
    old.run("docker node update --label-add room=hall board1");
    for word in ["one", "two"] {
        old.write("shop/site/page", &format!("{word}\n"));
        old.write("shop/key.txt", &format!("{word}\n"));
        old.run(&format!(
            r"printf 'FROM busybox\nRUN echo {word} >/built' | docker build -t shop -"
        ));
        old.run("cd shop && bramble stack deploy");
    }
    old.node = old.lab.leader(1).unwrap();
    old.run(r"printf 'FROM busybox\nLABEL a=b' | docker build -t localhost:5000/idle:1 -");
    old.node = 3 - old.node;
    old.run("bramble exec shop_db sh -c 'echo photos >/data/file'");
    old.run("mkdir saved && bramble volume backup shop_data --to saved/data.tar");
    old.run("bramble cluster access add viewer --read-only --out saved/viewer");
    old.refused("bramble cluster backup saved/file", "no recovery key");
    old.run("bramble cluster recovery-key saved/key");
    old.refused("bramble cluster recovery-key saved/key", "exists");
    old.refused("bramble cluster backup --key-file saved/key saved/key", "holds a recovery key");
    old.run("BRAMBLE_RECOVERY_KEY=$(tr A-Z- 'a-z ' <saved/key) bramble cluster backup saved/file");
}

fn assert_unavailable_images_need_consent(old: &mut Project) {
    old.run("tar c shop | docker import - lonely");
    old.lab.kill(old.node);
    old.node = 3 - old.node;
    let command = "bramble cluster backup --key-file saved/key partial";
    old.refused(command, "no running node has these images");
    old.run("test ! -e partial");
    let output = old.run(&format!("{command} --skip-unavailable 2>&1"));
    assert!(output.contains("lonely:latest is not in the backup"), "{output}");
}

fn assert_bad_files_change_nothing(new: &Project) {
    let (before, directory) = (new.run(OBJECTS), new.lab.directory().join("project"));
    let mut bytes = fs::read(directory.join("saved/file")).unwrap();
    fs::write(directory.join("short"), &bytes[..bytes.len() - 1]).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(directory.join("flipped"), bytes).unwrap();
    for option in ["", "--verify"] {
        for (file, message) in
            [("short", "truncated"), ("flipped", "damaged"), ("base.tar", "not a Bramble")]
        {
            new.refused(&format!("{RESTORE} {option} {file}"), message);
        }
    }
    new.refused(
        "bramble cluster recovery-key | bramble cluster restore --key-file - saved/file",
        "wrong recovery key",
    );
    assert_eq!(new.run(OBJECTS), before);
}

/// The restored read-only credentials work with the new CA, and cannot back up or restore.
fn assert_viewer_only_reads(new: &Project) {
    new.run("docker swarm ca >saved/viewer/ca.pem");
    let status = |method: &str, path: &str| {
        let mut curl = new.lab.on_node(1, "curl");
        for (option, file) in [("--cacert", "ca.pem"), ("--cert", "cert.pem"), ("--key", "key.pem")]
        {
            curl.arg(option).arg(new.lab.directory().join("project/saved/viewer").join(file));
        }
        curl.args([
            "-s",
            "-m",
            "20",
            "--noproxy",
            "*",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "-X",
            method,
        ]);
        let output = curl.arg(format!("https://127.0.0.1:2376/bramble/cluster{path}")).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    new.lab.wait("the restored credentials work", || status("GET", "") == "200");
    for (method, path) in
        [("POST", "/backup"), ("POST", "/restore"), ("GET", "/state"), ("POST", "/state/import")]
    {
        assert_eq!(status(method, path), "403", "{path}");
    }
}

#[tier::core]
fn a_destroyed_cluster_is_restored_and_its_services_wait_for_their_data() {
    let (mut old, saved) = (Project::new(2), tempfile::tempdir().unwrap());
    back_up(&mut old);
    old.run(&format!("cp -r saved '{}'", saved.path().display()));
    assert_unavailable_images_need_consent(&mut old);
    drop(old);

    let mut new = Project::new(2);
    new.run(&format!("cp -r '{}/saved' .", saved.path().display()));
    new.node = 3 - new.lab.leader(1).unwrap();
    let members = new.run("docker node ls -q | sort");
    assert_bad_files_change_nothing(&new);
    let report = new.run(&format!("{RESTORE} - <saved/file"));
    assert!(
        report.contains("3 services, 1 stack") && report.contains("shop.cache\n  shop_data"),
        "{report}"
    );
    assert_eq!(new.run("docker node ls -q | sort"), members);
    new.refused(&format!("{RESTORE} saved/file"), "not empty");
    new.await_output(SHOW, "two two two");
    new.run("docker image inspect localhost:5000/idle:1");

    new.await_output("docker service ps --no-trunc shop_db", "restored from a backup");
    new.await_output("bramble why shop_cache", "bramble volume discard shop.cache");
    new.await_output("bramble protection ls", "has left the cluster with all of");
    let error = new.run("! bramble volume restore shop_data missing.tar 2>&1");
    assert!(error.contains("cannot read missing.tar") && !error.contains("board"), "{error}");
    new.run("bramble volume restore shop_data saved/data.tar && bramble volume discard shop.cache");
    new.await_output("bramble exec shop_db cat /data/file", "photos");
    new.run("bramble stack rollback shop");
    assert_eq!(new.run(SHOW), "one one one");
    assert_viewer_only_reads(&new);
}

#[tier::core]
fn a_backup_in_format_1_is_restored() {
    let project = Project::new(1);
    project.run(&format!("bramble cluster restore --key-file '{FIXTURE}.txt' '{FIXTURE}.age'"));
    assert!(project.run("bramble stack export notes").contains("./site:/site:ro"));
    assert_eq!(project.run("docker secret ls --format '{{.Name}}'"), "notes_key");
    assert_eq!(project.run("docker node inspect -f '{{.Spec.Labels.room}}' board1"), "hall");
    project.run("docker image inspect notes && bramble cluster access ls | grep laptop");
    project.await_output("bramble volume ls", "notes_data");
}
