//! Tasks find their volumes and bind mounts, and wait instead of starting empty.

use std::fs;

use serde_json::json;

use crate::{
    lab::{Lab, all_output},
    network_faults::with_busybox,
};

/// Appends a line at each start and prints the number of lines.
const COUNT: &str = "echo run >> /data/runs; echo runs=$(wc -l < /data/runs).; exec sleep 999";

fn docker(lab: &Lab, node: u8, line: &str) -> String {
    lab.docker(node, &Vec::from_iter(line.split(' ')))
}

fn create(lab: &Lab, name: &str, mount: &str) {
    let options =
        format!("service create -d --stop-signal KILL --name {name} --mount dst=/data,{mount}");
    let words = options.split(' ').chain(["--entrypoint", "sh", "busybox", "-c", COUNT]);
    lab.docker(1, &Vec::from_iter(words));
}

fn await_text(lab: &Lab, line: &str, text: &str) {
    let words = Vec::from_iter(line.split(' '));
    lab.wait(&format!("`{text}` in `{line}`"), || {
        all_output(&lab.try_docker(1, &words)).contains(text)
    });
}

#[tier::core]
fn services_find_data_that_was_there_before_them() {
    let lab = with_busybox(2);
    docker(
        &lab,
        1,
        "service create -d --replicas 3 --constraint node.hostname==board2 --entrypoint sleep busybox 999",
    );
    lab.docker(
        2,
        &[
            "run",
            "--rm",
            "-v",
            "data-1:/data",
            "--entrypoint",
            "sh",
            "busybox",
            "-c",
            "echo > /data/runs",
        ],
    );
    let directory = lab.directory().join("2/data/paths/bramble-test/ha");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("runs"), "\n").unwrap();
    for runs in ["runs=2.", "runs=3."] {
        for (name, mount) in
            [("db", "src=data-{{.Task.Slot}}"), ("ha", "type=bind,src=/bramble-test/ha")]
        {
            create(&lab, name, mount);
            await_text(&lab, &format!("service logs {name}"), "runs=");
            assert!(docker(&lab, 1, &format!("service logs {name}")).contains(runs), "{name}");
        }
        docker(&lab, 1, "service rm db ha");
    }
    assert_eq!(docker(&lab, 1, "volume ls -q"), "");
}

#[tier::core]
fn only_an_explicit_removal_lets_a_service_start_empty() {
    let lab = with_busybox(1);
    let stop = || {
        docker(&lab, 1, "service scale -d db=0");
        lab.wait("its container is gone", || {
            lab.get(1, "/containers/json?all=1") == Some(json!([]))
        });
    };
    let start = |runs: &str| {
        docker(&lab, 1, "service scale -d db=1");
        await_text(&lab, "service logs db", "runs=");
        assert!(docker(&lab, 1, "service logs db").contains(runs));
    };
    create(&lab, "db", "src=data");
    start("runs=1.");
    stop();
    docker(&lab, 1, "volume create unused");
    docker(&lab, 1, "volume prune -f --filter all=true");
    assert_eq!(docker(&lab, 1, "volume ls -q"), "data\n");

    let [home, aside] = ["volumes/data", "aside"].map(|it| lab.directory().join("1/data").join(it));
    fs::rename(&home, &aside).unwrap();
    docker(&lab, 1, "service scale -d db=1");
    await_text(&lab, "service ps --no-trunc db", "bramble volume discard data --node board1");
    assert!(!home.exists());
    fs::rename(&aside, &home).unwrap();
    start("runs=2.");

    stop();
    docker(&lab, 1, "volume rm data");
    start("runs=1.");
}
