//! The full program: the firmware and the CLI.
//!
//! - `bramble daemon` runs this host as a node.
//! - `bramble witness` votes in a cluster and runs nothing.
//! - `bramble lab` and `bramble demo` run a cluster of virtual nodes on one host.
//! - `bramble whoami` is the built-in service.
//! - All other commands are clients of a node's API.

#![forbid(unsafe_code)]

#[cfg(feature = "manual")]
mod manual;
#[cfg(test)]
mod reference;
mod whoami;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Run and manage containers on a cluster of Raspberry Pis and Linux hosts
#[derive(Debug, Parser)]
#[command(name = "bramble", version, propagate_version = true, arg_required_else_help = true)]
struct CommandLine {
    #[command(flatten)]
    connection: bramble_client::Connection,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    #[command(flatten)]
    Server(Server),
    /// Manage a cluster of virtual nodes on this host
    Lab(bramble_lab::Lab),
    /// Demonstrate failover on a cluster of virtual nodes
    Demo(bramble_lab::Demo),
    #[command(flatten)]
    Client(bramble_client::Command),
}

// Long-running commands are parsed separately if possible: the full command tree takes 0.5 MB.
#[derive(Debug, Parser)]
enum Server {
    /// Run this host as a cluster node
    Daemon(bramble::Daemon),
    /// Run an unprivileged third voter for a cluster of two nodes
    Witness(bramble::Witness),
    /// Run a test HTTP server that responds with its hostname
    Whoami(whoami::Whoami),
}

impl Server {
    fn run(self) -> Result<()> {
        match self {
            Self::Daemon(daemon) => daemon.run(),
            Self::Witness(witness) => witness.run(),
            Self::Whoami(whoami) => whoami.run(),
        }
    }
}

fn main() -> ExitCode {
    #[cfg(feature = "manual")]
    if let Some(directory) = std::env::var_os(manual::DIRECTORY) {
        let line = <CommandLine as clap::CommandFactory>::command();
        return bramble_client::exit_code(manual::write(line, directory.as_ref()));
    }
    bramble::run_internal_role().unwrap_or_else(|| {
        bramble_client::exit_code(
            Server::try_parse().map_or_else(|_| run(bramble_client::parse()), Server::run),
        )
    })
}

fn run(line: CommandLine) -> Result<()> {
    match line.verb {
        Verb::Server(server) => server.run(),
        Verb::Lab(lab) => lab.run(),
        Verb::Demo(demo) => demo.run(),
        Verb::Client(command) => bramble_client::run(command, &line.connection),
    }
}
