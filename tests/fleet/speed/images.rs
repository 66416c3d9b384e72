//! What an application of 410 MB in 56,000 files costs a card, and what a health check costs.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use bramble_tests::figures;

use super::card::{Card, Speed};
use crate::{
    computer::Computer, dockerd::Dockerd, downloads::REGISTRY, lab::all_output,
    metered_registry::MeteredRegistry, project::Project,
};

fn publish(registry: &MeteredRegistry, version: usize) -> String {
    registry.publish(&format!("home/app:1.{version} --files 56000 --bytes 410000000"));
    format!("{REGISTRY}/home/app:1.{version}")
}

fn deploy(project: &Project, image: &str) {
    let compose = format!(
        "services: {{app: {{image: '{image}', volumes: ['data:/data']}}}}\nvolumes: {{data: {{}}}}"
    );
    project.write("compose.yaml", &compose);
    project.run("bramble stack deploy home");
}

#[tier::release]
fn an_install_and_an_update_on_three_nodes() {
    let project = Project::new(3);
    let cards = [1, 2, 3].map(|node| Card::insert(&project.lab, node, Speed::Host));
    let registry = MeteredRegistry::start(&project);
    let images = [0, 1].map(|version| publish(&registry, version));
    let count = |image: &str| {
        Card::count_each(&cards, || {
            deploy(&project, image);
            let holds = |node: &u8| {
                let format = "{{.Repository}}:{{.Tag}}";
                let list = format!("bramble image ls --node board{node} --format {format}");
                project.run(&list).lines().any(|name| name == image)
            };
            let holders = || (1..=3).filter(holds).count();
            project.lab.wait("a spare copy exists", || holders() == 2);
        })
    };
    let install = count(&images[0]);
    let node = usize::from(project.lab.running(1, "home_app")[0]);
    figures::record("install-flushes", install[node - 1].flushes, "flushes");
    let update = count(&images[1]);
    let written: f64 = install.iter().chain(&update).map(|traffic| traffic.bytes_written).sum();
    figures::record("install-update-written", written / 1e9, "GB");
}

#[tier::release]
fn ten_monthly_updates() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    (0..=10).for_each(|version| deploy(&project, &publish(&registry, version)));
    // An image's last use is the modification time of its manifest.
    project.run("touch -d '30 days ago' ../1/data/images/blobs/sha256/*");
    project.lab.crash(1);
    project.await_output(
        &format!("docker image ls -q {REGISTRY}/home/app | wc -l | sed 's/.*/<&>/'"),
        "<2>",
    );
    let kept = project.lab.until("the files are deleted", || {
        let measure = || project.shell("du -sxB1 ../1/data/images/ | cut -f1").stdout;
        let before = measure();
        sleep(Duration::from_secs(3));
        (measure() == before)
            .then(|| String::from_utf8(before).unwrap().trim().parse::<f64>().unwrap())
    });
    figures::record("kept-after-updates", kept / 1e9, "GB");
}

#[tier::release]
fn a_pull_onto_a_slow_card_is_compared_with_dockerd() {
    let project = Project::new(1);
    let card = Card::insert(&project.lab, 1, Speed::Slow);
    let registry = MeteredRegistry::start(&project);
    let image = publish(&registry, 0);
    let mut tc = Computer::attach(&project.lab).command("tc");
    tc.args("qdisc add dev eth0 root tbf rate 100mbit burst 256kb latency 400ms".split(' '));
    let output = tc.output().unwrap();
    assert!(output.status.success(), "{}", all_output(&output));
    let pull = |host: &str| {
        card.sync();
        let started = Instant::now();
        // This takes longer than `Project::run` allows.
        let mut docker = project.command("docker");
        let output = docker.args(["-H", host, "pull", "-q", &image]).output().unwrap();
        assert!(output.status.success(), "{}", all_output(&output));
        card.sync();
        started.elapsed().as_secs_f64()
    };
    let ours = pull(&project.lab.docker_host(1));
    let dockerd = Dockerd::storing_in(&project.lab, 1, &card.directory.join("docker"));
    let theirs = pull(&dockerd.host());
    println!("{ours:.1} s and {theirs:.1} s");
    figures::record("pull-slow-card", ours / theirs, "times");
}

/// The page faults and CPU ticks of a process, its children, and those that they have reaped.
fn cost(process: u32) -> [f64; 2] {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let fields = Vec::from_iter(text.rsplit(')').next().unwrap().split_whitespace());
    let sum = |indexes: &[usize]| {
        indexes.iter().filter_map(|index| fields.get(*index)?.parse::<f64>().ok()).sum()
    };
    let mut total = [sum(&[7, 8]), sum(&[11, 12, 13, 14])];
    for child in crate::lab::children(process) {
        let [faults, ticks] = cost(child);
        total = [total[0] + faults, total[1] + ticks];
    }
    total
}

#[tier::release]
fn a_health_check_does_not_load_the_binary() {
    const PERIOD: Duration = Duration::from_secs(15);
    let project = Project::new(1);
    let measure = || {
        let before = cost(project.lab.supervisor(1));
        sleep(PERIOD);
        let after = cost(project.lab.supervisor(1));
        [after[0] - before[0], after[1] - before[1]]
    };
    project.write(
        "probe/Dockerfile",
        "FROM busybox\nHEALTHCHECK --interval=20ms CMD [\"sh\", \"-c\", \"echo >>/tmp/checks\"]",
    );
    project.run("docker build -t probe probe");
    let idle = measure();
    project.run("docker run -d --name probe probe");
    let checks = || {
        project
            .run("docker exec probe sh -c 'touch /tmp/checks; wc -l </tmp/checks'")
            .parse::<f64>()
            .unwrap()
    };
    let before = checks();
    let busy = measure();
    let count = checks() - before;
    println!("{count} checks, with {:.0} page faults each", (busy[0] - idle[0]) / count);
    figures::record("health-check-cpu", (busy[1] - idle[1]) * 10.0 / count, "ms");
}
