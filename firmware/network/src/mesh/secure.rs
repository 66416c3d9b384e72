//! The WireGuard tunnel that carries all traffic of encrypted networks between nodes.
//!
//! A peer's allowed IPs are exactly the addresses of its tasks.
//!
//! A node uses the key that the map lists for it. Nodes learn of a new key at slightly different
//! times, and a handshake succeeds only once both have it. Each side therefore starts a handshake
//! after every change, which avoids WireGuard's five-second retry delay. The kernel queues packets
//! in the meantime.

use std::{collections::BTreeSet, net::IpAddr};

use bramble_cluster::TunnelKey;
use nlink::{
    Route, Wireguard,
    netlink::{
        Connection,
        genl::wireguard::{AllowedIp, WgPeer, WgPeerBuilder},
        link::WireguardLink,
    },
};

use super::{
    KernelError, SECURE_PORT, failed_to,
    keys::TunnelKeys,
    plan::{Peer, Plan, SecureConfig},
    routes::{self, MeshRoute},
};

/// The interface name.
const SECURE: &str = "bramble1";
/// WireGuard adds 60 bytes to a packet, and 80 where nodes reach each other by IPv6.
const MTU: u32 = 1420;
/// The longest possible keepalive interval, in seconds. Keepalives are not needed, but enabling
/// them starts a handshake immediately.
const KEEPALIVE_SECONDS: u16 = u16::MAX;

/// The tunnel, while a container of this node needs it.
pub(super) struct SecureTunnel {
    kernel: Connection<Route>,
    keys: TunnelKeys,
    device: Option<Device>,
    /// Whether an earlier daemon may have left a device.
    is_unknown: bool,
}

struct Device {
    settings: Connection<Wireguard>,
    /// The kernel's current configuration.
    applied: SecureConfig,
}

impl SecureTunnel {
    pub(super) fn new(kernel: Connection<Route>, keys: TunnelKeys) -> Self {
        Self { kernel, keys, device: None, is_unknown: true }
    }

    /// Adds the parts of the plan that the kernel lacks.
    pub(super) async fn extend(&mut self, plan: &Plan) -> Result<(), KernelError> {
        let Some(desired) = &plan.secure else { return Ok(()) };
        let device = match &mut self.device {
            Some(device) => device,
            None => self.device.insert(Device::open(&self.kernel).await?),
        };
        let own = desired.key.filter(|key| device.applied.key != Some(*key));
        // The previous daemon's key stays in use until the map lists this daemon's.
        let private = own.and_then(|key| self.keys.private(key));
        if let Some(private) = private {
            let set = device.settings.set_device_by_name(SECURE, |it| it.private_key(private));
            set.await.map_err(failed_to("change the key of encrypted networks"))?;
            device.applied.key = own;
        }
        for (key, peer) in &desired.peers {
            let applied = device.applied.peers.get(key);
            if private.is_some() || applied != Some(peer) {
                device.set_peer(*key, peer, applied.is_some(), private.is_some()).await?;
                let applied = device.applied.peers.entry(*key).or_insert_with(|| peer.clone());
                applied.endpoint = peer.endpoint;
                applied.ips.extend(&peer.ips);
            }
        }
        for subnet in desired.subnets.difference(&device.applied.subnets.clone()) {
            let replaced = MeshRoute::through(*subnet, SECURE).replace(&self.kernel).await;
            replaced.map_err(failed_to(format!("route to {subnet}")))?;
            device.applied.subnets.insert(*subnet);
        }
        Ok(())
    }

    /// Removes everything that is not in the plan.
    pub(super) async fn trim(&mut self, plan: &Plan) -> Result<(), KernelError> {
        let Some(desired) = &plan.secure else {
            if self.device.take().is_some() || self.is_unknown {
                let removed = self.kernel.del_link_if_exists(SECURE).await;
                removed.map_err(failed_to("remove the encrypted tunnel"))?;
                self.is_unknown = false;
            }
            return Ok(());
        };
        let Some(device) = &mut self.device else { return Ok(()) };
        for (key, applied) in device.applied.peers.clone() {
            let peer = desired.peers.get(&key);
            if peer == Some(&applied) {
                continue;
            }
            let action = || failed_to(format!("update the WireGuard peer {}", applied.endpoint));
            if let Some(peer) = peer {
                let ips = |it: WgPeerBuilder| it.replace_allowed_ips().allowed_ips(allowed(peer));
                let set = device.settings.set_peer_by_name(SECURE, key, ips).await;
                set.map_err(action())?;
                device.applied.peers.insert(key, peer.clone());
            } else {
                let removed = device.settings.del_peer_by_name(SECURE, key).await;
                removed.map_err(action())?;
                device.applied.peers.remove(&key);
            }
        }
        for subnet in
            device.applied.subnets.difference(&desired.subnets).copied().collect::<Vec<_>>()
        {
            let removed = MeshRoute::through(subnet, SECURE).remove(&self.kernel).await;
            removed.map_err(failed_to(format!("remove the route to {subnet}")))?;
            device.applied.subnets.remove(&subnet);
        }
        Ok(())
    }
}

impl Device {
    /// Creates the interface, or adopts the previous daemon's without breaking connections.
    async fn open(kernel: &Connection<Route>) -> Result<Self, KernelError> {
        let action = || failed_to("create the encrypted tunnel to the other nodes");
        if kernel.get_link_by_name(SECURE).await.map_err(action())?.is_none() {
            let added = kernel.add_link(WireguardLink::new(SECURE).mtu(MTU)).await;
            added.map_err(action())?;
        }
        let settings = Connection::<Wireguard>::new_async().await.map_err(action())?;
        let set = settings.set_device_by_name(SECURE, |it| it.listen_port(SECURE_PORT)).await;
        set.map_err(action())?;
        kernel.set_link_up(SECURE).await.map_err(action())?;
        let device = settings.get_device_by_name(SECURE).await.map_err(action())?;
        let subnets = routes::through(kernel, SECURE).await.map_err(action())?;
        let peers = device.peers.iter().filter_map(parse_peer).collect();
        Ok(Self { settings, applied: SecureConfig { key: device.public_key, peers, subnets } })
    }

    async fn set_peer(
        &self,
        key: TunnelKey,
        peer: &Peer,
        is_known: bool,
        is_changed: bool,
    ) -> Result<(), KernelError> {
        let action =
            || failed_to(format!("reach node {} through the encrypted tunnel", peer.endpoint));
        if is_known && is_changed {
            let disable_keepalive = |it: WgPeerBuilder| it.persistent_keepalive(0);
            let set = self.settings.set_peer_by_name(SECURE, key, disable_keepalive).await;
            set.map_err(action())?;
        }
        let set = |it: WgPeerBuilder| {
            let it = it.endpoint(peer.endpoint).allowed_ips(allowed(peer));
            it.persistent_keepalive(KEEPALIVE_SECONDS)
        };
        self.settings.set_peer_by_name(SECURE, key, set).await.map_err(action())
    }
}

fn allowed(peer: &Peer) -> impl Iterator<Item = AllowedIp> {
    peer.ips.iter().map(|ip| match ip {
        IpAddr::V4(ip) => AllowedIp::v4(*ip, 32),
        IpAddr::V6(ip) => AllowedIp::v6(*ip, 128),
    })
}

fn parse_peer(peer: &WgPeer) -> Option<(TunnelKey, Peer)> {
    let ips: BTreeSet<IpAddr> = peer.allowed_ips.iter().map(|allowed| allowed.addr).collect();
    Some((peer.public_key, Peer { endpoint: peer.endpoint?, ips }))
}
