//! `bramble node logs` and `bramble doctor`.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::{fs::PermissionsExt, net::UnixListener},
    path::Path,
    process::{Command, Output, Stdio},
};

use crate::{
    computer::Computer,
    lab::{Lab, all_output, binary},
};

/// Every planted value contains this.
const CANARY: &str = "canary";

/// Settings whose failures the daemon logs. Every address is the node's own loopback.
const SECRET_SETTINGS: &str = r#"
[wifi]
ssid = "canary-ssid"
password = "canary-wifi-password"
[images]
proxy = "http://canary-user:canary-proxy@127.0.0.1:9"
[mqtt]
url = "mqtt://127.0.0.1:9"
username = "canary-mqtt-user"
password = "canary-mqtt-password"
[owner]
password = "canary-admin-password"
"#;

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn failure(output: &Output) -> String {
    assert!(!output.status.success(), "{}", all_output(output));
    all_output(output)
}

/// Adds a line to a node's log, as its supervisor would.
fn plant_in_log(lab: &Lab, node: u8, text: &str) {
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock");
    let run_dir = lab.directory().join(node.to_string());
    bramble_host::daemon_log::Writer::new(&run_dir).append(now, text).expect("it is written");
}

/// Runs `bramble doctor` and returns its output and the unpacked bundle, by path below its root.
fn doctor(lab: &Lab) -> (String, BTreeMap<String, String>) {
    let directory = tempfile::tempdir().expect("create a directory");
    let bundle = directory.path().join("bundle.tar.gz");
    let arguments = ["doctor", "--output", bundle.to_str().expect("a path")];
    let output = lab.bramble(&arguments);
    assert_eq!(fs::metadata(&bundle).expect("a bundle").permissions().mode() & 0o777, 0o600);
    assert!(failure(&lab.try_bramble(&arguments)).contains("already exists"));
    let mut tar = Command::new("tar");
    let listing = tar.arg("-xvzf").arg(&bundle).current_dir(&directory).output().expect("tar");
    assert!(listing.status.success(), "{}", all_output(&listing));
    let read = |path: &str| {
        let text = fs::read_to_string(directory.path().join(path)).expect("a text file");
        (path.split_once('/').expect("a root directory").1.to_owned(), text)
    };
    (output, String::from_utf8_lossy(&listing.stdout).lines().map(read).collect())
}

fn of_node<'a>(bundle: &'a BTreeMap<String, String>, node: u8, file: &str) -> &'a str {
    let prefix = format!("nodes/board{node}-");
    let found = bundle.iter().find(|(path, _)| path.starts_with(&prefix) && path.ends_with(file));
    found.unwrap_or_else(|| panic!("no {file} of node {node} in {:?}", bundle.keys())).1
}

