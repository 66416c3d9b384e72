//! Policies that back up applications. The emulated boards test their replication.

use crate::project::Project;

const ROWS: &str = "../2/data/volumes/shop_rows/data/file";

fn stack(volumes: &[&str]) -> String {
    let each = |format: fn(&str) -> String| {
        Vec::from_iter(volumes.iter().map(|name| format(name))).join(", ")
    };
    let (mounts, definitions) =
        (each(|name| format!("'{name}:/{name}'")), each(|name| format!("{name}: {{}}")));
    format!(
        "services:
  db:
    image: busybox
    command: sh -c 'for it in {}; do test -e /$$it/file || echo $$it > /$$it/file; done; sleep 1d'
    stop_grace_period: 1s
    volumes: [{mounts}]
    deploy: {{placement: {{constraints: [node.hostname==board2]}}}}
volumes: {{{definitions}}}",
        volumes.join(" ")
    )
}

fn deploy(project: &Project, name: &str, volumes: &[&str]) {
    project.write("compose.yml", &stack(volumes));
    project.run(&format!("bramble stack deploy -c compose.yml {name}"));
}

fn loss(project: &Project, name: &str) -> String {
    let list = "bramble protection ls --format '{{.Name}}: {{.Loss}}'";
    project.run(&format!("{list} | sed -n 's/^{name}: //p'"))
}

/// The volumes in a stack's newest backup.
fn saved(project: &Project, name: &str) -> String {
    let backup = project.run(&format!("bramble stack backups {name} -q | head -1"));
    let file = format!("../1/data/volumes/backups/data/{backup}.stack.json");
    let manifest: serde_json::Value =
        serde_json::from_str(&project.run(&format!("cat {file}"))).unwrap();
    let volumes = manifest["Contents"]["Volumes"].as_array().unwrap().iter();
    Vec::from_iter(volumes.map(|volume| volume["Name"].as_str().unwrap())).join(" ")
}

#[tier::core]
fn a_policy_outlasts_edits_and_rollbacks_and_its_backup_restores_the_stack() {
    let project = Project::new(2);
    deploy(&project, "shop", &["media", "rows"]);
    assert_eq!(loss(&project, "shop"), "everything");
    project.refused("bramble stack protect nothing", "not found");
    project.refused("bramble stack protect shop --exclude typo", "has no mount `typo`");
    project.refused("bramble stack protect shop --schedule never", "never");
    project.refused("bramble stack protect shop --to board9/backups:", "board9 not found");
    project.refused("bramble protection enable --to board9/backups:", "board9 not found");
    project.refused("bramble stack protect shop --cache rows --exclude /rows", "more than one");
    let plan = project.run("bramble stack protect shop --no-replication --dry-run");
    assert!(plan.contains("board1/backups:") && plan.contains("only backups"), "{plan}");
    project.refused("bramble stack unprotect shop", "is not protected");

    project.run("bramble stack protect shop --no-replication --exclude /media");
    assert_eq!(saved(&project, "shop"), "shop_rows");
    assert_eq!(loss(&project, "shop"), "everything", "the media have no backup");
    project.refused("bramble stack test-failover shop", "one copy");
    project.run("bramble stack protect shop --include media");
    assert_eq!(loss(&project, "shop"), "since backup");

    deploy(&project, "shop", &["media", "photos", "rows"]);
    project.lab.wait("the stack is backed up with its new volume", || {
        saved(&project, "shop") == "shop_media shop_photos shop_rows"
    });
    project.run("bramble stack rollback shop");
    let backup = project.run("bramble stack backup shop");
    project.run("echo damaged > ../2/data/volumes/shop_rows/data/file");
    project.run(&format!("bramble stack restore --overwrite shop --backup {backup}"));
    assert_eq!(project.run("cat ../2/data/volumes/shop_rows/data/file"), "rows");

    project.run("bramble stack unprotect shop");
    project.refused("bramble stack backup shop", "--to");
}

#[tier::core]
fn a_policy_writes_repositories_only_to_its_target_and_until_it_opts_out() {
    let project = Project::new(1);
    project.write("compose.yml", &stack(&["rows"]).replace("board2", "board1"));
    project.run("bramble stack deploy -c compose.yml shop");
    let files = |target: &str| project.run(&format!("ls ../1/data/volumes/{target}/data"));
    let terms = "bramble protection ls --format '{{.BackupFormat}} {{.Retention}}'";

    project.run("bramble stack protect shop --no-replication --to board1/backups:");
    assert_eq!(project.run(terms), "repository 24h,7d,4w,12m");
    assert!(files("backups").contains(".restic"), "{}", files("backups"));
    project.run("bramble stack backup shop --to board1/other:");
    project.run("ls ../1/data/volumes/other/data/shop_rows-*.tar.zst");
    assert!(!files("other").contains(".restic"), "{}", files("other"));

    project.run("bramble stack protect shop --backup-format archive");
    assert_eq!(project.run(terms), "archive 7");
    project.run("ls ../1/data/volumes/backups/data/shop_rows-*.tar.zst");
}

#[tier::deep]
fn one_setting_backs_up_present_and_later_applications() {
    let project = Project::new(2);
    deploy(&project, "first", &["rows"]);
    project.run("bramble protection enable");
    deploy(&project, "second", &["rows"]);
    for name in ["first", "second"] {
        project.lab.wait("it has a backup", || loss(&project, name) == "since backup");
        assert_eq!(saved(&project, name), format!("{name}_rows"));
    }
    project.run("bramble protection disable");
    project.refused("bramble stack backup first", "--to");
    project.run("ls ../1/data/volumes/backups/data/first*.stack.json");
}

