//! Runs one health check and captures its exit code and output.

use std::time::Duration;

use bramble_cluster::{ContainerId, Healthcheck};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::timeout,
};

use crate::{CallError, ExecIo, ExecRequest, Probe, Supervisor, supervisor::clock::now};

/// How much of a check's output is kept, as in Docker.
const OUTPUT_BYTES: usize = 4_096;
/// Docker's value for a check without an exit code.
const NO_EXIT_CODE: i32 = -1;

/// The command of a health check; `None` if it is disabled or empty.
pub(super) fn command(test: &Healthcheck) -> Option<Vec<String>> {
    match test.test.split_first()? {
        (kind, command) if kind == "CMD" && !command.is_empty() => Some(command.to_vec()),
        (kind, [line, ..]) if kind == "CMD-SHELL" => {
            Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()])
        }
        _ => None,
    }
}

pub(super) async fn run(
    supervisor: &Supervisor,
    id: ContainerId,
    command: Vec<String>,
    limit: Duration,
) -> Probe {
    let started_at = now();
    let (exit_code, output) = match test(supervisor, id, command, limit).await {
        Ok(result) => result,
        Err(error) => (NO_EXIT_CODE, error.to_string()),
    };
    Probe { started_at, ended_at: now(), exit_code, output }
}

async fn test(
    supervisor: &Supervisor,
    id: ContainerId,
    command: Vec<String>,
    limit: Duration,
) -> Result<(i32, String), CallError> {
    let piped = ExecIo::piped();
    let (io, input, mut stdout, mut stderr) =
        piped.map_err(|source| CallError::File { path: "a pipe".into(), source })?;
    drop(input);
    let request = ExecRequest { command, ..ExecRequest::default() };
    let running = supervisor.exec(id, request, io).await?;
    let exec = running.id;
    let mut output = Vec::new();
    // Drain excess output too, so that the process never blocks on a full pipe.
    let read = async {
        let mut more = Vec::new();
        tokio::join!(capture(&mut stdout, &mut output), capture(&mut stderr, &mut more));
        output.append(&mut more);
    };
    let result = timeout(limit, async { tokio::join!(running.wait(), read).0 }).await;
    output.truncate(OUTPUT_BYTES);
    let output = String::from_utf8_lossy(&output).into_owned();
    match result {
        Ok(code) => Ok((code?, output)),
        Err(_) => {
            supervisor.signal_exec(exec, nix::libc::SIGKILL).await?;
            Ok((NO_EXIT_CODE, format!("Health check exceeded timeout ({limit:?}): {output}")))
        }
    }
}

/// Reads to EOF and keeps the first `OUTPUT_BYTES`.
async fn capture(source: &mut (impl AsyncRead + Unpin), output: &mut Vec<u8>) {
    let mut buffer = [0; 1_024];
    while let Ok(count @ 1..) = source.read(&mut buffer).await {
        let remaining = OUTPUT_BYTES.saturating_sub(output.len());
        output.extend_from_slice(&buffer[..count.min(remaining)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cmd_cmd_shell_and_none_are_parsed() {
        let command = |test: &[&str]| {
            let test = test.iter().map(|argument| (*argument).to_owned()).collect();
            command(&Healthcheck { test, ..Healthcheck::default() })
        };
        assert_eq!(command(&["CMD", "true"]), Some(vec!["true".to_owned()]));
        let line =
            command(&["CMD-SHELL", "curl -f localhost || exit 1"]).expect("parse the command");
        assert_eq!(line[..2], ["/bin/sh", "-c"]);
        assert_eq!(command(&["NONE"]), None);
        assert_eq!(command(&["CMD"]), None);
        assert_eq!(command(&[]), None);
    }
}