#[tier::wide]
fn logs_survive_a_crash_and_reach_a_remote_client_through_any_node() {
    let lab = Lab::up(2);
    lab.crash(2);
    let logs = |line: &str| lab.try_bramble(&words(&format!("node logs {line}")));
    lab.wait("the restarted daemon responds", || {
        all_output(&logs("board2")).matches("node starting").count() >= 2
    });
    let log = all_output(&logs("board2"));
    let (before, after) = log.split_once("the daemon exited; restarting it").expect("the crash");
    assert!(before.contains("hostname=board2") && after.contains("hostname=board2"), "{log}");
    lab.wait_until_ready();
    assert!(doctor(&lab).0.contains("the daemon crashed once"));

    let id = lab.docker(1, &words("node inspect --format {{.ID}} board2"));
    let stamped = all_output(&logs(&format!("-t --tail 2 {}", &id[..12])));
    assert_eq!(stamped.lines().count(), 2, "{stamped}");
    stamped.split(' ').next().expect("a word").parse::<jiff::Timestamp>().expect("a timestamp");
    assert_eq!(all_output(&logs("--since 2200-01-01T00:00:00Z")), "");
    assert!(all_output(&logs("--since 1h self")).contains("hostname=board1"));
    assert!(all_output(&logs("--kernel --tail 1 board2")).starts_with('['));
    assert!(all_output(&logs("--panic board2")).contains("No saved kernel panic"));
    assert!(failure(&logs("board9")).contains("node board9 not found"));
    assert!(failure(&logs("--tail many")).contains("invalid --tail"));

    let computer = Computer::attach(&lab);
    let remote = |credential: &str, line: &str| {
        let mut bramble = computer.command(binary().to_str().expect("a path"));
        bramble.args(["--host", "tcp://10.67.0.1", "--cert-path"]).arg(computer.bundle(credential));
        bramble.args(words(line));
        bramble
    };
    computer.issue_credential(&lab, "guest", &["--read-only"]);
    computer.issue_credential(&lab, "admin", &[]);
    lab.wait("the node accepts the credentials", || computer.is_authorized(1, "admin"));
    for line in ["node logs board2", "doctor --markdown"] {
        let refusal = failure(&remote("guest", line).output().expect("bramble starts"));
        assert!(refusal.contains("read-only"), "{refusal}");
    }
    let markdown =
        all_output(&remote("admin", "doctor --markdown").output().expect("bramble starts"));
    assert!(markdown.contains("### board2") && markdown.contains("| CPUs and memory | detected |"));

    let followed = lab.directory().join("followed");
    let mut follow = remote("admin", "node logs --follow --tail 1 board2");
    follow.stdout(fs::File::create(&followed).expect("create the file")).stderr(Stdio::null());
    let mut follower = follow.spawn().expect("bramble starts");
    let output = || fs::read_to_string(&followed).expect("text");
    lab.wait("the last line arrives", || !output().is_empty());
    plant_in_log(&lab, 2, "title \x1b]0;x\x07");
    lab.wait("a new line arrives, escaped", || output().contains(r"title \x1b]0;x\x07"));
    lab.kill(2);
    lab.wait("the follower ends", || follower.try_wait().expect("a child").is_some());
    assert!(!follower.wait().expect("a child").success(), "an interrupted log is an error");
}

#[tier::wide]
fn logs_and_doctor_work_without_a_quorum() {
    let lab = Lab::up(4);
    lab.wait("three nodes vote", || voters(&lab).len() == 3);
    let lost: Vec<u8> = voters(&lab).into_iter().filter(|node| *node != 1).take(2).collect();
    let survivor = (2..=4).find(|node| !lost.contains(node)).expect("a second survivor");
    lab.kill(lost[0]);
    lab.cut(lost[1]);
    lab.wait("the quorum is lost", || lab.get(1, "/nodes").is_none());

    let log = lab.bramble(&["node", "logs", &format!("board{survivor}")]);
    assert!(log.contains(&format!("hostname=board{survivor}")), "{log}");
    let refusal = failure(&lab.try_bramble(&["node", "logs", &format!("board{}", lost[0])]));
    assert!(refusal.contains("is not available"), "{refusal}");
    let (output, bundle) = doctor(&lab);
    assert!(output.contains("2 of 4 nodes") && output.contains("no leader"), "{output}");
    for node in lost {
        let heading = output.lines().find(|line| line.starts_with(&format!("board{node} ")));
        assert!(heading.is_some_and(|line| line.contains("unreachable")), "{output}");
        assert!(!of_node(&bundle, node, "error.txt").is_empty());
    }
    assert!(of_node(&bundle, survivor, "daemon.log").contains("node starting"));
    assert!(bundle["cluster.json"].contains("board4"));
}

fn voters(lab: &Lab) -> Vec<u8> {
    let votes = |node: &u8| {
        let member = lab.get(*node, "/bramble/board").unwrap_or_default();
        member["consensus"]["voters"].as_array().is_some_and(|ids| ids.contains(&member["node"]))
    };
    (1..=lab.nodes).filter(votes).collect()
}

#[tier::wide]
fn logs_and_doctor_work_outside_a_cluster() {
    let lab = Lab::standalone(1);
    assert!(lab.bramble(&["node", "logs", "board1"]).contains("node starting"));
    let (output, bundle) = doctor(&lab);
    assert!(output.contains("not in a cluster") && !output.contains("no leader"), "{output}");
    assert!(!bundle.contains_key("cluster.json"));
    assert!(of_node(&bundle, 1, "metrics.txt").contains("node_load1"));
    assert!(!of_node(&bundle, 1, "kernel.log").is_empty());
}

