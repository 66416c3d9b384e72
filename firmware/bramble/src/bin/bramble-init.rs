//! What a card carries as `/init`: the firmware, and nothing for people to type. They speak to the
//! board from elsewhere.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    bramble::play_part().unwrap_or_else(|| {
        eprintln!(
            "bramble: the appliance has no CLI: use `docker` or `bramble` on another machine"
        );
        ExitCode::FAILURE
    })
}
