//! Processes that the kernel kills.

use super::remedies::{apply, assert_names, await_problem};
use crate::project::Project;

#[tier::wide]
fn a_killed_worker_is_a_problem_although_its_container_runs() {
    let project = Project::new(2);
    let work =
        "while :; do dd if=/dev/zero of=/dev/null bs=48M count=1 && touch /tmp/done; sleep 2; done";
    project.run(&format!(
        "bramble service create --name ml --limit-memory 32m busybox sh -c '{work}'"
    ));
    let problem = await_problem(&project, "out_of_memory");
    assert_names(&problem, &["a process of ml", "32 MiB", "largest consumer is ml", "MiB free"]);
    assert_eq!(project.lab.running(1, "ml").len(), 1);
    apply(&project, &problem, 0);
    project.await_output("bramble exec ml ls /tmp", "done");
}

#[tier::wide]
fn a_kill_in_a_standalone_container_names_it_after_its_exit() {
    let project = Project::new(1);
    // The first reading of the kernel's counter is the baseline.
    project.await_output("bramble problems", "No problems.");
    let work = "dd if=/dev/zero of=/dev/null bs=48M count=1";
    project
        .run(&format!("docker run -d --name scan --memory 16m --memory-swap 16m busybox {work}"));
    assert_eq!(project.run("docker wait scan"), "137");
    assert_names(&await_problem(&project, "out_of_memory"), &["a process of scan"]);
}
