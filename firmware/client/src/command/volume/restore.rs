//! `bramble volume restore`

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::{
    enum_names::NodeState,
    node::Node,
    operation::{VolumeRestore, VolumesRestore},
    service::{STACK_LABEL, Service},
    volume::{BackupFile, ListedVolume, VOLUME_ID_HEADER},
};
use clap::{ArgGroup, Args};
use hyper::{Method, Response, body::Incoming};

use super::{
    backup::{compression, is_dump},
    lookup::{self, VolumeRef, upload},
    stored::{ChoiceRequired, Stored},
    subject::Subject,
};
use crate::{
    api::{ApiError, Client, Query, is_not_found},
    command::{human::ago, operation::Follower, undo},
};

/// Restore a volume.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("input").required(true).args(["file", "latest", "backup"])))]
#[command(
    override_usage = "bramble volume restore [OPTIONS] <VOLUME> <FILE|--latest|--backup <NAME>>
       bramble volume restore [OPTIONS] --latest --stack <STACK>"
)]
pub struct Restore {
    /// Volume name or ID. A missing volume is created; an unavailable one is replaced by a new one
    #[arg(required_unless_present = "stack")]
    volume: Option<String>,
    /// Local tar archive or dump, optionally compressed, or `-` for standard input
    file: Option<PathBuf>,
    /// Restore the volume's newest stored backup
    #[arg(long)]
    latest: bool,
    /// Restore this stored backup, as listed by `bramble volume backups`
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// With --latest, restore all unavailable volumes of this stack
    #[arg(long, conflicts_with_all = ["volume", "file", "backup"])]
    stack: Option<String>,
    /// Only search this location for backups, written as in the label bramble.backup.to
    #[arg(long, value_name = "LOCATION", conflicts_with = "file")]
    from: Option<String>,
    /// Stop the volume's application while its files are replaced, then restart it
    #[arg(long)]
    stop: bool,
    /// Pipe FILE to the command in the label bramble.backup.restore (default for `*.dump*`)
    #[arg(long, conflicts_with_all = ["stop", "latest", "backup"])]
    dump: bool,
    /// Load a dump into an empty volume, instead of on top of the current data
    #[arg(long)]
    empty: bool,
    /// Node to restore on, or the node of the lost volume
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

#[derive(Debug, Clone, Copy)]
enum Input<'a> {
    Local { file: &'a Path, is_dump: bool },
    Stored(&'a BackupFile),
}

/// The latest backups of a stack's unavailable volumes.
#[derive(Debug, Default)]
struct Selection<'a> {
    found: Vec<(&'a ListedVolume, &'a BackupFile)>,
    /// Why each of the other volumes has none.
    failures: Vec<String>,
}

impl Restore {
    pub(super) async fn run(mut self, client: &Client) -> Result<()> {
        self.node = lookup::resolve_node(client, self.node.as_deref()).await?;
        let all = lookup::all(client, None).await?;
        let stored = match self.file {
            Some(_) => Stored::default(),
            None => Stored::fetch(client, self.from.as_deref()).await?,
        };
        if let Some(stack) = &self.stack {
            return self.restore_stack(client, stack, &all, &stored).await;
        }
        let name = self.volume.as_deref().context("specify a volume or --stack")?;
        let copies = lookup::matching(all.clone(), name);
        let subject = Subject::of(&copies, self.node.as_deref())?;
        let name = subject.volume().map_or(name, |volume| &volume.name);
        let input = match (&self.file, &self.backup) {
            (Some(file), _) => Input::local(file, self.dump)?,
            (_, Some(backup)) => Input::Stored(stored.find(backup)?),
            _ => Input::Stored(stored.latest(name, subject.volume(), count(&all, name))?),
        };
        let volume_ref = match subject {
            Subject::Existing(volume) => VolumeRef::of(volume),
            Subject::New(_) => VolumeRef::new(client, name, self.node.as_deref()).await?,
            Subject::Unavailable(volume) => return self.replace(client, volume, input).await,
        };
        let query = volume_ref.query().with_flag("stop", self.stop).with_flag("empty", self.empty);
        let result = if matches!(subject, Subject::New(_)) { "created new" } else { "restored" };
        input.restore(client, &volume_ref, query, result).await?;
        let is_used = |volume: &ListedVolume| !volume.services.is_empty();
        if copies.iter().any(is_used) && !matches!(subject, Subject::Existing(it) if is_used(it)) {
            let command = format!("bramble volume use {name} --node {}", volume_ref.hostname);
            eprintln!("services still use another volume of that name: switch with `{command}`");
        }
        Ok(())
    }

