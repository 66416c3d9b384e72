use serde_json::json;

use super::{
    Traffic::{Cluster, Containers, Dns, Published},
    *,
};

const HTTP: (PortProtocol, u16) = (PortProtocol::Tcp, 80);
const DOCKER: &str = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER\n-A FORWARD -j DOCKER-USER\n\
    -A FORWARD -i docker0 ! -o docker0 -j ACCEPT\n";

fn parse(rules: &str) -> Table {
    iptables::parse("iptables-legacy", rules)
}

fn blocked(table: &Table) -> Vec<Traffic> {
    let blocks = traffic::blocks(table, "eth0", &[HTTP]);
    blocks.iter().filter(|it| it.is_certain).map(|it| it.traffic).collect()
}

#[test]
fn iptables_rules_are_evaluated_in_order() {
    let forwarded = [Published(None), Containers];
    for (rules, expected) in [
        ("", &[][..]),
        ("-A FORWARD -j LOG --log-prefix \"a b\"\n-A FORWARD -j REJECT", &forwarded),
        (r#"-A FORWARD -m comment --comment "a \" -j ACCEPT b" -j DROP"#, &forwarded),
        ("-A FORWARD -m conntrack --ctstate DNAT -j ACCEPT\n-P FORWARD DROP", &[Containers]),
        ("-A FORWARD -p tcp -m multiport --dports 22,79:81 -j DROP", &[Published(Some(HTTP))]),
        ("-A FORWARD -s 192.0.2.1/32 -j DROP", &[]),
        ("-A FORWARD -s 192.168.0.0/16 -j ACCEPT\n-P FORWARD DROP", &[]),
        ("-A FORWARD -g x\n-A FORWARD -j DROP\n-A x -j RETURN", &[]),
        ("-A FORWARD -j x\n-A FORWARD -j DROP\n-A x -j x\n-A x -j x", &forwarded),
        ("-P INPUT DROP\n-A INPUT -s 127.0.0.0/8 -j ACCEPT", &[Dns, Cluster]),
        ("-A INPUT ! -i brv-+ -j DROP", &[Cluster]),
    ] {
        let table = parse(&format!("-P INPUT ACCEPT\n-P FORWARD ACCEPT\n{rules}"));
        assert_eq!(blocked(&table), expected, "{rules}");
    }
}

#[test]
fn nftables_verdict_maps_and_sets_are_evaluated() {
    let states = json!([["established", {"accept": null}], ["new", {"jump": {"target": "open"}}]]);
    let port = json!({"payload": {"protocol": "th", "field": "dport"}});
    for (ports, expected) in [
        (json!(22), &[Dns, Cluster][..]),
        (json!({"set": [22, {"range": [7420, 7421]}]}), &[Dns]),
        (json!("@ports"), &[]),
    ] {
        let map = json!({"vmap": {"key": {"ct": {"key": "state"}}, "data": {"set": states}}});
        let test = json!({"match": {"op": "==", "left": port, "right": ports}});
        let chains = nftables::parse(&json!({"nftables": [
            {"chain": {"name": "in", "hook": "input", "policy": "drop"}},
            {"rule": {"chain": "in", "expr": [map]}},
            {"rule": {"chain": "open", "expr": [test, {"accept": null}]}},
        ]}));
        let table = Table { tool: Tool::Nft { family: "inet", name: "filter".into() }, chains };
        assert_eq!(blocked(&table), expected, "{ports}");
    }
}

#[test]
fn only_the_policy_of_dockerd_gets_an_exemption() {
    assert!(docker::needs_exemption(&parse(DOCKER), "eth0"));
    assert!(!docker::needs_exemption(&parse("-P FORWARD DROP"), "eth0"));
    for rule in ["-N ufw-user-forward", "-P INPUT DROP", "-A INPUT -j REJECT", "-P FORWARD ACCEPT"]
    {
        assert!(!docker::needs_exemption(&parse(&format!("{DOCKER}{rule}")), "eth0"), "{rule}");
    }
}

#[test]
fn the_exemption_is_stable_and_stays_last() {
    let rules = format!("{DOCKER}{}\n", docker::plan(&parse(DOCKER), true).join("\n"));
    assert_eq!(blocked(&parse(&rules)), []);
    assert!(docker::plan(&parse(&rules), true).is_empty());
    assert!(docker::plan(&parse(DOCKER), false).is_empty());
    let moved = docker::plan(&parse(&format!("{rules}-A FORWARD -j DROP")), true);
    assert_eq!(moved, ["-D FORWARD -j BRAMBLE-FORWARD", "-A FORWARD -j BRAMBLE-FORWARD"]);
}

#[test]
fn the_uplink_is_not_a_container_interface() {
    assert_eq!(uplink("Iface\nwg0\t0000000A\nwlan0\t00000000\n"), "wlan0");
    assert_eq!(uplink("Iface\n*\t0000000A\ndocker0\t000011AC\nend0\t0001A8C0\n"), "end0");
}

#[test]
fn a_rule_for_the_lan_does_not_admit_containers() {
    let containers = container_subnets("*\t0000E40A\t00000000\t0201\t0\t0\t0\t0000FFFF\t0\n");
    for (source, expected) in [("192.168.1.0/24", &[Dns][..]), ("10.0.0.0/8", &[])] {
        let table = parse(&format!("-P INPUT DROP\n-A INPUT -s {source} -j ACCEPT"));
        assert_eq!(blocked(&table.with_containers(&containers)), expected, "{source}");
    }
}
