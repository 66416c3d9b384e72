//! The built-in service without the rest of the firmware. A test build of the firmware is about 100
//! MB, which each test would otherwise pack, send to every node and unpack.

#[path = "../firmware/bramble/src/bin/bramble/whoami.rs"]
mod whoami;

use clap::Parser;

#[derive(Debug, Parser)]
enum Verb {
    Whoami(whoami::Whoami),
}

fn main() -> anyhow::Result<()> {
    let Verb::Whoami(whoami) = Verb::parse();
    whoami.run()
}
