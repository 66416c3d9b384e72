//! The CLI without the daemon, for macOS, Windows and Linux computers that are not nodes.

use std::{process::ExitCode, thread};

use clap::Parser;

/// The main thread's stack size on Linux and macOS. On Windows, it has only 1 MiB.
const STACK_BYTES: usize = 8 << 20;

/// Manage containers on a cluster of Raspberry Pis and Linux hosts
#[derive(Debug, Parser)]
#[command(name = "bramble", version, propagate_version = true, arg_required_else_help = true)]
struct CommandLine {
    #[command(flatten)]
    connection: bramble_client::Connection,
    #[command(subcommand)]
    command: bramble_client::Command,
}

pub(crate) fn main() -> ExitCode {
    match thread::Builder::new().stack_size(STACK_BYTES).spawn(run) {
        Ok(thread) => thread.join().unwrap_or(ExitCode::FAILURE),
        Err(error) => bramble_client::exit_code(Err(error.into())),
    }
}

fn run() -> ExitCode {
    let CommandLine { connection, command } = bramble_client::parse();
    bramble_client::exit_code(bramble_client::run(command, &connection))
}
