//! The arguments that name a file in a volume or in one of its backups.

use anyhow::{Result, bail};
use bramble_api_types::{files::FilePage, trash::TrashItem};
use clap::Args;

use crate::{
    api::{Client, Query},
    command::volume::{
        lookup::{self, VolumeRef, split_node},
        stored::Stored,
        subject::Subject,
    },
};

/// Names a path in a volume.
#[derive(Debug, Args)]
pub struct FileArgument {
    /// Volume name or bind mount path, and a path in it (default: its root)
    #[arg(value_name = "VOLUME:PATH")]
    path: String,
    /// Node that holds the volume (default: search all nodes)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

/// Selects a backup.
#[derive(Debug, Args)]
pub struct BackupChoice {
    /// Use a stored backup from `bramble volume backups`
    #[arg(long, value_name = "BACKUP")]
    backup: Option<String>,
    /// Use the volume's latest stored backup
    #[arg(long, conflicts_with = "backup")]
    latest: bool,
    /// Only search this location, written as in the label bramble.backup.to
    #[arg(long, value_name = "LOCATION")]
    from: Option<String>,
    /// Use an off-site backup from `bramble offsite ls` (default: the latest)
    #[arg(long, value_name = "ID", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "latest", conflicts_with_all = ["backup", "latest", "from"])]
    offsite: Option<String>,
}

/// A path whose volume has been found.
pub(super) struct Remote {
    pub(super) volume_ref: VolumeRef,
    pub(super) path: String,
    /// The parameters that select a backup.
    pub(super) backup: Vec<(&'static str, String)>,
}

impl FileArgument {
    pub(super) async fn find(&self, client: &Client) -> Result<Remote> {
        self.check_form(client).await?;
        let (node, volume, path) = self.parts();
        Ok(Remote {
            volume_ref: VolumeRef::find(client, volume, node).await?,
            path,
            backup: Vec::new(),
        })
    }

    /// Finds the path in a backup, if one is chosen. The volume may then be lost or removed.
    pub(super) async fn find_in(&self, client: &Client, choice: &BackupChoice) -> Result<Remote> {
        if !choice.latest
            && [&choice.backup, &choice.from, &choice.offsite].iter().all(|it| it.is_none())
        {
            return self.find(client).await;
        }
        self.check_form(client).await?;
        let (node, name, path) = self.parts();
        let copies = lookup::matching(lookup::all(client, node).await?, name);
        let volume = match lookup::choose(&copies) {
            Ok(volume) => Some(volume),
            Err(_) => Subject::of(&copies, None)?.volume(),
        };
        let volume_ref = match volume {
            Some(volume) if volume.is_available() => VolumeRef::of(volume),
            _ => VolumeRef::new(client, volume.map_or(name, |it| &it.name), None).await?,
        };
        if let Some(id) = &choice.offsite {
            return Ok(Remote { volume_ref, path, backup: vec![("offsite", id.clone())] });
        }
        let stored = Stored::fetch(client, choice.from.as_deref()).await?;
        let file = match &choice.backup {
            Some(file) => stored.find(file)?.clone(),
            None => stored.latest(&volume_ref.volume, volume, copies.len())?.clone(),
        };
        let backup =
            vec![("backup", file.file), ("location", file.location), ("holder", file.node)];
        Ok(Remote { volume_ref, path, backup })
    }

    /// Another path in the same volume, which `text` may name again. A final slash keeps the name.
    pub(super) fn destination(&self, text: &str) -> Result<String> {
        let (_, volume, source) = self.parts();
        let path = match text.split_once(':') {
            Some((volume_ref, path)) if split_node(volume_ref).1 == volume => path,
            Some((_, path)) if !text.starts_with('/') || path.starts_with('/') => {
                bail!("{text} is not in volume {volume}: use `bramble volume cp` between volumes")
            }
            _ => text,
        };
        Ok(match path.is_empty() || path.ends_with('/') {
            true => format!("{path}{}", source.rsplit('/').next().unwrap_or_default()),
            false => path.to_owned(),
        })
    }

    /// Refuses `VOLUME/PATH`, which would be taken for `NODE/VOLUME` or for a bind mount.
    async fn check_form(&self, client: &Client) -> Result<()> {
        let text = self.path.trim_end_matches('/');
        if text.contains(':') || !text.contains('/') {
            return Ok(());
        }
        let volumes = lookup::all(client, None).await?;
        let (node, name) = split_node(text);
        if volumes.iter().any(|volume| match node {
            Some(node) => lookup::is_on(volume, node),
            None => lookup::has_name(volume, name),
        }) {
            return Ok(());
        }
        let mut splits = text.rmatch_indices('/').map(|(at, _)| (&text[..at], &text[at + 1..]));
        match splits
            .find(|(volume, _)| volumes.iter().any(|listed| lookup::has_name(listed, volume)))
        {
            Some((volume, path)) => bail!("expected VOLUME:PATH, as in `{volume}:{path}`"),
            None => Ok(()),
        }
    }

    fn parts(&self) -> (Option<&str>, &str, String) {
        let (volume_ref, path) = self.path.split_once(':').unwrap_or((&self.path, ""));
        let (node, volume) = split_node(volume_ref);
        (node.or(self.node.as_deref()), volume, format!("/{}", path.trim_matches('/')))
    }
}

impl BackupChoice {
    pub(super) fn or_latest(self) -> Self {
        Self { latest: true, ..self }
    }
}

impl Remote {
    /// A path in an item of the trash, which its node serves as a read-only volume.
    pub(super) fn in_trash(item: &TrashItem, path: &str) -> Self {
        let volume_ref = VolumeRef {
            volume: item.name.clone(),
            node: Some(item.node_id.clone()),
            hostname: item.hostname.clone(),
        };
        Self { volume_ref, path: format!("/{}", path.trim_matches('/')), backup: Vec::new() }
    }

    /// Lets the root of a single-file volume stand for its file.
    pub(super) async fn or_single_file(mut self, client: &Client) -> Result<Self> {
        if self.path == "/" && self.backup.is_empty() {
            let page: FilePage = client.get(&self.route(""), &self.query()).await?;
            if let (true, [file]) = (page.is_single_file, &page.entries[..]) {
                self.path.push_str(&file.name);
            }
        }
        Ok(self)
    }

    pub(super) fn route(&self, suffix: &str) -> String {
        self.volume_ref.path(&format!("/files{suffix}"))
    }

    pub(super) fn query(&self) -> Query {
        let query = self.volume_ref.query().with("path", &self.path);
        self.backup.iter().fold(query, |query, (key, value)| query.with(key, value))
    }
}
