//! Remote access is limited to clients with credentials.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use bramble_tests::figures;

use crate::{
    computer::{Computer, ip},
    lab::{Lab, all_output},
};

fn openssl(arguments: &[&str]) {
    let output = Command::new("openssl").args(arguments).output().expect("openssl is installed");
    assert!(output.status.success(), "openssl {arguments:?}: {}", all_output(&output));
}

/// Extracts a node's certificate and key from its disk.
fn extract_identity(lab: &Lab, node: u8, directory: &Path) -> (PathBuf, PathBuf) {
    let peering = lab.directory().join(node.to_string()).join("data/peering");
    let membership = fs::read(peering.join("membership")).expect("the node is a member");
    // Two DER sequences with two-byte lengths: the CA certificate, then the node's.
    let start = |from: usize| {
        let header = membership[from..].windows(2).position(|bytes| bytes == [0x30, 0x82]);
        from + header.expect("a certificate")
    };
    let end = |at: usize| {
        at + 4 + usize::from(membership[at + 2]) * 256 + usize::from(membership[at + 3])
    };
    let own = start(end(start(0)));
    let identity = fs::read(peering.join("identity")).expect("the node has an identity");
    let marker = identity.windows(4).position(|bytes| bytes == [0x04, 0x22, 0x04, 0x20]);
    let secret = marker.expect("an Ed25519 key") + 4;
    // PKCS #8 version 1, which every tool can read.
    let header = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let key = [&header, &identity[secret..secret + 32]].concat();
    let (certificate_path, key_path) = (directory.join("node.pem"), directory.join("node-key.pem"));
    let raw = directory.join("raw");
    let convert = |kind: &str, bytes: &[u8], to: &Path| {
        fs::write(&raw, bytes).expect("write the file");
        let (from, to) = (raw.to_str().expect("a path"), to.to_str().expect("a path"));
        openssl(&[kind, "-inform", "DER", "-in", from, "-out", to]);
    };
    convert("x509", &membership[own..end(own)], &certificate_path);
    convert("pkey", &key, &key_path);
    (certificate_path, key_path)
}

/// A client process that follows a stream.
struct Stream(Child);

impl Stream {
    fn start(mut command: Command) -> Self {
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().expect("the docker client is installed"))
    }

    fn has_exited(&mut self) -> bool {
        self.0.try_wait().expect("a child process").is_some()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Checks that `bramble top` draws until a key quits it, and lists the nodes if it has no terminal.
fn check_top(lab: &Lab, computer: &Computer) {
    let (program, bundle) = (crate::lab::binary(), computer.bundle("laptop"));
    let credential = format!("--host tcp://10.67.0.3:2376 --cert-path {}", bundle.display());
    let top = format!("{} {credential} top", program.display());
    let output = computer.command("sh").args(["-c", &top]).output().expect("sh starts");
    assert!(all_output(&output).starts_with("NODE") && all_output(&output).contains("board4"));
    let mut terminal = computer.command("script");
    terminal.args(["-qec", &format!("stty rows 30 cols 100; {top}"), "/dev/null"]);
    terminal.env("TERM", "xterm").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = terminal.spawn().expect("these tests need `script`");
    lab.wait("a key press quits it", || {
        let result = child.stdin.as_mut().expect("a pipe").write_all(b"q");
        result.is_err() || child.try_wait().expect("a child").is_some()
    });
    let output = child.wait_with_output().expect("wait for exit");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("board4") && text.contains("web"), "{text}");
}

#[tier::wide]
fn the_cli_explains_read_only_and_revoked_credentials() {
    let lab = Lab::with_whoami(1);
    let computer = Computer::attach(&lab);
    computer.issue_credential(&lab, "guest", &["--read-only"]);
    lab.wait("the node accepts the credential", || computer.is_authorized(1, "guest"));
    let run = |arguments: &[&str]| {
        let mut bramble = computer.command(crate::lab::binary().to_str().expect("a path"));
        bramble.args(["--host", "tcp://10.67.0.1", "--cert-path"]).arg(computer.bundle("guest"));
        all_output(&bramble.args(arguments).output().expect("bramble starts"))
    };
    let output = run(&["cluster", "join-token", "worker"]);
    assert!(output.contains("this client credential is read-only"), "{output}");
    let output = run(&["cluster", "update"]);
    assert!(output.starts_with("Nothing was changed"), "{output}");

    lab.bramble(&["cluster", "access", "rm", "guest"]);
    lab.wait("the node rejects the credential", || !computer.is_authorized(1, "guest"));
    let output = run(&["node", "ls"]);
    assert!(output.starts_with("bramble: this client credential was revoked"), "{output}");
}

