//! The computer beside the cluster, with a registry and a notification server that can be stopped.

use std::{
    fs,
    net::Ipv4Addr,
    path::Path,
    process::{Child, Stdio},
};

use bramble_tests::registry;

use crate::{computer::Computer, lab::Lab};

pub(super) const REGISTRY_PORT: u16 = 5002;
pub(super) const NTFY_PORT: u16 = 2586;

/// A program that listens on all addresses of the computer.
pub(super) struct Server {
    line: String,
    port: u16,
    process: Option<Child>,
}

impl Server {
    pub(super) fn registry(computer: &Computer, directory: &Path) -> Self {
        fs::create_dir_all(&computer.directory).unwrap();
        let settings = registry::configure(directory, &format!("0.0.0.0:{REGISTRY_PORT}"), "");
        let line = format!("docker-registry serve {}", settings.display());
        Self { line, port: REGISTRY_PORT, process: None }
    }

    pub(super) fn ntfy() -> Self {
        let program = std::env::var("BRAMBLE_NTFY").expect("tests/run sets BRAMBLE_NTFY");
        let line = format!(
            "{program} serve --listen-http :{NTFY_PORT} --visitor-request-limit-burst 10000"
        );
        Self { line, port: NTFY_PORT, process: None }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn start(&mut self, lab: &Lab, computer: &Computer) {
        let mut shell = computer.command("sh");
        shell.args(["-c", &format!("exec {}", self.line)]);
        self.process = Some(shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let listens =
            || fetch(computer, Ipv4Addr::LOCALHOST, self.port, "localhost", "/").is_some();
        lab.wait("the server listens", listens);
    }

    pub(super) fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).ok();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The body of the response to a request from the computer, whatever its status.
pub(super) fn fetch(
    computer: &Computer,
    address: Ipv4Addr,
    port: u16,
    host: &str,
    path: &str,
) -> Option<String> {
    let mut curl = computer.command("curl");
    curl.args(["-s", "--connect-timeout", "1", "-m", "5", "--noproxy", "*"]);
    curl.args(["-H", &format!("Host: {host}"), &format!("http://{address}:{port}{path}")]);
    let output = curl.output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
