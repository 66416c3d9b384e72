//! How a program ends that has more to say by its exit code than whether it failed.

use std::process::ExitCode;

use anyhow::{Error, Result};

/// The end of a program with an exit code of its own.
#[derive(Debug, thiserror::Error)]
#[error("exit status {code}")]
pub(super) struct Ending {
    code: u8,
    /// What went wrong; without it all was said.
    reason: Option<Error>,
}

impl Ending {
    /// Nothing went wrong.
    pub(super) fn silent(code: u8) -> Self {
        Self { code, reason: None }
    }

    /// Something did.
    pub(super) fn failed(code: u8, reason: Error) -> Self {
        Self { code, reason: Some(reason) }
    }
}

/// How `main` ends. Says what went wrong, once, as a chain.
pub fn exit_code(result: Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    let (code, reason) = match error.downcast::<Ending>() {
        Ok(Ending { code, reason }) => (ExitCode::from(code), reason),
        Err(error) => (ExitCode::FAILURE, Some(error)),
    };
    if let Some(reason) = reason {
        eprintln!("bramble: {reason:#}");
    }
    code
}
