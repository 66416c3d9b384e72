//! Whose containers a container sees through Docker's socket.

use crate::Labels;

/// The container label that selects a [`SocketScope`].
pub const SOCKET_SCOPE_LABEL: &str = "bramble.docker-socket";

/// The containers that a mounted socket lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketScope {
    /// Those of its own node, with Swarm's names.
    Node,
    /// Those of all nodes, with Compose's names and labels.
    Cluster,
}

impl SocketScope {
    /// The label's value.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Cluster => "cluster",
        }
    }

    /// The scope that a container's labels select; `None` without a valid label.
    pub fn of(labels: &Labels) -> Option<Self> {
        let value = labels.get(SOCKET_SCOPE_LABEL)?;
        [Self::Node, Self::Cluster].into_iter().find(|scope| scope.name() == value)
    }
}
