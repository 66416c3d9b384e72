//! Container logs across reboots, and forwarding to real servers.

use std::process::{Child, Stdio};

use crate::project::Project;

const SAVED: &str = "../1/data/saved-logs";
const STACK: &str = "
services:
  kept:
    image: busybox
    command: sh -c 'echo marker-$$(hostname); sleep 1d'
    logging: {driver: local, options: {max-size: 1m}}
  failing:
    image: busybox
    command: sh -c 'seq 500; echo marker; exit 3'
    deploy: {restart_policy: {condition: none}}
  plain:
    image: busybox
    command: sh -c 'echo volatile; sleep 1d'
";

/// A process in node 1's network namespace that ends with the test.
struct Server(Child);

impl Server {
    fn start(project: &Project, line: &str) -> Self {
        let mut shell = project.lab.on_node(1, "sh");
        shell.args(["-c", &format!("cd '{}' && exec {line}", project.run("pwd"))]);
        Self(shell.stdin(Stdio::piped()).spawn().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[tier::core]
fn saved_logs_outlive_a_reboot_and_are_removed_with_their_tasks() {
    let project = Project::new(1);
    project.refused("docker create --log-opt max-size=lots busybox", "invalid max-size");
    project.write("stack.yml", STACK);
    project.run("docker stack deploy -c stack.yml s");
    project.run("docker run -d --name failed busybox sh -c 'echo marker; exit 1'");
    project.run(
        "docker run -d --name kept --stop-signal TERM --log-opt max-size=1m busybox \
         sh -c 'trap \"echo bye; exit\" TERM; echo marker; sleep 1d & wait'",
    );
    project.await_output("docker service logs s_plain", "volatile");
    project.await_output(&format!("grep -rl --include '*[0-9]' marker {SAVED} | wc -l"), "4");
    assert_eq!(project.run(&format!("grep -rl volatile {SAVED} | wc -l")), "0");
    let before = project.run("docker service logs --raw s_kept");

    project.lab.kill(1);
    project.lab.start(1);
    project.await_output("docker service logs s_kept 2>&1 | grep -c marker", "2");
    assert!(project.run("docker service logs --raw s_kept").starts_with(&before));
    assert_eq!(
        project.run("docker service logs --raw s_failing"),
        project.run("seq 402 500; echo marker")
    );
    assert_eq!(project.run("docker logs failed"), "marker");
    project.run("docker start kept && docker stack rm s");
    project.await_output("docker logs kept", "marker\nmarker\n");
    project.await_output(&format!("ls {SAVED}/tasks | wc -l"), "0");

    project.run(&format!("kill {}", project.lab.supervisor(1)));
    project.lab.wait("the node has shut down and starts", || {
        project.lab.try_bramble(&["lab", "start", "1"]).status.success()
    });
    project.await_output("docker logs kept", "marker\nmarker\nbye\n");
    project.run("docker rm kept failed");
    assert_eq!(project.run(&format!("find {SAVED} -mindepth 2")), "");
}

#[tier::wide]
fn syslog_gets_each_line_once_across_outages_and_a_daemon_restart() {
    let project = Project::new(1);
    let (here, driver) = (project.run("pwd"), "--log-driver syslog --log-opt syslog-address");
    for command in ["create", "service create -d"] {
        project
            .refused(&format!("docker {command} {driver}=nas busybox"), "invalid syslog-address");
    }
    project.run(&format!(
        "docker service create -d --name web {driver}=tcp://127.0.0.1 \
         --log-opt 'tag={{{{.Name}}}}/{{{{.ID}}}}' busybox sh -c 'echo line-1; sleep 1d'"
    ));
    project.await_output("docker node inspect self", "cannot forward container logs");
    project
        .refused(&format!("docker service update -d {driver}=nas web"), "invalid syslog-address");
    project.write(
        "rsyslog.conf",
        &format!(
            r#"module(load="imtcp") input(type="imtcp" address="127.0.0.1" port="514")
module(load="imudp") input(type="imudp" address="127.0.0.1" port="514")
module(load="imuxsock" SysSock.Use="off") input(type="imuxsock" Socket="{here}/socket")
template(name="t" type="string" string="%pri-text% %syslogtag% %msg%\n")
action(type="omfile" file="{here}/received" template="t")
"#
        ),
    );
    let root = std::env::var("BRAMBLE_RSYSLOG").expect("tests/run sets BRAMBLE_RSYSLOG");
    let rsyslog = format!(
        "{root}/usr/sbin/rsyslogd -n -iNONE -f {here}/rsyslog.conf -M {root}/usr/lib/*/rsyslog"
    );
    let server = Server::start(&project, &rsyslog);
    let tag = project.run("docker ps --format {{.Names}}/{{.ID}}");
    project.await_output("cat received", &format!("daemon.info {tag}["));
    let print = |line: &str| {
        project.run(&format!("docker exec $(docker ps -q) sh -c 'echo {line} >/proc/1/fd/1'"));
        project.await_output("cat received", line);
    };
    project.lab.crash(1);
    project.lab.wait_until_ready();
    project.await_output("docker ps", "web");
    print("line-2");
    drop(server);
    let _server = Server::start(&project, &rsyslog);
    print("line-3");
    assert_eq!(project.run("grep -o line-. received"), "line-1\nline-2\nline-3");

    for (tag, options) in [
        ("udp", "udp://127.0.0.1 --log-opt syslog-format=rfc5424micro"),
        ("unix", "unixgram://$PWD/socket"),
    ] {
        project.run(&format!(
            "docker run --rm {driver}={options} --log-opt tag={tag} \
             --log-opt syslog-facility=local3 busybox sh -c 'echo brief >&2'"
        ));
        project.await_output("grep brief received", &format!("local3.err {tag}["));
    }
}

#[tier::wide]
fn syslog_over_tls_verifies_both_sides() {
    let project = Project::new(1);
    project.run(
        "openssl req -x509 -newkey ed25519 -nodes -subj /CN=logs \
         -addext subjectAltName=IP:127.0.0.1 -keyout key -out cert",
    );
    let _server = Server::start(
        &project,
        "openssl s_server -quiet -accept 127.0.0.1:514 -cert cert -key key -CAfile cert \
         -Verify 1 -verify_return_error >received",
    );
    let run = |name: &str, option: &str| {
        project.run(&format!(
            "docker run -d --name {name} --log-driver syslog --log-opt {option} \
             --log-opt syslog-address=tcp+tls://127.0.0.1 --log-opt syslog-tls-cert=$PWD/cert \
             --log-opt syslog-tls-key=$PWD/key busybox echo {name}"
        ))
    };
    for (name, option) in
        [("verified", "syslog-tls-ca-cert=$PWD/cert"), ("skipped", "syslog-tls-skip-verify=true")]
    {
        run(name, option);
        project.await_output("cat received", name);
        // The server accepts one connection at a time.
        project.run(&format!("docker rm -f {name}"));
    }
    run("untrusted", "syslog-tls-skip-verify=false");
    project.await_output("docker node inspect self", "invalid peer certificate");
    assert!(!project.run("cat received").contains("untrusted"));
}
