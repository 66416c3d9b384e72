//! Finds problems, and runs their remedies as an owner at a terminal would.

use serde_json::Value;

use crate::project::Project;

/// The problem of a kind, or `Some(None)` if the cluster answers and has none.
fn find(project: &Project, kind: &str) -> Option<Option<Value>> {
    let list = project.lab.get(project.node, "/bramble/problems")?;
    Some(list["problems"].as_array()?.iter().find(|problem| problem["kind"] == kind).cloned())
}

pub(super) fn await_problem(project: &Project, kind: &str) -> Value {
    let mut problem = None;
    project.lab.wait(&format!("the problem {kind} appears"), || {
        problem = find(project, kind).flatten();
        problem.is_some()
    });
    problem.unwrap()
}

/// Runs a problem's remedy, confirms any prompt, and waits for the problem to end.
pub(super) fn apply(project: &Project, problem: &Value, remedy: usize) -> String {
    let command = problem["remedies"][remedy]["command"].as_str().unwrap();
    assert!(project.run("bramble problems").contains(command));
    project.write("remedy.sh", command);
    let output = project.run("echo y | script --quiet --return --command 'sh remedy.sh' /dev/null");
    let kind = problem["kind"].as_str().unwrap();
    project.lab.wait(&format!("`{command}` ends {kind}"), || find(project, kind) == Some(None));
    output
}

#[track_caller]
pub(super) fn assert_names(problem: &Value, texts: &[&str]) {
    let cause = problem["cause"].as_str().unwrap();
    for text in texts {
        assert!(cause.contains(text), "{text} is missing from: {cause}");
    }
}
