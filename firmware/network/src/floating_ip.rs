//! The floating IP: a LAN address that one node holds at a time, so that a router can forward ports
//! to it.
//!
//! # Terms
//! - **floating IP**: chosen by the administrator; never a node's own address.
//! - **holder**: the node that currently has it. **claim**: one node's election state machine.
//! - **foreign device**: a device outside the cluster that uses the address.

mod claim;

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{Generation, MappedNode, NetworkMap, NodeId, Subnet, chain};
use tokio::{
    sync::watch,
    time::{sleep, sleep_until},
};

use self::claim::{Action, Candidates, Claim};
use crate::{
    KernelError,
    arp::Arp,
    linked::ipv4,
    publish::publish,
    uplink::{
        Events, UplinkError,
        kernel::{Kernel, Link},
        socket::ArpSocket,
        subscribe,
    },
};

/// Retry delay after a kernel error.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Why this node cannot hold the floating IP.
#[derive(Debug, thiserror::Error)]
enum FloatingIpError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error("cannot monitor the network interfaces")]
    Events(#[from] UplinkError),
    #[error("cannot open the ARP socket of {interface}")]
    Socket {
        interface: String,
        #[source]
        source: io::Error,
    },
}

/// This node's interface and address on the floating IP's subnet.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LanAttachment {
    link: Link,
    subnet: Subnet,
    own: Ipv4Addr,
}

