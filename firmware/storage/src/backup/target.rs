//! The repositories that this node can reach: storing, listing and reading backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read},
    path::Path,
    time::Duration,
};

use bramble_cluster::{BackupName, BackupTarget, Labels, NodeId};
use bramble_containers::{DiskPath, Layout};
use bramble_snapshots::{Export, Part};
use futures_util::{StreamExt, stream};
use tokio::time::timeout;

use super::{
    context::{Backups, on_thread},
    engines::failure,
    error::{BackupError, Result, cannot},
    repository::{Deposit, DescribedBackups, Repository, StoredBackup},
};

/// Long enough for a disk to spin up.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
const PARALLEL_LISTINGS: usize = 4;

impl Backups {
    /// Stores a backup on this node. A missing target volume is created.
    pub async fn store(
        &self,
        deposit: Deposit,
        data: impl Read + Send + 'static,
    ) -> Result<StoredBackup> {
        let repository = self.prepare(&deposit.target).await?;
        write(repository, deposit, data).await
    }

    /// Lists this node's repositories by location: those among `targets`, and all that it has
    /// written to. Those that do not exist here are left out.
    pub async fn list(
        &self,
        targets: &[BackupTarget],
    ) -> BTreeMap<String, Result<DescribedBackups>> {
        self.list_with(targets, Repository::describe).await
    }

    pub(super) async fn list_with<T: Send + 'static>(
        &self,
        targets: &[BackupTarget],
        list: fn(&Repository) -> io::Result<T>,
    ) -> BTreeMap<String, Result<T>> {
        let mut locations: BTreeSet<String> = self.state.saved().repositories.clone();
        let local = targets.iter().filter(|target| self.remote_node(target) == Ok(None));
        locations.extend(local.map(|target| target.on_node(None).to_string()));
        let listings = stream::iter(locations).map(|location| async move {
            let listed = timeout(LIST_TIMEOUT, self.list_one(&location, list)).await;
            let listed = listed.map_err(cannot(format!("list {location}"))).flatten();
            (location, listed)
        });
        let mut all: BTreeMap<_, _> = listings.buffer_unordered(PARALLEL_LISTINGS).collect().await;
        all.retain(|_, listed| !matches!(listed, Err(BackupError::NotFound(_))));
        all
    }

    /// Opens a backup that is stored on this node: an archive as a whole, or `part` of a snapshot.
    /// Reads block.
    pub async fn open(
        &self,
        target: &BackupTarget,
        name: BackupName,
        part: Part,
    ) -> Result<Box<dyn Read + Send>> {
        let repository = self.repository(target, false).await?;
        let action = format!("read {name}");
        let file = name.to_string();
        let find = move || Ok((repository.snapshot(&file), repository));
        let (snapshot, repository) = on_thread(find).await?;
        let Some(snapshot) = snapshot.map_err(cannot(&action))? else {
            return open_file(repository, name.to_string()).await;
        };
        let job = Export { repository: snapshot.repository.directory(), record: snapshot.record };
        // The engine records any damage that it meets.
        let engine = self.local_engine(self.visit_after(target, repository)).await?;
        let export =
            move || engine.export_part(job, part).map_err(|error| failure(&action, &error));
        Ok(Box::new(on_thread(export).await?))
    }

    pub(super) async fn open_named(
        &self,
        target: &BackupTarget,
        name: String,
    ) -> Result<Box<dyn Read + Send>> {
        open_file(self.repository(target, false).await?, name).await
    }

    /// The node that a target names, unless it is this one.
    pub fn remote_node(&self, target: &BackupTarget) -> Result<Option<NodeId>> {
        let BackupTarget::Volume { node: Some(name), .. } = target else { return Ok(None) };
        let map = self.cluster.map();
        let named = map
            .nodes
            .iter()
            .filter(|(id, it)| it.names().any(|own| own == name) || id.to_string() == *name);
        // A replaced node may still be listed under the same host name.
        match named.max_by_key(|(_, node)| (node.is_ready, node.hostname == *name)) {
            Some((id, _)) if *id == self.cluster.node() => Ok(None),
            Some((id, node)) if node.is_ready => Ok(Some(*id)),
            Some(_) => Err(BackupError::Unavailable(format!("target node {name} is down"))),
            None => Err(BackupError::NotFound(format!("target node {name} not found"))),
        }
    }

    /// The node that stores this node's backups to a target.
    pub fn receiver(&self, target: &BackupTarget) -> Result<NodeId> {
        Ok(self.remote_node(target)?.unwrap_or_else(|| self.cluster.node()))
    }

    async fn list_one<T: Send + 'static>(
        &self,
        location: &str,
        list: fn(&Repository) -> io::Result<T>,
    ) -> Result<T> {
        let Some(target) = BackupTarget::parse(location) else {
            return Err(BackupError::NotFound(format!("{location} does not exist")));
        };
        let repository = self.repository(&target, false).await?;
        on_thread(move || list(&repository).map_err(cannot(format!("list {target}")))).await
    }

    pub(super) async fn repository(
        &self,
        target: &BackupTarget,
        may_create: bool,
    ) -> Result<Repository> {
        let mut repository = self.open_target(target, may_create).await?;
        repository.images = crate::free_space::OlderImages::of(&self.engine.runtime().images);
        Ok(repository)
    }

    async fn open_target(&self, target: &BackupTarget, may_create: bool) -> Result<Repository> {
        let (name, directory) = match self.resolved(target).await {
            BackupTarget::Directory(path) => {
                let layout = self.engine.supervisor().layout().clone();
                return on_thread(move || open_directory(&layout, &path, may_create)).await;
            }
            BackupTarget::Volume { name, directory, .. } => (name, Path::new("/").join(directory)),
        };
        if self.engine.volumes().find(&name).await.is_none() {
            if !may_create {
                return Err(BackupError::NotFound(format!("no such volume: {name}")));
            }
            self.create_target(&name).await?;
        }
        let (visit, displayed) =
            (self.engine.supervisor().mount_volume(&name).await, target.to_string());
        let visit = visit.map_err(cannot(format!("open {displayed}")))?;
        on_thread(move || {
            let opened = if may_create {
                visit.directory(&directory)
            } else {
                visit.open_directory(&directory)
            };
            Ok(Repository::new(opened.map_err(|error| not_opened(&displayed, error))?, Some(visit)))
        })
        .await
    }

    /// A target that names a disk or share, and no volume, is a directory on it.
    pub(super) async fn resolved(&self, target: &BackupTarget) -> BackupTarget {
        if let BackupTarget::Volume { name, directory, .. } = target
            && let Some(disk) = self.engine.supervisor().layout().known_disks().get(name)
            && self.engine.volumes().find(name).await.is_none()
        {
            return BackupTarget::Directory(format!("{}/{directory}", disk.path));
        }
        target.clone()
    }

    async fn create_target(&self, name: &str) -> Result<()> {
        let map = self.cluster.map();
        // A plain volume in place of a share would silently keep the backups on this node's disk.
        if let Some(mount) =
            map.volumes.values().find(|it| it.copy.name == name && it.copy.is_mount)
        {
            return Err(BackupError::Conflict(format!(
                "target volume {name} has mount options on {} but does not exist on this node: \
                 create it with `bramble volume create {name} --node NODE --opt ...`",
                mount.hostname
            )));
        }
        let created = self.engine.volumes().create(name, Labels::new(), Labels::new()).await;
        created.map(drop).map_err(cannot("create the target volume"))
    }
}

