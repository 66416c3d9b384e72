//! Clocks that are corrected while the cluster runs.

use std::{
    fs,
    thread::sleep,
    time::{Duration, SystemTime},
};

use crate::{
    chaos::clock,
    computer::Computer,
    lab::{Lab, all_output},
};

/// Four years, with one leap day.
const JUMP: i64 = 1_461 * 86_400;

fn set_clock(lab: &Lab, node: u8, ahead: i64) {
    for process in [lab.supervisor(node), lab.daemon(node).unwrap()] {
        clock::set(process, ahead).unwrap();
    }
}

fn docker(lab: &Lab, node: u8, line: &str) -> String {
    lab.docker(node, &Vec::from_iter(line.split(' '))).trim().to_owned()
}

/// The year in which the cluster dates a new object.
fn year(lab: &Lab, node: u8) -> i64 {
    let id = docker(lab, node, "config create probe /proc/version");
    let config = lab.get(node, &format!("/configs/{id}")).unwrap();
    docker(lab, node, "config rm probe");
    config["CreatedAt"].as_str().unwrap()[..4].parse().unwrap()
}

/// Waits until a client whose clock is `ahead` accepts the certificates of the API and registry.
fn await_certificates(lab: &Lab, computer: &Computer, node: u8, ahead: i64) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    for port in [2376, 5000] {
        let line = format!("s_client -connect 10.67.0.{node}:{port} -attime {}", now + ahead);
        let files = "-verify_return_error -CAfile ca.pem -cert cert.pem -key key.pem";
        let mut openssl = computer.command("openssl");
        openssl.args(line.split(' ')).args(files.split(' ')).current_dir(computer.bundle("laptop"));
        lab.wait(&line, || openssl.output().unwrap().status.success());
    }
}

fn assert_accepted(computer: &Computer, node: u8) {
    let mut curl = computer.command("curl");
    // This client's own clock is four years behind.
    curl.args("-fsSk --noproxy * --cert cert.pem --key key.pem".split(' '));
    curl.arg(format!("https://10.67.0.{node}:2376/_ping")).current_dir(computer.bundle("laptop"));
    assert_eq!(all_output(&curl.output().unwrap()).trim(), "OK");
}

#[tier::wide]
fn the_cluster_follows_most_clocks_and_nothing_times_out() {
    let lab = Lab::with_whoami(3);
    let (computer, leader) = (Computer::attach(&lab), lab.leader(1).unwrap());
    docker(&lab, 1, "service create -d --name web --replicas 3 whoami");
    lab.wait("the service runs", || lab.running(leader, "web").len() == 3);
    computer.issue_credential(&lab, "laptop", &[]);
    let (tasks, start) = (docker(&lab, leader, "service ps -q web"), year(&lab, leader));
    let [second, last] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let membership =
        || fs::read(lab.directory().join(format!("{last}/data/peering/membership"))).unwrap();
    let before = membership();

    set_clock(&lab, leader, JUMP);
    sleep(Duration::from_secs(3));
    assert_eq!(year(&lab, leader), start, "one node moved the cluster clock");
    assert_accepted(&computer, leader);
    set_clock(&lab, second, JUMP);
    lab.wait("the cluster clock steps", || year(&lab, leader) == start + 4);
    lab.wait("the last node renews its certificate", || membership() != before);
    for node in 1..=3 {
        await_certificates(&lab, &computer, node, JUMP);
        assert_accepted(&computer, node);
    }
    assert_eq!(docker(&lab, leader, "service ps -q web"), tasks);
}

mod extended {
    use super::*;
    use crate::project::Project;

    #[tier::deep]
    fn nodes_join_before_and_after_the_step() {
        let lab = Lab::standalone(3);
        let computer = Computer::attach(&lab);
        docker(&lab, 1, "swarm init");
        let (start, token) = (year(&lab, 1), docker(&lab, 1, "swarm join-token -q worker"));
        let join = format!("swarm join --token {token} 10.67.0.1");
        let bundle = lab.directory().join("support.tar.gz");
        let doctor = ["doctor", "--output", bundle.to_str().expect("a path")];
        let warns = |text| {
            let output = all_output(&lab.try_bramble(&doctor));
            fs::remove_file(&bundle).expect("the doctor has written a bundle");
            output.contains(text)
        };
        set_clock(&lab, 2, JUMP);
        docker(&lab, 2, &join);
        sleep(Duration::from_secs(15));
        lab.wait("a warning", || warns("clock is ahead"));
        assert_eq!(year(&lab, 1), start);
        set_clock(&lab, 1, JUMP);
        lab.wait("the cluster clock steps", || year(&lab, 1) == start + 4);
        docker(&lab, 3, &join);
        lab.wait_until_ready();
        computer.issue_credential(&lab, "laptop", &[]);
        for node in 1..=3 {
            await_certificates(&lab, &computer, node, JUMP);
        }
        lab.wait("the warning clears", || !warns("clock is ahead"));

        // The time server was wrong after all.
        for node in 1..=3 {
            set_clock(&lab, node, 0);
            await_certificates(&lab, &computer, node, 0);
        }
    }

    #[tier::wide]
    fn a_checkpoint_survives_years_without_power_and_a_job_runs_once() {
        let project = Project::new(1);
        let (lab, start) = (&project.lab, year(&project.lab, 1));
        let compose = |word| {
            let app = format!(
                "image: busybox, init: true, volumes: ['data:/data'], command: [sh, -c, 'echo {word} >>/data/log; exec sleep 999']"
            );
            project.write(
                "compose.yaml",
                &format!("services: {{app: {{{app}}}}}\nvolumes: {{data: }}\n"),
            );
        };
        compose("old");
        project.run("bramble stack deploy shop");
        compose("new");
        let output = project.run(
            "bramble stack update shop -c compose.yaml --monitor 1s --exclude /data/typo 2>&1",
        );
        assert_eq!(output.matches("shop_data/typo does not exist").count(), 1, "{output}");
        docker(
            lab,
            1,
            "service create -d --name job --mode replicated-job -l bramble.schedule=@monthly busybox true",
        );

        lab.kill(1);
        lab.start(1);
        lab.wait_until_ready();
        set_clock(lab, 1, JUMP);
        lab.wait("the cluster clock steps", || year(lab, 1) == start + 4);
        project.await_output("docker service ps job", "Complete");
        project.run("bramble stack rollback shop --with-data --yes");
        let log = project.run("docker run --rm -v shop_data:/data busybox cat /data/log");
        assert_eq!(log, "old\nold");
        assert_eq!(docker(lab, 1, "service ps -q job").lines().count(), 1);
    }
}
