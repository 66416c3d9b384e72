//! `bramble info`, `bramble version`

use anyhow::Result;
use bramble_api_types::{
    overview::LocalNodeState,
    system::{SystemInfo, SystemVersion},
};
use serde_json::{Value, json};

use super::{
    human::binary_size,
    output::{InspectFormat, print},
};
use crate::api::{Client, Query, read};

/// Prints a summary of the node and its cluster.
pub(super) async fn info(client: &Client, format: &InspectFormat) -> Result<()> {
    let info: Value = client.get("/info", &Query::new()).await?;
    format.print(&info, || print(&describe(&read(&info)?)))
}

fn describe(info: &SystemInfo) -> String {
    let swarm = &info.swarm;
    let mut lines = vec![
        format!("Name: {}", info.name),
        format!("Firmware: {}", info.operating_system),
        format!("Kernel: {} ({})", info.kernel_version, info.architecture),
        format!("CPUs: {}", info.cpus),
        format!("Memory: {}", binary_size(info.mem_total)),
        format!("Data: {}", info.docker_root_dir),
        format!("Images: {}", info.images),
        format!(
            "Containers: {} running, {} stopped",
            info.containers_running, info.containers_stopped
        ),
        format!("Cluster: {}", swarm.local_node_state),
    ];
    if swarm.local_node_state == LocalNodeState::Active {
        // Without a leader the counts are unknown, not zero.
        let count = |count: usize| if count == 0 { String::new() } else { count.to_string() };
        lines.push(format!(" ID: {}", swarm.cluster.as_ref().map_or("", |cluster| &cluster.id)));
        lines.push(format!(" Node: {} at {}", swarm.node_id, swarm.node_addr));
        lines.push(format!(" Nodes: {}", count(swarm.nodes)));
        lines.push(format!(" Managers: {}", count(swarm.managers)));
    }
    if !swarm.error.is_empty() {
        lines.push(format!(" Error: {}", swarm.error));
    }
    lines.join("\n") + "\n"
}

/// Prints the client's version even if the node is unreachable.
pub(super) async fn version(client: &Client, format: &InspectFormat) -> Result<()> {
    let server: Result<Value> = client.get("/version", &Query::new()).await;
    let both = json!({
        "Client": {"Version": env!("CARGO_PKG_VERSION")},
        "Server": server.as_ref().ok(),
    });
    format.print(&both, || {
        print(&format!("Client: Bramble {}\n", env!("CARGO_PKG_VERSION")))?;
        let Ok(server) = &server else { return Ok(()) };
        let SystemVersion { version, api_version, min_api_version, os, arch, kernel_version } =
            read(server)?;
        print(&format!(
            "Server: Bramble {version}\n API version: {api_version} (minimum \
             {min_api_version})\n OS/Arch: {os}/{arch}\n Kernel: {kernel_version}\n"
        ))
    })?;
    server.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_described_with_its_cluster() {
        let info = json!({
            "Name": "pi-1", "OperatingSystem": "Bramble 0.1.0", "NCPU": 4,
            "MemTotal": 4_u64 << 30,
            "Swarm": {"LocalNodeState": "active", "Nodes": 3, "NodeID": "n", "Error": "no quorum"},
        });
        let describe = |info: &Value| describe(&read(info).expect("a valid response"));
        let text = describe(&info);
        assert!(text.contains("Memory: 4GiB\n"), "{text}");
        assert!(text.contains(" Nodes: 3\n"), "{text}");
        assert!(text.contains(" Error: no quorum\n"), "{text}");
        let discovering = describe(&json!({"Swarm": {"LocalNodeState": "pending"}}));
        assert!(discovering.ends_with("Cluster: pending\n"), "{discovering}");
    }
}
