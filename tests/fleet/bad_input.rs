//! Bad input gets a clear error and changes nothing.

use std::fs;

use crate::lab::{Lab, all_output};

/// Asserts that the client fails and prints all of `expected`.
fn assert_rejected(lab: &Lab, arguments: &[&str], expected: &[&str]) {
    let output = lab.try_docker(1, arguments);
    let output_text = all_output(&output);
    assert!(!output.status.success(), "docker {arguments:?} should fail: {output_text}");
    for text in expected {
        assert!(
            output_text.contains(text),
            "docker {arguments:?} should print `{text}`: {output_text}"
        );
    }
}

#[tier::wide]
fn bad_services_are_refused_and_change_nothing() {
    let lab = Lab::with_whoami(1);
    let create = ["service", "create", "--detach", "--name"];
    let with = |rest: &[&'static str]| [&create[..], rest].concat();
    lab.docker(1, &with(&["taken", "--network", "host", "whoami"]));
    assert_rejected(&lab, &with(&["other", "No-Image"]), &["No-Image"]);
    assert_rejected(&lab, &with(&["taken", "whoami"]), &["taken"]);
    assert_rejected(&lab, &with(&["bad name!", "whoami"]), &["bad name!"]);
    assert_rejected(&lab, &with(&["port", "--publish", "99999:80", "whoami"]), &["99999"]);
    assert_rejected(
        &lab,
        &with(&["where", "--constraint", "node.colour==red", "whoami"]),
        &["node.colour"],
    );
    assert_rejected(&lab, &with(&["much", "--replicas", "100000", "whoami"]), &["100000", "1000"]);
    assert_rejected(&lab, &["service", "scale", "--detach", "nobody=3"], &["nobody"]);
    assert_rejected(&lab, &["node", "inspect", "nobody"], &["nobody"]);
    assert_rejected(&lab, &["node", "rm", "board1"], &["board1"]);
    let services = lab.docker(1, &["service", "ls", "--format", "{{.Name}}"]);
    assert_eq!(services.trim(), "taken");
}

#[tier::wide]
fn a_size_limit_that_the_disk_cannot_enforce_is_refused() {
    let lab = Lab::with_whoami(1);
    let _disk = crate::disks::Disk::attach(&lab, 1, 600);
    lab.wait_until_ready();
    for (option, text) in
        [("size=1G", "prjquota"), ("size=much", "size=2g"), ("colour=1", "colour")]
    {
        assert_rejected(&lab, &["create", "--storage-opt", option, "whoami"], &[text]);
    }
    assert_eq!(lab.docker(1, &["ps", "--all", "--quiet"]).trim(), "");
    // Stop the node before removing its disk.
    drop(lab);
}

#[tier::wide]
fn an_unschedulable_task_stays_pending_with_a_one_line_reason() {
    let lab = Lab::with_whoami(2);
    lab.docker(
        1,
        &[
            "service",
            "create",
            "--detach",
            "--name",
            "picky",
            "--network",
            "host",
            "--constraint",
            "node.labels.room==kitchen",
            "whoami",
        ],
    );
    let mut output_text = String::new();
    lab.wait("the reason is reported", || {
        output_text = lab.docker(
            1,
            &["service", "ps", "picky", "--no-trunc", "--format", "{{.CurrentState}}|{{.Error}}"],
        );
        output_text.contains("Pending") && output_text.contains("kitchen")
    });
    assert_eq!(output_text.trim().lines().count(), 1, "{output_text}");
    // The task runs as soon as a node satisfies its constraint.
    lab.docker(1, &["node", "update", "--label-add", "room=kitchen", "board2"]);
    lab.wait("the task runs on the labelled node", || lab.running(1, "picky") == [2]);
}

#[tier::wide]
fn a_malformed_archive_is_refused_and_leaves_nothing() {
    let lab = Lab::up(1);
    let path = lab.directory().join("bad.tar");
    for content in [
        &b""[..],
        b"this is no archive",
        &[0; 4096],
        &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3, 1, 2, 3],
    ] {
        fs::write(&path, content).expect("the file is written");
        let output = lab.try_bramble(&["image", "load", path.to_str().expect("a path")]);
        assert!(!output.status.success(), "{content:?}: {}", all_output(&output));
        assert!(!output.stderr.is_empty(), "the cause is reported");
    }
    assert_eq!(lab.docker(1, &["images", "--quiet"]).trim(), "");
}

#[tier::wide]
fn an_invalid_configuration_is_reported_and_the_daemon_does_not_start() {
    let directory = tempfile::tempdir().expect("create a directory");
    let config = directory.path().join("bramble.toml");
    for (text, word) in
        [("[cluster]\nkeey = 1\n", "keey"), ("[cluster]\nkey = \"abc\"\n", "64 hexadecimal digits")]
    {
        fs::write(&config, text).expect("the file is written");
        let output = std::process::Command::new(crate::lab::binary())
            .args(["daemon", "--config"])
            .arg(&config)
            .args(["--data-dir", "/nonexistent/data", "--run-dir"])
            .arg(directory.path())
            .output()
            .expect("bramble starts");
        let output_text = all_output(&output);
        assert!(!output.status.success() && output_text.contains(word), "{output_text}");
        assert!(output_text.contains("bramble.toml"), "the file is named: {output_text}");
    }
}

#[tier::wide]
fn a_copied_card_is_reported_and_does_not_affect_other_nodes() {
    let lab = Lab::with_whoami(3);
    lab.docker(
        1,
        &["service", "create", "--quiet", "--name", "web", "--network", "host", "whoami"],
    );
    lab.kill(3);
    let identity = |node: u8| lab.directory().join(node.to_string()).join("data/peering");
    for entry in fs::read_dir(identity(2)).expect("node 2 has an identity").flatten() {
        fs::copy(entry.path(), identity(3).join(entry.file_name())).expect("the card is copied");
    }
    lab.start(3);
    lab.wait("the copy is reported", || {
        [2, 3].iter().any(|node| {
            let log = fs::read_to_string(lab.directory().join(node.to_string()).join("log"));
            log.unwrap_or_default().contains("has the same identity as this one")
        })
    });
    lab.kill(3);
    lab.wait_for_leader_other_than(3);
    lab.wait("the cluster continues without the copy", || {
        let nodes = lab.docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        nodes.contains("board1 Ready") && nodes.contains("board2 Ready")
    });
    lab.docker(1, &["service", "scale", "--detach", "web=2"]);
    lab.wait("services run", || lab.running(1, "web").len() == 2);
}
