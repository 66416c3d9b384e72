//! `bramble volume backups`, and choosing among stored backups.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use bramble_api_types::volume::{BackupFile, BackupList, ListedVolume};
use bramble_cluster::{BackupName, BackupTarget, VolumeId, path_volume_name};
use bramble_planner::backup::{
    Candidate, Lineage,
    choice::{choose_file, require_readable},
    latest_of,
};
use clap::Args;

use super::lookup::is_id;
use crate::{
    api::{Client, Query},
    command::{
        human::{ago, decimal_size, short_id, verification},
        output::{ListFormat, Table, warn},
    },
};

/// List stored backups.
#[derive(Debug, Args)]
pub struct Backups {
    /// Only list the backups of this volume name or ID
    volume: Option<String>,
    /// Only search this location, written as in the label bramble.backup.to
    #[arg(long, value_name = "LOCATION")]
    from: Option<String>,
    #[command(flatten)]
    format: ListFormat,
}

/// The stored backups, oldest first. Both lists have the same order.
#[derive(Debug, Default)]
pub(super) struct Stored {
    files: Vec<BackupFile>,
    candidates: Vec<Candidate>,
    /// Whether a location could not be searched.
    is_incomplete: bool,
    /// The volumes with a repository that could not be listed.
    unreadable: Vec<VolumeId>,
}

/// The newest backup may be empty, is damaged, unreadable or rolled back, so one must be named.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct ChoiceRequired(String);

impl Backups {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let mut table = Table::new(&[
            ("BACKUP", "File"),
            ("VOLUME ID", "VolumeID"),
            ("CREATED", "CreatedSince"),
            ("SIZE", "Size"),
            ("LOCATION", "Location"),
            ("FORMAT", "Format"),
            ("STATUS", "Status"),
        ]);
        let stored = Stored::fetch(client, self.from.as_deref()).await?;
        let files = match &self.volume {
            Some(path) if path.starts_with('/') => {
                [stored.named(path), stored.named(&path_volume_name(path))].concat()
            }
            Some(volume) => stored.named(volume),
            None => stored.files.iter().collect(),
        };
        for file in files.into_iter().rev() {
            let id = if self.format.no_trunc { &file.volume_id } else { short_id(&file.volume_id) };
            let format = if file.snapshot.is_some() { "repository" } else { "archive" };
            let snapshot = file.snapshot.clone().unwrap_or_default();
            table.row([
                ("ID", file.file.clone()),
                ("File", file.file.clone()),
                ("VolumeID", id.to_owned()),
                ("CreatedAt", file.created_at.clone()),
                ("CreatedSince", ago(&file.created_at, jiff::Timestamp::now())),
                ("Size", decimal_size(file.bytes)),
                ("Location", location(file)),
                ("Format", format.to_owned()),
                ("Status", verification(file.snapshot.as_ref().as_slice())),
                ("Repository", snapshot.repository),
                ("SnapshotID", snapshot.id),
                ("VerifiedAt", snapshot.verified_at.unwrap_or_default()),
            ]);
        }
        table.print(&self.format)
    }
}

impl Stored {
    /// Lists the backups, and warns about the locations that could not be searched.
    pub(super) async fn fetch(client: &Client, from: Option<&str>) -> Result<Self> {
        let query = Query::new().with_optional("location", from);
        let list: BackupList = client.get("/bramble/backups/files", &query).await?;
        warn(&list.warnings);
        let ids = list.unreadable.iter().map(|repository| repository.volume_id.parse::<VolumeId>());
        let unreadable = ids.flatten().collect();
        Ok(Self { is_incomplete: !list.warnings.is_empty(), unreadable, ..Self::new(list.backups) })
    }

    pub(super) fn new(files: Vec<BackupFile>) -> Self {
        let parsed = files.into_iter().filter_map(|file| {
            Some((
                Candidate {
                    name: BackupName::parse(&file.file)?,
                    location: location(&file),
                    bytes: file.bytes,
                    is_rolled_back: file.is_rolled_back,
                    is_orphaned: file.is_orphaned,
                    is_snapshot: file.snapshot.is_some(),
                    is_damaged: file.is_damaged(),
                },
                file,
            ))
        });
        let (candidates, files) = parsed.unzip();
        Self { files, candidates, ..Self::default() }
    }

    /// The backup with a file name.
    pub(super) fn find(&self, name: &str) -> Result<&BackupFile> {
        let mut found = self.files.iter().filter(|file| file.file == name);
        let first = found.next();
        let first = first
            .with_context(|| format!("no such backup: {name}; see `bramble volume backups`"))?;
        if let Some(other) = found.find(|other| other.bytes != first.bytes) {
            let (first, other) = (location(first), location(other));
            bail!("{name} differs between {first} and {other}: choose one with --from");
        }
        Ok(first)
    }

