//! Everyday commands of `bramble` and `docker` against tasks, stacks and images.

use std::{
    fs::{self, File},
    process::{Child, Command, Output, Stdio},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::registry;

use crate::lab::{Lab, all_output, binary};

const CREATE: &str = "service create --stop-grace-period 100ms --update-monitor 100ms";

/// Two nodes, and a BusyBox image named `box`.
fn lab_with_busybox() -> Lab {
    let lab = Lab::up(2);
    bramble(&lab, &format!("image load -i {}", write_image(&lab, "1000")));
    lab
}

fn write_image(lab: &Lab, seconds: &str) -> String {
    let archive = lab.directory().join("box.tar");
    ImageBuilder::new()
        .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
        .directory("tmp", 0o1777)
        .command(["/bin/busybox", "sleep", seconds])
        .write_archive(
            &"box".parse().expect("a name"),
            File::create(&archive).expect("create the file"),
        )
        .expect("these tests need the package busybox-static");
    archive.display().to_string()
}

/// Runs a shell command against the first node. `$BRAMBLE` is the CLI.
fn shell(lab: &Lab, line: &str) -> Output {
    let mut command = Command::new("sh");
    command.env("DOCKER_HOST", lab.docker_host(1)).env("BRAMBLE", binary());
    command.args(["-c", line]).output().expect("a shell")
}

fn run(lab: &Lab, line: &str) -> String {
    let output = shell(lab, line);
    assert!(output.status.success(), "{line}: {}", all_output(&output));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn bramble(lab: &Lab, arguments: &str) -> String {
    run(lab, &format!("$BRAMBLE {arguments}"))
}

#[tier::core]
fn exec_reaches_a_task_on_another_node_by_any_name() {
    let lab = lab_with_busybox();
    bramble(&lab, &format!("{CREATE} --name web --constraint node.hostname==board2 box"));
    let id = bramble(&lab, "task inspect -f {{.ID}} web.1");
    for name in ["web.1", &format!("web.1.{id}"), &format!("web.1.{}", &id[..12])] {
        assert_eq!(bramble(&lab, &format!("exec {name} busybox echo hi")), "hi");
        assert_eq!(run(&lab, &format!("docker inspect -f {{{{.Id}}}} {name}")), id);
        bramble(&lab, &format!("logs {name}"));
        run(&lab, &format!("docker logs {name} && docker cp {name}:/tmp -"));
    }
    let script = "busybox sh -c 'echo $A $PWD; busybox id -u >&2; exit 7'";
    let output = shell(&lab, &format!("$BRAMBLE exec -e A=1 -u 12 -w /tmp web {script}"));
    assert_eq!(output.status.code(), Some(7), "{}", all_output(&output));
    assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"1 /tmp\n"[..], &b"12\n"[..]));
    assert_eq!(shell(&lab, "$BRAMBLE exec web missing").status.code(), Some(127));
    let piped = "head -c 4000000 /dev/zero | $BRAMBLE exec -i web busybox cat | wc -c";
    assert_eq!(run(&lab, piped), "4000000");
    let terminal = "stty rows 33 cols 101; $BRAMBLE exec -it web busybox stty size";
    assert!(run(&lab, &format!("script -qec '{terminal}' /dev/null")).contains("33 101"));
    bramble(&lab, "service restart web");
    assert_ne!(run(&lab, "docker inspect -f {{.Id}} web.1"), id);
}

#[tier::wide]
fn one_shot_services_finish_and_their_stack_has_one_log() {
    let lab = lab_with_busybox();
    let create =
        format!("{CREATE} --restart-condition none --label com.docker.stack.namespace=shop");
    for (name, flags) in [("one", ""), ("two", "--tty"), ("three", "")] {
        bramble(&lab, &format!("{create} --name {name} {flags} box busybox echo {name}"));
    }
    let log = bramble(&lab, "logs --raw shop");
    assert_eq!(log.lines().collect::<Vec<_>>(), ["one", "two", "three"]);
    assert!(bramble(&lab, "why shop").contains("of 3 services"));
    let failed =
        all_output(&shell(&lab, &format!("$BRAMBLE {create} --name bad box busybox false")));
    assert!(failed.contains("will not be restarted"), "{failed}");
}

#[tier::wide]
fn standalone_containers_accept_log_drivers_link_removal_and_commits() {
    let lab = lab_with_busybox();
    let warning = run(&lab, "docker run -d --name db --log-driver journald box 2>&1");
    assert!(warning.contains("log driver journald is not supported"), "{warning}");
    run(&lab, "docker run -d --name app --link db:store box");
    lab.docker(2, &["rm", "--link", "/app/store"]);
    assert!(!run(&lab, "docker inspect app").contains("db:store"));
    assert!(!shell(&lab, "docker rm --link app/store").status.success());
    run(&lab, "docker commit db child");
    let parent = run(&lab, "docker image inspect -f {{.Id}} box");
    assert_eq!(bramble(&lab, "image inspect -f {{.Parent}} child"), parent);
}

/// A registry process that ends with the test.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tier::wide]
fn a_pulled_tag_follows_its_registry_and_an_assigned_tag_does_not() {
    const IMAGE: &str = "127.0.0.1:5001/box:latest";
    let lab = Lab::up(2);
    let directory = lab.directory().join("registry");
    fs::create_dir(&directory).expect("create the directory");
    let config = registry::configure(&directory, "127.0.0.1:5001", "");
    let servers = [1, 2].map(|node| {
        let mut server = lab.on_node(node, "docker-registry");
        server.arg("serve").arg(&config).stdout(Stdio::null()).stderr(Stdio::null());
        Server(server.spawn().expect("docker-registry is installed"))
    });
    let publish = |node: u8, seconds: &str| {
        let mut copy = lab.on_node(node, "skopeo");
        copy.args(["--insecure-policy", "copy", "--dest-tls-verify=false"]);
        copy.arg(format!("oci-archive:{}", write_image(&lab, seconds)));
        copy.arg(format!("docker://{IMAGE}"));
        lab.wait("the push succeeds", || copy.output().expect("skopeo").status.success());
    };
    let resolve = || {
        let response = lab.get(1, &format!("/distribution/{IMAGE}/json")).expect("a descriptor");
        response["Descriptor"]["digest"].clone()
    };
    let leader = lab.leader(1).expect("a leader");
    let holder = 3 - leader;
    let pull = format!("image pull --node board{holder} {IMAGE}");
    publish(holder, "1");
    bramble(&lab, &pull);
    let first = resolve();
    publish(leader, "2");
    let second = resolve();
    assert_ne!(first, second);
    lab.docker(1, &["tag", IMAGE, IMAGE]);
    assert_eq!(resolve(), first);
    bramble(&lab, &pull);
    publish(leader, "1000");
    let third = resolve();
    assert_ne!(second, third);
    bramble(
        &lab,
        &format!("{CREATE} --name app --constraint node.hostname==board{leader} {IMAGE}"),
    );
    drop(servers);
    assert_eq!(resolve(), third, "the fallback does not downgrade a service");
    bramble(&lab, "service rm app");
    assert_eq!(resolve(), second, "the cluster's copy is the fallback");
}