/// Takes part in electing the floating IP's holder. `problem` receives any reason that the address
/// is unavailable.
pub async fn run_floating_ip(
    me: NodeId,
    mut map: watch::Receiver<Arc<NetworkMap>>,
    problem: watch::Sender<Option<String>>,
) -> ! {
    // Leave the kernel alone until the first map arrives, so that the address stays reachable.
    if map.wait_for(|map| map.generation != Generation::default()).await.is_err() {
        std::future::pending::<()>().await;
    }
    loop {
        let result = match current(&mut map) {
            Some(_) => follow(me, &mut map, &problem).await,
            None => release_floating_ip().await.map_err(FloatingIpError::from),
        };
        if let Err(error) = result {
            publish(
                &problem,
                Some(format!("the floating IP is unavailable on this node: {}", chain(&error))),
            );
            sleep(RETRY_DELAY).await;
            continue;
        }
        publish(&problem, None);
        if map.wait_for(|map| configured_address(map).is_some()).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Removes the floating IP from this node, if present.
///
/// # Errors
/// Fails if the kernel rejects the removal.
pub async fn release_floating_ip() -> Result<(), KernelError> {
    Kernel::open()?.retain_floating_ip(None).await
}

fn configured_address(map: &NetworkMap) -> Option<Ipv4Addr> {
    map.floating_ip.and_then(ipv4)
}

fn current(map: &mut watch::Receiver<Arc<NetworkMap>>) -> Option<Ipv4Addr> {
    configured_address(&map.borrow_and_update())
}

/// Follows map and interface changes while a floating IP is configured.
async fn follow(
    me: NodeId,
    map: &mut watch::Receiver<Arc<NetworkMap>>,
    problem: &watch::Sender<Option<String>>,
) -> Result<(), FloatingIpError> {
    let kernel = Kernel::open()?;
    let mut events = subscribe().await?;
    while let Some(address) = current(map) {
        let attachment =
            find(&kernel, address).await?.filter(|attachment| attachment.own != address);
        // Keep the address only on the matching interface.
        kernel
            .retain_floating_ip(
                attachment.as_ref().map(|attachment| (attachment.link.index, address)),
            )
            .await?;
        if let Some(attachment) = attachment {
            Candidate { me, address, attachment, kernel: &kernel, problem }
                .run(map, &mut events)
                .await?;
            continue;
        }
        publish(problem, None);
        tokio::select! {
            changed = map.changed() => if changed.is_err() {
                std::future::pending::<()>().await;
            },
            event = events.recv() => event?,
        }
    }
    Ok(kernel.retain_floating_ip(None).await?)
}

/// The first interface with a carrier on the address's subnet.
async fn find(kernel: &Kernel, address: Ipv4Addr) -> Result<Option<LanAttachment>, KernelError> {
    for link in kernel.links().await? {
        if link.hardware.is_none() || !link.has_carrier || link.master.is_some() {
            continue;
        }
        for (own, prefix) in kernel.addresses(link.index).await? {
            let (IpAddr::V4(own), subnet) = (own, Subnet::new(own, prefix)) else { continue };
            if prefix < 32 && subnet.contains(address.into()) {
                return Ok(Some(LanAttachment { link, subnet, own }));
            }
        }
    }
    Ok(None)
}

/// The other nodes that can hold the address.
fn candidates(map: &NetworkMap, me: NodeId, subnet: Subnet) -> Candidates {
    let addresses = |node: &MappedNode| {
        let ips = node.addresses.iter().map(|address| address.ip());
        ips.filter(|ip| subnet.contains(*ip)).filter_map(ipv4).collect::<Vec<_>>()
    };
    let rank = |id: &NodeId| (map.nodes.get(id).map_or(u16::MAX, |node| node.number), *id);
    let others = map.nodes.iter().filter(|(id, _)| **id != me);
    let is_before = |(id, node): &(&NodeId, &MappedNode)| {
        node.is_ready && rank(id) < rank(&me) && !addresses(node).is_empty()
    };
    Candidates {
        preceding: u32::try_from(others.clone().filter(is_before).count()).unwrap_or(u32::MAX),
        addresses: others.flat_map(|(_, node)| addresses(node)).collect(),
    }
}

/// This node as a candidate on one interface.
struct Candidate<'a> {
    me: NodeId,
    address: Ipv4Addr,
    attachment: LanAttachment,
    kernel: &'a Kernel,
    problem: &'a watch::Sender<Option<String>>,
}

impl Candidate<'_> {
    /// Runs the election until the address or the interface changes.
    async fn run(
        &self,
        map: &mut watch::Receiver<Arc<NetworkMap>>,
        events: &mut Events,
    ) -> Result<(), FloatingIpError> {
        let Link { index, name, .. } = &self.attachment.link;
        let failed = |source| FloatingIpError::Socket { interface: name.clone(), source };
        let socket = ArpSocket::open(*index).map_err(failed)?;
        let is_held = self.kernel.has_floating_ip(*index, self.address).await?;
        // Ignore packets from this node's other interfaces on the same segment.
        let links = self.kernel.links().await?;
        let own: Vec<_> = links.iter().filter_map(|link| link.hardware).collect();
        let hardware = self.attachment.link.hardware.unwrap_or_default();
        let mut claim = Claim::new(self.address, hardware, is_held, Instant::now());
        claim.set_candidates(candidates(&map.borrow(), self.me, self.attachment.subnet));
        loop {
            let due = claim.wake_at().unwrap_or_else(Instant::now);
            tokio::select! {
                // Handle received replies before timers, however late this task runs.
                biased;
                bytes = socket.receive() => {
                    let arp = bytes.ok().and_then(|bytes| Arp::decode(&bytes));
                    if let Some(arp) = arp.filter(|arp| !own.contains(&arp.sender)) {
                        let actions = claim.handle_packet(&arp, Instant::now());
                        self.perform(&socket, actions).await?;
                    }
                }
                event = events.recv() => {
                    event?;
                    if find(self.kernel, self.address).await?.as_ref() != Some(&self.attachment) {
                        return Ok(());
                    }
                }
                changed = map.changed() => {
                    if changed.is_err() {
                        std::future::pending::<()>().await;
                    }
                    let map = Arc::clone(&map.borrow_and_update());
                    if configured_address(&map) != Some(self.address) {
                        return Ok(());
                    }
                    claim.set_candidates(candidates(&map, self.me, self.attachment.subnet));
                }
                () = sleep_until(due.into()) => {
                    let actions = claim.tick(Instant::now());
                    self.perform(&socket, actions).await?;
                }
            }
            self.report(&claim);
        }
    }

    async fn perform(
        &self,
        socket: &ArpSocket,
        actions: Vec<Action>,
    ) -> Result<(), FloatingIpError> {
        let (index, interface, address) =
            (self.attachment.link.index, &self.attachment.link.name, self.address);
        for action in actions {
            match action {
                // A failed send is treated as packet loss.
                Action::Send { to, arp } => drop(socket.send_to(to, &arp.encode())),
                Action::Assign => {
                    self.kernel.retain_floating_ip(None).await?;
                    self.kernel.add_floating_ip(index, address).await?;
                    tracing::info!(%address, %interface, "this node now holds the floating IP");
                }
                Action::Release => {
                    self.kernel.retain_floating_ip(None).await?;
                    tracing::info!(%address, %interface, "another node holds the floating IP");
                }
            }
        }
        Ok(())
    }

    fn report(&self, claim: &Claim) {
        let text = claim.foreign_holder().map(|[a, b, c, d, e, f]| {
            format!(
                "the floating IP {} is already used by \
                 {a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{f:02x}: change that device's address, \
                 or choose another floating IP",
                self.address
            )
        });
        publish(self.problem, text);
    }
}