    async fn restore_stack(
        &self,
        client: &Client,
        stack: &str,
        all: &[ListedVolume],
        stored: &Stored,
    ) -> Result<()> {
        let mut waiting = volumes_of(client, stack, all).await?;
        waiting.retain(|volume| volume.needs_restore(all));
        if waiting.is_empty() {
            eprintln!("all volumes of stack {stack} are available: nothing to restore");
        }
        let Selection { found, mut failures } = Selection::of(&waiting, all, stored)?;
        failures
            .extend(self.replace_all(client, &found).await.err().map(|error| format!("{error:#}")));
        ensure!(
            failures.is_empty(),
            "some volumes were not restored:\n  {}",
            failures.join("\n  ")
        );
        Ok(())
    }

    /// Replaces unavailable volumes together.
    async fn replace_all(
        &self,
        client: &Client,
        found: &[(&ListedVolume, &BackupFile)],
    ) -> Result<()> {
        let Some((first, _)) = found.first() else { return Ok(()) };
        let mut follower = Follower::new(client)?;
        let mut request =
            VolumesRestore { operation: Some(follower.id.clone()), ..VolumesRestore::default() };
        if self.node.is_some() {
            request.node = self.destination(client, first).await?.node;
        }
        for (volume, backup) in found {
            eprintln!("using {}", Input::Stored(backup).describe());
            let BackupFile { file: backup, location, node: holder, .. } = (*backup).clone();
            let id = volume.id.clone();
            request.volumes.push(VolumeRestore {
                id,
                backup,
                location,
                holder,
                ..VolumeRestore::default()
            });
        }
        match follower.start("/bramble/restores", &request).await {
            // A cluster with an earlier release restores one volume at a time.
            Err(error)
                if error.downcast_ref().is_some_and(|ApiError { status, .. }| {
                    matches!(status.as_u16(), 404 | 501)
                }) =>
            {
                for (volume, backup) in found {
                    self.replace(client, volume, Input::Stored(backup)).await?;
                }
                Ok(())
            }
            result => result,
        }
    }

    /// Creates a volume in place of an unavailable one and switches the services to it.
    async fn replace(&self, client: &Client, old: &ListedVolume, input: Input<'_>) -> Result<()> {
        let name = &old.name;
        if input.is_dump() && old.services.is_empty() {
            bail!("the backup of volume {name} is a dump: deploy the service that loads it first");
        }
        let volume_ref = self.destination(client, old).await?;
        let hostname = &volume_ref.hostname;
        let query = volume_ref.query().with("replaces", &old.id).with_flag("switch", true);
        let response = input.restore(client, &volume_ref, query, "created new").await;
        let response = response.with_context(|| format!("cannot restore on {hostname}"))?;
        // A node of an earlier release ignores `switch`, and sends this header instead.
        let header =
            response.as_ref().and_then(|response| response.headers().get(VOLUME_ID_HEADER));
        if let Some(id) = header.and_then(|id| id.to_str().ok()) {
            let path = format!("/bramble/volumes/{id}/use");
            let advice = format!("run `bramble volume use {name} --node {hostname}`");
            let switched = client.trigger(&path, &Query::new().with("replaces", &old.id)).await;
            switched.with_context(|| format!("cannot switch the services: {advice}"))?;
        }
        if !old.services.is_empty() {
            let ListedVolume { services, status, hostname, .. } = old;
            eprintln!("switched {} from the {status} volume on {hostname}", services.join(", "));
        }
        Ok(())
    }

