//! The firmware: everything that runs on a node.
//!
//! This is a multi-call binary, whose name and arguments select its role:
//! - `/init`, as PID 1, boots an appliance and becomes the supervisor.
//! - `modprobe` is called by the kernel and loads a module.
//! - `oci` is the short-lived helper that starts a process in a container.
//! - [`Daemon`] runs a node on a Linux host. It becomes the supervisor (`containers::supervisor`)
//!   and starts the daemon (`daemon::node`) as its child.
//!
//! The crate builds two programs. `bramble-init`, for appliances, has only these roles; `bramble`
//! adds the CLI, the lab and the demo.
//!
//! This crate only constructs the components of the other crates and starts their tasks.

#![forbid(unsafe_code)]

mod appliance;
mod backtrace;
mod daemon;
mod log;
mod remote;
mod witness;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use bramble_host::consoles::Consoles;
use bramble_node::os::self_test;

pub use daemon::Daemon;
pub use witness::Witness;

#[global_allocator]
static ALLOCATOR: bramble_allocator::Allocator = bramble_allocator::Allocator;

/// Runs the internal role that the kernel or this program invoked; `None` for a user's command.
///
/// Call it first in `main`: some roles must stay single-threaded and small.
pub fn run_internal_role() -> Option<ExitCode> {
    // Test builds unwind. Abort as a release does, instead of continuing without the failed task.
    if cfg!(panic = "unwind") {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            default_hook(panic);
            std::process::abort();
        }));
    }
    let mut arguments = std::env::args_os();
    let name = arguments.next().map(PathBuf::from).unwrap_or_default();
    if appliance::is_pid_1(&name) {
        appliance::run();
    }
    if name.file_name().is_some_and(|name| name == "modprobe") {
        return Some(bramble_host::modules::modprobe_main(arguments));
    }
    match arguments.next()?.to_str()? {
        "oci" => Some(bramble_containers::oci::main(arguments)),
        bramble_snapshots::ROLE => Some(bramble_snapshots::main()),
        appliance::DAEMON => Some(exit_code(appliance::daemon().run())),
        appliance::FAILURE => Some(appliance::record_failure(arguments.next())),
        self_test::PROBE_ROLE => Some(self_test::probe_main()),
        _ => None,
    }
}

/// The time of the build (reproducible-builds.org), or else of its commit. Only this crate reads the
/// variables, so that a new commit recompiles no other.
fn built_at() -> Duration {
    let timestamps = [option_env!("SOURCE_DATE_EPOCH"), option_env!("BRAMBLE_COMMIT_TIME")];
    bramble_host::clock::built_at(timestamps.into_iter().flatten().next())
}

/// The appliance daemon's exit status. Prints an error once, with its causes.
fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            Consoles::print(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}
