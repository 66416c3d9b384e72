//! One cause is one problem, and it disappears when the cause has passed.

use serde_json::Value;

use crate::project::Project;

fn problems(project: &Project) -> Option<Vec<Value>> {
    project.lab.get(1, "/bramble/problems")?["problems"].as_array().cloned()
}

#[tier::core]
fn a_lost_node_with_five_applications_is_one_problem() {
    let project = Project::new(3);
    let lab = &project.lab;
    let create = "bramble service create --constraint node.hostname==board3";
    let backup = "-l bramble.backup=@daily -l bramble.backup.to=board1/safe:";
    project.run("docker volume create safe");
    project.run("bramble service create -d --name everywhere --mode global busybox");
    for (number, labels) in [backup, "", "", "", ""].into_iter().enumerate() {
        let mount = format!("--mount src=data{number},dst=/data");
        project.run(&format!("{create} -d --name app{number} {mount} {labels} busybox"));
    }
    project.await_output("bramble why", "The cluster is healthy");
    project.run("bramble volume backup data0 --now");

    lab.kill(3);
    project.await_output("bramble problems", "Node board3 is down");
    let [problem] = problems(&project).unwrap().try_into().unwrap();
    let consequences = problem["consequences"].as_array().unwrap().iter();
    assert_eq!(consequences.filter(|it| it["subject"]["kind"] == "service").count(), 6);
    let remedies = problem["remedies"].as_array().unwrap().iter();
    let commands = Vec::from_iter(remedies.map(|it| it["command"].as_str().unwrap()));
    assert_eq!(
        commands,
        ["bramble why board3", "bramble node retire board3", "bramble volume backups data0"]
    );
    for command in ["why", "why app1", "top", "cluster info"] {
        project.await_output(&format!("bramble {command}"), "Node board3 is down");
    }

    lab.start(3);
    lab.wait("the services run again", || {
        for current in problems(&project).into_iter().flatten() {
            assert_eq!([&current["key"], &current["since"]], [&problem["key"], &problem["since"]]);
        }
        lab.get(1, "/bramble/why").is_some_and(|reason| reason["is_fine"] == true)
    });
    project.await_output("bramble problems", "No problems.");
}
