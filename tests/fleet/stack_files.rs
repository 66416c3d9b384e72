//! The relative paths of a stack, deployed from a computer whose files the nodes cannot see.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::Command,
};

use tempfile::TempDir;

use crate::{
    lab::{Lab, all_output, binary},
    network_faults::with_busybox,
};

const DEPLOY: &str = "timeout 120 \"$BRAMBLE\" stack deploy -q shop";
const DOCKER_DEPLOY: &str = "docker stack deploy --detach -c compose.yaml shop";

/// A project that commands see at a path which exists only in their own mount namespace.
struct Checkout(TempDir);

impl Checkout {
    /// Each service is given by its name, image and volumes.
    fn new(services: &[(&str, &str, &str)]) -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        fs::create_dir(checkout.0.path().join("view")).unwrap();
        let mut compose = "version: '3.9'\nservices:\n".to_owned();
        for (name, image, volumes) in services {
            compose += &format!(
                "  {name}:\n    image: {image}\n    command: sleep 9999\n    volumes: [{volumes}]\n    \
                 stop_grace_period: 100ms\n    deploy: {{update_config: {{monitor: 100ms}}}}\n"
            );
        }
        checkout.write("compose.yaml", &compose, 0o644);
        checkout
    }

    fn write(&self, path: &str, text: &str, mode: u32) -> PathBuf {
        let path = self.0.path().join("files/project").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        path
    }

    fn run(&self, lab: &Lab, line: &str) -> Result<String, String> {
        let script = format!("mount --bind files view && cd view/project && {line}");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script]).current_dir(self.0.path());
        command.env("BRAMBLE", binary()).env("DOCKER_HOST", lab.docker_host(1));
        let output = command.output().unwrap();
        if output.status.success() { Ok(all_output(&output)) } else { Err(all_output(&output)) }
    }
}

/// The node and the container of a service's only task, once it runs.
fn task(lab: &Lab, service: &str) -> (u8, String) {
    let mut found = None;
    lab.wait("the task runs", || {
        found = lab.running(1, service).first().map(|node| {
            let ids = lab.docker(*node, &["ps", "-q", "--filter", &format!("name={service}")]);
            (*node, ids.trim().to_owned())
        });
        found.as_ref().is_some_and(|(_, id)| id.lines().count() == 1)
    });
    found.unwrap()
}

fn shell(lab: &Lab, service: &str, line: &str) -> String {
    let (node, container) = task(lab, service);
    let output = lab.docker(node, &["exec", &container, "sh", "-ec", line]);
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tier::core]
fn files_arrive_and_what_the_service_wrote_survives_redeployments_and_a_move() {
    let lab = with_busybox(2);
    let volumes = "./data:/data, ./acme.json:/acme.json, ../shared.conf:/shared.conf:ro, /cache";
    let services = [("app", "stateful", volumes), ("worker", "busybox", "./data/sub:/sub")];
    let checkout = |version: &str| {
        let checkout = Checkout::new(&services);
        checkout.write("data/sub/conf", version, 0o750);
        checkout.write("data/state", version, 0o644);
        checkout.write("../shared.conf", version, 0o640);
        checkout.write("acme.json", "", 0o600);
        checkout
    };
    let first = checkout("1\n");
    first.write("Dockerfile", "FROM busybox\nVOLUME /declared\n", 0o644);
    first.run(&lab, "DOCKER_BUILDKIT=0 docker build -t stateful .").unwrap();
    first.run(&lab, DEPLOY).unwrap();
    first.run(&lab, "\"$BRAMBLE\" stack diff shop").unwrap();
    let modes = "busybox stat -c %a /data/sub/conf /shared.conf /acme.json";
    assert_eq!(shell(&lab, "shop_app", modes), "750 640 600");
    let written = "/data/state /data/sub/own /acme.json /cache/a /declared/a";
    shell(&lab, "shop_app", &format!("echo own | busybox tee {written}"));
    assert_eq!(shell(&lab, "shop_worker", "cat /sub/conf /sub/own"), "1 own");

    let read = format!("cat /data/sub/conf /shared.conf {written}");
    let output = checkout("2\n").run(&lab, DEPLOY).unwrap();
    assert!(output.contains("./data: skipped state"), "{output}");
    assert_eq!(shell(&lab, "shop_app", &read), "2 2 own own own own own");

    let other = 3 - task(&lab, "shop_app").0;
    lab.bramble(&["volume", "move", "shop.data", &format!("board{other}")]);
    lab.bramble(&["stack", "rm", "shop"]);
    let refusal = first.run(&lab, DOCKER_DEPLOY).unwrap_err();
    assert!(refusal.contains("bramble stack deploy"), "{refusal}");
    checkout("3\n").run(&lab, DEPLOY).unwrap();
    assert_eq!(shell(&lab, "shop_app", &read), "3 3 own own own own own");
}