#[tier::core]
fn the_bundle_contains_no_planted_secret() {
    let lab = Lab::with_whoami(3);
    lab.configure(2, |text| {
        text.replace("[board]", "[board]\nlabels = { room = \"canary-engine-label\" }")
            + SECRET_SETTINGS
    });
    lab.wait_until_ready();
    let file = lab.directory().join("document");
    for (kind, content) in [("secret", "canary-secret-data"), ("config", "a: canary-config-data")] {
        fs::write(&file, content).expect("write the file");
        let line = format!("{kind} create --label a=canary-{kind}-label one {}", file.display());
        lab.docker(1, &words(&line));
    }
    for line in [
        "node update --label-add a=canary-node-label board2",
        "network create -d overlay --label a=canary-network-label back",
        "volume create --label a=canary-volume-label -o type=cifs -o device=//127.0.0.1/share \
         -o o=username=canary-share-user,password=canary-share-password share",
        "service create -d --name web --mode global --secret one --config one -e A=canary-env \
         --label a=canary-label --container-label a=canary-container-label whoami",
        "service create -d --name broken --constraint node.labels.a==canary-node-label \
         --health-cmd canary-health --entrypoint /canary-program whoami --pin=canary-argument",
        "run -d --name own -e A=canary-own-env -l com.docker.compose.oneoff=canary-own-label whoami",
        "create --name idle --entrypoint /canary-own-program whoami canary-own-argument",
    ] {
        lab.docker(2, &words(line));
    }
    assert!(!lab.try_docker(2, &["start", "idle"]).status.success());
    lab.wait("a task error quotes its command", || {
        lab.docker(1, &words("service ps --no-trunc broken")).contains("canary-program")
    });
    lab.wait("web runs", || lab.running(1, "web").len() == 3);
    lab.wait("node 2 has the cluster state", || voters(&lab).contains(&2));

    // No message quotes most of these values today, so the test logs them itself.
    let token = lab.bramble(&words("cluster join-token -q worker"));
    let settings = fs::read_to_string(lab.directory().join("2/bramble.toml")).expect("settings");
    let key = settings.split('"').find(|word| word.len() == 64).expect("the cluster key");
    let planted = "ssid wifi-password user proxy mqtt-user mqtt-password engine-label secret-data \
                   config-data secret-label config-label node-label network-label volume-label \
                   share-user share-password env label container-label health argument own-env \
                   own-label own-argument";
    let planted = words(planted).iter().map(|it| format!("{CANARY}-{it} ")).collect::<String>();
    plant_in_log(&lab, 2, &format!("planted {planted}{key} {token} ftp://me:canary-url@host"));
    assert!(lab.bramble(&words("node logs board2")).contains("canary-env"));

    let (output, bundle) = doctor(&lab);
    for (path, text) in bundle.iter().chain([(&"the output".to_owned(), &output)]) {
        for secret in [CANARY, key, token.trim(), "pbkdf2", "PRIVATE KEY"] {
            let line = text.lines().find(|line| line.contains(secret));
            assert_eq!(line, None, "{path} contains {secret}");
        }
    }
    assert!(of_node(&bundle, 2, "daemon.log").contains("planted [redacted]"));
    assert!(of_node(&bundle, 2, "node.json").contains(r#""wifi.password": "[redacted]""#));
    assert!(of_node(&bundle, 2, "metrics.txt").contains("name=\"own\""));
    assert!(bundle["cluster.json"].contains("broken.1"));
    assert!(output.to_lowercase().contains("service broken "), "{output}");
}

/// Serves what an older release returns for a route that it does not have.
fn serve_older_release(socket: &Path) {
    let listener = UnixListener::bind(socket).expect("a socket");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let body = r#"{"message":"page not found"}"#;
            let head = format!("HTTP/1.1 404 Not Found\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + body).as_bytes()).expect("the client reads");
        }
    });
}

#[tier::wide]
fn an_older_release_is_named_as_the_cause() {
    let directory = tempfile::tempdir().expect("create a directory");
    let socket = directory.path().join("old.sock");
    serve_older_release(&socket);
    for line in ["node logs pi-2", "doctor"] {
        let mut bramble = Command::new(binary());
        bramble.current_dir(&directory).arg("--host").arg(&socket).args(words(line));
        let message = failure(&bramble.output().expect("bramble starts"));
        assert!(message.contains("the connected node runs an older release"), "{message}");
    }
    assert_eq!(
        fs::read_dir(&directory).expect("list the directory").count(),
        1,
        "no bundle is written"
    );
}
