//! The WireGuard tunnel between the two copies of a replicated volume.
//!
//! It is independent of the mesh's tunnel, whose keys change with every daemon and take effect
//! through the leader. These keys derive from the volume's secret and the ids of both copies, so
//! replication needs neither a daemon nor a leader, and a replaced copy cannot connect.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use bramble_cluster::{CopyId, ReplicationSecret, Subnet};
use nlink::{
    Ipv4Address, Route, Wireguard,
    netlink::{
        Connection, Error,
        genl::wireguard::{AllowedIp, WgPeerBuilder},
        link::WireguardLink,
        nftables::config::DeclaredTableBuilder,
    },
};
use ring::hmac;

use super::{KernelError, SECURE_PORT, failed_to};
use crate::blocking::blocking;

/// The interfaces are named by this and the DRBD minor.
const PREFIX: &str = "bramble-v";
/// A /24 that RFC 3927 reserves, so no host on the LAN has one of its addresses.
const NETWORK: Ipv4Addr = Ipv4Addr::new(169, 254, 255, 0);
const MTU: u32 = 1420;

/// One end of a tunnel.
#[derive(Debug, Clone, Copy)]
pub struct VolumeTunnel {
    /// The volume's DRBD minor.
    pub minor: u16,
    /// The volume's secret.
    pub secret: ReplicationSecret,
    /// The copy on this node.
    pub own: CopyId,
    /// The other copy.
    pub peer: CopyId,
    /// The other node. Both ends use the same UDP port.
    pub endpoint: SocketAddr,
}

impl VolumeTunnel {
    /// Creates the tunnel, and returns the local and the remote address inside it.
    ///
    /// An existing tunnel is replaced: it would reject the handshakes of a peer that has rebooted
    /// with an earlier clock.
    pub async fn open(&self) -> Result<[SocketAddr; 2], KernelError> {
        let action = format!("create the WireGuard tunnel to {}", self.endpoint);
        let addresses = blocking(self.create()).await.map_err(failed_to(action))?;
        Ok(addresses.map(|ip| SocketAddr::from((ip, SECURE_PORT))))
    }

    /// A password for the connection inside. It appears on a command line, and reveals no key.
    pub fn password(&self) -> String {
        let first = self.own.min(self.peer);
        self.key(first, first)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Removes the tunnel of a minor, if it exists.
    pub async fn close(minor: u16) -> Result<(), KernelError> {
        let name = format!("{PREFIX}{minor}");
        let remove = async { Connection::<Route>::new()?.del_link_if_exists(name.as_str()).await };
        blocking(remove).await.map(drop).map_err(failed_to("remove a volume's tunnel"))
    }

    async fn create(&self) -> Result<[Ipv4Addr; 2], Error> {
        let [own, peer] = self.addresses().ok_or_else(|| io::Error::other("too many volumes"))?;
        let (kernel, name) = (Connection::<Route>::new()?, format!("{PREFIX}{}", self.minor));
        let name = name.as_str();
        kernel.del_link_if_exists(name).await?;
        kernel.add_link(WireguardLink::new(name).mtu(MTU)).await?;
        let wireguard = Connection::<Wireguard>::new_async().await?;

        // The kernel computes the peer's public key.
        let key = self.key(self.peer, self.own);
        wireguard.set_device_by_name(name, |it| it.private_key(key)).await?;
        let public = wireguard.get_device_by_name(name).await?.public_key;
        let public = public.ok_or_else(|| io::Error::other("no public key"))?;

        let (key, port) = (self.key(self.own, self.peer), self.endpoint.port());
        wireguard.set_device_by_name(name, |it| it.private_key(key).listen_port(port)).await?;
        kernel.replace_address(Ipv4Address::new(name, own, 32)).await?;
        kernel.set_link_up(name).await?;
        kernel.replace_route(nlink::Ipv4Route::new(peer, 32).dev(name)).await?;
        // Any keepalive interval starts a handshake at once.
        let settings = |it: WgPeerBuilder| {
            let it = it.endpoint(self.endpoint).allowed_ips([AllowedIp::v4(peer, 32)]);
            it.persistent_keepalive(u16::MAX)
        };
        wireguard.set_peer_by_name(name, public, settings).await?;
        Ok([own, peer])
    }

    fn addresses(&self) -> Option<[Ipv4Addr; 2]> {
        let first = NETWORK.to_bits() + 2 * u32::from(self.minor) + 1;
        let [low, high] = [first, first + 1].map(Ipv4Addr::from_bits);
        let pair = if self.own < self.peer { [low, high] } else { [high, low] };
        Subnet::new(NETWORK.into(), 24).contains(high.into()).then_some(pair)
    }

    fn key(&self, of: CopyId, towards: CopyId) -> [u8; 32] {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &self.secret.0);
        let tag = hmac::sign(&secret, format!("volume tunnel {of} {towards}").as_bytes());
        let mut key = [0; 32];
        key.copy_from_slice(tag.as_ref());
        key
    }
}

/// Adds rules to a prerouting chain that drop packets for the tunnels' addresses from anywhere
/// else.
pub(super) fn guard(table: DeclaredTableBuilder, chain: &'static str) -> DeclaredTableBuilder {
    let broadcast = Ipv4Addr::from_bits(NETWORK.to_bits() | 0xff);
    table
        .chain("volumes", |chain| chain)
        .try_rule(chain, |it| it.match_daddr_v4(NETWORK, 24).try_jump("volumes"))
        .rule("volumes", |it| it.match_iif_prefix(PREFIX).accept())
        .rule("volumes", |it| it.match_daddr_v4_not(broadcast, 32).drop())
}

/// Removes all tunnels.
pub(super) async fn remove_all() -> Result<(), Error> {
    let kernel = Connection::<Route>::new()?;
    for link in kernel.get_links().await? {
        if let Some(name) = link.name().filter(|name| name.starts_with(PREFIX)) {
            kernel.del_link_if_exists(name).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn both_ends_agree_and_no_address_or_key_is_shared() {
        let [a, b, c] = [1, 2, 3].map(CopyId::from_random);
        let (secret, endpoint) = (ReplicationSecret([7; 16]), ([192, 0, 2, 1], 7788).into());
        let end = |minor, own, peer| VolumeTunnel { minor, secret, own, peer, endpoint };
        let mut seen = BTreeSet::new();
        for minor in 0..127 {
            let [own, peer] = end(minor, a, b).addresses().unwrap();
            assert_eq!(end(minor, b, a).addresses(), Some([peer, own]));
            assert!(seen.insert(own) && seen.insert(peer));
        }
        assert_eq!(end(127, a, b).addresses(), None);

        let one = end(0, a, b);
        assert_eq!(one.password(), end(0, b, a).password());
        let other = VolumeTunnel { secret: ReplicationSecret([8; 16]), ..one };
        let keys = [one.key(a, b), one.key(b, a), one.key(a, c), other.key(a, b)];
        assert_eq!(BTreeSet::from(keys).len(), 4);
    }
}