pub(super) async fn write(
    repository: Repository,
    Deposit { target, name, keep }: Deposit,
    data: impl Read + Send + 'static,
) -> Result<StoredBackup> {
    let failed = cannot(format!("write to {target}"));
    on_thread(move || repository.store(name, keep, data).map_err(failed)).await
}

async fn open_file(repository: Repository, name: String) -> Result<Box<dyn Read + Send>> {
    let open = move || repository.open(&name).map_err(|error| not_opened(&name, error));
    Ok(Box::new(on_thread(open).await?))
}

/// A missing directory usually means that a disk is not mounted, so it is created only on an adopted
/// disk or a share.
fn open_directory(layout: &Layout, path: &str, may_create: bool) -> Result<Repository> {
    let on_disk = DiskPath::of(layout, Path::new(path)).map(DiskPath::accessible).transpose();
    let on_disk = on_disk.map_err(|error| BackupError::NotFound(error.to_string()))?;
    if let Some(directory) = on_disk.as_ref().filter(|_| may_create) {
        std::fs::create_dir_all(directory).map_err(cannot(format!("create {path}")))?;
    }
    match File::open(on_disk.unwrap_or_else(|| path.into()).join(".")) {
        Ok(directory) => Ok(Repository::new(directory.into(), None)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(BackupError::NotFound(
            format!("directory {path} does not exist: check that its disk is mounted"),
        )),
        Err(error) => Err(not_opened(path, error)),
    }
}

fn not_opened(subject: &str, error: io::Error) -> BackupError {
    match error.kind() {
        io::ErrorKind::NotFound => BackupError::NotFound(format!("{subject} does not exist")),
        _ => cannot(format!("open {subject}"))(error),
    }
}
