//! The firmware: everything that a board runs.
//!
//! One file plays every part. Which one is told by its name and arguments:
//! - `/init`, as the first process, is an appliance: it boots the board and becomes the keeper.
//! - `modprobe` is called by the kernel and loads a module.
//! - `oci` is the short-lived helper that starts a process in a container.
//! - [`Daemon`] is a board on a machine: it becomes the keeper and starts the daemon proper as its
//!   child (see `containers::keeper`), which `daemon::node` wires together.
//!
//! Two programs are made of it: `bramble-init` is what cards carry, and these parts are all that it
//! has; `bramble` has the command line, the lab and the demonstration too.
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

pub use daemon::Daemon;
pub use witness::Witness;

#[global_allocator]
static ALLOCATOR: bramble_allocator::Allocator = bramble_allocator::Allocator;

/// Plays the part that the kernel, or this program itself, called it for. `None` if a person did.
///
/// Comes before everything else in `main`: some parts must stay single-threaded and small.
pub fn play_part() -> Option<ExitCode> {
    // What is built together with tests unwinds. It shall end as a release does, not go on without one task.
    if cfg!(panic = "unwind") {
        let tell = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            tell(panic);
            std::process::abort();
        }));
    }
    let mut arguments = std::env::args_os();
    let name = arguments.next().map(PathBuf::from).unwrap_or_default();
    if appliance::is_first_process(&name) {
        appliance::run();
    }
    if name.file_name().is_some_and(|name| name == "modprobe") {
        return Some(bramble_host::modules::modprobe_main(arguments));
    }
    match arguments.next()?.to_str()? {
        "oci" => Some(bramble_containers::oci::main(arguments)),
        appliance::DAEMON => Some(exit_code(appliance::daemon().run())),
        _ => None,
    }
}

/// The time of the build (reproducible-builds.org), or else of its commit. Only this crate reads the
/// variables, so that a new commit recompiles no other.
fn built_at() -> Duration {
    let stated = [option_env!("SOURCE_DATE_EPOCH"), option_env!("BRAMBLE_COMMIT_TIME")];
    bramble_host::clock::built_at(stated.into_iter().flatten().next())
}

/// How the daemon of a card ends. Says what went wrong, once, as a chain.
fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            Consoles::print(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}
