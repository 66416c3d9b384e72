//! Decisions about shared folders: where one is created, and what an application's mounts resolve to.
//!
//! `cluster::shared_folder` describes the model.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{
    ClusterState, Command, DataSource, Labels, Mount, MountKind, NodeId, NodeState, STACK_LABEL,
    Service, ServiceId, ServiceMode, ServiceSpec, TaskSpec, Volume, VolumeCommand, is_within,
    shared_folder::{
        DOWNLOADS, FILE_SHARING_STACK, SHARED_DIRECTORY, SHARED_FOLDER_LABEL,
        STANDARD_SHARED_FOLDERS, SharedFolder, SharedPath,
    },
};

/// The maximum number of shared folders.
const LIMIT: usize = 32;
const NAME_BYTES: usize = 32;
/// The sections of Samba's configuration that are not shares, and the directory in which store
/// entries keep their own data.
const RESERVED_NAMES: [&str; 4] = ["global", "homes", "printers", "appdata"];
/// The parent of [`SHARED_DIRECTORY`] on a node's own disk.
const NODE_DIRECTORY: &str = "/srv";
/// A service needs an image, but a holder never pulls it.
const HOLDER_IMAGE: &str = "busybox";

/// A shared folder that can be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewSharedFolder {
    /// Its name.
    pub name: String,
    /// Its real path.
    pub path: String,
    /// The node that stores it or, on a share, one that has mounted the share.
    pub node: NodeId,
    /// Whether it is on a network share.
    pub is_on_share: bool,
    /// The holder that remains of an earlier one whose volume was discarded.
    former_holder: Option<ServiceId>,
}

impl NewSharedFolder {
    /// Plans a shared folder on the disk, share or node named `place`.
    ///
    /// # Errors
    /// With the reason and its remedy.
    pub fn plan(state: &ClusterState, name: &str, place: &str) -> Result<Self, String> {
        let name = checked_name(name)?;
        if let Some(existing) = state.shared_folder(name) {
            let place = place_of(state, &existing);
            return Err(format!("the shared folder {} already exists on {place}", existing.name));
        }
        if state.shared_folders().count() >= LIMIT {
            return Err(format!("the cluster has reached its limit of {LIMIT} shared folders"));
        }
        let stack = holder_stack(name);
        let former_holder = state.services_of(&stack).next().map(|service| service.id);
        if state.services_of(&stack).any(|service| !service.spec.holds_shared_folder()) {
            return Err(format!("you have a stack named {stack}: choose another name than {name}"));
        }
        let disk = state.disks().get(place);
        let parent = disk.map_or(NODE_DIRECTORY, |disk| &disk.path);
        let path = format!("{parent}/{SHARED_DIRECTORY}/{name}");
        if disk.is_some_and(|disk| disk.is_read_only) {
            return Err(format!("{place} is read-only: choose another disk, share or node"));
        }
        if SharedPath::parse(parent).is_some() || state.volume_for_path(&path).is_some() {
            return Err(format!("{parent} cannot hold shared folders: choose another place"));
        }
        let node = storing_node(state, place)?;
        if let Some((hiding, _)) = state.disk_at(&path).filter(|_| disk.is_none()) {
            return Err(format!("{hiding} is mounted at {NODE_DIRECTORY}: choose it instead"));
        }
        let is_on_share = disk.is_some_and(|disk| disk.is_share());
        Ok(Self { name: name.to_owned(), path, node, is_on_share, former_holder })
    }

    /// The stack of its holder.
    pub fn stack(&self) -> String {
        holder_stack(&self.name)
    }

    /// Whether it is backed up unless the administrator says otherwise. Films and downloads are too
    /// large for another node's card, and a share has its server's backups.
    pub fn is_backed_up_by_default(&self) -> bool {
        !self.is_on_share && !["Media", DOWNLOADS].contains(&self.name.as_str())
    }