    async fn destination(&self, client: &Client, old: &ListedVolume) -> Result<VolumeRef> {
        let nodes: Vec<Node> = client.get("/nodes", &Query::new()).await?;
        let ready = |name: &str| {
            let mut ready = nodes.iter().filter(|node| node.status.state == NodeState::Ready);
            ready.find(|node| node.id == name || node.description.hostname == name).map(|node| {
                VolumeRef {
                    volume: old.name.clone(),
                    node: Some(node.id.clone()),
                    hostname: node.description.hostname.clone(),
                }
            })
        };
        // The name of the lost node only selects the volume, unless a new node has taken it.
        let desired = self.node.clone().filter(|it| ready(it).is_some() || !lookup::is_on(old, it));
        let path = format!("/bramble/volumes/{}/destination", old.id);
        let node: String = match desired {
            Some(node) => node,
            None => client.get(&path, &Query::new()).await?,
        };
        ready(&node).with_context(|| format!("node {node} does not exist or is not ready"))
    }
}

impl<'a> Selection<'a> {
    /// Fails if a backup must be chosen, because that choice may affect the other volumes too.
    fn of(waiting: &[&'a ListedVolume], all: &[ListedVolume], stored: &'a Stored) -> Result<Self> {
        let mut selection = Self::default();
        let mut refusals = Vec::new();
        for &volume in waiting {
            let name = &volume.name;
            match stored.latest(name, Some(volume), count(all, name)) {
                Ok(backup) => selection.found.push((volume, backup)),
                Err(error) if error.is::<ChoiceRequired>() => {
                    refusals.push(format!("{name}: {error}"));
                }
                Err(error) => selection.failures.push(format!("{name}: {error:#}")),
            }
        }
        ensure!(
            refusals.is_empty(),
            "no volume was restored: restore these with `bramble volume restore VOLUME --backup \
             NAME`, and then repeat this command:\n  {}",
            refusals.join("\n  ")
        );
        Ok(selection)
    }
}

impl<'a> Input<'a> {
    fn local(file: &'a Path, is_declared_dump: bool) -> Result<Self> {
        if file != Path::new("-") {
            file.metadata().with_context(|| format!("cannot read {}", file.display()))?;
        }
        let is_dump = is_declared_dump || is_dump(file);
        // The node would take anything that is not compressed for a plain dump.
        if is_dump && compression(file) != "none" && file.is_file() {
            let mut start = Vec::new();
            let read = File::open(file).and_then(|file| file.take(4).read_to_end(&mut start));
            read.with_context(|| format!("cannot read {}", file.display()))?;
            ensure!(
                matches!(
                    start[..],
                    [] | [0x1f, 0x8b, ..] | [0x28, 0xb5, ..] | [_, 0x2a, 0x4d, 0x18]
                ),
                "invalid dump: {} is not a gzip or zstd file; nothing was changed",
                file.display()
            );
        }
        Ok(Self::Local { file, is_dump })
    }

    fn is_dump(self) -> bool {
        match self {
            Self::Local { is_dump, .. } => is_dump,
            Self::Stored(backup) => is_dump(backup.file.as_ref()),
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Local { file, .. } if file == Path::new("-") => "standard input".to_owned(),
            Self::Local { file, .. } => file.display().to_string(),
            Self::Stored(it) => {
                format!("{} ({})", it.file, ago(&it.created_at, jiff::Timestamp::now()))
            }
        }
    }

    async fn send(
        self,
        client: &Client,
        volume_ref: &VolumeRef,
        query: Query,
    ) -> Result<Response<Incoming>> {
        let path = volume_ref.path("/restore");
        match self {
            Self::Local { file, is_dump } => {
                upload(client, Method::POST, &path, &query.with_flag("dump", is_dump), file).await
            }
            Self::Stored(BackupFile { file, location, node, .. }) => {
                let query =
                    query.with("backup", file).with("location", location).with("holder", node);
                client.trigger(&path, &query).await
            }
        }
    }

