//! Finds problems, and runs their remedies as an owner at a terminal would.

use serde_json::Value;

use crate::{lab::all_output, project::Project};

/// The remedies that only show something.
const READING: [&str; 6] =
    ["inspect", "view_logs", "view_node_logs", "edit_files", "edit_stack", "restore_volume"];

pub(super) fn is_change(remedy: &Value) -> bool {
    !READING.iter().any(|action| remedy["action"] == *action)
}

/// The index of a problem's first remedy that changes something.
pub(crate) fn first_change(problem: &Value) -> Option<usize> {
    problem["remedies"].as_array()?.iter().position(is_change)
}

/// The problem of a kind, or `Some(None)` if the cluster answers and has none.
fn find(project: &Project, kind: &str) -> Option<Option<Value>> {
    let list = project.lab.get(project.node, "/bramble/problems")?;
    Some(list["problems"].as_array()?.iter().find(|problem| problem["kind"] == kind).cloned())
}

pub(crate) fn await_problem(project: &Project, kind: &str) -> Value {
    project.lab.until(&format!("the problem {kind} appears"), || find(project, kind).flatten())
}

/// Runs a problem's remedy, confirms any prompt, and waits for the problem to end.
pub(super) fn apply(project: &Project, problem: &Value, remedy: usize) -> String {
    let command = problem["remedies"][remedy]["command"].as_str().unwrap();
    assert!(project.run("bramble problems").contains(command));
    let output = show(project, command);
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

/// Runs a command at a terminal, confirms any prompt, and returns what it prints.
pub(crate) fn at_terminal(project: &Project, command: &str) -> Result<String, String> {
    project.write("remedy.sh", command);
    let output =
        project.shell("echo y | script --quiet --return --command 'sh remedy.sh' /dev/null");
    let printed = all_output(&output).trim_start_matches(['y', '\r', '\n']).to_owned();
    if output.status.success() { Ok(printed) } else { Err(printed) }
}

/// [`at_terminal`] for a command that must work. `why` exits with 1 if it finds a fault.
#[track_caller]
pub(super) fn show(project: &Project, command: &str) -> String {
    at_terminal(project, command).unwrap_or_else(|printed| {
        let is_error = |line: &str| line.starts_with("bramble:") || line.contains("error:");
        let has_explained = command.starts_with("bramble why") && !printed.lines().any(is_error);
        assert!(has_explained && !printed.is_empty(), "{command}: {printed}");
        printed
    })
}
