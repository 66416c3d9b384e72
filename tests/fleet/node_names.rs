//! Approving, naming, renaming and resetting nodes.

use crate::{
    lab::{Lab, all_output},
    network_faults::with_busybox,
};

fn run(lab: &Lab, line: &str) -> String {
    lab.bramble(&line.split_whitespace().collect::<Vec<_>>())
}

fn assert_refused(lab: &Lab, line: &str, reason: &str) {
    let output = lab.try_bramble(&line.split_whitespace().collect::<Vec<_>>());
    assert!(
        !output.status.success() && all_output(&output).contains(reason),
        "{}",
        all_output(&output)
    );
}

fn wait_for_members(lab: &Lab, names: &[&str]) {
    let expected: Vec<_> = names.iter().map(|name| format!("{name} Ready")).collect();
    lab.wait(&format!("the members are {names:?}"), || {
        let listing = lab.try_bramble(&["node", "ls", "--format={{.Hostname}} {{.Status}}"]);
        all_output(&listing).lines().eq(expected.iter().map(String::as_str))
    });
}

fn container(lab: &Lab, node: u8, service: &str) -> String {
    let filter = format!("--filter=name={service}.");
    let find = || lab.try_docker(node, &["ps", "--quiet", &filter]).stdout;
    lab.wait("the container runs", || !find().is_empty());
    String::from_utf8_lossy(&find()).trim().to_owned()
}

fn shell(lab: &Lab, node: u8, service: &str, line: &str) -> String {
    lab.docker(node, &["exec", &container(lab, node, service), "sh", "-c", line]).trim().to_owned()
}

fn create(lab: &Lab, options: &str) {
    let line = format!("service create --detach --stop-signal=KILL {options} busybox sleep 9999");
    lab.docker(1, &line.split_whitespace().collect::<Vec<_>>());
}

#[tier::core]
fn a_renamed_node_keeps_its_data_constraints_and_backups() {
    let lab = with_busybox(2);
    create(
        &lab,
        "--name=app --mount=src=db,dst=/db --constraint=node.hostname==board2 \
         --label=bramble.backup=@yearly --label=bramble.backup.to=board1/backups:",
    );
    shell(&lab, 2, "app", "echo before > /db/row");
    run(&lab, "volume backup db --now");
    let first = container(&lab, 2, "app");

    run(&lab, "node rename board2 attic");
    assert_refused(&lab, "node rename board1 attic", "another node is named attic");
    assert_refused(&lab, "node rename board1 board2", "still refers to attic");
    assert_refused(&lab, "node rename board1 a/b", "letters, digits");
    run(&lab, "node rename board1 cellar");
    for node in ["attic", "cellar"] {
        let release = format!("node update --label-rm bramble.former-names {node}");
        assert_refused(&lab, &release, "service app still uses the name");
    }
    lab.wait("the node knows its name", || {
        lab.get(2, "/info").is_some_and(|it| it["Name"] == "attic")
    });
    assert_eq!(shell(&lab, 2, "app", "cat /db/row; echo after > /db/row"), "before");
    assert_eq!(container(&lab, 2, "app"), first);
    run(&lab, "volume restore db --latest --stop");
    assert_eq!(shell(&lab, 2, "app", "cat /db/row"), "before");
    run(&lab, "volume backup db --now");
    assert_refused(&lab, "node reset attic --yes", "only current copy of db");

    create(
        &lab,
        "--name=queue --mount=src=queue,dst=/q --constraint=node.hostname==attic \
         --env=NODE={{.Node.Hostname}}",
    );
    assert_eq!(shell(&lab, 2, "queue", "echo $NODE"), "attic");
    assert_refused(&lab, "node rename attic shed", "service queue uses {{.Node.Hostname}}");

    lab.kill(2);
    lab.start(2);
    assert_eq!(shell(&lab, 2, "queue", "echo $NODE"), "attic");
    wait_for_members(&lab, &["attic", "cellar"]);
    lab.configure(2, |text| text.replace("board2", "shed"));
    wait_for_members(&lab, &["cellar", "shed"]);
    assert_eq!(shell(&lab, 2, "app", "cat /db/row"), "before");
}

mod extended {
    use std::fs;

    use super::{Lab, all_output, assert_refused, run, wait_for_members};

