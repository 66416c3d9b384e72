//! `bramble volume ls`

use anyhow::Result;
use bramble_api_types::volume::{ListedVolume, SurvivingBackupKind};

use super::lookup;
use crate::{
    api::Client,
    command::{
        human::{ago, binary_size, decimal_size, short_id},
        output::{ListFormat, Table, warn_of_unanswered},
    },
};

/// The length of the task id at the end of a container's name.
const TASK_ID_LENGTH: usize = 25;

/// The last column appears only if a volume is replicated.
const COLUMNS: &[(&str, &str)] = &[
    ("VOLUME NAME", "Name"),
    ("ID", "VolumeID"),
    ("NODE", "Hostname"),
    ("STATUS", "Status"),
    ("SIZE", "Size"),
    ("USED BY", "UsedBy"),
    ("LAST BACKUP", "Backup"),
    ("REPLICATION", "Replication"),
];

pub(super) async fn list(client: &Client, node: Option<&str>, format: &ListFormat) -> Result<()> {
    let listed = lookup::list(client, node, !format.quiet).await?;
    warn_of_unanswered(&listed.unanswered);
    let volumes = listed.value;
    let are_plain = volumes.iter().all(|it| it.replication.is_none());
    let mut table = Table::new(&COLUMNS[..COLUMNS.len() - usize::from(are_plain)]);
    let now = jiff::Timestamp::now();
    let shorten = |id: &str| if format.no_trunc { id } else { short_id(id) }.to_owned();
    for volume in volumes {
        let name = &volume.name;
        // Scripts pass the output of --quiet to commands that need a named volume to work on.
        if format.quiet && (name.starts_with('/') || !volume.is_available()) {
            continue;
        }
        let is_anonymous = name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
        let labels = volume.labels.iter().map(|(name, value)| format!("{name}={value}"));
        let size = volume.size.map(decimal_size).or_else(|| volume.options.get("type").cloned());
        table.row([
            ("ID", name.clone()),
            ("Name", if is_anonymous { shorten(name) } else { name.clone() }),
            ("VolumeID", shorten(&volume.id)),
            ("Hostname", volume.hostname.clone()),
            ("NodeID", volume.node.clone()),
            ("Status", volume.status.to_string()),
            ("Size", size.unwrap_or_else(|| "?".to_owned())),
            ("Services", volume.services.join(", ")),
            ("UsedBy", users(&volume, format.no_trunc)),
            ("Backup", last_backup(&volume, now)),
            ("Replication", replication(&volume)),
            ("Labels", labels.collect::<Vec<_>>().join(",")),
            ("Mountpoint", volume.mountpoint.clone()),
            ("CreatedAt", volume.created_at.clone()),
        ]);
    }
    table.print(format)
}

/// The volume's containers, and its services that have none.
fn users(volume: &ListedVolume, with_ids: bool) -> String {
    let containers = volume.users.iter().map(|name| match name.rsplit_once('.') {
        Some((short, id)) if !with_ids && id.len() == TASK_ID_LENGTH => short,
        _ => name,
    });
    let is_idle =
        |service: &&String| !volume.users.iter().any(|it| it.starts_with(&format!("{service}.")));
    let idle = volume.services.iter().filter(is_idle).map(String::as_str);
    let mut users: Vec<&str> = containers.chain(idle).collect();
    // A replica's earlier containers have the same short name.
    users.dedup();
    users.extend(volume.holds_backups.then_some("(holds backups)"));
    match users.is_empty() && volume.is_unused_copy {
        true => "none (copy left by a move)".to_owned(),
        false => users.join(", "),
    }
}

fn replication(volume: &ListedVolume) -> String {
    let Some(status) = lookup::replication(volume) else {
        return volume
            .replication
            .as_ref()
            .map(|it| format!("failed: {}", it.error))
            .unwrap_or_default();
    };
    let progress = status.sync_percent.map(|it| format!(" {it}%")).unwrap_or_default();
    let hosts: Vec<&str> = status.copies.iter().map(|it| it.hostname.as_str()).collect();
    format!(
        "{}{progress} ({} on {})",
        status.state.name(),
        binary_size(status.requested_size),
        hosts.join(", ")
    )
}

fn last_backup(volume: &ListedVolume, now: jiff::Timestamp) -> String {
    let backup = volume.backup.clone().unwrap_or_default();
    let surviving = volume.surviving_backup.as_ref().map(|found| {
        let suffix = if found.kind == SurvivingBackupKind::Offsite { " (off-site)" } else { "" };
        format!("{}{suffix}", ago(&found.created_at, now))
    });
    let age = match (surviving, &volume.backup_risk) {
        (Some(age), None) => age,
        (Some(age), Some(risk)) => format!("{age}; {risk}"),
        (None, Some(risk)) if risk.contains("cannot be checked") => format!("unknown: {risk}"),
        (None, Some(risk)) => format!("unprotected: {risk}"),
        // A node of an earlier release reports only this.
        (None, None) => ago(&backup.made_at, now),
    };
    match (&backup.error, age.is_empty()) {
        (None, _) => age,
        (Some(error), true) => format!("failed: {error}"),
        (Some(error), false) => format!("{age}; last attempt failed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use bramble_api_types::replication::{ReplicaStatus, Replication, ReplicationState};

    use super::*;

    #[test]
    fn replication_shows_the_state_progress_and_nodes() {
        let cell = |it| replication(&ListedVolume { replication: it, ..ListedVolume::default() });
        let copies = ["pi-1", "pi-2"]
            .map(|it| ReplicaStatus { hostname: it.into(), ..ReplicaStatus::default() })
            .into();
        let syncing = Replication {
            state: ReplicationState::Syncing,
            sync_percent: Some(42),
            requested_size: 4 << 30,
            copies,
            ..Replication::default()
        };
        assert_eq!(cell(Some(syncing)), "syncing 42% (4GiB on pi-1, pi-2)");
        let failed = Replication {
            state: ReplicationState::Plain,
            error: "no space".into(),
            ..Replication::default()
        };
        assert_eq!([cell(Some(failed)), cell(None)], ["failed: no space", ""]);
    }

    #[test]
    fn users_are_containers_and_the_services_without_one() {
        let volume = ListedVolume {
            users: vec!["db.1.dpt65etkd1fvtc1oyk6oqbvpw".into(), "my.container".into()],
            services: vec!["db".into(), "worker".into()],
            ..ListedVolume::default()
        };
        assert_eq!(users(&volume, false), "db.1, my.container, worker");
        assert!(users(&volume, true).starts_with("db.1.dpt65etkd1fvtc1oyk6oqbvpw, "));
    }
}
