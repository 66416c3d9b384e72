//! Boards come and go.

use std::fs;

use serde_json::Value;

use super::remedies::{apply, assert_names, await_problem};
use crate::{lab::all_output, project::Project, vpn};

/// Deploys a stack on a node, which it selects by name, and writes a row that is only in its volume.
fn deploy(project: &Project, stack: &str, node: u8) {
    let file = format!(
        "services:
  db:
    image: busybox
    volumes: ['rows:/rows']
    deploy: {{placement: {{constraints: [node.hostname==board{node}]}}}}
volumes: {{rows: {{}}}}"
    );
    project.write("compose.yml", &file);
    project.run(&format!("bramble stack deploy -c compose.yml {stack}"));
    write(project, stack, "first");
}

fn write(project: &Project, stack: &str, row: &str) {
    project.run(&format!("bramble exec {stack}_db sh -c 'echo {row} >> /rows/file'"));
}

#[track_caller]
fn await_rows(project: &Project, stack: &str, node: u8, rows: &str) {
    let service = format!("{stack}_db");
    project.lab.wait("it runs on the successor", || project.lab.running(node, &service) == [node]);
    assert_eq!(project.run(&format!("bramble exec {service} cat /rows/file")), rows);
}

fn backups(project: &Project, volume: &str) -> usize {
    project.run(&format!("bramble volume backups {volume} --quiet")).lines().count()
}

#[tier::core]
fn the_only_manager_hands_its_data_backups_images_and_vote_to_a_new_node() {
    let mut project = Project::new(2);
    let old = project.lab.leader(1).unwrap();
    let new = 3 - old;
    project.node = old;
    deploy(&project, "shop", old);
    deploy(&project, "blog", new);
    project.run("mkdir own && echo own > own/file && tar -C own -c . | docker import - own:1");
    for stack in ["shop", "blog"] {
        project.run(&format!("bramble stack protect {stack} --no-replication --yes"));
        project.run(&format!("bramble stack backup {stack}"));
        write(&project, stack, "second");
    }
    let saved = backups(&project, "blog_rows");

    let plan = project.run(&format!("bramble node retire board{old} --dry-run"));
    for step in ["Move volume shop_rows", "Hand the vote", "Keep the backups in backups:"] {
        assert!(plan.contains(step), "{plan}");
    }
    project.refused(&format!("bramble node retire board{old} --to board{old}"), "cannot take over");
    project.run(&format!("bramble node retire board{old} --to board{new} --yes"));

    project.node = new;
    project.lab.wipe(old);
    assert_eq!(project.run("docker node ls --format '{{.Hostname}}'"), format!("board{new}"));
    await_rows(&project, "shop", new, "first\nsecond");
    assert!(project.run("docker image ls").contains("own"));
    assert!(!project.run("bramble volume ls").contains("lost"));
    assert!(backups(&project, "blog_rows") >= saved);
    project.run("bramble volume verify-backups blog_rows");
    project.run("bramble exec blog_db rm /rows/file");
    project.run("bramble stack restore blog --overwrite");
    assert!(project.run("bramble exec blog_db cat /rows/file").starts_with("first"));
}

#[tier::wide]
fn three_nodes_become_one_while_the_leader_changes() {
    let mut project = Project::new(3);
    let first = project.lab.leader(1).unwrap();
    let second = first % 3 + 1;
    let last = second % 3 + 1;
    project.node = last;
    deploy(&project, "shop", second);
    deploy(&project, "blog", first);
    project.run("bramble exec shop_db dd if=/dev/urandom of=/rows/large bs=1M count=60");
    let digest = project.run("bramble exec shop_db md5sum /rows/large");

    project.run(&format!("bramble node retire board{second} --to board{last} --yes --detach"));
    project.lab.kill(first);
    project
        .lab
        .wait("another node leads", || project.lab.leader(last).is_some_and(|node| node != first));
    project.lab.start(first);
    project.lab.wait("the node is removed", || {
        project.lab.get(last, "/nodes").is_some_and(|nodes| nodes.as_array().unwrap().len() == 2)
    });
    project.await_output("docker node ls --format '{{.Status}}' | uniq -c", "2 Ready");
    project.run(&format!("bramble node retire board{first} --yes"));

    project.lab.kill(first);
    project.lab.kill(second);
    await_rows(&project, "shop", last, "first");
    await_rows(&project, "blog", last, "first");
    assert_eq!(project.run("bramble exec shop_db md5sum /rows/large"), digest);
    project.await_output("bramble problems", "No problems.");
}