    fn wait_for_list(lab: &Lab, command: &str, nodes: &[u8]) {
        let expected: Vec<_> = nodes.iter().map(|node| format!("10.67.0.{node}")).collect();
        lab.wait(&format!("`node {command}` lists {nodes:?}"), || {
            let listing = all_output(&lab.try_bramble(&["node", command, "--format={{.Address}}"]));
            let mut listing: Vec<_> = listing.lines().collect();
            listing.sort_unstable();
            listing == expected
        });
    }

    fn wait_for_three_managers(lab: &Lab) {
        lab.wait("three managers vote", || {
            all_output(&lab.try_bramble(&["node", "ls"])).matches("Reachable").count() == 2
        });
    }

    fn write_identical_card(lab: &Lab, node: u8, setting: &str) {
        lab.configure(node, |text| {
            let text = text.replace(&format!("board{node}"), "pi").replace("[cluster]", "");
            format!("{text}\n[cluster]\n{setting}\n")
        });
    }

    #[tier::deep]
    fn identical_cards_are_rejected_approved_and_reset() {
        let lab = Lab::standalone(3);
        for node in 1..=3 {
            write_identical_card(&lab, node, "ask = true");
            wait_for_members(&lab, &["pi"]);
        }
        wait_for_list(&lab, "admit", &[2, 3]);
        assert_refused(&lab, "node admit pi", "several pending nodes");
        assert_refused(&lab, "node reset pi --yes", "only manager");
        run(&lab, "node blink 10.67.0.2");
        lab.wait("the request arrives", || lab.diagnostics().contains("blink its LED"));
        run(&lab, "node reject 10.67.0.3");
        run(&lab, "node admit pi");
        wait_for_members(&lab, &["pi", "pi-2"]);
        for node in 1..=2 {
            lab.kill(node);
            lab.start(node);
        }
        wait_for_list(&lab, "reject", &[3]);
        wait_for_list(&lab, "admit", &[]);
        assert_refused(&lab, "node admit pi", "was rejected");
        run(&lab, "node reject --undo pi");
        run(&lab, "node admit pi --name attic");
        wait_for_members(&lab, &["attic", "pi", "pi-2"]);
        wait_for_three_managers(&lab);

        assert_refused(&lab, "node reset attic", "--yes");
        run(&lab, "volume create db --node attic");
        let row = lab.directory().join("3/data/volumes/db/data/row");
        fs::write(&row, "kept").unwrap();
        lab.wait("the volume is known", || {
            lab.get(1, "/bramble/nodes/attic/reset-plan")
                .is_some_and(|it| it["obstacles"][0].is_string())
        });
        assert_refused(&lab, "node reset attic --yes", "only current copy of db");
        run(&lab, "node reset attic --yes --force");
        wait_for_members(&lab, &["pi", "pi-2"]);
        wait_for_list(&lab, "admit", &[3]);
        run(&lab, "node admit pi");
        wait_for_members(&lab, &["pi", "pi-2", "pi-3"]);
        let identity = || lab.get(3, "/info").map(|info| info["Swarm"]["NodeID"].clone());
        let before = identity().expect("the node responds");
        lab.kill(3);
        lab.start(3);
        lab.wait("the reset does not repeat", || identity().as_ref() == Some(&before));
        assert_eq!(fs::read_to_string(row).unwrap(), "kept");
    }

    #[tier::deep]
    fn identical_cards_with_a_key_get_unique_names_and_their_leader_is_reset() {
        let lab = Lab::standalone(3);
        for node in 1..=3 {
            write_identical_card(&lab, node, &format!("key = '{}'", "5a".repeat(32)));
        }
        wait_for_members(&lab, &["pi", "pi-2", "pi-3"]);
        wait_for_three_managers(&lab);
        let listing = run(&lab, "node ls --format={{.ManagerStatus}}{{.ID}}");
        let leader = listing.lines().find_map(|line| line.strip_prefix("Leader")).unwrap();
        run(&lab, &format!("node reset {leader} --yes"));
        lab.wait("its identity is gone", || {
            lab.get(1, "/nodes").is_some_and(|nodes| !nodes.to_string().contains(leader))
        });
        wait_for_members(&lab, &["pi", "pi-2", "pi-3"]);
    }

    #[tier::deep]
    fn a_node_is_rejected_approved_renamed_and_reset_on_the_dashboard() {
        let lab = Lab::standalone(3);
        for node in 1..=3 {
            lab.request_approval(node);
            wait_for_members(&lab, &["board1"]);
        }
        crate::dashboard::browse(&lab, "node_names.py", &[]);
        wait_for_members(&lab, &["board1"]);
    }
}