#[tier::core]
fn the_newest_backup_is_restored_after_a_change_of_target() {
    let project = Project::new(2);
    deploy(&project, "shop", &["rows"]);
    project.run("for it in 1 2; do bramble stack backup shop --to board1/backups:; done");
    project.run(&format!("echo newer > {ROWS}; bramble stack backup shop --to board2/backups:"));
    let locations = project.run("bramble stack backups shop --format '{{.Location}}'");
    assert_eq!(locations, "board2/backups:\nboard1/backups:\nboard1/backups:");

    deploy(&project, "shop", &["photos", "rows"]);
    let output = project.run("bramble stack restore shop --overwrite 2>&1");
    assert_eq!(project.run(&format!("cat {ROWS}")), "newer");
    assert!(output.contains("shop_photos is not in the backup"), "{output}");
}

#[tier::core]
fn a_stack_that_started_empty_does_not_hide_its_earlier_backups() {
    let project = Project::new(2);
    deploy(&project, "shop", &["rows"]);
    project.run(&format!("echo precious > {ROWS}"));
    let good = project.run("bramble stack backup shop --to board1/backups:");
    project.run("bramble stack rm shop");
    project.lab.wait("the volume is removed", || {
        project.lab.try_docker(2, &["volume", "rm", "shop_rows"]).status.success()
    });
    deploy(&project, "shop", &["rows"]);
    project.run("bramble protection enable");
    let newest = || project.run("bramble stack backups shop -q | head -1");
    project.lab.wait("the empty volume is backed up", || newest() != good);
    let empty = newest();
    project.refused("bramble stack restore shop --overwrite", &format!("--backup {good}"));

    project.run(&format!("bramble stack restore shop --overwrite --backup {good}"));
    project.lab.wait("the restored data is backed up", || newest() != empty);
    project.run(&format!("echo damaged > {ROWS}; bramble stack restore shop --overwrite"));
    assert_eq!(project.run(&format!("cat {ROWS}")), "precious");
}

#[tier::core]
fn temporary_volumes_and_read_only_binds_count_as_data() {
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).unwrap();
    let follower = 3 - project.node;
    project.write("notes/Dockerfile", "FROM busybox\nVOLUME /notes\n");
    project.run("docker build -t notes notes && docker service create --quiet --name notes notes");
    assert_eq!(loss(&project, "notes"), "");
    project.run("bramble exec notes touch /notes/one");
    assert_eq!(loss(&project, "notes"), "everything");

    let mount = "/srv/bramble-films:/films";
    let fill = |node| {
        project.lab.docker(node, &["run", "--rm", "-v", mount, "busybox", "touch", "/films/one"])
    };
    fill(follower);
    project.write(
        "compose.yml",
        &format!("services: {{app: {{image: busybox, volumes: ['{mount}:ro']}}}}"),
    );
    project.run("bramble stack deploy -c compose.yml player && bramble stack protect player");
    assert_eq!(loss(&project, "player"), "everything");
    project.lab.cut(follower);
    assert_eq!(loss(&project, "player"), "unknown");
    project.lab.heal(follower);
    project.lab.wait("the node responds", || loss(&project, "player") == "everything");
    fill(project.node);
    assert_eq!(loss(&project, "player"), "nothing");
}

#[tier::core]
fn a_read_only_bind_is_mounted_only_where_it_has_content() {
    let project = Project::new(2);
    let mount = "/srv/bramble-library:/films";
    project.lab.docker(2, &["run", "--rm", "-v", mount, "busybox", "touch", "/films/one"]);
    let service = format!("{{image: busybox, volumes: ['{mount}:ro'], deploy: {{replicas: 2}}}}");
    project.write("compose.yml", &format!("services: {{app: {service}}}"));
    project.run("bramble stack deploy -c compose.yml player");
    assert_eq!(project.run("docker service ps player_app --format '{{.Node}}' | uniq"), "board2");
    assert_eq!(project.run("bramble exec player_app.1 ls /films"), "one");
    project.run("test ! -e ../1/data/paths/srv/bramble-library");
    project.await_output("bramble rehearse --lose board2", "/srv/bramble-library");
}

/// `stack protect` and `stack test-failover` wait for this.
#[tier::core]
fn an_application_runs_after_its_one_time_step_has_finished() {
    let project = Project::new(1);
    let setup = "services:\n  setup: {image: busybox, command: 'true'}";
    project.write(
        "compose.yml",
        &stack(&["rows"]).replace("board2", "board1").replace("services:", setup),
    );
    project.run("bramble stack deploy -c compose.yml shop");
    project.await_output("docker service ps shop_setup", "Complete");
    let status = project.lab.get(1, "/bramble/protection").unwrap();
    assert_eq!(status["Applications"][0]["IsRunning"], true, "{status}");
}

#[tier::core]
fn an_ambiguous_container_path_leaves_nothing_out() {
    let project = Project::new(1);
    project.write(
        "compose.yml",
        "services:
  db: {image: busybox, command: sleep 1d, stop_grace_period: 1s, volumes: ['rows:/data']}
  web: {image: busybox, command: sleep 1d, stop_grace_period: 1s, volumes: ['pages:/data']}
volumes: {rows: {}, pages: {}}",
    );
    project.run("bramble stack deploy -c compose.yml shop");
    let protect = "bramble stack protect shop --no-replication --to board1/backups:";
    for option in ["--cache", "--exclude"] {
        project.refused(&format!("{protect} {option} /data"), "name one of shop_pages, shop_rows");
    }
    let plan = project.run(&format!("{protect} --cache pages --dry-run"));
    assert!(plan.contains("shop_rows on board1: back up"), "{plan}");
    assert!(plan.contains("cache: not kept"), "{plan}");
}
