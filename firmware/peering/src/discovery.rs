//! Node discovery and announcement over mDNS.

pub(crate) mod announcement;
pub(crate) mod directory;
pub(crate) mod interfaces;
mod routed;

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr, SocketAddrV6},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::NodeId;
use mdns_sd::{
    DaemonEvent, IfKind, IfPredicate, ResolvedService, ScopedIp, ServiceDaemon, ServiceEvent,
    ServiceInfo,
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

use crate::{
    Directory, Instance, Interfaces, Membership, Problem,
    discovery::{
        announcement::{Announcement, ClusterFacts, MemberStatus, Neighbour, Neighbours},
        directory::MAX_HINTS,
    },
    problems::Problems,
    trust::{Trust, current_key::CurrentKey},
};

/// The service type that every node announces.
const SERVICE: &str = "_bramble._tcp.local.";
/// The service type that the leader announces, with the host name `bramble.local`.
const LEADER_SERVICE: &str = "_bramble-leader._tcp.local.";
const LEADER_HOST: &str = "bramble.local.";
/// The service type under which file managers find SMB servers.
const SMB_SERVICE: &str = "_smb._tcp.local.";
const SMB_PORT: u16 = 445;
/// Maximum tracked neighbours, more than a home LAN has.
const MAX_NEIGHBOURS: usize = 256;
/// Interface poll interval in seconds. Bounds the delay in announcing a new lease.
const INTERFACE_POLL_SECONDS: u32 = 1;
/// How long to wait before mDNS is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How long a suspect neighbour has to respond.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the mDNS goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);

/// Finds other nodes, and announces this one.
#[derive(Debug)]
pub(crate) struct Mdns {
    pub(crate) interfaces: Interfaces,
    pub(crate) listen: SocketAddr,
    pub(crate) key: CurrentKey,
    /// Whether to accept neighbours with any cluster key while this node has none.
    pub(crate) accepts_any_key: bool,
    pub(crate) instance: Instance,
    pub(crate) trust: Trust,
    pub(crate) directory: Directory,
    pub(crate) problems: Problems,
    pub(crate) status: watch::Receiver<MemberStatus>,
    /// The name of the SMB server that runs on this node, if any.
    pub(crate) smb_server: watch::Receiver<Option<String>>,
    pub(crate) neighbours: watch::Sender<Arc<Neighbours>>,
    /// Unresponsive nodes to verify.
    pub(crate) verifications: mpsc::Receiver<NodeId>,
    pub(crate) goodbye: mpsc::Receiver<tokio::sync::oneshot::Sender<()>>,
}

impl Mdns {
    pub(crate) async fn run(mut self) -> ! {
        loop {
            if let Err(error) = self.run_daemon().await {
                tracing::warn!(%error, "restarting mDNS");
            }
            self.neighbours.send_replace(Arc::default());
            sleep(RESTART_DELAY).await;
        }
    }

    async fn run_daemon(&mut self) -> Result<(), mdns_sd::Error> {
        let daemon = ServiceDaemon::new()?;
        let _guard = Guard(daemon.clone());
        daemon.set_ip_check_interval(INTERFACE_POLL_SECONDS)?;
        daemon.disable_interface(IfKind::All)?;
        daemon.enable_interface(self.selection())?;
        let monitor = daemon.monitor()?;
        let (mut membership, mut keys) = (self.trust.membership(), self.key.changes());
        let mut events = daemon.browse(SERVICE)?;
        self.announce(&daemon, &membership.borrow_and_update().clone())?;
        let mut smb_record = self.announce_smb(&daemon, None)?;
        let mut clones = BTreeSet::new();
        loop {
            tokio::select! {
                event = events.recv_async() => match event {
                    Ok(event) => {
                        // A clone's queries list this node's name as a known answer, so they get
                        // no response. Only an announcement tells it about this node.
                        if let Some(clone) = self.detect_clone(&event)
                            && clones.len() < MAX_NEIGHBOURS
                            && clones.insert(clone)
                        {
                            let membership = membership.borrow().clone();
                            self.announce(&daemon, &membership)?;
                        }
                        self.handle_event(event);
                    }
                    // The receiver fell behind. Browsing again replays the cached records.
                    Err(_) => events = daemon.browse(SERVICE)?,
                },
                _ = membership.changed() => {
                    let membership = membership.borrow_and_update().clone();
                    self.announce(&daemon, &membership)?;
                }
                _ = keys.changed() => {
                    let membership = membership.borrow().clone();
                    self.announce(&daemon, &membership)?;
                }
                _ = self.status.changed() => {
                    let membership = membership.borrow().clone();
                    self.announce(&daemon, &membership)?;
                }
                Ok(()) = self.smb_server.changed() => {
                    smb_record = self.announce_smb(&daemon, smb_record.as_deref())?;
                }
                Some(node) = self.verifications.recv() => {
                    daemon.verify(format!("{node}.{SERVICE}"), VERIFY_TIMEOUT)?;
                }
                Some(done) = self.goodbye.recv() => {
                    send_goodbye(&daemon, self.trust.node()).await;
                    let _ = done.send(());
                    std::future::pending::<()>().await;
                }
                event = monitor.recv_async() => match event {
                    Ok(event) => log_event(&event),
                    Err(_) => return Err(mdns_sd::Error::DaemonShutdown),
                },
            }
        }
    }

    /// The interface filter, evaluated whenever interfaces change.
    fn selection(&self) -> IfKind {
        let interfaces = self.interfaces.clone();
        let is_v4_only = self.listen.is_ipv4();
        IfKind::Predicate(IfPredicate::new(move |interface| {
            let is_reachable = interface.ip().is_ipv4() || !is_v4_only;
            is_reachable && interfaces.contains(&interface.name)
        }))
    }

    /// Publishes or updates this node's announcement.
    fn announce(
        &mut self,
        daemon: &ServiceDaemon,
        membership: &Membership,
    ) -> Result<(), mdns_sd::Error> {
        let status = *self.status.borrow_and_update();
        let node = self.trust.node();
        let announcement = Announcement {
            node,
            instance: self.instance,
            tag: self.key.tag(),
            cluster: membership.member().map(|member| ClusterFacts {
                id: member.cluster,
                bootstrapped_at: member.bootstrapped_at,
                is_used: status.is_used,
                is_manager: status.is_manager,
            }),
        };
        let properties = announcement.properties();
        let host = format!("{node}.local.");
        daemon.register(service(SERVICE, node, &host, self.listen.port(), &properties)?)?;
        let is_leader = status.is_leader && membership.member().is_some();
        if is_leader {
            let port = self.listen.port();
            daemon.register(service(LEADER_SERVICE, node, LEADER_HOST, port, &[])?)?;
        } else {
            daemon.unregister(&format!("{node}.{LEADER_SERVICE}"))?;
        }
        Ok(())
    }

    /// Replaces the `previous` record of this node's SMB server, and returns the new one's name.
    fn announce_smb(
        &mut self,
        daemon: &ServiceDaemon,
        previous: Option<&str>,
    ) -> Result<Option<String>, mdns_sd::Error> {
        if let Some(previous) = previous {
            daemon.unregister(previous)?;
        }
        let Some(name) = self.smb_server.borrow_and_update().clone() else { return Ok(None) };
        let host = format!("{}.local.", self.trust.node());
        let mut service = ServiceInfo::new(SMB_SERVICE, &name, &host, (), SMB_PORT, None)?;
        service.set_requires_probe(false);
        let record = service.get_fullname().to_owned();
        daemon.register(service.enable_addr_auto())?;
        Ok(Some(record))
    }

    /// Reports another node that announces this node's identity, and returns its instance.
    fn detect_clone(&self, event: &ServiceEvent) -> Option<Instance> {
        let ServiceEvent::ServiceResolved(service) = event else { return None };
        let announcement = Announcement::parse(|name| service.get_property_val(name).flatten())?;
        if announcement.node != self.trust.node() || announcement.instance == self.instance {
            return None;
        }
        let address = self.remote_address(&addresses(service))?;
        self.problems.report(Some(Problem::SameIdentity { address }));
        Some(announcement.instance)
    }

    fn handle_event(&self, event: ServiceEvent) {
        match event {
            ServiceEvent::ServiceResolved(service) => self.handle_resolved(&service),
            ServiceEvent::ServiceRemoved(_, name) => {
                let node = name.split('.').next().and_then(|node| node.parse().ok());
                let Some(node) = node else { return };
                self.change(|neighbours| neighbours.remove(&node).is_some());
            }
            _ => {}
        }
    }

    fn handle_resolved(&self, service: &ResolvedService) {
        let property = |name: &str| service.get_property_val(name).flatten();
        let Some(announcement) = Announcement::parse(property) else { return };
        let addresses = addresses(service);
        let node = announcement.node;
        if node == self.trust.node() {
            return;
        }
        let local = self.trust.member().map(|member| member.cluster);
        let remote = announcement.cluster.map(|cluster| cluster.id);
        let is_same_cluster = local.is_some() && local == remote;
        let tag = self.key.tag();
        let is_key_accepted =
            if tag.is_some() { tag == announcement.tag } else { self.accepts_any_key };
        if !is_same_cluster && !is_key_accepted {
            return;
        }
        if is_same_cluster {
            self.directory.announced(node, &addresses);
        }
        let neighbour = Neighbour { announcement, addresses };
        self.change(|neighbours| {
            let is_full = neighbours.len() >= MAX_NEIGHBOURS && !neighbours.contains_key(&node);
            let is_new = neighbours.get(&node) != Some(&neighbour);
            if is_new && !is_full {
                neighbours.insert(node, neighbour);
            }
            is_new && !is_full
        });
    }

    /// Finds the address of another node with this identity: one that is not local.
    fn remote_address(&self, addresses: &[SocketAddr]) -> Option<SocketAddr> {
        let local = self.interfaces.addresses(self.listen.port());
        addresses.iter().find(|address| !local.contains(address)).copied()
    }

    fn change(&self, change: impl FnOnce(&mut Neighbours) -> bool) {
        self.neighbours.send_if_modified(|neighbours| change(Arc::make_mut(neighbours)));
    }
}

/// Builds a service record. Name probing is skipped because node IDs are unique; a duplicate
/// identity is detected by its instance ID.
fn service(
    kind: &str,
    node: NodeId,
    host: &str,
    port: u16,
    properties: &[(&'static str, String)],
) -> Result<ServiceInfo, mdns_sd::Error> {
    let mut service = ServiceInfo::new(kind, &node.to_string(), host, (), port, properties)?;
    service.set_requires_probe(false);
    Ok(service.enable_addr_auto())
}

/// A bounded list of the service's addresses, IPv4 first.
fn addresses(service: &ResolvedService) -> Vec<SocketAddr> {
    let address = |scoped: &ScopedIp| match scoped {
        ScopedIp::V6(v6) if v6.addr().is_unicast_link_local() => {
            SocketAddrV6::new(*v6.addr(), service.port, 0, v6.scope_id().index).into()
        }
        other => SocketAddr::new(other.to_ip_addr(), service.port),
    };
    let rank = |address: &SocketAddr| match address.ip() {
        IpAddr::V4(_) => 0,
        IpAddr::V6(ip) if !ip.is_unicast_link_local() => 1,
        IpAddr::V6(_) => 2,
    };
    let mut addresses: Vec<_> = service.addresses.iter().map(address).collect();
    addresses.sort_by_key(|address| (rank(address), *address));
    addresses.truncate(MAX_HINTS);
    addresses
}

/// Stops the mDNS thread on drop, which would otherwise keep running.
struct Guard(ServiceDaemon);

impl Drop for Guard {
    fn drop(&mut self) {
        // The thread may already have exited, and nothing waits for it.
        let _ = self.0.shutdown();
    }
}

/// Sends the mDNS goodbye and stops the responder.
async fn send_goodbye(daemon: &ServiceDaemon, node: NodeId) {
    let goodbye =
        [SERVICE, LEADER_SERVICE].map(|kind| daemon.unregister(&format!("{node}.{kind}")));
    for goodbye in goodbye.into_iter().flatten() {
        let _ = timeout(GOODBYE_TIMEOUT, goodbye.recv_async()).await;
    }
    if let Ok(stopped) = daemon.shutdown() {
        let _ = timeout(GOODBYE_TIMEOUT, stopped.recv_async()).await;
    }
}

fn log_event(event: &DaemonEvent) {
    match event {
        DaemonEvent::Error(error) => tracing::debug!(%error, "mDNS"),
        DaemonEvent::NameChange(change) => {
            tracing::warn!(
                original = change.original,
                new = change.new_name,
                interface = change.intf_name,
                "another node announces the same name"
            );
        }
        other => tracing::debug!(?other, "mDNS"),
    }
}
