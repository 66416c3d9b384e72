//! Nodes of the previous release and of this build in one cluster, with stateful services.

mod backups;

use std::{collections::BTreeMap, fs};

use super::{
    release::Release,
    workload::{BUSYBOX, create, deploy_stack, docker, exec, journal, load_image, update},
};
use crate::lab::Lab;

const ALBUM: &str = r#"
services:
  app:
    image: journal
    command: [/busybox, sleep, "86400"]
    stop_signal: SIGKILL
    environment: {EDITION: first}
    volumes: ["/bin/busybox:/busybox:ro", "data:/data"]
volumes: {data: {}}
"#;

struct Cluster {
    lab: Lab,
    /// What each service has written so far.
    journals: BTreeMap<String, String>,
}

impl Cluster {
    /// Three managers on the previous release, with volumes, a bind mount and a stack directory.
    fn on(previous: &Release) -> Self {
        let mut cluster = Self { lab: previous.cluster(3), journals: BTreeMap::new() };
        load_image(&cluster.lab, "journal");
        for name in ["one", "two", "three"] {
            cluster.add(name);
        }
        let lab = &cluster.lab;
        create(lab, "media", "--mount type=bind,src=/srv/bramble-upgrade/media,dst=/data");
        deploy_stack(lab, previous);
        // As the upgrade steps say: a leader on the previous release moves bind mounts freely.
        for service in ["media", "notes_app"] {
            cluster.journals.insert(service.to_owned(), journal(lab, service));
            update(lab, service, &format!("--force --constraint-add {}", constraint(lab, service)));
        }
        cluster
    }

    fn add(&mut self, name: &str) {
        create(&self.lab, name, &format!("--mount src={name},dst=/data"));
        self.journals.insert(name.to_owned(), journal(&self.lab, name));
    }

    /// Moves a node to a release, and checks that it takes part and that no data is lost.
    fn switch(&mut self, node: u8, release: &Release) {
        release.restart(&self.lab, node);
        self.lab.wait_until_ready();
        self.assert_has_data();
        for service in self.journals.keys() {
            update(&self.lab, service, "--force");
        }
        self.assert_has_data();
    }

    fn assert_has_data(&mut self) {
        for (service, before) in &mut self.journals {
            let now = journal(&self.lab, service);
            assert!(now.starts_with(before.as_str()), "{service} had\n{before}and has\n{now}");
            *before = now;
        }
    }

    /// Disconnects other leaders until a node is elected.
    fn elect(&self, node: u8) {
        self.lab.wait("the node leads", || {
            self.lab.wait_until_ready();
            let Some(leader) = self.lab.leader(node) else { return false };
            if leader != node {
                self.lab.cut(leader);
                let is_replaced = || self.lab.leader(node).is_some_and(|new| new != leader);
                self.lab.wait("another leader", is_replaced);
                self.lab.heal(leader);
            }
            leader == node
        });
    }
}

fn constraint(lab: &Lab, service: &str) -> String {
    format!("node.hostname==board{}", lab.running(1, service)[0])
}

#[tier::release]
fn a_rolling_upgrade_keeps_all_data() {
    let mut cluster = Cluster::on(&Release::of_format(2));
    for node in [3, 1, 2] {
        cluster.switch(node, &Release::current());
        cluster.add(&format!("after{node}"));
    }
    let lab = &cluster.lab;
    update(lab, "media", &format!("--force --constraint-rm {}", constraint(lab, "media")));
    deploy_stack(lab, &Release::current());
    docker(lab, "service rm one");
    create(lab, "one", "--mount src=one,dst=/data");
    cluster.assert_has_data();

    let target = cluster.lab.running(1, "two")[0] % 3 + 1;
    cluster.lab.bramble(&["volume", "move", "two", &format!("board{target}")]);
    cluster.lab.wait("the service follows", || cluster.lab.running(1, "two") == [target]);
    cluster.assert_has_data();
}

#[tier::release]
fn a_node_falls_back_after_it_led_the_cluster() {
    let previous = Release::of_format(2);
    let mut cluster = Cluster::on(&previous);
    cluster.switch(1, &Release::current());
    cluster.elect(1);
    cluster.add("upgraded");
    update(&cluster.lab, "one", "--force");

    cluster.switch(1, &previous);
    // It can only lead if it could read the whole log that this build left.
    cluster.elect(1);
    cluster.add("reverted");
    cluster.switch(1, &Release::current());
}

