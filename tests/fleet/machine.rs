//! Connectivity between a lab, its host and the host's neighbours, and cleanup afterwards.
//!
//! The host is a network namespace, so that nothing else changes it during the test.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::lab::{Lab, all_output};

/// The names of the host and its neighbours, and the neighbours' addresses.
const MACHINE: &str = "machine";
const NEIGHBOURS: [(&str, &str); 2] = [("internet", "192.0.2.1"), ("office", "198.51.100.1")];

static COUNTER: AtomicU32 = AtomicU32::new(0);

/// A host with forwarding disabled, and a neighbour on each of its two interfaces.
struct Machine {
    directory: PathBuf,
}

impl Machine {
    fn new() -> Self {
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let directory =
            PathBuf::from(format!("/run/bramble-machine-{}-{number}", std::process::id()));
        fs::create_dir_all(&directory).expect("a namespace directory");
        let machine = Self { directory };
        machine.add(MACHINE);
        machine.run_checked(MACHINE, "echo 0 > /proc/sys/net/ipv4/ip_forward");
        for (number, (name, address)) in NEIGHBOURS.iter().enumerate() {
            machine.add(name);
            let namespace = machine.network(name);
            machine.run_checked(
                MACHINE,
                &format!(
                    "ip link add eth{number} type veth peer name eth0 netns {}
                     ip address add {address}0/24 dev eth{number}
                     ip link set eth{number} up",
                    namespace.display()
                ),
            );
            machine.run_checked(
                name,
                &format!("ip address add {address}/24 dev eth0; ip link set eth0 up"),
            );
            // Give them a route through the host, as an attacker would have.
            machine.run_checked(name, &format!("ip route add default via {address}0"));
        }
        machine
    }

    fn add(&self, name: &str) {
        let network = self.network(name);
        fs::write(&network, "").expect("a namespace mount point");
        let unshared = Command::new("unshare")
            .arg(format!("--net={}", network.display()))
            .arg("true")
            .status();
        assert!(unshared.is_ok_and(|status| status.success()), "a namespace is created");
    }

    fn network(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Runs a shell script in the network namespace of the host or a neighbour.
    fn run(&self, name: &str, script: &str) -> Output {
        let mut shell = Command::new("nsenter");
        shell.arg(format!("--net={}", self.network(name).display())).args(["sh", "-ec", script]);
        shell.output().expect("nsenter starts")
    }

    fn run_checked(&self, name: &str, script: &str) -> String {
        let output = self.run(name, script);
        assert!(output.status.success(), "{name}: {script}: {}", all_output(&output));
        all_output(&output)
    }

    fn reaches(&self, name: &str, address: &str) -> bool {
        self.run(name, &format!("ping -q -c 1 -W 1 {address}")).status.success()
    }

    fn lab(&self, nodes: u8) -> Lab {
        Lab::on(&self.network(MACHINE), nodes)
    }

    /// All of the host's network state that a lab could change.
    fn state(&self) -> String {
        self.run_checked(
            MACHINE,
            "ip -4 address; ip -j link; ip -4 route show table all; ip rule; nft list ruleset
             grep -r . /proc/sys/net/ipv4/conf /proc/sys/net/ipv4/ip_forward",
        )
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for name in NEIGHBOURS.iter().map(|(name, _)| *name).chain([MACHINE]) {
            let _ = Command::new("umount").arg(self.network(name)).status();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn has_egress(lab: &Lab, address: &str) -> bool {
    let ping = ["lab", "exec", "1", "--", "ping", "-q", "-c", "1", "-W", "1", address];
    lab.try_bramble(&ping).status.success()
}

#[tier::wide]
fn a_lab_is_reachable_only_from_its_host_has_egress_and_cleans_up() {
    let machine = Machine::new();
    let before = machine.state();
    let lab = machine.lab(2);
    assert!(lab.up_output.contains("10.67.0.2"), "no node address: {}", lab.up_output);
    lab.wait("the host reaches a dashboard", || {
        let page =
            "curl --silent --insecure --max-time 5 --output /dev/null https://10.67.0.2:7443";
        machine.run(MACHINE, page).status.success()
    });
    for (name, address) in NEIGHBOURS {
        // With NAT, a neighbour needs no route to the nodes.
        machine.run_checked(name, "ip route add unreachable 10.67.0.0/16");
        assert!(has_egress(&lab, address), "a node reaches {name}");
        machine.run_checked(name, "ip route del unreachable 10.67.0.0/16");
    }

    let node = lab.directory().join("1/resolv.conf");
    fs::write(&node, "nameserver 192.0.2.53\n").expect("the node has resolvers of its own");
    let content = fs::read_to_string(format!("/proc/{}/root/etc/resolv.conf", lab.supervisor(1)));
    assert_eq!(content.expect("the node has the file"), "nameserver 192.0.2.53\n");

    assert!(machine.reaches("internet", "192.0.2.10"), "the neighbour reaches the host");
    assert!(!machine.reaches("internet", "10.67.0.1"), "a neighbour reaches a node");
    assert!(!machine.reaches("internet", "198.51.100.1"), "the host has become a router");
    machine.run_checked(MACHINE, "nft flush chain ip bramble-lab0 forward");
    let is_reached = |address| machine.reaches("internet", address);
    assert!(is_reached("10.67.0.1") && is_reached("198.51.100.1"), "only the rules blocked it");
    drop(lab);
    assert_eq!(machine.state(), before);
}

#[tier::wide]
fn labs_on_one_host_are_isolated_and_the_last_one_restores_its_settings() {
    let machine = Machine::new();
    machine.run_checked(
        MACHINE,
        "nft add table ip filter
         nft 'add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }'",
    );
    let before = machine.state();
    let first = machine.lab(1);
    assert!(!has_egress(&first, "192.0.2.1"), "the host's own firewall is unchanged");
    let advice =
        first.up_output.lines().map(str::trim).filter(|line| line.starts_with("nft insert"));
    let advice: Vec<_> = advice.collect();
    assert_eq!(advice.len(), 2, "no firewall advice: {}", first.up_output);
    machine.run_checked(MACHINE, &advice.join("\n"));
    assert!(has_egress(&first, "192.0.2.1"), "the advice helps");

    let second = machine.lab(1);
    assert!(
        second.up_output.contains("10.67.1.1"),
        "expected another subnet: {}",
        second.up_output
    );
    assert!(machine.reaches(MACHINE, "10.67.1.1") && !has_egress(&first, "10.67.1.1"));
    drop(second);
    assert!(has_egress(&first, "192.0.2.1"), "the first lab still has egress");
    drop(first);
    machine.run_checked(MACHINE, "nft flush chain ip filter FORWARD");
    assert_eq!(machine.state(), before);
}
