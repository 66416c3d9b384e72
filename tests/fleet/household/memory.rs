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
