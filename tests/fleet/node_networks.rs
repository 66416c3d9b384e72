//! Node-local volumes, networks and published ports.

use std::process::{Command, Output};

use crate::{
    lab::{Lab, all_output},
    network_faults::with_busybox,
};

/// A container that serves its host name.
const WEB: &str = "hostname > /tmp/index.html; exec httpd -f -h /tmp";

/// Starts a container that runs a shell command.
fn run(lab: &Lab, name: &str, options: &[&str], line: &str) {
    let run = ["run", "--detach", "--name", name, "--hostname", name, "--stop-timeout", "0"];
    lab.docker(1, &[&run[..], options, &["busybox", "sh", "-c", line]].concat());
}

/// Runs a shell command in a temporary container.
fn run_once(lab: &Lab, options: &[&str], line: &str) -> Output {
    lab.try_docker(1, &[&["run", "--rm"], options, &["busybox", "sh", "-c", line]].concat())
}

/// A shell command that fetches a page. The image is too minimal for busybox's `wget`.
fn fetch_command(host: &str, port: u16) -> String {
    let request = r"printf 'GET / HTTP/1.0\r\n\r\n'";
    format!("{request} | busybox nc -w 2 {host} {port} | busybox tail -n 1")
}

/// Fetches a URL from the node.
fn fetch(lab: &Lab, url: &str) -> Option<String> {
    let mut curl = lab.on_node(1, "curl");
    let output = curl.args(["--silent", "--fail", "--max-time", "5", url]).output().expect("curl");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[tier::core]
fn a_volume_persists_data_and_cannot_be_removed_while_in_use() {
    let lab = with_busybox(1);
    let options = ["--opt", "type=tmpfs", "--opt", "device=tmpfs", "--opt", "o=size=1m"];
    lab.docker(1, &["volume", "create", "--label", "room=kitchen", "films"]);
    lab.docker(1, &[&["volume", "create"], &options[..], &["memory"]].concat());
    let mounted = ["--volume", "films:/films", "--volume", "memory:/memory", "--volume", "/own"];
    run(&lab, "keeper", &mounted, "echo hello > /films/file; echo x > /memory/x; sleep 9999");
    let read = || run_once(&lab, &["--volume", "films:/here:ro"], "cat /here/file");
    lab.wait("others read it", || all_output(&read()).contains("hello"));
    let refused = lab.try_docker(1, &["volume", "rm", "films"]);
    assert!(
        all_output(&refused).contains("volume is in use - [keeper]"),
        "{}",
        all_output(&refused)
    );
    let list = |filter: &str| lab.docker(1, &["volume", "ls", "--quiet", "--filter", filter]);
    assert_eq!(list("label=room=kitchen").trim(), "films");
    assert_eq!(list("dangling=true").trim(), "");
    let volumes = lab.docker(1, &["volume", "ls", "--quiet"]);
    assert!(volumes.lines().any(|name| name.len() == 64), "{volumes}");
    lab.docker(1, &["rm", "--force", "--volumes", "keeper"]);
    assert_eq!(list("dangling=true").split_whitespace().collect::<Vec<_>>(), ["films", "memory"]);
    let output = run_once(&lab, &["--volume", "memory:/memory"], "cat /memory/x");
    assert!(!output.status.success(), "an unused tmpfs is released");
    let pruned = lab.docker(1, &["volume", "prune", "--all", "--force"]);
    assert!(pruned.contains("films") && pruned.contains("memory"), "{pruned}");
}

#[tier::wide]
fn containers_on_one_node_resolve_each_other_and_publish_ports() {
    let lab = with_busybox(1);
    lab.docker(1, &["network", "create", "front"]);
    lab.docker(1, &["network", "create", "--internal", "--subnet", "10.99.0.0/24", "back"]);
    let ports = ["--publish", "8080:80", "--publish", "127.0.0.1:8081:80", "--publish", "80"];
    run(&lab, "web", &[&["--network", "front"], &ports[..]].concat(), WEB);
    run(&lab, "db", &["--network", "back", "--ip", "10.99.0.9", "--network-alias", "sql"], WEB);
    let fetch_from = |network: &str, host: &str, port: u16| {
        all_output(&run_once(&lab, &["--network", network], &fetch_command(host, port)))
    };
    let responds = |network: &str, host: &str, port: u16, name: &str| {
        fetch_from(network, host, port).lines().any(|line| line == name)
    };
    lab.wait("the name resolves", || responds("front", "web", 80, "web"));
    assert!(responds("back", "sql", 80, "db"));
    assert!(fetch_from("back", "web", 80).contains("bad address"), "names are scoped to a network");
    let ip = lab.docker(
        1,
        &["inspect", "--format", "{{.NetworkSettings.Networks.front.IPAddress}}", "web"],
    );
    assert!(fetch_from("back", ip.trim(), 80).contains("timed out"), "networks are isolated");

    let random = lab.docker(1, &["port", "web", "80"]);
    let random = random.lines().filter_map(|line| line.strip_prefix("0.0.0.0:"));
    let random = random.max_by_key(|port| port.len()).expect("a port").to_owned();
    for at in ["10.67.0.1:8080", "127.0.0.1:8080", "127.0.0.1:8081", &format!("10.67.0.1:{random}")]
    {
        assert_eq!(fetch(&lab, &format!("http://{at}/")).as_deref(), Some("web"), "{at}");
    }
    assert_eq!(fetch(&lab, "http://10.67.0.1:8081/"), None, "that port is local to the node");
    assert!(responds("front", "10.67.0.1", 8080, "web"));
    let conflict = run_once(&lab, &["--publish", "8080:80"], "true");
    let message = "Bind for 0.0.0.0:8080 failed: port is already allocated";
    assert!(all_output(&conflict).contains(message), "{}", all_output(&conflict));

    lab.docker(1, &["network", "connect", "--alias", "shop", "back", "web"]);
    lab.wait("the alias resolves", || responds("back", "shop", 80, "web"));
    let refused = lab.try_docker(1, &["network", "rm", "back"]);
    assert!(all_output(&refused).contains("has active endpoints"), "{}", all_output(&refused));
    lab.docker(1, &["network", "disconnect", "back", "web"]);
    assert!(fetch_from("back", "shop", 80).contains("bad address"));
    lab.docker(1, &["network", "disconnect", "front", "web"]);
    lab.docker(1, &["network", "connect", "front", "web"]);
    lab.wait("the container reconnects", || responds("front", "web", 80, "web"));

    let mut flush = lab.on_node(1, "nft");
    assert!(flush.args(["flush", "ruleset"]).status().expect("nft").success());
    lab.wait("a flushed firewall is restored", || fetch(&lab, "http://10.67.0.1:8080/").is_some());
    // Container networking survives a daemon restart.
    lab.crash(1);
    lab.wait("names resolve again", || responds("front", "web", 80, "web"));
    lab.wait("the ports are still reserved", || {
        all_output(&run_once(&lab, &["--publish", "8080:80"], "true")).contains(message)
    });
    lab.docker(1, &["rm", "--force", "web", "db"]);
    assert_eq!(fetch(&lab, "http://10.67.0.1:8080/"), None);
    assert!(lab.docker(1, &["network", "prune", "--force"]).contains("front"));
}

/// The tutorial's application: a second container counts page views and has its own volume.
const APPLICATION: &str = r#"
services:
  web:
    image: busybox
    command: [sh, -c, "echo begun; mkdir /www; hostname > /www/index.html; exec httpd -f -h /www"]
    hostname: page
    ports: ["8000:80"]
    depends_on: [store]
  store:
    image: busybox
    command: [sh, -c, "echo kept > /data/index.html; exec httpd -f -p 6379 -h /data"]
    volumes: ["data:/data"]
volumes:
  data:
"#;

#[tier::wide]
fn compose_runs_an_application_on_one_node_and_leaves_nothing() {
    let lab = with_busybox(1);
    let directory = lab.directory().join("shop");
    std::fs::create_dir(&directory).expect("create the directory");
    std::fs::write(directory.join("compose.yaml"), APPLICATION).expect("write the file");
    let program = std::env::var_os("BRAMBLE_DOCKER_COMPOSE")
        .expect("BRAMBLE_DOCKER_COMPOSE names the program: use `tests/run fleet`");
    let compose = |arguments: &[&str]| {
        let mut compose = Command::new(&program);
        compose.env("DOCKER_HOST", format!("unix://{}", lab.socket(1).display()));
        let output =
            compose.current_dir(&directory).args(arguments).output().expect("run the command");
        assert!(output.status.success(), "{arguments:?}: {}", all_output(&output));
        all_output(&output)
    };
    let before = lab.docker(1, &["network", "ls", "--quiet"]);
    compose(&["up", "--detach"]);
    let page = || fetch(&lab, "http://10.67.0.1:8000/");
    lab.wait("the dashboard responds", || page().as_deref() == Some("page"));
    let store = || {
        all_output(&run_once(&lab, &["--network", "shop_default"], &fetch_command("store", 6379)))
    };
    lab.wait("the store's name resolves", || store().contains("kept"));
    assert!(compose(&["ps"]).contains("0.0.0.0:8000->80/tcp"));
    assert!(compose(&["logs", "web"]).contains("begun"));
    compose(&["stop", "--timeout", "0"]);
    assert_eq!(page(), None);
    compose(&["start"]);
    lab.wait("the project restarts", || page().is_some());
    compose(&["down", "--volumes", "--timeout", "0"]);
    assert_eq!(lab.docker(1, &["ps", "--all", "--quiet"]), "");
    assert_eq!(lab.docker(1, &["volume", "ls", "--quiet"]), "");
    assert_eq!(lab.docker(1, &["network", "ls", "--quiet"]), before);
}

#[tier::wide]
fn a_container_sees_its_subnet_and_link_local_address() {
    let lab = with_busybox(1);
    lab.docker(1, &["network", "create", "--subnet", "10.99.0.0/24", "back"]);
    run(&lab, "web", &["--network", "back"], WEB);
    let options = ["--network", "back", "--ip", "10.99.0.9", "--link-local-ip", "169.254.8.8"];
    let output = all_output(&run_once(&lab, &options, "busybox ip address; busybox ip route"));
    for expected in ["10.99.0.9/24", "10.99.0.0/24 dev eth0", "169.254.8.8/32"] {
        assert!(output.contains(expected), "{output}");
    }
    let page = || all_output(&run_once(&lab, &options, &fetch_command("web", 80)));
    lab.wait("the neighbour responds by name", || page().lines().any(|line| line == "web"));
}
