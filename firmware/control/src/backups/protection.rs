//! Finds the newest backup of a volume that would survive a loss.
//!
//! A file counts only if a node lists it now. No node's backup history is involved, so the result
//! also holds right after a move or a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_api_types::{
    json::rfc3339,
    volume::{BackupFile, BackupList, ListedVolume, SurvivingBackup, SurvivingBackupKind},
};
use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, BackupKind, BackupName, BackupTarget, ClusterState,
    Medium, NodeId,
};
use bramble_planner::backup::{
    Candidate, Lineage, effective_labels, latest_of, offsite::descends_from, protection::Loss,
    rollbacks::Rollbacks, service_rules,
};
use bramble_storage::backup::SourceFacts;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{local, read_or_default, stored};
use crate::{
    Control, ControlError, leader,
    peer::{self, Call},
};

/// The route on which a node serves the [`SourceFacts`] of its volumes.
pub const SOURCES_ROUTE: &str = "/bramble/backups/sources";
/// The leader's route for [`coverage`].
pub const COVERAGE_ROUTE: &str = "/bramble/backups/coverage";
/// Keeps listings and explanations usable while a target hangs.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(5);

/// The backup coverage recorded in the cluster state, by volume ID.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    offsite: BTreeMap<String, SurvivingBackup>,
    /// The volumes whose services cannot restore them from a dump.
    needs_files: BTreeSet<String>,
    rollbacks: Rollbacks,
}

/// The backups of the cluster at one moment.
#[derive(Debug, Default)]
pub(crate) struct Protection {
    /// A file appears once for each node that sees it.
    pub(super) stored: BackupList,
    /// A node that did not answer has no entry, and the media of its volumes are unknown.
    sources: BTreeMap<NodeId, BTreeMap<String, SourceFacts>>,
    coverage: Coverage,
    /// Whether `coverage` is empty because no leader answered.
    is_coverage_unknown: bool,
}

/// Sets the surviving backup and the risk of each volume, from any node.
pub async fn assess(control: &Arc<Control>, volumes: &mut [ListedVolume]) {
    if !volumes.is_empty() {
        let protection = Protection::survey_within(control, BRIEF_TIMEOUT).await;
        volumes.iter_mut().for_each(|volume| protection.assess(volume));
    }
}

/// The backups on all nodes, oldest first, from any node. `only` restricts the list to one location,
/// which no label needs to name.
pub async fn list_backups(control: &Arc<Control>, only: Option<BackupTarget>) -> BackupList {
    let limit = stored::LIST_TIMEOUT;
    let (mut list, recorded) = tokio::join!(
        Box::pin(stored::search(control, only, limit)),
        timeout(limit, Box::pin(read_or_default(control, COVERAGE_ROUTE, coverage))),
    );
    match recorded {
        Ok(Ok(recorded)) => mark_rolled_back(&mut list, &recorded.rollbacks),
        _ => list.warnings.push("no leader reported which backups were rolled back".to_owned()),
    }
    stored::distinct(list)
}

/// The leader's part of a survey.
pub fn coverage(state: &ClusterState) -> Coverage {
    let (mut coverage, mut rules) = (Coverage::default(), BTreeMap::new());
    coverage.rollbacks = Rollbacks::of(state);
    for (id, volume) in state.volumes().all() {
        let rules = rules.entry(volume.node).or_insert_with(|| service_rules(state, volume.node));
        let labels = effective_labels(rules, &volume.copy.name, &volume.copy.labels);
        let is_set = |label: &str| labels.get(label).is_some_and(|command| !command.is_empty());
        let loads_dumps = is_set(BACKUP_COMMAND_LABEL) && is_set(BACKUP_RESTORE_LABEL);
        if !loads_dumps && !state.services_using(volume).is_empty() {
            coverage.needs_files.insert(id.to_string());
        }
        let Some(offsite) = state.offsite() else { continue };
        let saved = offsite.report.volumes.iter().filter(|(id, _)| descends_from(volume, **id));
        let saved = saved.filter(|(id, read_at)| {
            !coverage.rollbacks.rejects(&volume.copy.name, Some(**id), **read_at)
        });
        let newest = saved.map(|(_, read_at)| *read_at).max();
        if let Some(read_at) = newest {
            let backup = SurvivingBackup {
                kind: SurvivingBackupKind::Offsite,
                name: offsite.report.history.file.clone(),
                location: offsite.settings.repository.public_address(),
                created_at: rfc3339(read_at),
                snapshot: None,
            };
            coverage.offsite.insert(id.to_string(), backup);
        }
    }
    coverage
}

impl Protection {
    /// Queries all nodes, and waits for disks to spin up.
    pub(crate) async fn survey(control: &Arc<Control>) -> Self {
        Self::survey_within(control, stored::LIST_TIMEOUT).await
    }

    async fn survey_within(control: &Arc<Control>, limit: Duration) -> Self {
        let backups = local(control);
        let of_leader = async { Ok(coverage(&control.cluster.state())) };
        let (mut stored, own, others, coverage) = tokio::join!(
            Box::pin(stored::search(control, None, limit)),
            timeout(limit, Box::pin(backups.source_facts())),
            peer::ask_others::<BTreeMap<String, SourceFacts>>(control, SOURCES_ROUTE),
            timeout(limit, Box::pin(leader::run(control, Call::get(COVERAGE_ROUTE), of_leader))),
        );
        let mut sources = BTreeMap::from_iter(own.ok().map(|facts| (control.cluster.node, facts)));
        for answer in others {
            if let Ok(facts) = answer.result {
                sources.insert(answer.node, facts);
            }
        }
        let is_coverage_unknown = !matches!(
            coverage,
            Ok(Ok(_) | Err(ControlError::Standalone | ControlError::Discovering))
        );
        let coverage = coverage.ok().and_then(Result::ok).unwrap_or_default();
        mark_rolled_back(&mut stored, &coverage.rollbacks);
        Self { stored, sources, coverage, is_coverage_unknown }
    }

