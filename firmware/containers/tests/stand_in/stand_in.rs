//! A node without networking, for tests: the supervisor, its helper, and stub daemons.

mod daemon;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use bramble_containers::{
    Layout, oci,
    supervisor::{self, ShutdownReason, SupervisorOptions},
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
        // A daemon that fails soon after it starts.
        "quick" => {
            std::thread::sleep(Duration::from_millis(50));
            ExitCode::from(1)
        }
        "end" => ExitCode::SUCCESS,
        "refuse" => ExitCode::from(78),
        "daemon" => daemon::run(arguments),
        "once" => daemon::run_once(arguments),
        role => {
            eprintln!("unknown role `{role}`");
            ExitCode::FAILURE
        }
    }
}

/// `keep RUN_DIR DATA_DIR CGROUP ROLE ARGUMENTS...`: supervises this program in another role.
fn supervise(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut next = || arguments.next().unwrap_or_default();
    let layout = Layout::new(next(), next(), next());
    let Ok(program) = std::env::current_exe() else { return ExitCode::FAILURE };
    let daemon = std::iter::once(program.into_os_string()).chain(arguments).collect();
    let mut options = SupervisorOptions::new(layout, daemon);
    options.daemon_grace = Duration::from_secs(2);
    options.max_restart_delay = Duration::from_millis(100);
    if let Some(timeout) =
        std::env::var("DAEMON_TIMEOUT_SECONDS").ok().and_then(|it| it.parse().ok())
    {
        options.daemon_timeout = Duration::from_secs(timeout);
    }
    match supervisor::run(options) {
        Ok(ShutdownReason::Refused) => ExitCode::from(78),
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