    /// The commands that create it, for one log entry. `service` is the ID for its holder.
    pub fn commands(&self, service: ServiceId) -> Vec<Command> {
        let stack = self.stack();
        let mut task = TaskSpec::default();
        HOLDER_IMAGE.clone_into(&mut task.container.image.name);
        task.container.mounts.push(bind(self.path.clone(), format!("/{}", self.name), false));
        let spec = ServiceSpec {
            name: format!("{stack}_files"),
            labels: Labels::from([
                (STACK_LABEL.to_owned(), stack),
                (SHARED_FOLDER_LABEL.to_owned(), self.name.clone()),
            ]),
            mode: ServiceMode::Replicated { replicas: 0 },
            task: Arc::new(task),
            update: Default::default(),
            rollback: Default::default(),
            endpoint: Default::default(),
            registry_login: Default::default(),
        };
        let mut commands =
            Vec::from_iter(self.former_holder.map(|id| Command::RemoveService { id }));
        commands.push(Command::CreateService { id: service, spec: Box::new(spec) });
        if !self.is_on_share {
            commands.push(Command::Volume(VolumeCommand::Place { service, node: self.node }));
        }
        commands
    }
}

/// The name of the disk, share or node that stores a shared folder.
pub fn place_of(state: &ClusterState, shared: &SharedFolder<'_>) -> String {
    let disk = state.disk_at(&shared.path).map(|(name, _)| name.clone());
    disk.or_else(|| shared.volume.map(|volume| volume.hostname.clone())).unwrap_or_default()
}

/// Why a shared folder is unavailable. The cluster's problems have the remedies.
pub fn outage(state: &ClusterState, shared: &SharedFolder<'_>) -> Option<String> {
    let disk = state.disk_at(&shared.path);
    if let Some((name, _)) = disk.filter(|(name, disk)| state.disk_outage(name, disk).is_some()) {
        return Some(format!("{name} is not mounted"));
    }
    let volume = shared.volume.filter(|volume| state.volume_outage(volume).is_some())?;
    let host = &volume.hostname;
    Some(match state.member(volume.node) {
        None => format!("its node {host} has left the cluster"),
        Some(node) if node.status.state == NodeState::Down => format!("its node {host} is down"),
        Some(_) => format!("its directory is missing on {host}"),
    })
}

/// The services that mount a shared folder, a part of it or the directory around it, except for its
/// holder.
pub fn users_of<'a>(state: &'a ClusterState, shared: &SharedFolder<'_>) -> Vec<&'a Service> {
    let reaches = |path: String| is_within(&path, &shared.path) || path == shared.root();
    let services = state.services().values().map(|service| &**service);
    let others = services.filter(|service| service.id != shared.holder.id);
    others.filter(|service| service.spec.task.bound_paths().any(reaches)).collect()
}

/// The applications that mount a shared folder. The SMB server is not one of them.
pub fn applications(state: &ClusterState, shared: &SharedFolder<'_>) -> Vec<String> {
    let users = users_of(state, shared).into_iter().map(|service| service.spec.application());
    let names = BTreeSet::from_iter(users.filter(|name| *name != FILE_SHARING_STACK));
    names.into_iter().map(str::to_owned).collect()
}

/// Checks the removal of a service.
///
/// # Errors
/// If it holds a shared folder that applications mount.
pub fn check_removal(state: &ClusterState, service: ServiceId) -> Result<(), String> {
    let Some(shared) = state.shared_folders().find(|shared| shared.holder.id == service) else {
        return Ok(());
    };
    let users = applications(state, &shared);
    if users.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the shared folder {} is in use by {}: uninstall or edit them first",
        shared.name,
        users.join(", ")
    ))
}

/// Checks the state that a restored definition would lead to.
///
/// # Errors
/// If it gives a shared folder a second location, which would part it from its applications.
pub fn check_restore(before: &ClusterState, after: &ClusterState) -> Result<(), String> {
    for shared in before.shared_folders() {
        let holders = after.services().values().filter(|service| {
            service.spec.labels.get(SHARED_FOLDER_LABEL).is_some_and(|name| name == shared.name)
        });
        for holder in holders {
            let path = holder.spec.task.bound_paths().next().unwrap_or_default();
            if path != shared.path || holder.spec.name != shared.holder.spec.name {
                return Err(format!(
                    "this would create a second shared folder {name} in {path}, while its \
                     applications use {current}: copy the files out of the backup with `bramble \
                     volume files` instead; nothing was changed",
                    name = shared.name,
                    current = shared.path
                ));
            }
        }
    }
    Ok(())
}

