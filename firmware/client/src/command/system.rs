//! `bramble info`, `bramble version`

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};

use super::{
    human::binary_size,
    output::{InspectFormat, print},
};
use crate::api::{Client, Query};

/// Show what the board and its cluster are.
#[derive(Debug, Args)]
pub struct Info {
    #[command(flatten)]
    format: InspectFormat,
}

/// Show the versions of the client and of the board's firmware.
#[derive(Debug, Args)]
pub struct Version {
    #[command(flatten)]
    format: InspectFormat,
}

impl Info {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let info: Value = client.get("/info", &Query::new()).await?;
        self.format.print(&info, || print(&describe(&info)))
    }
}

fn describe(info: &Value) -> String {
    let text = |pointer: &str| match info.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    };
    let memory = info["MemTotal"].as_u64().unwrap_or(0);
    let state = text("/Swarm/LocalNodeState");
    let mut lines = vec![
        format!("Name: {}", text("/Name")),
        format!("Firmware: {}", text("/OperatingSystem")),
        format!("Kernel: {} ({})", text("/KernelVersion"), text("/Architecture")),
        format!("CPUs: {}", text("/NCPU")),
        format!("Memory: {}", binary_size(memory)),
        format!("Data: {}", text("/DockerRootDir")),
        format!("Images: {}", text("/Images")),
        format!(
            "Containers: {} running, {} stopped",
            text("/ContainersRunning"),
            text("/ContainersStopped")
        ),
        format!("Cluster: {state}"),
    ];
    if state == "active" {
        lines.push(format!(" ID: {}", text("/Swarm/Cluster/ID")));
        lines.push(format!(" Node: {} at {}", text("/Swarm/NodeID"), text("/Swarm/NodeAddr")));
        lines.push(format!(" Nodes: {}", text("/Swarm/Nodes")));
        lines.push(format!(" Managers: {}", text("/Swarm/Managers")));
    }
    let error = text("/Swarm/Error");
    if !error.is_empty() {
        lines.push(format!(" Error: {error}"));
    }
    lines.join("\n") + "\n"
}

impl Version {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let board: Result<Value> = client.get("/version", &Query::new()).await;
        let both = json!({
            "Client": {"Version": env!("CARGO_PKG_VERSION")},
            "Server": board.as_ref().ok(),
        });
        self.format.print(&both, || {
            print(&format!("Client: Bramble {}\n", env!("CARGO_PKG_VERSION")))?;
            if let Ok(board) = &board {
                let text = |key: &str| board[key].as_str().unwrap_or_default().to_owned();
                print(&format!(
                    "Server: Bramble {}\n API version: {} (minimum {})\n OS/Arch: {}/{}\n \
                         Kernel: {}\n",
                    text("Version"),
                    text("ApiVersion"),
                    text("MinAPIVersion"),
                    text("Os"),
                    text("Arch"),
                    text("KernelVersion"),
                ))?;
            }
            Ok(())
        })?;
        board.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_board_is_described_with_its_cluster() {
        let info = json!({
            "Name": "pi-1", "OperatingSystem": "Bramble 0.1.0", "NCPU": 4,
            "MemTotal": 4_u64 << 30,
            "Swarm": {"LocalNodeState": "active", "Nodes": 3, "NodeID": "n", "Error": "no quorum"},
        });
        let text = describe(&info);
        assert!(text.contains("Memory: 4GiB\n"), "{text}");
        assert!(text.contains(" Nodes: 3\n"), "{text}");
        assert!(text.contains(" Error: no quorum\n"), "{text}");
        let seeking = describe(&json!({"Swarm": {"LocalNodeState": "pending"}}));
        assert!(seeking.ends_with("Cluster: pending\n"), "{seeking}");
    }
}