    /// The latest backup of `volume`, or of a deleted volume called `name`. `copies` is the number
    /// of volumes with that name.
    pub(super) fn latest(
        &self,
        name: &str,
        volume: Option<&ListedVolume>,
        copies: usize,
    ) -> Result<&BackupFile> {
        let named = self.named(name);
        let owners: BTreeSet<&str> = named.iter().map(|file| file.volume_id.as_str()).collect();
        let owners: Vec<&str> = owners.into_iter().filter(|id| !id.is_empty()).collect();
        let (id, lineage) = match (volume, &owners[..]) {
            (Some(volume), _) => (volume.id.parse().ok(), Lineage::of(&volume.labels)),
            (None, [only]) if copies == 0 => (only.parse().ok(), Lineage::default()),
            (None, _) => (None, Lineage::default()),
        };
        let is_own = |index: usize| volume.is_some_and(|it| it.id == self.files[index].volume_id);
        let latest = latest_of(&self.candidates, id, &lineage, &is_own);
        let found = latest.and_then(|index| self.files[index].volume_id.parse().ok());
        require_readable(&self.unreadable, id, found, &lineage).map_err(ChoiceRequired)?;
        let choice = choose_file(&self.candidates, name, latest, &lineage);
        if let Some(choice) = choice.map_err(ChoiceRequired)? {
            warn(&choice.warnings);
            return Ok(&self.files[choice.index]);
        }
        let Some(newest) = named.last() else {
            if !self.is_incomplete && volume.is_some_and(ListedVolume::is_available) {
                bail!(
                    "no backup of volume {name} was found: it may not have been backed up yet. To \
                     search elsewhere, use --from LOCATION or see `bramble offsite ls`"
                );
            }
            bail!(
                "no backup of volume {name} was found: make its target available on a running \
                 node, or name a location with --from"
            );
        };
        if owners.is_empty() && copies <= 1 {
            eprintln!("warning: {} has no volume ID and was matched by name", newest.file);
            return self.find(&newest.file);
        }
        bail!(
            "the backups named {name} may belong to other volumes of that name: list them with \
             `bramble volume backups {name}` and choose one with --backup (the newest is {})",
            newest.file
        )
    }

    fn named(&self, volume: &str) -> Vec<&BackupFile> {
        let all = self.files.iter().zip(&self.candidates);
        let named =
            all.filter(|(file, it)| it.name.is_named(volume) || is_id(&file.volume_id, volume));
        named.map(|(file, _)| file).collect()
    }
}

pub(super) fn location(file: &BackupFile) -> String {
    match BackupTarget::parse(&file.location) {
        Some(BackupTarget::Volume { .. }) => format!("{}/{}", file.hostname, file.location),
        _ => format!("{} on {}", file.location, file.hostname),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_backup_is_never_that_of_another_copy() {
        let id = |number: u8| format!("{number:025}");
        let of = |number| BackupFile {
            file: format!("db-20261222T030000Z-{}-1.tar.zst", id(number)),
            volume_id: id(number),
            ..BackupFile::default()
        };
        let legacy =
            BackupFile { file: "db-20261201T0300Z.tar.gz".into(), ..BackupFile::default() };
        let choose = |files: &[BackupFile], volume: Option<u8>, copies| {
            let volume = volume.map(|it| ListedVolume { id: id(it), ..ListedVolume::default() });
            Stored::new(files.to_vec()).latest("db", volume.as_ref(), copies).ok().cloned()
        };
        let all = [legacy.clone(), of(1), of(2)];
        assert_eq!(choose(&all, Some(1), 2), Some(of(1)));
        assert_eq!(choose(&all[..2], Some(3), 1), None);
        assert_eq!(choose(&all, None, 0), None);
        assert_eq!(choose(&all[..2], None, 0), Some(of(1)));
        assert_eq!(choose(&all[..1], Some(1), 1), Some(legacy));
        assert_eq!(choose(&all[..1], Some(1), 2), None);
    }

    #[test]
    fn an_archive_is_not_the_default_while_its_volume_has_an_unreadable_repository() {
        let id = VolumeId::from_random(1).to_string();
        let file = format!("db-20261222T030000Z-{id}-1.tar.zst");
        let archive = BackupFile { file, volume_id: id.clone(), ..BackupFile::default() };
        let volume = ListedVolume { id, ..ListedVolume::default() };
        let mut stored = Stored::new(vec![archive]);
        stored.unreadable.push(VolumeId::from_random(2));
        assert!(stored.latest("db", Some(&volume), 1).is_ok());
        stored.unreadable.push(VolumeId::from_random(1));
        assert!(stored.latest("db", Some(&volume), 1).unwrap_err().is::<ChoiceRequired>());
    }
}