/// The volume that every task gets for a mount, if that shows a shared folder on a node.
///
/// # Errors
/// If the task would start with an empty directory in place of a shared folder.
pub(crate) fn home_of<'a>(
    state: &'a ClusterState,
    source: &DataSource<'_>,
) -> Result<Option<&'a Volume>, String> {
    let name = source.name.as_str();
    let Some(title) = SharedPath::parse(name).and_then(|path| path.name) else { return Ok(None) };
    let shared = state.shared_folder(title);
    if let Some(shared) = shared.as_ref().filter(|shared| shared.path == name) {
        let shows_all = source.mount.bound_path().is_some_and(|path| path == shared.root());
        let outage = shows_all.then(|| neighbours_outage(state, shared)).flatten();
        return outage.map_or(Ok(shared.volume), Err);
    }
    if state.is_on_share(name) || state.volumes().named(name).any(|volume| !volume.is_superseded) {
        return Ok(None);
    }
    Err(match shared {
        Some(shared) => format!(
            "the shared folder {title} has moved to {}: deploy the application again",
            place_of(state, &shared)
        ),
        None => no_location(title),
    })
}

/// Replaces the aliases among a task's bind sources with real paths.
///
/// # Errors
/// If a shared folder has no location, or no node could mount all of them.
pub fn resolve_aliases(state: &ClusterState, spec: &mut Arc<TaskSpec>) -> Result<(), String> {
    let is_alias = |path: String| SharedPath::parse(&path).is_some_and(|shared| shared.is_alias());
    if !spec.bound_paths().any(is_alias) {
        return Ok(());
    }
    let mounts = &mut Arc::make_mut(spec).container.mounts;
    let mut used = Vec::new();
    let mut added = Vec::new();
    for mount in mounts.iter_mut() {
        let path = mount.bound_path().unwrap_or_default();
        let Some(alias) = SharedPath::parse(&path).filter(SharedPath::is_alias) else { continue };
        let name = alias.name.unwrap_or(DOWNLOADS);
        let shared = state.shared_folder(name).ok_or_else(|| no_location(name))?;
        let real = match alias.name {
            Some(_) => format!("{}/{}", shared.path, alias.inside),
            None => {
                added.extend(stored_elsewhere(state, &shared, mount));
                shared.root().to_owned()
            }
        };
        if let MountKind::Bind { source, .. } = &mut mount.kind {
            real.trim_end_matches('/').clone_into(source);
        }
        used.push(shared);
    }
    let targets = BTreeSet::from_iter(mounts.iter().map(|mount| mount.target.clone()));
    mounts.extend(added.into_iter().filter(|mount| !targets.contains(&mount.target)));
    require_one_node(&used)
}

/// Groups the names of the shared folders by the node that can serve them. Those on shares join the
/// first group. One that is unavailable is left out, unless its whole group is.
pub fn by_node(state: &ClusterState) -> Vec<BTreeSet<String>> {
    let mut all = Vec::from_iter(state.shared_folders());
    let node = |shared: &SharedFolder<'_>| shared.volume.map(|volume| volume.node);
    let first = all.iter().filter_map(node).min();
    all.sort_by_key(|shared| node(shared).or(first));
    let groups = all.chunk_by(|one, other| node(one).or(first) == node(other).or(first));
    let is_available = |shared: &SharedFolder<'_>| outage(state, shared).is_none();
    let names = |group: &[SharedFolder<'_>]| {
        let has_available = group.iter().any(is_available);
        let served = group.iter().filter(|shared| is_available(shared) || !has_available);
        served.map(|shared| shared.name.to_owned()).collect()
    };
    groups.map(names).collect()
}

