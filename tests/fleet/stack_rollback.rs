//! The leader undoes a failed deployment, without the client and across an election.

use crate::project::Project;

const HISTORY: &str = "bramble stack history shop --format '{{.Action}} {{.Outcome}}'";
const SERVICES: &str = "docker service ls --format '{{.Name}} {{.Replicas}}'";

/// `web` fails while `conf/bad` exists. The second service has its own network and secret.
fn compose(project: &Project, second: &str) -> String {
    let text = format!(
        "services:
  web:
    image: busybox
    command: sh -c 'cat /conf/bad && exit 3; sleep 1d'
    volumes: ['./conf:/conf']
    deploy: {{update_config: {{monitor: 3s}}, placement: {{constraints: [node.hostname==board{}]}}}}
  {second}: {{image: busybox, networks: [{second}], secrets: [{second}]}}
networks: {{{second}: {{}}}}
secrets: {{{second}: {{file: conf/good}}}}",
        project.node
    );
    project.write("compose.yaml", &text);
    text
}

#[tier::core]
fn a_failed_deployment_is_fully_undone_and_later_rollbacks_skip_it() {
    let mut project = Project::new(3);
    let leader = project.lab.leader(1).unwrap();
    project.node = leader % 3 + 1;
    project.write("conf/good", "hunter2");
    let good = compose(&project, "cache");
    project.run("bramble stack deploy shop --rollback && bramble service scale shop_cache=3");
    let assert_good = |replicas: &str| {
        project.await_output(SERVICES, &format!("shop_cache {replicas}\nshop_web 1/1"));
        assert_eq!(project.run("bramble stack export shop"), good);
        assert_eq!(project.run("bramble exec shop_web ls /conf"), "good");
        // Scaling down may keep any slot.
        assert_eq!(project.run("bramble exec shop_cache cat /run/secrets/cache"), "hunter2");
    };

    compose(&project, "valkey");
    project.write("conf/bad", "syntax error\n");
    let output = project
        .refused("bramble stack deploy shop --prune --rollback", "rolled back to the previous");
    assert!(output.contains("syntax error"), "{output}");
    assert_good("3/3");
    assert_eq!(project.run(HISTORY), "deploy succeeded\ndeploy failed\nrollback to 1 succeeded");

    // The hold keeps the deployment from failing before its leader does.
    project.run("bramble cluster update --hold-updates=true && bramble stack deploy shop --rollback --detach");
    project.lab.kill(leader);
    project.await_output("bramble cluster update --hold-updates=false && echo resumed", "resumed");
    project.await_output(HISTORY, "deploy failed\nrollback to 3 succeeded");
    // A new leader counts the tasks of the old one until its grace period ends.
    project.await_output("docker node ls --format '{{.Status}}'", "Down");
    assert_good("3/3");

    project.refused("bramble stack deploy shop", "shop_web is paused");
    project.run("rm conf/bad && bramble stack deploy shop && bramble stack rollback shop");
    assert!(project.run(HISTORY).ends_with("rollback to 5 succeeded"));
    assert_good("1/1");
}