#[tier::release]
fn a_checkpoint_of_the_previous_release_rolls_back() {
    let previous = Release::of_format(2);
    let lab = previous.cluster(1);
    let file = lab.directory().join("compose.yaml");
    let run = |script: &str| exec(&lab, "album_app", script);
    let contents = || run("echo $EDITION; /busybox cat /data/*");
    load_image(&lab, "journal");
    fs::write(&file, ALBUM).unwrap();
    previous.run(&lab, &format!("stack deploy -c {} album", file.display()));
    run("echo kept >/data/a && echo old >/data/b");
    fs::write(&file, ALBUM.replace("first", "second")).unwrap();
    previous.run(&lab, &format!("stack update album -c {} --yes --monitor 1s", file.display()));
    run("echo new >/data/b && echo added >/data/c");

    Release::current().restart(&lab, 1);
    lab.wait_until_ready();
    let newer = "second\nkept\nnew\nadded\n";
    assert_eq!(contents(), newer);
    lab.bramble(&["stack", "rollback", "album", "--with-data", "--yes"]);
    assert_eq!(contents(), "first\nkept\nold\n");
    let operations = lab.get(1, "/bramble/operations").unwrap().to_string();
    assert!(operations.contains("with 2 files added or changed"), "{operations}");

    let entry = lab.bramble(&["trash", "ls", "-q"]);
    lab.bramble(&["trash", "restore", entry.trim()]);
    assert_eq!(contents(), newer);
}

#[tier::release]
fn the_previous_cli_drives_this_release() {
    let (lab, previous) = (Release::current().cluster(3), Release::of_format(2));
    let cli = |line: &str| previous.run(&lab, line);
    let shows = |line: &str, expected: &str| {
        let output = cli(line);
        assert!(output.contains(expected), "bramble {line} lacks `{expected}`:\n{output}");
    };
    let file = |name: &str| lab.directory().join(name).display().to_string();
    fs::write(file("text"), "content").unwrap();
    load_image(&lab, "journal");

    cli("network create back");
    for kind in ["secret", "config"] {
        cli(&format!("{kind} create setting {}", file("text")));
        cli(&format!("{kind} update setting {}", file("image.tar")));
        shows(&format!("{kind} ls"), "setting");
    }
    cli(&format!(
        "service create --name one --network back --secret setting --config setting {BUSYBOX} \
         --env TASK=first --mount src=one,dst=/data --update-monitor 0s journal"
    ));
    cli("service update --env-add TASK=second one");
    cli("service rollback one");
    assert_eq!(journal(&lab, "one"), "first\nsecond\nfirst\n");
    deploy_stack(&lab, &previous);
    cli("node update --label-add room=attic board2");

    for (line, expected) in [
        ("info", "board1"),
        ("cluster info", "3"),
        ("node ls", "board3"),
        ("node inspect board2", "attic"),
        ("service ls", "1/1"),
        ("service ps one", "one.1"),
        ("service inspect one", "TASK=first"),
        ("stack ls", "notes"),
        ("stack services notes", "notes_app"),
        ("network ls", "back"),
        ("volume ls", "one"),
        ("image ls", "journal"),
        ("why one", "one"),
        ("rehearse --lose board2", "board2"),
    ] {
        shows(line, expected);
    }
    cli("service logs one");

    let target = lab.running(1, "one")[0] % 3 + 1;
    cli(&format!("volume move one board{target}"));
    lab.wait("the service follows", || lab.running(1, "one") == [target]);
    cli(&format!("volume cp one:/tasks {}", file("tasks")));
    assert!(fs::read_to_string(file("tasks")).unwrap().starts_with("first\nsecond\nfirst\n"));
    cli(&format!("volume backup --to {} one", file("one.tar.gz")));
    cli(&format!("volume restore --node board1 copy {}", file("one.tar.gz")));
    shows("volume ls", "copy");

    for line in ["stack rm notes", "service rm one", "secret rm setting", "config rm setting"] {
        cli(line);
    }
    assert_eq!(cli("service ls --quiet"), "");
}
