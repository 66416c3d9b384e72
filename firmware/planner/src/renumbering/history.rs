//! A node's record of the LANs that it has been on.

use std::{net::IpAddr, time::Duration};

use bramble_cluster::{Node, NodeDescription, Subnet, Timestamp};
use serde::{Deserialize, Serialize};

/// The engine label with a node's [`LanHistory`], while that has a former LAN.
pub const LAN_LABEL: &str = "board.lan";
/// After this time, an address of a former LAN is taken to be intended.
const REMEMBERED_FOR: Duration = Duration::from_secs(30 * 86_400);
const FORMER_MAX: usize = 4;

/// A node's place on a LAN.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Uplink {
    pub(super) subnet: Subnet,
    pub(super) address: IpAddr,
    pub(super) router: Option<IpAddr>,
}

/// A LAN that a node has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Former {
    pub(super) uplink: Uplink,
    pub(super) until: Timestamp,
}

/// A node's current LAN, and those that it has left recently.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LanHistory {
    pub(super) current: Option<Uplink>,
    /// Newest first.
    pub(super) former: Vec<Former>,
}

impl LanHistory {
    /// Notes a node's addresses. A lost link or default route is not a change.
    pub fn observe(&mut self, description: &NodeDescription, now: Timestamp) {
        self.former.retain(|former| now.since(former.until) < REMEMBERED_FOR);
        let Some((address, subnet)) = description.uplink() else { return };
        let previous = self.current;
        let kept =
            previous.filter(|uplink| uplink.subnet == subnet).and_then(|uplink| uplink.router);
        let routers = description.gateways.iter().copied().filter(|ip| subnet.contains(*ip));
        let router = routers.min_by_key(|router| Some(*router) != kept).or(kept);
        self.current = Some(Uplink { subnet, address, router });
        let is_left = |uplink: &Uplink| {
            uplink.subnet != subnet || (uplink.router.is_some() && uplink.router != router)
        };
        self.former.splice(..0, previous.map(|uplink| Former { uplink, until: now }));
        self.former.retain(|former| is_left(&former.uplink));
        self.former.truncate(FORMER_MAX);
    }

    /// The value of [`LAN_LABEL`].
    pub fn label(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|_| !self.former.is_empty())
    }

    pub(super) fn of(node: &Node) -> Option<Self> {
        serde_json::from_str(node.description.engine_labels.get(LAN_LABEL)?).ok()
    }
}
