//! A supervisor and its OCI helper, for tests. The test itself acts as the daemon.

use std::{ffi::OsString, process::ExitCode};

use bramble_containers::{
    Layout, oci,
    supervisor::{self, SupervisorOptions},
};

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments.next().and_then(|role| role.into_string().ok()).unwrap_or_default();
    match role.as_str() {
        "oci" => oci::main(arguments),
        "keep" => supervise(arguments),
        "idle" => loop {
            std::thread::park();
        },
        role => {
            eprintln!("unknown role `{role}`");
            ExitCode::FAILURE
        }
    }
}

/// `keep RUN_DIR DATA_DIR CGROUP`: runs a supervisor with an idle daemon.
fn supervise(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut next = || arguments.next().unwrap_or_default();
    let layout = Layout::new(next(), next(), next());
    let Ok(program) = std::env::current_exe() else { return ExitCode::FAILURE };
    let options = SupervisorOptions::new(layout, vec![program.into(), "idle".into()]);
    match supervisor::run(options) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "the supervisor failed to start: {error}: {:?}",
                std::error::Error::source(&error)
            );
            ExitCode::FAILURE
        }
    }
}
