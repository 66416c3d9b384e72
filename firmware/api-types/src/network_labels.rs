//! Network settings for which Swarm's API has no fields. They are service labels, because Docker's
//! clients preserve labels and drop unknown fields.

use std::net::SocketAddr;

use bramble_cluster::{Labels, NETWORK_OF_LABEL, PortConfig, TaskSpec};

use crate::json::InvalidField;

/// The fixed addresses of a service's task, separated by spaces.
pub const ADDRESSES_LABEL: &str = "bramble.addresses";
/// Restricts published ports to node addresses: `127.0.0.1:8080/tcp [::1]:8080/tcp`.
pub const HOST_IPS_LABEL: &str = "bramble.host-ips";

/// Copies the settings from the labels into a specification.
pub(crate) fn apply(
    labels: &Labels,
    task: &mut TaskSpec,
    ports: &mut [PortConfig],
) -> Result<(), InvalidField> {
    let entries = |label: &str| labels.get(label).into_iter().flat_map(|it| it.split_whitespace());
    let invalid = |label: &str, entry: &str, example: &str| {
        InvalidField::new(
            format!("Labels.{label}"),
            format!("`{entry}` is not a value such as {example}"),
        )
    };
    task.network_of = labels.get(NETWORK_OF_LABEL).cloned().unwrap_or_default();
    for entry in entries(ADDRESSES_LABEL) {
        task.fixed_addresses
            .push(entry.parse().map_err(|_| invalid(ADDRESSES_LABEL, entry, "192.168.1.53"))?);
    }
    for entry in entries(HOST_IPS_LABEL) {
        let (socket, protocol) = entry.split_once('/').unwrap_or((entry, "tcp"));
        let socket = socket
            .parse::<SocketAddr>()
            .ok()
            .filter(|_| matches!(protocol, "tcp" | "udp" | "sctp"));
        let socket = socket.ok_or_else(|| invalid(HOST_IPS_LABEL, entry, "127.0.0.1:8080/tcp"))?;
        for port in &mut *ports {
            if port.published == socket.port() && port.protocol.to_string() == protocol {
                port.host_ips.push(socket.ip());
            }
        }
    }
    Ok(())
}
