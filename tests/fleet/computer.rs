//! A client computer on a lab's network.

use std::{
    fs,
    net::TcpStream,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::lab::{Lab, all_output};

/// A computer that can reach the nodes but has only the credentials issued to it.
pub struct Computer {
    pub network: PathBuf,
    pub directory: PathBuf,
}

impl Computer {
    /// The lab's one computer, which the first call connects.
    pub fn attach(lab: &Lab) -> Self {
        let networks = lab.directory().join("net");
        let network = networks.join("computer");
        if network.exists() {
            return Self { network, directory: lab.directory().join("computer") };
        }
        fs::write(&network, "").expect("a namespace mount point");
        let unshared = Command::new("unshare")
            .arg(format!("--net={}", network.display()))
            .arg("true")
            .status();
        assert!(unshared.is_ok_and(|status| status.success()), "a namespace is created");
        let path = network.to_str().expect("a path");
        let switch = networks.join("switch");
        let veth =
            ["link", "add", "computer", "type", "veth", "peer", "name", "eth0", "netns", path];
        ip(&switch, &veth);
        ip(&switch, &["link", "set", "computer", "master", "segment", "up"]);
        ip(&network, &["address", "add", "10.67.0.200/24", "dev", "eth0"]);
        ip(&network, &["link", "set", "lo", "up"]);
        ip(&network, &["link", "set", "eth0", "up"]);
        Self { network, directory: lab.directory().join("computer") }
    }

    /// Issues client credentials for it.
    pub fn issue_credential(&self, lab: &Lab, name: &str, extra: &[&str]) -> String {
        fs::create_dir_all(&self.directory).expect("create the directory");
        let directory = self.bundle(name);
        let directory = directory.to_str().expect("a path");
        let add = ["cluster", "access", "add", name, "--out", directory];
        lab.bramble(&[&add, extra].concat())
    }

    pub fn bundle(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.network.display())).arg(program);
        command.env_remove("DOCKER_HOST").env("HOME", &self.directory);
        command
    }

    /// A Docker CLI command that has only the credentials bundle.
    pub fn docker(&self, node: u8, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.command("docker");
        command
            .env("DOCKER_HOST", format!("tcp://10.67.0.{node}:2376"))
            .env("DOCKER_TLS_VERIFY", "1")
            .env("DOCKER_CERT_PATH", self.bundle(name))
            .args(arguments);
        command
    }

    pub fn try_docker(&self, node: u8, name: &str, arguments: &[&str]) -> Output {
        self.docker(node, name, arguments).output().expect("the docker client is installed")
    }

    /// Runs the printed instruction that starts with `prefix`.
    pub fn follow(&self, output_text: &str, prefix: &str) -> String {
        let line = output_text.lines().map(str::trim).find(|line| line.starts_with(prefix));
        let line = line.unwrap_or_else(|| panic!("no `{prefix}` in: {output_text}"));
        let output = self.command("sh").args(["-c", line]).output().expect("sh starts");
        assert!(output.status.success(), "{line}: {}", all_output(&output));
        all_output(&output)
    }

    /// Opens idle connections to a node's public ports, round-robin.
    pub fn open_connections(&self, node: u8, count: usize) -> Vec<TcpStream> {
        let network = fs::File::open(&self.network).expect("open the namespace");
        let connect = move || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(network.as_fd(), kind).expect("the thread is on its network");
            let ports = [2376, 7443].into_iter().cycle().take(count);
            let connect = |port| TcpStream::connect((format!("10.67.0.{node}"), port));
            ports.map(|port| connect(port).expect("the node listens")).collect()
        };
        std::thread::spawn(connect).join().expect("join the thread")
    }

    /// Whether a node accepts this client certificate. The server's is not verified.
    pub fn is_accepted(&self, node: u8, identity: Option<(&Path, &Path)>) -> bool {
        let mut curl = self.command("curl");
        curl.args(["--silent", "--insecure", "--max-time", "5"]);
        if let Some((certificate, key)) = identity {
            curl.arg("--cert").arg(certificate).arg("--key").arg(key);
        }
        let output = curl.arg(format!("https://10.67.0.{node}:2376/_ping")).output();
        let output = output.expect("curl is installed");
        assert_eq!(output.status.success(), !output.stdout.is_empty(), "{}", all_output(&output));
        output.status.success()
    }

    /// Whether a node accepts the named credentials.
    pub fn is_authorized(&self, node: u8, name: &str) -> bool {
        let bundle = self.bundle(name);
        self.is_accepted(node, Some((&bundle.join("cert.pem"), &bundle.join("key.pem"))))
    }
}

pub fn ip(network: &Path, arguments: &[&str]) {
    let network = format!("--net={}", network.display());
    let output = Command::new("nsenter").arg(network).arg("ip").args(arguments).output();
    let output = output.expect("ip starts");
    assert!(output.status.success(), "ip {arguments:?}: {}", all_output(&output));
}
