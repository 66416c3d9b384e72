//! `bramble hardware`

use anyhow::Result;
use bramble_api_types::overview::{BootReport, NodeReport};
use serde_json::Value;

use super::output::{InspectFormat, ListFormat, Table, print};
use crate::api::{Client, Query, read};

/// Prints the node's health warnings and boot times.
pub(super) async fn show(client: &Client, format: &InspectFormat) -> Result<()> {
    let raw: Value = client.get("/bramble/board", &Query::new()).await?;
    format.print(&raw, || {
        let node: NodeReport = read(&raw)?;
        print(&describe(&node))?;
        let Some(boot) = &node.boot else { return Ok(()) };
        print("\n")?;
        phases(boot).print(&ListFormat::default())
    })
}

fn describe(node: &NodeReport) -> String {
    let boot = node.boot.clone().unwrap_or_default();
    let mut lines: Vec<String> = [
        ("Hostname", Some(&node.hostname)),
        ("Model", node.profile.as_ref()),
        ("Node", Some(&node.node)),
        ("Address", Some(&node.address)),
        ("Firmware", Some(&node.firmware_version)),
        ("Slot", boot.slot.as_ref()),
        ("Disk", boot.disk.as_ref()),
    ]
    .into_iter()
    .filter_map(|(name, text)| Some(format!("{name}: {}", text.filter(|text| !text.is_empty())?)))
    .collect();
    lines.push(format!("Cluster: {}", if node.is_member { "member" } else { "discovering" }));
    if boot.data_is_temporary {
        lines.push("Data: in memory, lost at the next reboot".to_owned());
    }
    lines.push(if node.problems.is_empty() { "Problems: none" } else { "Problems:" }.to_owned());
    lines.extend(node.problems.iter().map(|text| format!(" {text}")));
    lines.join("\n") + "\n"
}

fn phases(boot: &BootReport) -> Table {
    let mut table = Table::new(&[
        ("PHASE", "Phase"),
        ("STARTED", "Started"),
        ("TOOK", "Took"),
        ("NOTE", "Note"),
    ]);
    table.row([("Phase", "kernel".to_owned()), ("Took", format!("{} ms", boot.kernel_ms))]);
    for phase in &boot.phases {
        table.row([
            ("Phase", phase.name.clone()),
            ("Started", format!("{} ms", phase.started_ms)),
            ("Took", format!("{} ms", phase.took_ms)),
            ("Note", phase.note.clone().unwrap_or_default()),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_is_shown_with_warnings_and_boot_phases() -> Result<()> {
        let node = json!({
            "hostname": "pi-1", "node": "n", "address": "", "is_member": true, "profile": "rpi4",
            "problems": ["there is no network cable"],
            "boot": {
                "kernel_ms": 900, "slot": "a", "data_is_temporary": true,
                "phases": [{"name": "mounts", "started_ms": 3, "took_ms": 12, "note": "grown"}],
            },
        });
        let node: NodeReport = read(&node)?;
        assert_eq!(
            describe(&node),
            "Hostname: pi-1\nModel: rpi4\nNode: n\nSlot: a\nCluster: member\nData: in memory, lost \
             at the next reboot\nProblems:\n there is no network cable\n"
        );
        let table = node.boot.as_ref().map(|boot| phases(boot).render(&ListFormat::default()));
        assert_eq!(
            table.transpose()?.unwrap_or_default(),
            "PHASE     STARTED   TOOK      NOTE\nkernel              900 ms\n\
             mounts    3 ms      12 ms     grown\n"
        );
        let host: NodeReport = read(&json!({"boot": null, "profile": null}))?;
        assert!(host.boot.is_none());
        assert!(describe(&host).ends_with("Problems: none\n"));
        Ok(())
    }
}
