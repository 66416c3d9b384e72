//! Controllers for the containers' cgroups.

use std::fs;

use crate::{SystemPaths, phase_output::PhaseOutput};

/// Without these, a service's limits would silently not be enforced.
const REQUIRED_CONTROLLERS: &[&str] = &["cpu", "memory", "pids"];

/// Enables every available controller for the children of the root cgroup.
pub(super) fn enable_controllers(paths: &SystemPaths, output: &mut PhaseOutput) {
    let root = paths.sources.sys.join("fs/cgroup");
    let available = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
    let mut enabled = Vec::new();
    for controller in available.split_ascii_whitespace() {
        // One at a time, because a single failure rejects a whole list.
        match fs::write(root.join("cgroup.subtree_control"), format!("+{controller}")) {
            Ok(()) => enabled.push(controller),
            Err(error) => {
                output
                    .warn(format!("failed to enable the cgroup controller {controller}: {error}"));
            }
        }
    }
    let missing: Vec<&str> =
        REQUIRED_CONTROLLERS.iter().copied().filter(|name| !enabled.contains(name)).collect();
    if !missing.is_empty() {
        output.warn(format!(
            "this kernel cannot limit {} of containers; some kernels need cgroup_enable=memory \
             in cmdline.txt",
            missing.join(", ")
        ));
    }
    output.set_summary(enabled.join(" "));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    #[test]
    fn a_missing_memory_controller_is_a_problem() {
        let sys = tempfile::tempdir().unwrap();
        fs::create_dir_all(sys.path().join("fs/cgroup")).unwrap();
        fs::write(sys.path().join("fs/cgroup/cgroup.controllers"), "cpu io pids\n").unwrap();
        let sources = Sources { sys: sys.path().to_owned(), ..Sources::default() };
        let mut output = PhaseOutput::default();
        enable_controllers(&SystemPaths { sources, ..SystemPaths::default() }, &mut output);
        assert_eq!(output.note.as_deref(), Some("cpu io pids"));
        assert!(output.problems[0].contains("cannot limit memory"), "{:?}", output.problems);
    }
}