/// Why a shared folder in the same directory as `shared` is unavailable.
fn neighbours_outage(state: &ClusterState, shared: &SharedFolder<'_>) -> Option<String> {
    let node = shared.volume?.node;
    let is_on_disk = state.disk_at(&shared.path).is_some();
    let neighbours = state.shared_folders().filter(|other| other.root() == shared.root());
    let volumes = neighbours.filter_map(|other| other.volume);
    let mut beside =
        volumes.filter(|volume| !volume.is_new() && (is_on_disk || volume.node == node));
    beside.find_map(|volume| state.volume_outage(volume))
}

/// The mounts that complete one of the directory around `downloads`: the shared folders on other
/// disks of the same node, and on shares.
fn stored_elsewhere(
    state: &ClusterState,
    downloads: &SharedFolder<'_>,
    around: &Mount,
) -> Vec<Mount> {
    let node = downloads.volume.map(|volume| volume.node);
    let reachable = state.shared_folders().filter(|shared| {
        shared.root() != downloads.root()
            && shared.volume.is_none_or(|volume| Some(volume.node) == node)
    });
    let mut mounts = Vec::from_iter(reachable.map(|shared| {
        let target = format!("{}/{}", around.target.trim_end_matches('/'), shared.name);
        bind(shared.path, target, around.is_read_only)
    }));
    mounts.sort_by(|one, other| one.target.cmp(&other.target));
    mounts
}

fn require_one_node(used: &[SharedFolder<'_>]) -> Result<(), String> {
    let mut local = used.iter().filter_map(|shared| Some((shared.name, shared.volume?)));
    let Some((first, home)) = local.next() else { return Ok(()) };
    match local.find(|(_, volume)| volume.node != home.node) {
        Some((second, volume)) => Err(format!(
            "the shared folder {first} is on {} and {second} is on {}, so no node can mount both: \
             mount only one of them, or keep them on one node or on a share",
            home.hostname, volume.hostname
        )),
        None => Ok(()),
    }
}

/// The ready node that has a disk or share mounted, or the node of that name.
fn storing_node(state: &ClusterState, place: &str) -> Result<NodeId, String> {
    let members = || state.task_nodes().filter(|node| !node.has_left && node.has_disk());
    let mut ready = members().filter(|node| node.status.state == NodeState::Ready);
    if let Some(disk) = state.disks().get(place) {
        let node = ready.find(|node| node.has_mounted(place, disk)).map(|node| node.id);
        return node.ok_or_else(|| format!("{place} is not mounted: see `bramble disk ls`"));
    }
    if let Some(node) = ready.find(|node| node.description.hostname == place) {
        return Ok(node.id);
    }
    let nodes = members().map(|node| node.description.hostname.as_str());
    let known = BTreeSet::from_iter(state.disks().keys().map(String::as_str).chain(nodes));
    Err(match known.contains(place) {
        true => format!("node {place} is not ready: try again when it is, or choose another place"),
        false => format!(
            "invalid place `{place:.64}`: expected a disk, share or node ({})",
            Vec::from_iter(known).join(", ")
        ),
    })
}

/// A standard name in any case gets its usual spelling.
fn checked_name(name: &str) -> Result<&str, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_valid = name.len() <= NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_plain);
    if !is_valid {
        return Err(format!(
            "invalid name `{name:.64}`: expected up to {NAME_BYTES} letters from A to Z, digits, - \
             and _, such as Music"
        ));
    }
    if RESERVED_NAMES.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
        return Err(format!("invalid name `{name}`: it is reserved"));
    }
    let mut standard = STANDARD_SHARED_FOLDERS.into_iter();
    Ok(standard.find(|standard| standard.eq_ignore_ascii_case(name)).unwrap_or(name))
}

fn no_location(name: &str) -> String {
    format!(
        "the shared folder {name} has no location: choose one on the dashboard's Files page, or \
         with `bramble folder add {name} --on PLACE`"
    )
}

fn holder_stack(name: &str) -> String {
    format!("folder-{}", name.to_ascii_lowercase())
}

fn bind(source: String, target: String, is_read_only: bool) -> Mount {
    let kind = MountKind::Bind { source, propagation: Default::default() };
    Mount { kind, target, is_read_only }
}