    /// Assesses a volume's protection against the loss of its disk.
    pub(super) fn assess(&self, volume: &mut ListedVolume) {
        let SourceFacts { medium, risk, .. } = self.facts(volume);
        let no_loss = Loss::Nodes(&BTreeSet::new());
        let loss = match volume.node.parse() {
            Ok(node) if volume.is_available() => Loss::Medium(node, &medium),
            // The loss has happened, so every listed file has survived it.
            _ => no_loss,
        };
        volume.surviving_backup = self.surviving(volume, loss);
        volume.backup_risk = risk.or_else(|| {
            if volume.surviving_backup.is_some() {
                return None;
            }
            if self.is_coverage_unknown {
                return Some("its backups cannot be checked: no leader answered".to_owned());
            }
            if self.newest_file(volume, loss, true).is_some() {
                return Some(format!("it has only dumps, and no {BACKUP_RESTORE_LABEL} for them"));
            }
            if self.has_damaged(volume) {
                return Some(
                    "a backup is damaged, and no intact one is on another disk".to_owned(),
                );
            }
            let was_saved = volume.backup.as_ref().is_some_and(|last| !last.made_at.is_empty())
                || self.newest_file(volume, no_loss, true).is_some();
            was_saved.then(|| match volume.node.parse::<NodeId>() {
                Ok(node) if volume.is_available() && !self.sources.contains_key(&node) => {
                    format!("its backups cannot be checked: {} did not answer", volume.hostname)
                }
                _ => "no backup on another disk is reachable".to_owned(),
            })
        });
    }

    /// Whether a backup of a volume is damaged. Such a backup does not count.
    pub(crate) fn has_damaged(&self, volume: &ListedVolume) -> bool {
        self.stored.backups.iter().any(|file| file.volume_id == volume.id && file.is_damaged())
    }

    /// Whether a node answered the survey.
    pub(crate) fn has_answer_from(&self, node: NodeId) -> bool {
        self.sources.contains_key(&node)
    }

    /// The newest backup from which a volume could be restored after a loss.
    pub(crate) fn surviving(
        &self,
        volume: &ListedVolume,
        loss: Loss<'_>,
    ) -> Option<SurvivingBackup> {
        let accepts_dump = !self.coverage.needs_files.contains(&volume.id);
        let file = self.newest_file(volume, loss, accepts_dump).and_then(|file| {
            let node = (!matches!(file.medium, Medium::Share(_))).then_some(&*file.hostname);
            Some(SurvivingBackup {
                kind: SurvivingBackupKind::File,
                name: file.file.clone(),
                location: BackupTarget::parse(&file.location)?.on_node(node).to_string(),
                created_at: file.created_at.clone(),
                snapshot: file.snapshot.clone().map(Box::new),
            })
        });
        let both = self.coverage.offsite.get(&volume.id).cloned().into_iter().chain(file);
        // Without their `Z`, times in UTC sort as text whether or not they have a fraction.
        both.max_by_key(|backup| backup.created_at.trim_end_matches('Z').to_owned())
    }

    fn newest_file(
        &self,
        volume: &ListedVolume,
        loss: Loss<'_>,
        accepts_dump: bool,
    ) -> Option<&BackupFile> {
        let (mut spared, lost): (Vec<_>, Vec<_>) =
            self.stored.backups.iter().partition(|file| {
                file.node.parse().is_ok_and(|node| loss.spares(node, &file.medium))
            });
        // Other nodes may mount a directory that the lost disk provides.
        let lost: BTreeSet<_> = lost.iter().map(|file| (&file.location, &file.file)).collect();
        spared.retain(|file| {
            !file.location.starts_with('/') || !lost.contains(&(&file.location, &file.file))
        });
        let (files, candidates): (Vec<_>, Vec<_>) = spared
            .into_iter()
            .filter(|file| !file.is_damaged())
            .filter_map(|file| Some((file, candidate(file)?)))
            .filter(|(_, found)| accepts_dump || found.name.kind == BackupKind::Files)
            .unzip();
        let id = volume.id.parse().or_else(|_| self.facts(volume).series.parse()).ok();
        let is_own = |index: usize| files[index].volume_id == volume.id;
        latest_of(&candidates, id, &Lineage::of(&volume.labels), &is_own).map(|index| files[index])
    }

    fn facts(&self, volume: &ListedVolume) -> SourceFacts {
        let of_node = volume.node.parse::<NodeId>().ok().and_then(|node| self.sources.get(&node));
        of_node.and_then(|facts| facts.get(&volume.name)).cloned().unwrap_or_default()
    }
}

fn mark_rolled_back(list: &mut BackupList, rollbacks: &Rollbacks) {
    for file in &mut list.backups {
        file.is_rolled_back =
            BackupName::parse(&file.file).is_some_and(|name| rollbacks.rejects_file(&name));
    }
}

pub(crate) fn candidate(file: &BackupFile) -> Option<Candidate> {
    let location = format!("{}/{}", file.hostname, file.location);
    Some(Candidate {
        name: BackupName::parse(&file.file)?,
        location,
        bytes: file.bytes,
        is_rolled_back: file.is_rolled_back,
        is_orphaned: file.is_orphaned,
        is_snapshot: file.snapshot.is_some(),
        is_damaged: file.is_damaged(),
    })
}