#[tier::wide]
fn a_dead_node_is_restored_from_backups_and_nothing_is_abandoned_silently() {
    let project = Project::new(3);
    deploy(&project, "shop", 3);
    deploy(&project, "blog", 3);
    project.run("bramble stack protect shop --no-replication --to board1/backups: --yes");
    project.run("bramble stack backup shop");
    project.lab.wipe(3);
    project.await_output("bramble problems", "Node board3 is down");

    let retire = "bramble node retire board3 --to board2 --yes";
    let refusal = project.refused(retire, "--abandon");
    assert!(refusal.contains("Restore volume shop_rows"), "{refusal}");
    assert!(refusal.contains("volume blog_rows: no backup"), "{refusal}");
    assert!(project.run("docker node ls").contains("board3"));
    project.run(&format!("{retire} --abandon"));
    assert!(!project.run("docker node ls").contains("board3"));
    await_rows(&project, "shop", 2, "first");
    // The other application waits for its data, and does not start empty.
    project.await_output("bramble problems", "Volume blog_rows is unavailable");
    assert_eq!(project.lab.running(1, "blog_db"), [0; 0]);
}

#[tier::wide]
fn the_backups_that_are_lost_with_a_node_are_made_again_at_once() {
    replace_the_target(&backed_up_to_node_3());
}

#[tier::wide]
fn lost_backups_of_an_earlier_release_are_made_again_at_once() {
    let project = backed_up_to_node_3();
    let file = project.lab.directory().join("1/data/backups.json");
    let saved = || serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap();
    project.lab.kill(1);
    // Earlier releases did not record which node received a backup.
    let mut earlier = saved();
    assert!(earlier.as_object_mut().unwrap().remove("receivers").is_some());
    fs::write(&file, earlier.to_string()).unwrap();
    project.lab.start(1);
    project.lab.wait_until_ready();
    project.lab.wait("the node records the receiver", || {
        saved()["receivers"].as_object().is_some_and(|receivers| !receivers.is_empty())
    });
    await_rows(&project, "shop", 1, "first");
    replace_the_target(&project);
}

fn backed_up_to_node_3() -> Project {
    let project = Project::new(3);
    deploy(&project, "shop", 1);
    project.run("bramble stack protect shop --no-replication --to board3/backups: --yes");
    project.run("bramble stack backup shop");
    project
}

fn replace_the_target(project: &Project) {
    project.lab.wipe(3);
    project.await_output("bramble problems", "Node board3 is down");
    write(project, "shop", "second");

    // The target keeps its name, which passes to the successor.
    project.run("bramble node retire board3 --to board2 --yes");
    project.await_output("bramble stack backups shop --from board2/backups: --quiet", "shop");
    project.run("bramble exec shop_db rm /rows/file");
    project.run("bramble stack restore shop --overwrite");
    await_rows(project, "shop", 1, "first\nsecond");
}

#[tier::wide]
fn a_retirement_that_fails_leaves_the_node_working_and_can_be_resumed() {
    let project = Project::new(3);
    deploy(&project, "shop", 2);
    project.run("bramble volume create --node board3 shop_rows");
    project
        .refused("bramble node retire board2 --to board3 --yes", "already has a volume shop_rows");
    project.run("bramble volume rm --node board3 shop_rows");
    project
        .await_output("bramble node retire board2 --to board3 --dry-run", "Move volume shop_rows");

    // The successor cannot store anything while a file is in the place of its directory.
    project.run("mv ../3/data/volumes ../3/data/volumes.away && touch ../3/data/volumes");
    project.refused("bramble node retire board2 --to board3 --yes", "board2 was not retired");
    await_rows(&project, "shop", 2, "first");
    assert_eq!(project.run("docker node inspect -f {{.Spec.Availability}} board2"), "active");
    let problem = await_problem(&project, "retirement_stopped");
    assert_names(&problem, &["shop_rows"]);
    project.run("rm ../3/data/volumes && mv ../3/data/volumes.away ../3/data/volumes");
    apply(&project, &problem, 0);
    await_rows(&project, "shop", 3, "first");
}

