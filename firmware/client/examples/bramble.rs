//! `bramble-cli` under the name `bramble`: `cargo install --path firmware/client --example bramble`.

#[path = "../src/bin/bramble-cli.rs"]
mod cli;

fn main() -> std::process::ExitCode {
    cli::main()
}