/// Four nodes: three managers, and a worker that holds no log.
#[tier::core]
fn client_credentials_work_until_they_are_revoked() {
    let lab = Lab::with_whoami(4);
    let computer = Computer::attach(&lab);
    let output_text = computer.issue_credential(&lab, "laptop", &[]);
    assert!(
        output_text.contains("docker context create laptop --docker \"host=tcp://10.67.0."),
        "{output_text}"
    );
    lab.wait("the node accepts the client", || computer.is_authorized(1, "laptop"));
    computer.follow(&output_text, "docker context create");
    computer.follow(&output_text, "docker context use");
    assert!(computer.follow(&output_text, "docker node ls").contains("board3"));
    for node in 1..=4 {
        lab.wait("the node accepts the client", || computer.is_authorized(node, "laptop"));
        let listing = computer.try_docker(node, "laptop", &["node", "ls"]);
        assert!(
            listing.status.success() && all_output(&listing).contains("board3"),
            "{}",
            all_output(&listing)
        );
    }
    ip(&lab.directory().join("net/4"), &["address", "add", "10.67.0.77/24", "dev", "eth0"]);
    lab.wait("the node is reachable at its new address", || {
        computer.try_docker(77, "laptop", &["node", "ls"]).status.success()
    });
    let create = ["service", "create", "--name", "web", "--network", "host", "whoami"];
    let created = computer.try_docker(2, "laptop", &create);
    assert!(created.status.success(), "{}", all_output(&created));
    lab.wait("the log is read remotely", || {
        let logs = computer.try_docker(4, "laptop", &["service", "logs", "web"]);
        all_output(&logs).contains("listening on 0.0.0.0:8000")
    });
    let mut bramble = computer.command(crate::lab::binary().to_str().expect("a path"));
    bramble.args(["--host", "tcp://10.67.0.3:2376", "--cert-path"]).arg(computer.bundle("laptop"));
    let listing = bramble.args(["service", "ls"]).output().expect("bramble starts");
    assert!(all_output(&listing).contains("web"), "{}", all_output(&listing));
    check_top(&lab, &computer);

    let mut streams: Vec<Stream> =
        (1..=4).map(|node| Stream::start(computer.docker(node, "laptop", &["events"]))).collect();
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert!(!streams.iter_mut().any(Stream::has_exited), "the event stream stays open");
    lab.bramble(&["cluster", "access", "rm", "laptop"]);
    let elapsed = lab.wait("every node refuses it, and its streams have ended", || {
        (1..=4).all(|node| !computer.is_authorized(node, "laptop"))
            && streams.iter_mut().all(Stream::has_exited)
    });
    figures::record("revocation", elapsed.as_secs_f64(), "s");
}

#[tier::wide]
fn clients_without_credentials_do_not_get_past_the_handshake() {
    let lab = Lab::with_whoami(3);
    let computer = Computer::attach(&lab);
    computer.issue_credential(&lab, "guest", &["--read-only", "--days", "1"]);
    lab.wait("the node accepts the credential", || computer.is_authorized(1, "guest"));
    let create = ["service", "create", "--detach", "--name", "web", "--network", "host", "whoami"];
    lab.docker(1, &create);
    for member in 1..=3 {
        lab.wait("the node accepts the credential", || computer.is_authorized(member, "guest"));
        let read = computer.try_docker(member, "guest", &["service", "ls"]);
        assert!(
            read.status.success() && all_output(&read).contains("web"),
            "{}",
            all_output(&read)
        );
        let refused = computer.try_docker(member, "guest", &["service", "rm", "web"]);
        assert!(
            all_output(&refused).contains("this client credential is read-only"),
            "{}",
            all_output(&refused)
        );
        let token = computer.try_docker(member, "guest", &["swarm", "join-token", "manager"]);
        assert!(!all_output(&token).contains("BRMTKN"), "a token would let it join as a node");
    }

    let (certificate, key) =
        (computer.directory.join("own.pem"), computer.directory.join("own-key.pem"));
    let (certificate_path, key_path) = (certificate.to_str(), key.to_str());
    openssl(&[
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
        "-subj",
        "/CN=guest",
        "-out",
        certificate_path.expect("a path"),
        "-keyout",
        key_path.expect("a path"),
    ]);
    let (node, node_key) = extract_identity(&lab, 2, &computer.directory);
    for member in 1..=3 {
        assert!(!computer.is_accepted(member, None), "without a certificate");
        assert!(
            !computer.is_accepted(member, Some((&certificate, &key))),
            "with a self-signed one"
        );
        assert!(!computer.is_accepted(member, Some((&node, &node_key))), "with a node's");
    }

    lab.cut(3);
    lab.wait_for_leader_other_than(3);
    lab.wait("node 3 is lost", || {
        lab.docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"])
            .contains("board3 Down")
    });
    lab.bramble(&["cluster", "access", "rm", "guest"]);
    lab.heal(3);
    lab.wait("the node that was offline refuses it too", || !computer.is_authorized(3, "guest"));
    lab.wait_until_ready();
    assert!(!computer.is_authorized(3, "guest"), "and still does");
}

#[tier::wide]
fn a_thousand_idle_connections_do_not_block_clients() {
    let lab = Lab::up(3);
    let computer = Computer::attach(&lab);
    computer.issue_credential(&lab, "laptop", &[]);
    lab.wait("the node accepts the client", || computer.is_authorized(1, "laptop"));
    let _idle = computer.open_connections(1, 1_000);
    // From the same address, so its own idle connections are evicted.
    let listing = computer.try_docker(1, "laptop", &["node", "ls", "--format", "{{.Status}}"]);
    assert_eq!(all_output(&listing).lines().collect::<Vec<_>>(), ["Ready"; 3]);
    let own = lab.docker(1, &["node", "ls", "--format", "{{.Status}}"]);
    assert_eq!(own.lines().collect::<Vec<_>>(), ["Ready"; 3]);
}