#[tier::wide]
fn a_drained_sole_voter_hands_over_and_its_removal_names_what_is_lost() {
    let mut project = Project::new(2);
    let old = project.lab.leader(1).unwrap();
    project.node = 3 - old;
    deploy(&project, "shop", old);
    deploy(&project, "blog", project.node);
    project.run("bramble stack protect blog --no-replication --yes && bramble stack backup blog");
    project.run(&format!("docker node update --availability drain board{old}"));
    project
        .lab
        .wait("the other node leads", || project.lab.leader(project.node) == Some(project.node));
    project.lab.kill(old);
    project.await_output("docker node ls", "Down");
    let warnings = project.run(&format!("bramble node rm board{old} 2>&1"));
    for loss in ["volume shop_rows", "the backups in volume backups", "backup target of blog_rows"]
    {
        assert!(warnings.contains(loss), "{warnings}");
    }
    let problem = await_problem(&project, "backup_no_target");
    assert_names(&problem, &["blog"]);
    apply(&project, &problem, 1);
}

#[tier::wide]
fn data_that_no_tracked_volume_holds_is_named_in_the_plan() {
    let project = Project::new(2);
    let device = project.run("mkdir device && realpath device");
    let node = project.run("docker node inspect -f {{.ID}} board2");
    let file = format!(
        "services:
  layer:
    image: busybox
    deploy: {{placement: {{constraints: [node.hostname==board2]}}}}
  options:
    image: busybox
    volumes: ['rows:/rows']
    deploy: {{placement: {{constraints: [node.hostname==board2]}}}}
  fixed:
    image: busybox
    deploy: {{placement: {{constraints: [node.id=={node}]}}}}
volumes:
  rows: {{driver_opts: {{type: none, o: bind, device: {device}}}}}"
    );
    project.write("compose.yml", &file);
    project.run("bramble stack deploy -c compose.yml house");
    project.run(
        "bramble service create --name anonymous --constraint node.hostname==board2 \
         --mount dst=/rows busybox",
    );
    project.run("bramble exec house_layer sh -c 'mkdir /photos; echo cat > /photos/cat.jpg'");
    for service in ["house_options", "anonymous"] {
        project.run(&format!("bramble exec {service} sh -c 'echo first > /rows/file'"));
    }

    let refusal = project.refused("bramble node retire board2 --to board1 --yes", "--abandon");
    for item in [
        "writable layer of house_layer",
        "volume house_rows: the driver options",
        "service house_fixed",
        "temporary volume of anonymous",
    ] {
        assert!(refusal.contains(item), "{item} is missing from: {refusal}");
    }
    assert_eq!(project.run("bramble exec anonymous cat /rows/file"), "first");
    assert_eq!(project.run("bramble exec house_layer cat /photos/cat.jpg"), "cat");
}

#[tier::wide]
fn a_node_that_was_only_disconnected_stops_serving_after_its_retirement() {
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).unwrap();
    let kept = project.node;
    let old = 3 - kept;
    deploy(&project, "shop", old);
    project.run("bramble stack protect shop --no-replication --yes && bramble stack backup shop");
    // The successor needs the image, which no registry has.
    project.run("docker run --rm busybox true");
    project.node = old;
    project.run("mkdir own && echo own > own/file && tar -C own -c . | docker import - own:1");
    project.node = kept;
    project.await_output("bramble image ls", "own");
    project.lab.cut(old);
    project.await_output("bramble problems", &format!("Node board{old} is down"));
    let retire = format!("bramble node retire board{old} --to board{kept}");
    let plan = project.run(&format!("{retire} --dry-run"));
    assert!(plan.contains("without image docker.io/library/own:1"), "{plan}");
    assert!(!plan.contains("busybox"), "{plan}");
    project.run(&format!("{retire} --yes"));
    await_rows(&project, "shop", kept, "first");
    assert!(!project.lab.container_processes(old).is_empty());

    project.lab.heal(old);
    project.lab.wait("no task runs there", || project.lab.container_processes(old).is_empty());
    assert_eq!(project.run(&format!("find ../{old}/data/volumes -name file | xargs cat")), "first");
    project.node = old;
    project.await_output("bramble problems", "This node was removed from its cluster");
    project.refused("docker node ls", "docker swarm leave --force");
    project.run("docker swarm leave --force");
    project.await_output("docker info -f {{.Swarm.LocalNodeState}}", "inactive");
    assert!(project.run("docker volume ls").contains("shop_rows"));
}

