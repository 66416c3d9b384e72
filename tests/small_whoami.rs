//! The built-in service without the rest of the firmware. That is a hundred megabytes as the tests
//! build it, which each of them would pack, send to every node and unpack.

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
