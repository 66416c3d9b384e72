//! Applications deployed with `docker stack`, and secrets that never reach a disk in plain text.

use std::{
    fs,
    io::{Read, Write},
    os::unix::{fs::PermissionsExt, net::UnixStream},
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    lab::{Lab, all_output},
    network_faults::with_busybox,
};

const STACK: &str = r#"
version: "3.9"
services:
  web:
    image: whoami
    ports: ["8080:8000"]
    networks: [back]
    secrets:
      - password
      - {source: password, target: /etc/own/password, uid: "33", gid: "34", mode: 0440}
    configs: [{source: site, target: /etc/site.conf}]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - /home/docker/data:/kept
      - data:/data
    deploy:
      replicas: 2
      placement: {max_replicas_per_node: 1}
      restart_policy: {condition: on-failure}
      resources: {limits: {cpus: "0.5", memory: 50M}}
networks: {back: {}}
volumes: {data: {}}
secrets: {password: {file: ./password.txt}}
configs: {site: {file: ./site.conf, template_driver: golang}}
"#;
const FIRST: &str = "correct horse battery staple";
const SECOND: &str = "Tr0ub4dor&3 and his brother";

/// The root directories of the nodes' containers.
fn roots(lab: &Lab) -> Vec<PathBuf> {
    let processes = (1..=lab.nodes).flat_map(|node| lab.container_processes(node));
    processes.map(|process| PathBuf::from(format!("/proc/{process}/root"))).collect()
}

fn read(root: &Path, path: &str) -> String {
    fs::read_to_string(root.join(path)).unwrap_or_default()
}

