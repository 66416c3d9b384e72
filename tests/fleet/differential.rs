//! One Compose file on `dockerd` and in a stack. The manual must list exactly the probes that differ.
//!
//! Run by `tests/run differential`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{dockerd::Dockerd, project::Project};

const MANUAL: &str = include_str!("../../docs/stack-reference.md");
const PREPARE: &str = r#"set -e; cd differential
mkdir -p data root/bin root/run root/seed; mkdir -m 1777 root/out root/tmp
echo text | tee data/file setting token root/seed/file; chown -R 1000:7 data root/seed; chmod 750 data
cp /usr/bin/busybox probe.sh root/bin; chroot root /bin/busybox --install -s /bin
(cd root/seed; ln file hard; ln -s file soft; mkfifo fifo; chmod 2751 file; cp ../bin/busybox grep; setcap cap_net_raw+ep grep)
tar --xattrs --xattrs-include='*' -cC root . | docker import -c 'ENTRYPOINT ["sh", "/bin/probe.sh"]' - probe
docker save -o probe.tar probe"#;

/// The value of each probe, by its name and service. `shell` selects the engine.
fn observe(
    project: &Project,
    shell: &str,
    [up, stop]: [&str; 2],
) -> BTreeMap<(String, String), String> {
    project.run(&format!("{shell} cd differential; {up}"));
    for service in ["plain", "tuned", "host", "last", "restarted", "server", "client"] {
        project.await_output(
            &format!("{shell} docker exec reader ls -a /out"),
            &format!(".ready-{service}"),
        );
    }
    project.run(&format!("{shell} cd differential; {stop}"));
    project.lab.wait("all containers have stopped", || {
        project.run(&format!("{shell} docker ps -q")).is_empty()
    });
    let read = "docker run --rm -v app_out:/out -w /out --entrypoint sh probe -c 'grep = *'";
    let mut probes = BTreeMap::new();
    for line in project.run(&format!("{shell} {read}")).lines() {
        let (key, value) = line.split_once('=').unwrap();
        let (service, name) = key.split_once(':').unwrap();
        probes.insert((name.to_owned(), service.to_owned()), value.to_owned());
    }
    probes
}

/// The names in the last column of the manual's table.
fn listed() -> BTreeSet<&'static str> {
    let section = MANUAL.split("\n## ").find(|it| it.starts_with("Differences from Compose"));
    let cells = section.unwrap().lines().filter_map(|line| line.rsplit('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

#[tier::deep]
fn the_manual_lists_every_difference_from_compose() {
    let project = Project::new(1);
    let theirs = {
        let dockerd = Dockerd::attach(&project.lab, 1);
        let shell = format!("export DOCKER_HOST={};", dockerd.host());
        project.run(&format!("{shell} {PREPARE}"));
        let compose = |verb| format!("\"$BRAMBLE_DOCKER_COMPOSE\" -p app {verb}");
        observe(&project, &shell, [&compose("up -d"), &compose("stop")])
    };
    project.run("docker load -i differential/probe.tar");
    let commands = ["bramble stack deploy --detach -c compose.yaml app", "bramble stack stop app"];
    let ours = observe(&project, "", commands);
    assert_eq!(Vec::from_iter(ours.keys()), Vec::from_iter(theirs.keys()));
    let mut different = BTreeSet::new();
    for (key @ (name, service), value) in &theirs {
        println!("{name} of {service}: {value}");
        assert!(!value.trim().is_empty(), "the probe {name} saw nothing");
        if ours[key] != *value {
            println!("    but in a stack: {}", ours[key]);
            different.insert(name.as_str());
        }
    }
    assert_eq!(different, listed(), "the differences found, and those in docs/stack-reference.md");
}