#[tier::core]
fn read_only_files_follow_their_service_and_survive_a_prune() {
    let lab = with_busybox(2);
    let checkout = Checkout::new(&[("web", "busybox", "./html:/html:ro, ./large:/large:ro")]);
    checkout.write("html/index.html", "hello\n", 0o644);
    let large = File::create(checkout.write("large", "", 0o644)).unwrap();
    large.set_len(1 << 40).unwrap();
    let refusal = checkout.run(&lab, DEPLOY).unwrap_err();
    assert!(refusal.contains("cannot send ./large: it exceeds the limit of 1 GiB"), "{refusal}");
    large.set_len(3_000_000).unwrap();
    checkout.run(&lab, DEPLOY).unwrap();
    let node = task(&lab, "shop_web").0;
    lab.docker(1, &["service", "scale", "--detach", "shop_web=0"]);
    lab.wait("the task is gone", || lab.docker(node, &["ps", "-aq"]).is_empty());
    lab.docker(1, &["system", "prune", "--all", "--force"]);
    lab.docker(1, &["node", "update", "--availability", "drain", &format!("board{node}")]);
    lab.docker(1, &["service", "scale", "--detach", "shop_web=1"]);
    let read = "cat /html/index.html; busybox stat -c %s /large";
    assert_eq!(shell(&lab, "shop_web", read), "hello 3000000");
}

#[tier::core]
fn a_bind_mount_of_the_clients_path_is_adopted_from_another_directory() {
    let lab = with_busybox(2);
    let services = [("db", "busybox", "./data:/data"), ("log", "busybox", "./logs:/logs")];
    Checkout::new(&services).run(&lab, DOCKER_DEPLOY).unwrap();
    shell(&lab, "shop_db", "echo row > /data/table");
    shell(&lab, "shop_log", "echo line > /logs/today");
    lab.docker(1, &["service", "rm", "shop_log"]);

    let elsewhere = Checkout::new(&services);
    let refusal = elsewhere.run(&lab, DOCKER_DEPLOY).unwrap_err();
    assert!(refusal.contains("bramble.new-bind"), "{refusal}");
    elsewhere.write("data/table", "stale\n", 0o644);
    elsewhere.run(&lab, DEPLOY).unwrap();
    assert_eq!(shell(&lab, "shop_db", "cat /data/table"), "row");
    assert_eq!(shell(&lab, "shop_log", "cat /logs/today"), "line");

    // The directory that a move leaves behind is not mistaken for another stack's data.
    let other = 3 - task(&lab, "shop_db").0;
    lab.bramble(&["volume", "move", "shop.data", &format!("board{other}")]);
    assert_eq!(shell(&lab, "shop_db", "cat /data/table"), "row");
    elsewhere.run(&lab, "\"$BRAMBLE\" stack deploy --dry-run blog").unwrap();
}

#[tier::core]
fn a_running_tasks_anonymous_volume_is_replaced_only_on_request() {
    let lab = with_busybox(1);
    let checkout = Checkout::new(&[("db", "busybox", "/data")]);
    checkout.run(&lab, DOCKER_DEPLOY).unwrap();
    task(&lab, "shop_db");
    let refusal = checkout.run(&lab, DEPLOY).unwrap_err();
    assert!(refusal.contains("bramble service scale shop_db=0"), "{refusal}");
    lab.bramble(&["service", "scale", "shop_db=0"]);
    checkout.run(&lab, DEPLOY).unwrap();
}

#[tier::core]
fn a_lost_content_image_blocks_only_an_empty_volume() {
    let lab = with_busybox(1);
    lab.docker(
        1,
        &["run", "--rm", "-v", "full:/data", "busybox", "sh", "-c", "echo row > /data/a"],
    );
    for name in ["full", "empty"] {
        let mount = format!("src={name},dst=/data,volume-label=bramble.content=sha256:{:064}", 1);
        let create = ["service", "create", "--detach", "--name", name, "--mount", &mount];
        lab.docker(1, &[&create[..], &["busybox", "sleep", "9999"]].concat());
    }
    assert_eq!(shell(&lab, "full", "cat /data/a"), "row");
    lab.wait("the other task reports its error", || {
        lab.docker(1, &["service", "ps", "--no-trunc", "empty"]).contains("deploy the stack again")
    });
    assert!(lab.running(1, "empty").is_empty());
}
