//! `bramble disk ls`: one table of adopted disks, shares and other connected disks.

use anyhow::Result;
use bramble_api_types::disk::{Device, DiskList, DiskStatus, NodeDisks};

use crate::command::{
    human::decimal_size,
    output::{ListFormat, Table, warn, warn_of_unanswered},
};

pub(super) fn print(list: &DiskList, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("NAME", "Name"),
        ("NODE", "Node"),
        ("DEVICE", "Device"),
        ("TYPE", "Type"),
        ("SIZE", "Size"),
        ("FREE", "Free"),
        ("PATH", "Path"),
        ("STATUS", "Status"),
        ("DETAILS", "Details"),
    ]);
    for disk in &list.disks {
        table.row(adopted(disk, list.nodes.iter().find(|node| node.node == disk.node)));
    }
    for node in &list.nodes {
        let is_adopted = |it: &Device| {
            list.disks.iter().any(|disk| disk.source == it.uuid && disk.node == node.node)
        };
        let is_boot_partition = |it: &Device| !it.parent.is_empty() && it.usage == "boot disk";
        for device in node.devices.iter().filter(|it| !is_adopted(it) && !is_boot_partition(it)) {
            let status = if device.usage.is_empty() { "available" } else { &device.usage };
            let details = if device.parent.is_empty() { &device.model } else { "" };
            table.row([
                ("ID", format!("{}/{}", node.node, device.name)),
                ("Name", String::new()),
                ("Node", node.node.clone()),
                ("Device", device.name.clone()),
                ("Type", device.file_system.clone()),
                ("Size", size(device.size)),
                ("Free", String::new()),
                ("Path", String::new()),
                ("Status", status.to_owned()),
                ("Details", format!("{details} {}", device.label).trim().to_owned()),
                ("Source", device.uuid.clone()),
            ]);
        }
    }
    table.print(format)?;
    warn_of_unanswered(&list.unanswered);
    let failed = list.nodes.iter().filter_map(|node| {
        let data = node.data.as_ref().filter(|data| !data.error.is_empty())?;
        Some(format!("the data of {} was not moved: {}", node.node, data.error))
    });
    warn(&Vec::from_iter(failed));
    Ok(())
}

/// The size, file system and label of a partition.
pub(super) fn contents(device: &Device) -> String {
    format!("{} {} {}", size(device.size), device.file_system, device.label).trim().to_owned()
}

fn adopted(disk: &DiskStatus, node: Option<&NodeDisks>) -> [(&'static str, String); 11] {
    let device = node.and_then(|node| node.devices.iter().find(|it| it.uuid == disk.source));
    let data = node.and_then(|node| node.data.as_ref()).filter(|data| data.uuid == disk.source);
    let users = [&disk.services[..], &disk.containers].concat().join(", ");
    let details = [
        Some(disk.message.clone()).filter(|message| !message.is_empty()),
        data.map(|_| "holds the node's data".to_owned()),
        disk.read_only.then(|| "read-only".to_owned()),
        (!users.is_empty()).then(|| format!("used by {users}")),
    ];
    let (node, device) = match disk.node.as_str() {
        "" => ("all", disk.source.as_str()),
        node => (node, device.map_or("", |device| &device.name)),
    };
    [
        ("ID", disk.name.clone()),
        ("Name", disk.name.clone()),
        ("Node", node.to_owned()),
        ("Device", device.to_owned()),
        ("Type", disk.file_system.replace("cifs", "smb")),
        ("Size", size(disk.size)),
        ("Free", if disk.size > 0 { decimal_size(disk.free) } else { String::new() }),
        ("Path", disk.path.clone()),
        ("Status", disk.state.to_string()),
        ("Details", Vec::from_iter(details.into_iter().flatten()).join("; ")),
        ("Source", disk.source.clone()),
    ]
}

fn size(bytes: u64) -> String {
    if bytes > 0 { decimal_size(bytes) } else { String::new() }
}