/// The files below a directory that contain `text`.
fn files_containing(directory: &Path, text: &str) -> String {
    let mut grep = Command::new("grep");
    let output = grep.args(["-rlF", "--", text]).arg(directory).output().expect("grep starts");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Whether any process has `text` in its arguments or environment.
fn is_in_any_process(text: &str) -> bool {
    let has_text = |file: PathBuf| {
        let content = fs::read(file).unwrap_or_default();
        content.windows(text.len()).any(|part| part == text.as_bytes())
    };
    let processes = fs::read_dir("/proc").expect("procfs is readable").flatten();
    let mut files =
        processes.flat_map(|process| ["cmdline", "environ"].map(|file| process.path().join(file)));
    files.any(has_text)
}

/// Pings the API socket mounted in a container.
fn ping(root: &Path) -> Option<String> {
    let mut stream = UnixStream::connect(root.join("var/run/docker.sock")).ok()?;
    write!(stream, "GET /_ping HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}

#[tier::core]
fn a_stack_is_deployed_changed_and_removed_and_its_secret_is_on_no_disk() {
    let lab = Lab::with_whoami(2);
    let file = |name: &str, text: &str| {
        fs::write(lab.directory().join(name), text).expect("write the file")
    };
    file("stack.yaml", STACK);
    file("password.txt", FIRST);
    file("site.conf", "server {{.Node.Hostname}}\n");
    let path = lab.directory().join("stack.yaml");
    let deploy = ["stack", "deploy", "--compose-file", path.to_str().expect("a path"), "shop"];
    lab.docker(2, &deploy);
    lab.wait("both containers run", || lab.running(1, "shop_web").len() == 2);

    let containers = roots(&lab);
    for root in &containers {
        assert_eq!(read(root, "run/secrets/password"), FIRST);
        assert_eq!(read(root, "etc/own/password"), FIRST);
        let mode =
            fs::metadata(root.join("etc/own/password")).expect("stat the file").permissions();
        assert_eq!(mode.mode() & 0o7777, 0o440);
        assert!(
            fs::write(root.join("run/secrets/password"), "mine").is_err(),
            "the secret is read-only"
        );
        assert!(ping(root).is_some_and(|response| response.ends_with("OK")), "{:?}", ping(root));
        fs::write(root.join("kept/here"), "1").expect("a missing bind source was created");
    }
    let sites: Vec<String> = containers.iter().map(|it| read(it, "etc/site.conf")).collect();
    assert_eq!(sites, ["server board1\n", "server board2\n"]);

    for (arguments, expected) in [
        (&["stack", "ls"][..], "shop"),
        (&["stack", "services", "shop"], "2/2"),
        (&["stack", "ps", "shop"], "shop_web.2"),
        (&["secret", "ls"], "shop_password"),
        (&["config", "inspect", "--pretty", "shop_site"], "server {{.Node.Hostname}}"),
        (&["network", "ls", "--filter", "label=com.docker.stack.namespace=shop"], "shop_back"),
    ] {
        let output = lab.docker(1, arguments);
        assert!(output.contains(expected), "{arguments:?} should print `{expected}`:\n{output}");
    }
    let refused = all_output(&lab.try_docker(1, &["secret", "rm", "shop_password"]));
    assert!(refused.contains("in use by the following service: shop_web"), "{refused}");

    let service = || lab.docker(1, &["service", "inspect", "-f", "{{json .}}", "shop_web"]);
    let before = service();
    lab.docker(1, &deploy);
    assert_eq!(service(), before, "unchanged services are not updated");
    let diff = |lab: &Lab| {
        let path = path.to_str().expect("a path");
        let output = lab.try_bramble(&["stack", "diff", "--compose-file", path, "shop"]);
        (output.status.code(), all_output(&output))
    };
    assert_eq!(diff(&lab).0, Some(0), "{}", diff(&lab).1);

    file("password.txt", SECOND);
    let (code, plan) = diff(&lab);
    assert_eq!(code, Some(1), "{plan}");
    assert!(plan.contains("shop_password with new content") && !plan.contains(SECOND), "{plan}");
    lab.docker(1, &deploy);
    lab.wait("both containers have the new secret", || {
        let containers = roots(&lab);
        containers.len() == 2
            && containers.iter().all(|root| read(root, "run/secrets/password") == SECOND)
    });
    assert!(is_in_any_process("PATH="), "the search works");
    assert!(![FIRST, SECOND].into_iter().any(is_in_any_process), "a secret is in argv or environ");
    for node in 1..=2 {
        let directory = lab.directory().join(node.to_string());
        assert_ne!(files_containing(&directory, "hostname = "), "", "the search works");
        for secret in [FIRST, SECOND] {
            assert_eq!(
                files_containing(&directory, secret),
                "",
                "node {node} stored a plain secret"
            );
        }
    }

    lab.docker(1, &["stack", "rm", "shop"]);
    lab.wait("no container is left", || roots(&lab).is_empty());
    for noun in ["secret", "config"] {
        assert_eq!(lab.docker(1, &[noun, "ls", "--quiet"]), "");
    }
}

#[tier::wide]
fn a_service_reloads_a_new_secret_on_a_signal_without_restarting() {
    let lab = with_busybox(1);
    let file = lab.directory().join("password.txt");
    let secret = |verb: &str, content: &str| {
        fs::write(&file, content).expect("write the file");
        lab.bramble(&["secret", verb, "password", file.to_str().expect("a path")]);
    };
    secret("create", FIRST);
    let line = "show() { echo $(cat /run/secrets/password); }; trap show HUP; show; while sleep 0.1; do :; done";
    let create = |signal: &str| {
        let create = ["service", "create", "-d", "--name", "web", "--secret", "password"];
        let rest = ["--label", &format!("bramble.reload={signal}"), "busybox", "sh", "-c", line];
        lab.try_docker(1, &[&create[..], &rest].concat())
    };
    assert!(all_output(&create("SIGHOP")).contains("`SIGHOP` is not one of SIGHUP"));
    assert!(create("SIGHUP").status.success());
    let has_read = |all: &[&str]| {
        let logs = || all_output(&lab.try_docker(1, &["service", "logs", "--raw", "web"]));
        lab.wait(&format!("the service logs {all:?}"), || logs().lines().eq(all.iter().copied()));
    };
    has_read(&[FIRST]);
    let containers = roots(&lab);
    secret("update", SECOND);
    has_read(&[FIRST, SECOND]);
    // A restarted daemon does not send the signal again.
    lab.crash(1);
    lab.wait_until_ready();
    secret("update", "short");
    has_read(&[FIRST, SECOND, "short"]);
    assert_eq!(roots(&lab), containers, "the container is unchanged");
    lab.docker(1, &["service", "scale", "--detach", "web=2"]);
    has_read(&[FIRST, SECOND, "short", "short"]);
    assert_eq!(files_containing(&lab.directory().join("1"), SECOND), "");
}
