//! The built-in networks, which exist on every node.

use crate::network::{Ipam, Network};

/// A built-in network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Builtin {
    /// Its name.
    pub name: &'static str,
    /// Its ID, which is the same on all nodes.
    pub id: &'static str,
    /// Its driver.
    pub driver: &'static str,
    /// Its listed scope. Clients offer only `swarm` networks to services.
    pub scope: &'static str,
}

/// The built-in networks. Services may use any of them.
pub const BUILTIN: [Builtin; 3] = [
    Builtin { name: "bridge", id: "bramblebridge000000000001", driver: "bridge", scope: "local" },
    Builtin { name: "host", id: "bramblehost00000000000001", driver: "host", scope: "swarm" },
    Builtin { name: "none", id: "bramblenone00000000000001", driver: "null", scope: "local" },
];

/// Finds a built-in network by name or ID.
pub fn find(text: &str) -> Option<&'static Builtin> {
    BUILTIN.iter().find(|network| network.name == text || network.id == text)
}

impl Builtin {
    /// Converts to the API's type. `created` is the cluster's creation time.
    pub fn to_json(self, created: String) -> Network {
        Network {
            name: self.name.to_owned(),
            id: self.id.to_owned(),
            created,
            scope: self.scope.to_owned(),
            driver: self.driver.to_owned(),
            enable_ipv4: true,
            ipam: Ipam { driver: "default".to_owned(), ..Ipam::default() },
            ..Network::default()
        }
    }
}
