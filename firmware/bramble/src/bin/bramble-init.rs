//! The appliance's `/init`: the firmware without the CLI, which users run on another machine.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    bramble::run_internal_role().unwrap_or_else(|| {
        eprintln!(
            "bramble: the appliance has no CLI: use `docker` or `bramble` on another machine"
        );
        ExitCode::FAILURE
    })
}
