//! Runs the host's firewall tools.

use std::{env, io, path::PathBuf, process::Stdio, time::Duration};

use tokio::{process::Command, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the standard output of a successful run.
pub(super) async fn run(name: &str, arguments: &[&str]) -> io::Result<String> {
    let failed = |reason: &str| {
        io::Error::other(format!("`{name} {}` failed: {reason}", arguments.join(" ")))
    };
    let search = env::var_os("PATH").unwrap_or_default();
    let directories =
        ["/usr/sbin", "/sbin"].map(PathBuf::from).into_iter().chain(env::split_paths(&search));
    let path = directories.map(|it| it.join(name)).find(|it| it.is_absolute() && it.is_file());
    let mut command = Command::new(path.ok_or_else(|| failed("the program is not installed"))?);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIMEOUT, command.output()).await.map_err(|_| failed("timed out"))?;
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
