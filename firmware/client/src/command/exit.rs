//! Exit statuses beyond success and failure.

use std::process::ExitCode;

use anyhow::{Error, Result};

/// An exit with a specific status.
#[derive(Debug, thiserror::Error)]
#[error("exit status {code}")]
pub(super) struct Exit {
    code: u8,
    /// The error to print, if any.
    reason: Option<Error>,
}

impl Exit {
    /// Exits without a message.
    pub(super) fn silent(code: u8) -> Self {
        Self { code, reason: None }
    }

    /// Exits with an error message.
    pub(super) fn failed(code: u8, reason: Error) -> Self {
        Self { code, reason: Some(reason) }
    }
}

/// Prints the error chain once and returns the exit status for `main`.
pub fn exit_code(result: Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    let (code, reason) = match error.downcast::<Exit>() {
        Ok(Exit { code, reason }) => (ExitCode::from(code), reason),
        Err(error) => (ExitCode::FAILURE, Some(error)),
    };
    if let Some(reason) = reason {
        eprintln!("bramble: {reason:#}");
    }
    code
}
