//! What VPN containers need from the kernel: a tun device and firewall rules.

use std::{fmt::Write, time::Duration};

use crate::{
    busybox,
    command::test_input,
    machine::{BOOT, Machine, Model},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// Tables and rules of the kinds that Tailscale, gluetun, OpenVPN and wg-quick install, written
/// as `iptables -S` prints them.
const RULES: &[(&str, &str)] = &[
    ("filter", "-A OUTPUT -p tcp -m tcp --dport 9 -j REJECT --reject-with tcp-reset"),
    ("filter", "-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
    ("mangle", "-A OUTPUT -p udp -j CONNMARK --set-xmark 0xca6c/0xffffffff"),
    ("mangle", "-A FORWARD -p tcp -m tcp --tcp-flags SYN,RST SYN -j TCPMSS --clamp-mss-to-pmtu"),
    ("nat", "-A POSTROUTING -m mark --mark 0x40000/0xff0000 -j MASQUERADE"),
    ("raw", "-A PREROUTING -i vpn0 -m addrtype ! --src-type LOCAL -j DROP"),
];
/// Both backends, for IPv4 and IPv6.
const COMMANDS: [&str; 4] = [
    "xtables-nft-multi iptables",
    "xtables-nft-multi ip6tables",
    "xtables-legacy-multi iptables",
    "xtables-legacy-multi ip6tables",
];
const END: &str = "end of the script";

/// Opens both devices, installs the rules and lists them, each prefixed with its command.
fn script() -> String {
    let mut script = "exec 2>&1; mkdir -p /run; busybox tar -xf /iptables.tar -C /\n\
        busybox tunctl -t vpn0 && test -e /sys/class/net/vpn0/tun_flags && echo created vpn0\n\
        true </dev/loop-control && echo opened loop-control\n"
        .to_owned();
    for command in COMMANDS {
        for (table, rule) in RULES {
            writeln!(script, "{command} -t {table} {rule}").unwrap();
        }
        let list = format!("for table in filter mangle nat raw; do {command} -t $table -S; done");
        writeln!(script, "{list} | awk '{{ print \"{command}\", $0 }}'").unwrap();
    }
    script + "echo " + END
}

#[tier::deep]
fn a_container_opens_a_tun_device_and_installs_reject_and_connmark_rules() {
    let segment = Segment::new();
    let mut board = Machine::parallel(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox_with(Model::Virt, &[&test_input("BRAMBLE_IPTABLES_ARM64")]);
    let constraint = format!("node.id=={}", observer.machine_at(&board.address()).id);

    // Unprivileged and in its own network namespace, as VPN images are usually run.
    let create = ["service", "create", "--detach", "--quiet", "--name", "vpn"];
    let once = ["--restart-condition", "none", "--constraint", &constraint];
    let devices = "bramble.devices=/dev/net/tun /dev/loop-control";
    let access = ["--cap-add", "NET_ADMIN", "--cap-add", "NET_RAW", "--label", devices];
    let command = [busybox::IMAGE, "sh", "-c", &script()];
    observer.docker_with_retry(&[&create[..], &once, &access, &command].concat());
    let mut log = String::new();
    observer.wait_every(Duration::from_millis(500), "the VPN container finishes", || {
        let output = observer.try_docker(&["service", "logs", "--raw", "vpn"]);
        log = String::from_utf8_lossy(&output.stdout).into_owned();
        log.contains(END)
    });

    let rules = COMMANDS
        .iter()
        .flat_map(|command| RULES.iter().map(move |(_, rule)| format!("{command} {rule}")));
    let devices = ["created vpn0", "opened loop-control"].map(str::to_owned);
    for expected in devices.into_iter().chain(rules) {
        assert!(log.lines().any(|line| line == expected), "`{expected}` is missing:\n{log}");
    }
    assert!(!log.contains("missing kernel module"), "{log}");
}
