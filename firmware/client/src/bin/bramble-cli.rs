//! The CLI without the daemon, for macOS, Windows and Linux computers that are not nodes.

use std::process::ExitCode;

use clap::Parser;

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
    let CommandLine { connection, command } = CommandLine::parse();
    bramble_client::exit_code(bramble_client::run(command, &connection))
}
