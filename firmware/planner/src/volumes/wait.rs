//! The outcome of a placement that must wait.

use bramble_cluster::Timestamp;

/// Why a task gets no node now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Wait {
    /// No node suits it, for this reason.
    Blocked(String),
    /// A node suits it, but this fixed address is in use.
    Address(std::net::IpAddr),
    /// Its data or a dependency is unavailable.
    Outage(String),
    /// A normal step comes first, such as the start of a dependency or the move of a volume.
    Step(String),
    /// The same for a wait that normally ends within milliseconds.
    Brief(String),
    /// Until this instant.
    Until(Timestamp),
}