#[tier::wide]
fn the_advice_for_a_node_with_a_shared_folder_keeps_every_write() {
    let project = Project::new(3);
    project.spread_image("busybox", 3);
    project.run("bramble folder add Documents --on board3");
    for (stack, mount) in [("shop", ""), ("office", "'/bramble-shared/Documents:/documents'")] {
        project.run(&format!("bramble volume create --node board3 {stack}_rows"));
        let service = format!("{{image: busybox, volumes: ['rows:/rows', {mount}]}}");
        let file = format!("{{services: {{db: {service}}}, volumes: {{rows: {{}}}}}}");
        project.write("compose.yml", &file);
        project.run(&format!("bramble stack deploy -c compose.yml {stack}"));
        write(&project, stack, "first");
        project.run(&format!("bramble stack protect {stack} --no-replication --yes"));
        write(&project, stack, "second");
    }
    project.run("bramble stack backup shop --to board3/backups:");
    project.run("bramble exec office_db sh -c 'echo tax >/documents/2026'");

    let retire = "bramble node retire board3 --to board2";
    project.refused(&format!("{retire} --yes"), "stop the applications that use Documents");
    project.run("bramble stack stop office");
    project.run("bramble stack backup office && bramble stack backup folder-documents");
    let plan = project.run(&format!("{retire} --dry-run"));
    assert_eq!(plan.matches("its newest backup is from").count(), 2, "{plan}");
    project.run(&format!("{retire} --abandon --yes"));
    project.await_output("bramble problems", "bramble-shared/Documents is unavailable");
    project.await_output("bramble problems", "Volume office_rows is unavailable");
    assert_ne!(project.run("bramble stack backups shop --from board2/backups: --quiet"), "");
    project.run("bramble volume restore --latest --stack folder-documents");
    project.run("bramble volume restore --latest --stack office && bramble stack start office");
    for stack in ["shop", "office"] {
        project.await_output(&format!("bramble exec {stack}_db cat /rows/file"), "first\nsecond");
    }
    assert_eq!(project.run("bramble exec office_db cat /documents/2026"), "tax");
}

#[tier::wide]
fn a_shared_folder_without_backups_is_not_reported_as_backed_up_before_its_node_is_retired() {
    let project = Project::new(3);
    project.spread_image("busybox", 3);
    project.run("bramble folder add Media --on board3");
    let service = "{image: busybox, volumes: ['/bramble-shared/Media:/rows']}";
    project.write("compose.yml", &format!("services: {{db: {service}}}"));
    project.run("bramble stack deploy -c compose.yml player");
    write(&project, "player", "film");
    project.run("bramble stack stop player");

    let mut refusal = String::new();
    for options in ["", "--to board2/backups:"] {
        let backup = format!("bramble stack backup folder-media {options}");
        refusal = project.refused(&backup, "none of the files of Media");
    }
    assert_eq!(project.run("bramble stack backups --quiet"), "");
    project.run(refusal.split('`').nth(1).unwrap());
    project.run("bramble stack backup folder-media");
    project.lab.kill(3);
    project.await_output("bramble problems", "Node board3 is down");
    let plan = project.run("bramble node retire board3 --to board2 --dry-run");
    assert!(plan.contains("which loses all later changes"), "{plan}");
    project.run("bramble node retire board3 --to board2 --yes && bramble stack start player");
    project.await_output("bramble exec player_db cat /rows/file", "film");
}