    /// Sends the request, and prints its progress and its `result`.
    async fn restore(
        self,
        client: &Client,
        volume_ref: &VolumeRef,
        query: Query,
        result: &str,
    ) -> Result<Option<Response<Incoming>>> {
        if self.is_dump() {
            // Earlier releases load a dump under connected clients, and hide its errors.
            let probe = client.open("/bramble/operations", &Query::new()).await;
            ensure!(
                !probe.is_err_and(|error| is_not_found(&error)),
                "update the nodes before loading a dump"
            );
        }
        if matches!(self, Self::Stored(_)) {
            eprintln!("using {}", self.describe());
        }
        let mut follower = Follower::new(client)?;
        let query = query.with("operation", &follower.id);
        let response = follower.during(self.send(client, volume_ref, query)).await?;
        if !follower.exists {
            eprintln!(
                "{result} volume {} on {} from {}",
                volume_ref.volume,
                volume_ref.hostname,
                self.describe()
            );
        }
        follower.advise(response.as_ref().and_then(undo::entry_of).as_deref());
        Ok(response)
    }
}

fn count(all: &[ListedVolume], name: &str) -> usize {
    all.iter().filter(|volume| volume.name == name).count()
}

/// The volumes that a stack created or that its services use.
async fn volumes_of<'a>(
    client: &Client,
    stack: &str,
    all: &'a [ListedVolume],
) -> Result<Vec<&'a ListedVolume>> {
    let query = Query::new().with_filters(&[format!("label={STACK_LABEL}={stack}")])?;
    let services: Vec<Service> = client.get("/services", &query).await?;
    let is_member = |name: &String| services.iter().any(|it| it.spec.name == *name);
    let belongs = |it: &&ListedVolume| {
        it.labels.get(STACK_LABEL).is_some_and(|it| it == stack)
            || it.services.iter().any(is_member)
    };
    let volumes: Vec<_> = all.iter().filter(belongs).collect();
    ensure!(!volumes.is_empty() || !services.is_empty(), "no such stack: {stack}");
    Ok(volumes)
}

#[cfg(test)]
mod tests {
    use super::{BackupFile, ListedVolume, Selection, Stored};

    fn volume(name: &str, id: u8) -> ListedVolume {
        ListedVolume { name: name.to_owned(), id: format!("{id:025}"), ..ListedVolume::default() }
    }

    fn backup(name: &str, id: u8) -> BackupFile {
        let file = format!("{name}-20261222T030{id}00Z-{id:025}-1.tar.zst");
        BackupFile { file, volume_id: format!("{id:025}"), ..BackupFile::default() }
    }

    #[test]
    fn a_refused_backup_stops_the_whole_stack_but_a_missing_one_does_not() {
        let all = [volume("photos", 3), volume("db", 2)];
        let select = |mut files: Vec<BackupFile>| {
            files.push(backup("photos", 3));
            let stored = Stored::new(files);
            let selection = Selection::of(&all.each_ref(), &all, &stored);
            selection.map(|selected| [selected.found.len(), selected.failures.len()])
        };
        assert_eq!(select(vec![backup("db", 2)]).unwrap(), [2, 0]);
        assert_eq!(select(Vec::new()).unwrap(), [1, 1]);

        let earlier = BackupFile { bytes: 100, is_orphaned: true, ..backup("db", 1) };
        let refusal = select(vec![earlier, backup("db", 2)]).unwrap_err().to_string();
        assert!(refusal.contains("may be empty"), "{refusal}");
        let rejected = BackupFile { is_rolled_back: true, ..backup("db", 2) };
        let refusal = select(vec![rejected]).unwrap_err().to_string();
        assert!(refusal.contains("rolled back"), "{refusal}");
    }
}
