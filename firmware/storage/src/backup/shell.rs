//! How backup and restore commands run in a container.

use bramble_cluster::ContainerId;
use bramble_containers::{ExecIo, ExecRequest, RunningExec};
use bramble_engine::Engine;
use tokio::{
    io::{copy, sink},
    net::unix::pipe,
};

use super::error::{Result, cannot};

/// Runs `$1` with `pipefail`. Debian 12's `/bin/sh` lacks the option, but its images have Bash.
const WITH_PIPEFAIL: &str = r#"for shell in /bin/sh 'bash --posix -O xpg_echo'; do
    $shell -o pipefail -c : 2>/dev/null && exec $shell -o pipefail -c "$1"
done
exec /bin/sh -c "$1""#;

/// A command with its standard input, output and error.
pub(super) type PipedExec = (RunningExec, pipe::Sender, pipe::Receiver, pipe::Receiver);

/// Starts a shell command.
pub(super) async fn exec(
    engine: &Engine,
    container: ContainerId,
    command: &str,
) -> Result<PipedExec> {
    let request = ExecRequest { command: arguments(command), ..ExecRequest::default() };
    let (io, stdin, stdout, stderr) = ExecIo::piped().map_err(cannot("create pipes"))?;
    let exec = engine.supervisor().exec(container, request, io).await;
    Ok((exec.map_err(cannot("start the command in the container"))?, stdin, stdout, stderr))
}

/// Discards a command's output. Its exit status indicates success.
pub(super) async fn drain(mut stream: pipe::Receiver) {
    let _ = copy(&mut stream, &mut sink()).await;
}

/// The arguments that run `command`. Without `pipefail`, `pg_dump | gzip` would always succeed.
fn arguments(command: &str) -> Vec<String> {
    match command.contains('|') {
        true => ["/bin/sh", "-c", WITH_PIPEFAIL, "sh", command].map(str::to_owned).into(),
        false => ["/bin/sh", "-c", command].map(str::to_owned).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_pipeline_fails_if_any_of_its_commands_fails() {
        for (command, code, stdout) in [
            ("echo 'a  \"$b\"' | cat", 0, "a  \"$b\"\n"),
            ("(echo part; exit 3) | cat", 3, "part\n"),
            ("false || echo other", 0, "other\n"),
            ("exit 4", 4, ""),
        ] {
            let argv = arguments(command);
            let output = Command::new(&argv[0]).args(&argv[1..]).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{command}");
            assert_eq!(output.stdout, stdout.as_bytes(), "{command}");
        }
    }
}
