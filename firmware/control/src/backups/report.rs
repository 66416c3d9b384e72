//! Joins the lists of volumes, backup rules and stored backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::{
    storage::{BackupSchedule, Storage, VolumeReport},
    volume::{BackupList, ListedVolume, VolumeStatus},
};
use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_LABEL, BackupRule, BackupTarget, Labels, NodeId, TIME_ZONE_LABEL,
    VolumeId,
};
use bramble_planner::backup::{
    Lineage, SERVICE_KEY, ServiceRules,
    choice::{choose_file, require_readable},
    effective_labels, latest_of,
    policy::REASON_KEY,
    service_rules,
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{
    protection::{Protection, candidate, list_backups},
    stored,
};
use crate::{
    Control, ControlError, leader,
    peer::{self, Call},
    volumes::listing::{self, Scope},
};

/// The route of [`local`].
pub const LOCAL_ROUTE: &str = "/bramble/storage/local";

/// Details available only on a volume's node, by volume name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalReport {
    bind_sizes: BTreeMap<String, u64>,
    warnings: BTreeMap<String, String>,
    /// The volumes that are saved as files, because no container can run their dump command.
    idle_databases: BTreeSet<String>,
}

/// This node's part of the report.
pub async fn local(control: &Arc<Control>) -> LocalReport {
    let bind_sizes = super::local(control).bind_sizes().await;
    let idle_databases = super::local(control).idle_databases().await;
    LocalReport { bind_sizes, idle_databases, warnings: control.backups.warnings_by_volume() }
}

/// Reports on all volumes, from any node. `only` restricts the backups to one location.
pub async fn all(control: &Arc<Control>, only: Option<BackupTarget>) -> Storage {
    let (listed, protection, own, others) = tokio::join!(
        listing::list(control, Scope { is_local: false, has_unlisted: true }),
        Protection::survey(control),
        local(control),
        peer::ask_others::<LocalReport>(control, LOCAL_ROUTE),
    );
    let mut listed = listed.value;
    listed.iter_mut().for_each(|volume| protection.assess(volume));
    let BackupList { mut backups, mut warnings, unreadable } = match only {
        Some(only) => list_backups(control, Some(only)).await,
        None => stored::distinct(protection.stored),
    };
    let mut nodes = BTreeMap::from([(control.cluster.node.to_string(), own)]);
    for answer in others {
        if answer.has_failed_unexpectedly(control) {
            warnings
                .push(format!("node {} did not report whether its backups fail", answer.hostname));
        } else if let Ok(report) = answer.result {
            nodes.insert(answer.node.to_string(), report);
        }
    }
    let rules = rules(control).await.unwrap_or_else(|error| {
        warnings.push(format!("cannot read the backup schedules: {error}"));
        BTreeMap::new()
    });
    backups.retain(|file| candidate(file).is_some());
    let candidates: Vec<_> = backups.iter().filter_map(candidate).collect();
    let unreadable: Vec<VolumeId> =
        unreadable.iter().filter_map(|repository| repository.volume_id.parse().ok()).collect();
    let no_rules = ServiceRules::new();
    let describe = |volume: &ListedVolume| {
        let (name, node) = (&volume.name, nodes.get(&volume.node));
        let rules = rules.get(&volume.node).unwrap_or(&no_rules);
        let labels = effective_labels(rules, name, &volume.labels);
        let is_own = |index: usize| backups[index].volume_id == volume.id;
        let lineage = Lineage::of(&volume.labels);
        let latest = latest_of(&candidates, volume.id.parse().ok(), &lineage, &is_own);
        let found = latest.and_then(|index| backups[index].volume_id.parse().ok());
        let choice = require_readable(&unreadable, volume.id.parse().ok(), found, &lineage)
            .and_then(|()| choose_file(&candidates, name, latest, &lineage));
        let named = backups.iter().zip(&candidates).filter(|(_, it)| it.name.is_named(name));
        let size = volume.size.or_else(|| node?.bind_sizes.get(name).copied());
        VolumeReport {
            volume: ListedVolume { size, ..volume.clone() },
            is_available: volume.is_available(),
            needs_restore: volume.needs_restore(&listed),
            schedule: schedule(volume, &labels),
            is_dumped: labels.get(BACKUP_COMMAND_LABEL).is_some_and(|it| !it.is_empty())
                && node.is_none_or(|report| !report.idle_databases.contains(name)),
            latest_backup: latest.map(|index| backups[index].clone()),
            restore_refusal: choice.as_ref().err().cloned(),
            restore_warnings: choice
                .ok()
                .flatten()
                .map(|chosen| chosen.warnings)
                .unwrap_or_default(),
            backup_files: named.map(|(file, _)| file.file.clone()).collect(),
            backup_warning: node.and_then(|it| it.warnings.get(name).cloned()),
        }
    };
    let volumes = listed.iter().map(describe).collect();
    Storage { volumes, backups, warnings }
}

fn schedule(volume: &ListedVolume, labels: &Labels) -> Option<BackupSchedule> {
    let rule =
        BackupRule::of(labels).ok()?.filter(|_| volume.status != VolumeStatus::Superseded)?;
    let is_inherited = !volume.labels.contains_key(BACKUP_LABEL);
    Some(BackupSchedule {
        when: labels.get(BACKUP_LABEL)?.clone(),
        reason: labels.get(REASON_KEY).cloned(),
        time_zone: labels.get(TIME_ZONE_LABEL).cloned(),
        target: rule.target.to_string(),
        keep: rule.keep.count(),
        tiers: rule.keep.is_tiered().then(|| rule.keep.to_string()),
        service: labels.get(SERVICE_KEY).filter(|_| is_inherited).cloned(),
    })
}

/// The rules of each member, by node ID.
async fn rules(control: &Control) -> Result<BTreeMap<String, ServiceRules>, ControlError> {
    let nodes: BTreeSet<NodeId> = control.node.network_map().nodes.keys().copied().collect();
    let of_node = |node: NodeId| async move {
        let local = async { Ok(service_rules(&control.cluster.state(), node)) };
        let rules = leader::run(control, Call::get(format!("/bramble/backups?of={node}")), local);
        rules.await.map(|rules| (node.to_string(), rules))
    };
    join_all(nodes.into_iter().map(of_node)).await.into_iter().collect()
}
