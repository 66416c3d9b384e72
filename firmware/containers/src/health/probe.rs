//! One test: a process in the container, its exit code and the beginning of what it wrote.

use std::time::Duration;

use bramble_cluster::{ContainerId, Healthcheck};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::timeout,
};

use crate::{CallError, ExecIo, ExecRequest, Keeper, Probe, keeper::clock::now};

/// Bytes of a test's output that are kept; Docker keeps as many.
const OUTPUT_BYTES: usize = 4_096;
/// What Docker says for a test that has no exit code.
const NO_EXIT_CODE: i32 = -1;

/// The command of a test; `None` if there is none.
pub(super) fn command(test: &Healthcheck) -> Option<Vec<String>> {
    match test.test.split_first()? {
        (kind, command) if kind == "CMD" && !command.is_empty() => Some(command.to_vec()),
        (kind, [line, ..]) if kind == "CMD-SHELL" => {
            Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()])
        }
        _ => None,
    }
}

/// Tests a container.
pub(super) async fn run(
    keeper: &Keeper,
    id: ContainerId,
    command: Vec<String>,
    limit: Duration,
) -> Probe {
    let started_at = now();
    let (exit_code, output) = match test(keeper, id, command, limit).await {
        Ok(result) => result,
        Err(error) => (NO_EXIT_CODE, error.to_string()),
    };
    Probe { started_at, ended_at: now(), exit_code, output }
}

async fn test(
    keeper: &Keeper,
    id: ContainerId,
    command: Vec<String>,
    limit: Duration,
) -> Result<(i32, String), CallError> {
    let piped = ExecIo::piped();
    let (io, input, mut stdout, mut stderr) =
        piped.map_err(|source| CallError::File { path: "a pipe".into(), source })?;
    drop(input);
    let request = ExecRequest { command, ..ExecRequest::default() };
    let running = keeper.exec(id, request, io).await?;
    let exec = running.id;
    let mut output = Vec::new();
    // What it writes beyond that is read, too: nobody is to wait for a reader.
    let read = async {
        let mut more = Vec::new();
        tokio::join!(take(&mut stdout, &mut output), take(&mut stderr, &mut more));
        output.append(&mut more);
    };
    let ended = timeout(limit, async { tokio::join!(running.wait(), read).0 }).await;
    output.truncate(OUTPUT_BYTES);
    let output = String::from_utf8_lossy(&output).into_owned();
    match ended {
        Ok(code) => Ok((code?, output)),
        Err(_) => {
            keeper.signal_exec(exec, nix::libc::SIGKILL).await?;
            Ok((NO_EXIT_CODE, format!("Health check exceeded timeout ({limit:?}): {output}")))
        }
    }
}

/// Reads all, keeps the beginning.
async fn take(source: &mut (impl AsyncRead + Unpin), kept: &mut Vec<u8>) {
    let mut buffer = [0; 1_024];
    while let Ok(count @ 1..) = source.read(&mut buffer).await {
        let room = OUTPUT_BYTES.saturating_sub(kept.len());
        kept.extend_from_slice(&buffer[..count.min(room)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_is_a_command_a_line_for_the_shell_or_nothing() {
        let command = |test: &[&str]| {
            let test = test.iter().map(|word| (*word).to_owned()).collect();
            command(&Healthcheck { test, ..Healthcheck::default() })
        };
        assert_eq!(command(&["CMD", "true"]), Some(vec!["true".to_owned()]));
        let line = command(&["CMD-SHELL", "curl -f localhost || exit 1"]).expect("a command");
        assert_eq!(line[..2], ["/bin/sh", "-c"]);
        assert_eq!(command(&["NONE"]), None);
        assert_eq!(command(&["CMD"]), None);
        assert_eq!(command(&[]), None);
    }
}
