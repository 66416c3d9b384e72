//! Edits of a stack never give its data two writers, and never hide it without a warning.

use crate::project::Project;

/// Holds a lock while it runs and for two seconds after SIGTERM. Logs whether it got the lock.
const WRITER: &str = r#"stop_signal: SIGTERM, command: [sh, -c, "mkdir /data/lock && echo alone >>/data/log
    || echo overlap >>/data/log; trap 'sleep 2; rmdir /data/lock; exit' TERM; sleep 1d & wait"]"#;

fn compose(project: &Project, service: &str, settings: &str) {
    let deploy = "deploy: {update_config: {order: start-first, monitor: 100ms}}";
    let text = format!(
        "version: '3.9'\nservices:\n  {service}: {{image: busybox, {deploy}, {settings}}}\n\
         volumes: {{data: {{}}, other: {{}}}}\n"
    );
    project.write("compose.yaml", &text);
}

#[tier::core]
fn a_renamed_or_updated_service_never_overlaps_its_predecessor() {
    let project = Project::new(1);
    let writer = format!("volumes: ['data:/data'], {WRITER}");
    compose(&project, "db", &writer);
    assert!(project.run("bramble stack deploy shop 2>&1").contains("start-first is ignored"));
    compose(&project, "sql", &writer);
    project.refused("bramble stack deploy shop", "volume shop_data still belongs to shop_db");
    assert_eq!(project.run("docker service ls --format '{{.Name}}'"), "shop_db");
    project.run("bramble stack deploy shop --prune && bramble service restart shop_sql");
    compose(&project, "last", &writer);
    let docker_deploy = "docker stack deploy --detach --resolve-image never -c compose.yaml shop";
    project.run(&format!("{docker_deploy} --prune"));
    project.await_output("bramble exec shop_last wc -l /data/log", "4 /data/log");
    assert_eq!(project.run("bramble exec shop_last sort -u /data/log"), "alone");

    assert!(project.run(&format!("{docker_deploy} 2>&1")).contains("start-first lets two tasks"));
    compose(&project, "twin", &writer);
    project.run(docker_deploy);
    project.await_output("bramble why", "shares writable shop_data with shop_last");
}

/// Runs the command that a plan suggests.
#[track_caller]
fn carry_over(project: &Project, plan: &str) {
    let output = project.run(&format!("{plan} 2>&1"));
    let warning = output.lines().find(|line| line.contains("To carry it over"));
    project
        .run(warning.and_then(|line| line.split('`').nth(1)).unwrap_or_else(|| panic!("{output}")));
}

#[tier::core]
fn the_command_in_a_plan_carries_the_data_over() {
    let project = Project::new(2);
    project.run(r"printf 'FROM busybox\nVOLUME /data' | docker build -t busybox -");
    compose(&project, "db", "volumes: []");
    project.run(
        "bramble stack deploy a && bramble exec a_db sh -c 'echo 1 >/data/row; chown -R 70 /data'",
    );
    let assert_data = |service: &str| {
        let show = "sh -c 'echo $(ls /data; cat /data/row; stat -c %u /data /data/row)'";
        assert_eq!(project.run(&format!("bramble exec {service} {show}")), "row 1 70 70");
    };
    for (stack, mounts) in [
        ("a", ""),
        ("a", "'./files/sql:/data', './files:/all'"),
        ("a", "'data:/data'"),
        ("b", "'data:/data'"),
    ] {
        compose(&project, "sql", &format!("volumes: [{mounts}]"));
        carry_over(&project, &format!("bramble stack deploy {stack} --prune --dry-run"));
        let output = project.run(&format!("bramble stack deploy {stack} --prune 2>&1"));
        assert!(!output.contains("starts empty"), "{output}");
        assert_data(&format!("{stack}_sql"));
    }

    // The command also works once the service has initialized its new volume.
    compose(&project, "sql", "volumes: ['other:/data']");
    carry_over(&project, "(bramble stack deploy b && bramble exec b_sql touch /data/fresh)");
    project.run("bramble stack deploy b");
    assert_data("b_sql");

    let curl =
        "curl -s --unix-socket ${DOCKER_HOST#unix://} localhost/bramble/stacks/b/rollback-plan";
    assert!(project.run(curl).contains("returns to b_data, without the later writes to b_other"));

    compose(&project, "sql", "volumes: ['data:/data']");
    let plan = |stack| project.run(&format!("bramble stack deploy {stack} --dry-run 2>&1"));
    assert!(plan("b").contains("lack the latest writes to b_other"));
    assert!(plan("c").contains("Only if this is stack a under a new name"));

    compose(&project, "web", "volumes: []");
    project.run("bramble stack deploy b --prune");
    project.await_output("bramble volume rm b_other && echo removed", "removed");
    project.refused("bramble stack rollback b", "volume b_other no longer exists");
    project.run("bramble volume clone b_data b_other && bramble stack rollback b");
    assert_data("b_sql");
    project.refused("bramble volume clone b_data b_other", "--overwrite");
}

#[tier::core]
fn a_plan_carries_over_the_files_that_a_nested_mount_would_hide() {
    let project = Project::new(1);
    compose(&project, "db", "volumes: ['data:/data']");
    project.run("bramble stack deploy a && bramble exec a_db sh -c 'mkdir /data/sub; echo 1 >/data/sub/row'");
    compose(&project, "db", "volumes: ['data:/data', './sub:/data/sub']");
    carry_over(&project, "bramble stack deploy a --dry-run");
    project.run("bramble stack deploy a");
    assert_eq!(project.run("bramble exec a_db cat /data/sub/row"), "1");
}