#[tier::wide]
fn the_plan_names_the_routers_rule_for_the_vpn_unless_there_is_a_floating_ip() {
    let project = Project::new(2);
    let plan = || project.run("bramble node retire board2 --dry-run");
    assert!(!plan().contains("VPN"));
    vpn::build_stand_in(&project);
    project.run("bramble vpn enable home.example.org");
    assert!(plan().contains("Stop answering the VPN on board2"));
    project.run("bramble cluster update --floating-ip 10.67.0.50");
    assert!(!plan().contains("VPN"));
}

#[tier::wide]
fn the_removal_of_a_running_node_names_its_trash() {
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).unwrap();
    let old = 3 - project.node;
    deploy(&project, "shop", old);
    project.run("bramble volume files rm shop_rows:file");
    let entry = project.run("bramble trash ls --quiet");
    let warnings = project.run(&format!("bramble node rm --force board{old} 2>&1"));
    assert!(warnings.contains(&format!("trash entry {entry}")), "{warnings}");
    project.lab.wait("no task runs there", || project.lab.container_processes(old).is_empty());
}

#[tier::wide]
fn the_plan_names_a_checkpoint_and_a_port_on_the_address_of_the_node() {
    let project = Project::new(2);
    project.run("bramble volume create --node board2 shop_rows");
    let write_file = |version: u8| {
        let service = format!(
            "{{image: busybox, environment: [V={version}], ports: ['10.67.0.2:8099:80'], \
             volumes: ['rows:/rows']}}"
        );
        let file = format!("{{services: {{db: {service}}}, volumes: {{rows: {{}}}}}}");
        project.write("compose.yml", &file);
    };
    write_file(1);
    project.run("bramble stack deploy -c compose.yml shop");
    write(&project, "shop", "first");
    write_file(2);
    project.run("bramble stack update shop -c compose.yml --yes --monitor 1s");

    let retire = "bramble node retire board2 --to board1 --yes";
    let refusal = project.refused(retire, "checkpoint of stack shop");
    assert!(refusal.contains("Close port 8099 of shop_db on 10.67.0.2"), "{refusal}");
    project.run(&format!("{retire} --abandon"));
    await_rows(&project, "shop", 1, "first");
    project.refused("bramble stack rollback shop --with-data --yes", "has been removed");
}

#[tier::wide]
fn backups_that_a_retirement_has_copied_survive_the_next_one() {
    let mut project = Project::new(3);
    project.node = 3;
    deploy(&project, "shop", 3);
    for node in [1, 2] {
        write(&project, "shop", &node.to_string());
        let protect = "bramble stack protect shop --no-replication --yes";
        project.run(&format!("{protect} --to board{node}/backups: && bramble stack backup shop"));
    }
    project.run("bramble volume create --node board3 backups");
    let saved = backups(&project, "shop_rows");
    for node in [1, 2] {
        let plan =
            project.run(&format!("bramble node retire board{node} --to board{} -y", node + 1));
        let listing = project.run("bramble volume backups shop_rows 2>&1");
        assert!(backups(&project, "shop_rows") >= saved, "{plan}\n{listing}");
    }
    project.run("bramble volume verify-backups shop_rows");
}

#[tier::wide]
fn a_retired_node_that_stays_on_gives_up_the_floating_ip() {
    let mut project = Project::new(2);
    project.run("bramble cluster update --floating-ip 10.67.0.77");
    let holds = |project: &Project, node: u8| {
        let addresses = project.lab.on_node(node, "ip").arg("address").output().unwrap();
        all_output(&addresses).contains("10.67.0.77/")
    };
    let holder = || [1, 2].into_iter().find(|node| holds(&project, *node));
    let old = project.lab.until("a node holds the floating IP", holder);
    project.node = 3 - old;
    project.run(&format!("bramble node retire board{old} --yes"));
    project.lab.wait("the other node holds it", || holds(&project, project.node));
    assert!(!holds(&project, old));
}
