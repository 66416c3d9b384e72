//! The connections that a node needs, and the commands that allow them.

use bramble_cluster::PortProtocol;

use super::table::{Dropped, Packet, Table, Tool};
use crate::{
    linked::{PREFIX, RESOLVER},
    mesh::{PORT, SECURE_PORT, TUNNEL},
};

/// A kind of connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// From containers to the LAN and to each other.
    Containers,
    /// From the LAN to published ports: all of them, or those that map to one container port.
    Published(Option<(PortProtocol, u16)>),
    /// From containers to the node's DNS server.
    Dns,
    /// From other nodes.
    Cluster,
}

/// Traffic that the host's firewall drops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The kind of traffic.
    pub traffic: Traffic,
    /// False if the result depends on other factors, such as the client's address.
    pub is_certain: bool,
    /// Where the traffic is dropped, and the commands that allow it.
    pub text: String,
}

pub(super) fn blocks(table: &Table, uplink: &str, ports: &[(PortProtocol, u16)]) -> Vec<Block> {
    let check = |traffic: Traffic| traffic.check(table, uplink);
    let mut blocks = match check(Traffic::Published(None)) {
        Some(all) if all.is_certain => vec![all],
        _ => ports.iter().filter_map(|port| check(Traffic::Published(Some(*port)))).collect(),
    };
    blocks.extend(
        [Traffic::Containers, Traffic::Dns, Traffic::Cluster].into_iter().filter_map(check),
    );
    blocks
}

impl Traffic {
    fn check(self, table: &Table, uplink: &str) -> Option<Block> {
        let packets = self.packets(uplink);
        let drops = packets.iter().filter_map(|packet| table.drops(packet));
        let dropped = drops.max_by_key(|dropped| dropped.is_certain)?;
        let Dropped { chain, is_certain, .. } = dropped;
        let description = match self {
            Self::Containers => "traffic from containers".to_owned(),
            Self::Published(None) => "traffic to published ports".to_owned(),
            Self::Published(Some((protocol, port))) => {
                format!("traffic to container port {port}/{protocol}")
            }
            Self::Dns => "DNS queries from containers".to_owned(),
            Self::Cluster => "traffic from other nodes".to_owned(),
        };
        let text = match is_certain {
            true => format!(
                "the host firewall drops {description}; allow with `{}`",
                self.commands(table, dropped)
            ),
            false => {
                format!("the host firewall may drop some {description}: see its chain {chain}")
            }
        };
        Some(Block { traffic: self, is_certain, text })
    }

    fn packets(self, uplink: &str) -> Vec<Packet<'_>> {
        let base =
            Packet { from: uplink, to: None, protocol: "tcp", port: None, is_translated: false };
        match self {
            Self::Containers => {
                [(PREFIX, uplink), (PREFIX, PREFIX), (PREFIX, TUNNEL), (TUNNEL, PREFIX)]
                    .map(|(from, to)| Packet { from, to: Some(to), ..base })
                    .to_vec()
            }
            Self::Published(target) => {
                let protocol = match target {
                    Some((PortProtocol::Udp, _)) => "udp",
                    Some((PortProtocol::Sctp, _)) => "sctp",
                    _ => "tcp",
                };
                let base =
                    Packet { protocol, port: target.map(|it| it.1), is_translated: true, ..base };
                [PREFIX, TUNNEL].map(|to| Packet { to: Some(to), ..base }).to_vec()
            }
            Self::Dns => vec![Packet {
                from: PREFIX,
                protocol: "udp",
                port: Some(RESOLVER.1),
                is_translated: true,
                ..base
            }],
            Self::Cluster => ["tcp", "udp"]
                .map(|protocol| Packet { protocol, port: Some(PORT), ..base })
                .to_vec(),
        }
    }

    /// A shell line. If a policy drops the traffic, the new rules follow the administrator's.
    fn commands(self, table: &Table, Dropped { chain, is_policy, .. }: Dropped<'_>) -> String {
        match &table.tool {
            Tool::Iptables(_) if table.has_ufw() && (is_policy || chain.starts_with("ufw-")) => {
                self.for_ufw(if chain.starts_with("ufw-user") { "prepend allow" } else { "allow" })
            }
            Tool::Iptables(program) => {
                let action = if is_policy { "-A" } else { "-I" };
                self.for_iptables(&format!("{program} {action} {chain}"))
            }
            Tool::Nft { family, name } => {
                let action = if is_policy { "add" } else { "insert" };
                self.for_nft(&format!("nft {action} rule {family} {name} {chain}"))
            }
        }
    }

    fn for_ufw(self, allow: &str) -> String {
        match self {
            Self::Containers => each_interface(&format!("ufw route {allow} in on $i")),
            Self::Published(None) => each_interface(&format!("ufw route {allow} out on $i")),
            Self::Published(Some((protocol, port))) => each_interface(&format!(
                "ufw route {allow} out on $i to any port {port} proto {protocol}"
            )),
            Self::Dns => format!("ufw {allow} in on {PREFIX}+ to any port {}", RESOLVER.1),
            Self::Cluster => format!("ufw {allow} {PORT}; ufw {allow} {SECURE_PORT}/udp"),
        }
    }

    fn for_iptables(self, add: &str) -> String {
        let each_protocol =
            |test: String| format!("for p in tcp udp; do {add} -p $p {test} -j ACCEPT; done");
        match self {
            Self::Containers => each_interface(&format!("{add} -i $i -j ACCEPT")),
            Self::Published(None) => each_interface(&format!("{add} -o $i -j ACCEPT")),
            Self::Published(Some((protocol, port))) => {
                each_interface(&format!("{add} -o $i -p {protocol} --dport {port} -j ACCEPT"))
            }
            Self::Dns => each_protocol(format!("-i {PREFIX}+ --dport {}", RESOLVER.1)),
            Self::Cluster => each_protocol(format!("--dport {PORT}:{SECURE_PORT}")),
        }
    }

    fn for_nft(self, add: &str) -> String {
        // Wildcards in a set would need nft 1.0.3.
        let each = |key: &str, rest: &str| {
            format!(r#"for i in {PREFIX} bramble; do {add} {key} "$i*" {rest}; done"#)
        };
        let each_protocol =
            |test: String| format!("for p in tcp udp; do {add} $p dport {test} accept; done");
        match self {
            Self::Containers => each("iifname", "accept"),
            Self::Published(None) => each("oifname", "accept"),
            Self::Published(Some((protocol, port))) => {
                each("oifname", &format!("{protocol} dport {port} accept"))
            }
            Self::Dns => each_protocol(format!(r#"{} iifname "{PREFIX}*""#, RESOLVER.1)),
            Self::Cluster => each_protocol(format!("{PORT}-{SECURE_PORT}")),
        }
    }
}

fn each_interface(command: &str) -> String {
    format!("for i in {PREFIX}+ bramble+; do {command}; done")
}
