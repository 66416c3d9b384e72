//! The networks that every board has, without anybody creating them.

use crate::network::{Ipam, Network};

/// A network that every board has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Builtin {
    /// Its name.
    pub name: &'static str,
    /// Its id, fixed so that every board says the same.
    pub id: &'static str,
    /// What makes it.
    pub driver: &'static str,
    /// What a list says of where it is. Clients offer services those of the swarm alone.
    pub scope: &'static str,
}

/// The networks that every board has. Services may name any.
pub const BUILTIN: [Builtin; 3] = [
    Builtin { name: "bridge", id: "bramblebridge000000000001", driver: "bridge", scope: "local" },
    Builtin { name: "host", id: "bramblehost00000000000001", driver: "host", scope: "swarm" },
    Builtin { name: "none", id: "bramblenone00000000000001", driver: "null", scope: "local" },
];

/// The network of that name or id.
pub fn find(text: &str) -> Option<&'static Builtin> {
    BUILTIN.iter().find(|network| network.name == text || network.id == text)
}

impl Builtin {
    /// As Docker writes it; it is as old as the cluster.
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
