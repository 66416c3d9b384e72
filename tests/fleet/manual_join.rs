//! A cluster created with `docker swarm init` and `join`, as in the tutorials.

use crate::lab::{Lab, all_output};

/// The sorted name, status and manager status from `docker node ls`.
fn nodes(lab: &Lab, node: u8) -> Vec<String> {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    let listing = lab.docker(node, &["node", "ls", "--format", format]);
    let mut nodes: Vec<String> = listing.lines().map(|line| line.trim().to_owned()).collect();
    nodes.sort();
    nodes
}

/// Runs the command that `docker swarm init` and `join-token` print.
fn join(lab: &Lab, node: u8, output_text: &str) -> String {
    let command =
        output_text.lines().map(str::trim).find(|line| line.starts_with("docker swarm join "));
    let arguments: Vec<&str> = command.expect("a command to join").split(' ').skip(1).collect();
    lab.docker(node, &arguments)
}

fn assert_rejected(lab: &Lab, node: u8, arguments: &[&str], expected: &str) {
    let output = lab.try_docker(node, arguments);
    assert!(
        !output.status.success() && all_output(&output).contains(expected),
        "{}",
        all_output(&output)
    );
}

fn assert_join_commands_match(lab: &Lab) {
    for role in ["worker", "manager"] {
        let [first, second] = [1, 2].map(|node| lab.docker(node, &["swarm", "join-token", role]));
        assert!(first.contains("docker swarm join --token "), "{first}");
        assert_eq!(first, second);
    }
}

#[tier::wide]
fn a_node_that_does_not_vote_prints_the_join_command() {
    let lab = Lab::up(2);
    assert_join_commands_match(&lab);
    let leader = lab.leader(1).expect("a leader");
    for node in [1, 2] {
        // The requests of Portainer's agent.
        let info = lab.get(node, "/info").expect("a response");
        assert_eq!(info["Swarm"]["ControlAvailable"], true);
        let inspect = ["node", "inspect", "self", "--format", "{{.ManagerStatus.Leader}}"];
        assert_eq!(lab.docker(node, &inspect).trim(), (node == leader).to_string());
        assert!(nodes(&lab, node).contains(&format!("board{} Ready", 3 - leader)));
    }
}

#[tier::core]
fn standalone_nodes_join_and_leave_a_cluster_manually() {
    let lab = Lab::standalone(3);
    assert!(lab.docker(2, &["info"]).contains("Swarm: inactive"));
    assert_rejected(
        &lab,
        2,
        &["node", "ls"],
        "This node is not a swarm manager. Use \"docker swarm init\"",
    );
    assert_rejected(&lab, 2, &["swarm", "leave"], "This node is not part of a swarm");
    lab.docker(2, &["images"]);

    let init_output = lab.docker(1, &["swarm", "init", "--advertise-addr", "10.67.0.1"]);
    assert!(init_output.contains("is now a manager."), "{init_output}");
    assert_eq!(nodes(&lab, 1), ["board1 Ready Leader"]);
    assert_rejected(&lab, 1, &["swarm", "init"], "This node is already part of a swarm");
    assert_eq!(join(&lab, 2, &init_output).trim(), "This node joined a swarm as a worker.");
    assert_join_commands_match(&lab);
    let token = lab.docker(1, &["swarm", "join-token", "--quiet", "manager"]);
    let command = ["swarm", "join", "--token", token.trim(), "10.67.0.1:2377"];
    assert_eq!(lab.docker(3, &command).trim(), "This node joined a swarm as a manager.");
    assert_eq!(nodes(&lab, 3), ["board1 Ready Leader", "board2 Ready", "board3 Ready Reachable"]);
    assert_rejected(&lab, 3, &command, "This node is already part of a swarm");

    lab.docker(1, &["node", "promote", "board2"]);
    assert_eq!(nodes(&lab, 1)[1], "board2 Ready Reachable");
    lab.docker(1, &["node", "demote", "board2"]);
    assert_eq!(nodes(&lab, 1)[1], "board2 Ready");

    assert_eq!(lab.docker(2, &["swarm", "leave"]).trim(), "Node left the swarm.");
    assert!(lab.docker(2, &["info"]).contains("Swarm: inactive"), "the node has left");
    assert_eq!(nodes(&lab, 1)[1], "board2 Down");
    assert_rejected(
        &lab,
        2,
        &["swarm", "join", "--token", "SWMTKN-1-a-b", "10.67.0.1"],
        "invalid join token",
    );
    assert_rejected(
        &lab,
        2,
        &["swarm", "join", "--token", token.trim(), "10.67.0.9"],
        "failed to join",
    );
    let rotated = lab.docker(1, &["swarm", "join-token", "--rotate", "manager"]);
    assert_rejected(&lab, 2, &command, "A valid join token is necessary to join this cluster");
    assert_eq!(join(&lab, 2, &rotated).trim(), "This node joined a swarm as a manager.");
    assert_eq!(nodes(&lab, 2)[1..3], ["board2 Down", "board2 Ready Reachable"]);
    let ids = lab.docker(1, &["node", "ls", "--format", "{{.ID}} {{.Status}}"]);
    let down_node = ids.lines().find_map(|line| line.strip_suffix(" Down")).expect("one is down");
    lab.docker(1, &["node", "rm", down_node]);

    assert_rejected(&lab, 1, &["swarm", "leave"], "Use `--force` to suppress this message.");
    for node in 1..=3 {
        let output = lab.docker(node, &["swarm", "leave", "--force"]);
        assert_eq!(output.trim(), "Node left the swarm.", "node {node}");
    }
    let init_output = lab.docker(3, &["swarm", "init", "--task-history-limit", "2"]);
    join(&lab, 1, &init_output);
    assert_eq!(nodes(&lab, 3), ["board1 Ready", "board3 Ready Leader"]);
    let info = lab.docker(3, &["info"]);
    for expected in ["Task History Retention Limit: 2", "Managers: 1", "Nodes: 2"] {
        assert!(info.contains(expected), "docker info should print `{expected}`:\n{info}");
    }
}

#[tier::wide]
fn without_a_key_one_node_bootstraps_and_the_others_need_approval() {
    let lab = Lab::standalone(3);
    lab.request_approval(1);
    lab.wait("the first node bootstraps", || lab.leader(1) == Some(1));
    (2..=3).for_each(|node| lab.request_approval(node));
    let pending = || {
        all_output(&lab.try_bramble(&["node", "admit", "--format", "{{.Hostname}} {{.Address}}"]))
    };
    let members =
        || all_output(&lab.try_docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]));
    lab.wait("two nodes are pending", || pending().matches("board").count() == 2);
    assert_eq!(members(), "board1 Ready\n");
    assert!(
        all_output(&lab.try_bramble(&["node", "admit", "board9"]))
            .contains("no pending node named board9")
    );
    lab.bramble(&["node", "admit", "board2"]);
    lab.wait("only that node has joined", || members() == "board1 Ready\nboard2 Ready\n");
    // A pending node repeats its join request, which the leader loses when it restarts.
    for node in 1..=2 {
        lab.kill(node);
        lab.start(node);
    }
    lab.wait("the other waits", || pending() == "board3 10.67.0.3\n");
    lab.bramble(&["node", "admit", "10.67.0.3"]);
    lab.wait_until_ready();
}
