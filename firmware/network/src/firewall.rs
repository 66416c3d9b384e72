//! The host's own firewall: iptables, ufw, dockerd's rules and other nftables tables.
//!
//! A packet must pass every table, so Bramble's table cannot accept what another one drops. This
//! module evaluates the other tables against the first packet of each kind of connection. It
//! changes them only as `docker.rs` describes. IPv6 rules are not evaluated.

mod docker;
mod iptables;
mod nftables;
mod program;
mod table;
#[cfg(test)]
mod tests;
mod traffic;

use std::{fs, io, pin::pin, time::Duration};

use bramble_cluster::{PortProtocol, Subnet};
use futures_util::StreamExt;
use nlink::netlink::{
    Connection, Nftables, OwnedEventStream,
    nftables::{Family, NftablesEvent},
};
use tokio::time::sleep;

use self::table::{Table, Tool};
pub use self::traffic::{Block, Traffic};
use crate::linked::PREFIX;

/// The prefix of Bramble's tables and tunnel interfaces.
const OWN: &str = "bramble";
/// Legacy iptables sends no notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Firewall tools load their rules in many steps.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The kernel's numbers for the input and forward hooks.
const INPUT_HOOK: u32 = 1;
const FORWARD_HOOK: u32 = 2;

/// A snapshot of the host's filter rules, without Bramble's table.
#[derive(Debug, Default)]
pub struct Firewall {
    tables: Vec<Table>,
    /// The interface to the LAN.
    uplink: String,
    /// A message for each table that could not be read.
    pub errors: Vec<String>,
}

impl Firewall {
    /// Reads the rules. Runs `iptables` or `nft` only if such rules exist.
    pub async fn read() -> Self {
        let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
        let mut firewall = Self { uplink: uplink(&routes).to_owned(), ..Self::default() };
        let mut tools = nftables_tools().await.unwrap_or_else(|error| {
            firewall.errors.push(format!("cannot list the host's firewall rules: {error}"));
            Vec::new()
        });
        let legacy = fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
        if legacy.lines().any(|name| name == "filter") {
            tools.push(Tool::Iptables("iptables-legacy"));
        }
        for tool in tools {
            match read_table(tool).await {
                Ok(table) => {
                    firewall.tables.push(table.with_containers(&container_subnets(&routes)))
                }
                Err(error) => {
                    firewall.errors.push(format!("cannot check the host firewall: {error}"))
                }
            }
        }
        firewall
    }

    /// The traffic that it drops or may drop. `ports` are the container ports behind published
    /// ports.
    pub fn blocks(&self, ports: &[(PortProtocol, u16)]) -> Vec<Block> {
        self.tables.iter().flat_map(|table| traffic::blocks(table, &self.uplink, ports)).collect()
    }

    /// Describes the rules that Bramble has added, if any.
    pub fn exemption(&self) -> Option<&'static str> {
        self.tables.iter().any(docker::is_exempt).then_some(docker::NOTICE)
    }

    /// Adds or removes the exemption from dockerd's policy, and returns whether rules changed.
    /// Unless `is_running`, it is always removed.
    ///
    /// # Errors
    /// If `iptables` fails.
    pub async fn reconcile(&self, is_running: bool) -> io::Result<bool> {
        let mut is_changed = false;
        for table in &self.tables {
            is_changed |= docker::reconcile(table, &self.uplink, is_running).await?;
        }
        Ok(is_changed)
    }
}

/// The tool for each foreign nftables table that filters IPv4 input or forwarding.
async fn nftables_tools() -> Result<Vec<Tool>, nlink::Error> {
    let mut tools = Vec::new();
    for chain in Connection::<Nftables>::new()?.list_chains().await? {
        if !matches!(chain.hook, Some(INPUT_HOOK | FORWARD_HOOK)) || chain.table.starts_with(OWN) {
            continue;
        }
        let tool = match (chain.family, chain.table.as_str(), chain.name.as_str()) {
            (Family::Ip, "filter", "INPUT" | "FORWARD") => Tool::Iptables("iptables-nft"),
            (Family::Ip, "nat" | "mangle" | "security", "INPUT" | "FORWARD") => continue,
            (Family::Ip, name, _) => Tool::Nft { family: "ip", name: name.to_owned() },
            (Family::Inet, name, _) => Tool::Nft { family: "inet", name: name.to_owned() },
            _ => continue,
        };
        if !tools.contains(&tool) {
            tools.push(tool);
        }
    }
    Ok(tools)
}

async fn read_table(tool: Tool) -> io::Result<Table> {
    match tool {
        Tool::Nft { family, name } => nftables::read(family, &name).await,
        Tool::Iptables(name) => match program::run(name, &["-w", "-S"]).await {
            Ok(text) => Ok(iptables::parse(name, &text)),
            // The table may only have the names that iptables uses.
            Err(error) if name == "iptables-nft" => {
                nftables::read("ip", "filter").await.or(Err(error))
            }
            Err(error) => Err(error),
        },
    }
}

/// The interface of the default route, or else of the first route that does not lead to containers.
fn uplink(routes: &str) -> &str {
    let routes = routes.lines().skip(1).filter_map(|line| line.split_once('\t'));
    let is_virtual =
        |name: &str| ["*", OWN, PREFIX, "docker", "br-"].iter().any(|it| name.starts_with(it));
    let routes = routes.filter(|(name, _)| !is_virtual(name));
    routes.min_by_key(|(_, rest)| !rest.starts_with("00000000")).map_or("eth0", |(name, _)| name)
}

/// Each container network has an unreachable route, or a route through one of Bramble's interfaces.
fn container_subnets(routes: &str) -> Vec<Subnet> {
    let subnet = |line: &str| {
        let field = |index| u32::from_str_radix(line.split('\t').nth(index)?, 16).ok();
        Some(Subnet::new(
            field(1)?.to_ne_bytes().into(),
            u8::try_from(field(7)?.count_ones()).ok()?,
        ))
    };
    let is_own = |line: &&str| ["*", OWN, PREFIX].iter().any(|it| line.starts_with(it));
    routes.lines().filter(is_own).filter_map(subnet).collect()
}

/// Notifications about the host's rules.
#[expect(missing_debug_implementations, reason = "holds only a netlink stream")]
pub struct Changes(Option<OwnedEventStream<Nftables>>);

impl Changes {
    /// Subscribes, or falls back to polling.
    pub async fn listen() -> Self {
        match Connection::<Nftables>::new().and_then(|it| it.subscribe_all().map(|()| it)) {
            Ok(connection) => Self(Some(connection.into_events().await)),
            Err(_) => Self(None),
        }
    }

    /// Waits until the rules may have changed.
    pub async fn wait(self) {
        let mut poll = pin!(sleep(POLL_INTERVAL));
        let Some(mut events) = self.0 else { return poll.await };
        loop {
            let event = tokio::select! {
                () = &mut poll => return,
                event = events.next() => event,
            };
            let table = match event {
                Some(Ok(NftablesEvent::NewRule(it) | NftablesEvent::DelRule(it))) => it.table,
                Some(Ok(NftablesEvent::NewChain(it) | NftablesEvent::DelChain(it))) => it.table,
                Some(Ok(_)) => continue,
                // Notifications were lost.
                Some(Err(_)) | None => break,
            };
            if !table.starts_with(OWN) {
                break;
            }
        }
        sleep(SETTLE_TIME).await;
    }
}
