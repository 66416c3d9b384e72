//! The handle to this node's standalone containers.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use bramble_cluster::{ContainerId, Digest};
use bramble_containers::{
    ContainerStatus, LogError, LogQuery, LogReader, Supervisor, VolumeStore, now,
};
use bramble_images::{ImageStore, StoredImage};
use bramble_workload::{Config, HostConfig, Runtime};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard, broadcast, watch};

use crate::{
    container::{Container, Phase, State},
    endpoint::Endpoint,
    error::EngineError,
    event::Event,
    id::Id,
    mounts, names,
    networks::{self, NetworkRequest, Networks},
    store::Store,
};

/// The number of events that a subscriber can lag behind before it misses some.
const EVENTS: usize = 1_024;
/// The number of past events that are kept for new subscribers.
const RECENT: usize = 256;
/// The maximum number of containers per node, including exited ones.
const CONTAINERS: usize = 1_000;
/// The subdirectory of the data directory for container records.
const RECORDS: &str = "containers";

/// The engine's dependencies.
#[derive(Debug, Clone)]
pub struct Options {
    /// Runs containers.
    pub supervisor: Supervisor,
    /// Provides root file systems.
    pub images: ImageStore,
    /// Provides container networking.
    pub networks: Networks,
}

/// A handle to this node's standalone containers. Clones are cheap and share their state.
#[derive(Debug, Clone)]
pub struct Engine {
    pub(crate) inner: Arc<Inner>,
}

/// The state that all handles share.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) runtime: Runtime,
    pub(crate) networks: Networks,
    store: Store,
    members: RwLock<BTreeMap<Id, Member>>,
    events: broadcast::Sender<Event>,
    recent: std::sync::Mutex<VecDeque<Event>>,
    /// Wakes the supervision loop.
    pub(crate) wake: Notify,
}

/// A container with its lock and exit notifications.
#[derive(Debug)]
struct Member {
    container: Arc<Container>,
    /// Serializes long operations on the container.
    turn: Arc<Mutex<()>>,
    ended: watch::Sender<Ended>,
}

/// A container's exit count since the daemon started, and its last exit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ended {
    pub(crate) count: u64,
    /// Its exit code.
    pub code: i32,
    pub(crate) is_removed: bool,
}

/// A request to create a container.
#[derive(Debug, Clone, Default)]
pub struct CreateOptions {
    /// The name; generated if empty.
    pub name: String,
    /// The resolved image. With `None`, the image name is resolved in the local store.
    pub image: Option<Digest>,
    /// Docker's `Config`.
    pub config: Config,
    /// Docker's `HostConfig`.
    pub host: HostConfig,
    /// The endpoints, by network name.
    pub endpoints: BTreeMap<String, Endpoint>,
}

impl Engine {
    /// Loads the container records. Call [`Self::supervise`] to resume the containers.
    ///
    /// # Errors
    /// If the data directory is inaccessible.
    pub fn open(options: Options) -> Result<Self, EngineError> {
        let Options { supervisor, images, networks } = options;
        let layout = supervisor.layout();
        VolumeStore::new(layout.clone()).clean();
        let (store, containers) = Store::open(layout.data_dir().join(RECORDS))?;
        let members = containers.into_iter().map(|it| (it.id, Member::new(it))).collect();
        let (events, _) = broadcast::channel(EVENTS);
        let (members, wake, recent) = (RwLock::new(members), Notify::new(), Default::default());
        let runtime = Runtime { supervisor, images };
        let inner = Inner { runtime, networks, store, members, events, recent, wake };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// This node's local networks.
    pub fn networks(&self) -> &Networks {
        &self.inner.networks
    }

    /// All containers, the oldest first.
    pub fn list(&self) -> Vec<Arc<Container>> {
        let mut all: Vec<_> = self.read().values().map(|it| Arc::clone(&it.container)).collect();
        all.sort_by_key(|container| (container.created_at, container.id));
        all
    }

    /// Finds a container by ID, name or unique ID prefix.
    ///
    /// # Errors
    /// If there is no match, or more than one.
    pub fn find(&self, name: &str) -> Result<Arc<Container>, EngineError> {
        let members = self.read();
        if let Some(member) = name.parse().ok().and_then(|id: Id| members.get(&id)) {
            return Ok(Arc::clone(&member.container));
        }
        let plain = name.trim_start_matches('/');
        let named = members.values().find(|member| member.container.name == plain);
        let begins = |member: &&Member| member.container.id.to_string().starts_with(plain);
        let mut others = members.values().filter(begins).filter(|_| !plain.is_empty());
        let found = named.or_else(|| others.next());
        let found = found.ok_or_else(|| EngineError::not_found(name))?;
        match named.is_none() && others.next().is_some() {
            true => Err(EngineError::Ambiguous { name: name.to_owned() }),
            false => Ok(Arc::clone(&found.container)),
        }
    }

    /// Gets a container by ID.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn get(&self, id: Id) -> Result<Arc<Container>, EngineError> {
        let found = self.read().get(&id).map(|member| Arc::clone(&member.container));
        found.ok_or_else(|| EngineError::not_found(id))
    }

    /// The supervisor, for running exec processes.
    pub fn supervisor(&self) -> &Supervisor {
        &self.inner.runtime.supervisor
    }

    /// The supervisor and the image store.
    pub fn runtime(&self) -> &Runtime {
        &self.inner.runtime
    }

    /// Reads the logs of all of a container's runs, including lines saved before a reboot.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn logs(&self, id: Id, query: LogQuery) -> Result<LogReader, LogError> {
        let log = self.supervisor().layout().persistent_log(&id.to_string());
        // The directory is missing before the first run and after a reboot.
        let directory = log.parent().unwrap_or(&log);
        let made = std::fs::create_dir_all(directory);
        made.map_err(|source| LogError::Read { path: directory.to_owned(), source })?;
        let runs = self.get(id).is_ok_and(|it| !matches!(it.state.phase, Phase::Exited));
        LogReader::with_saved(
            self.supervisor().layout(),
            &log,
            LogQuery { follow: query.follow && runs, ..query },
        )
    }

    /// Returns the recent events and a subscription to new ones. A lagging subscriber misses
    /// events.
    pub fn events(&self) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let recent = self.inner.recent.lock().unwrap_or_else(PoisonError::into_inner);
        (recent.iter().cloned().collect(), self.inner.events.subscribe())
    }

    /// Emits an event.
    pub fn tell(&self, event: Event) {
        let mut recent = self.inner.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= RECENT {
            recent.pop_front();
        }
        recent.push_back(event.clone());
        // There may be no subscribers.
        drop(self.inner.events.send(event));
    }

    /// The mount point of a running or stopped container's root file system.
    ///
    /// # Errors
    /// If it cannot be mounted.
    pub async fn rootfs(&self, id: Id) -> Result<PathBuf, EngineError> {
        let container = self.get(id)?;
        Ok(self
            .runtime()
            .mount(&id.to_string(), container.image, !container.host.auto_remove)
            .await?)
    }

    /// Creates a container without starting it.
    ///
    /// # Errors
    /// If the request is invalid, the image is missing, or the name is in use.
    pub async fn create(&self, asked: CreateOptions) -> Result<Arc<Container>, EngineError> {
        let CreateOptions { name, image, mut config, host, endpoints } = asked;
        let image = image.map_or_else(|| config.image.clone(), |digest| digest.to_string());
        let image = self.runtime().images.resolve(&image);
        let image =
            image.map_err(|source| EngineError::NoImage { name: config.image.clone(), source })?;
        config.merge(self.runtime().images.config(image.digest).await?.into());
        check(&config, &host)?;
        let id = Id::draw();
        if config.hostname.is_empty() {
            config.hostname = match host.network_mode.as_str() {
                "host" => node_name(),
                _ => id.short(),
            };
        }
        let others = |name: &str| Ok(self.find(name)?.mounts.clone());
        let mounts = mounts::read(self.supervisor().layout(), &config, &host, others)?;
        let endpoints = networks::places(&host, endpoints);
        NetworkRequest::read(&config, &host, &endpoints)?;
        let container = new(id, &image, config, host, endpoints, mounts);
        let container = self.enter(container, name)?;
        let made = async {
            let (name, host) = (id.to_string(), &container.host);
            self.runtime().create_rootfs(&name, image.digest, !host.auto_remove, host).await?;
            self.change(id, |_| {}).await.map(drop)
        };
        if let Err(error) = made.await {
            self.forget(id);
            self.inner.store.lock().await.remove(id).await?;
            self.runtime().images.unmount(&id.to_string()).await?;
            return Err(error);
        }
        self.tell(Event::of(&container, "create"));
        Ok(container)
    }

    /// Renames a container.
    ///
    /// # Errors
    /// If the name is invalid or in use.
    pub async fn rename(&self, id: Id, name: &str) -> Result<(), EngineError> {
        let name = name.trim_start_matches('/').to_owned();
        check_name(&name)?;
        let old = self.get(id)?.name.clone();
        {
            let mut members = self.write();
            check_free(&members, &name)?;
            let member = members.get_mut(&id).ok_or_else(|| EngineError::not_found(id))?;
            Arc::make_mut(&mut member.container).name = name;
        }
        let container = self.change(id, |_| {}).await?;
        self.tell(Event::of(&container, "rename").with("oldName", format!("/{old}")));
        Ok(())
    }

    /// Registers a new container under `name`, or under a generated name.
    fn enter(&self, mut container: Container, name: String) -> Result<Arc<Container>, EngineError> {
        let name = name.trim_start_matches('/');
        let mut members = self.write();
        if members.len() >= CONTAINERS {
            let reason = format!(
                "this node has reached its limit of {CONTAINERS} containers: remove unused ones"
            );
            return Err(EngineError::Conflict(reason));
        }
        if name.is_empty() {
            let draw =
                |tries| names::draw(getrandom::u64().unwrap_or_else(|_| u64::from(tries)), tries);
            let free = (0..).map(draw).find(|name| check_free(&members, name).is_ok());
            container.name = free.unwrap_or_default();
        } else {
            check_name(name)?;
            check_free(&members, name)?;
            container.name = name.to_owned();
        }
        let member = Member::new(container);
        let container = Arc::clone(&member.container);
        members.insert(container.id, member);
        Ok(container)
    }

    /// Updates a container's record and saves it.
    pub(crate) async fn change(
        &self,
        id: Id,
        change: impl FnOnce(&mut Container),
    ) -> Result<Arc<Container>, EngineError> {
        let writer = self.inner.store.lock().await;
        let container = {
            let mut members = self.write();
            let member = members.get_mut(&id).ok_or_else(|| EngineError::not_found(id))?;
            change(Arc::make_mut(&mut member.container));
            Arc::clone(&member.container)
        };
        writer.save(&container).await?;
        Ok(container)
    }

    /// Acquires a container's lock.
    pub(crate) async fn turn(&self, id: Id) -> Result<OwnedMutexGuard<()>, EngineError> {
        let turn = self.read().get(&id).map(|member| Arc::clone(&member.turn));
        let turn = turn.ok_or_else(|| EngineError::not_found(id))?.lock_owned().await;
        // The container may have been removed during the wait.
        self.get(id).map(|_| turn)
    }

    /// Subscribes to a container's exits.
    pub(crate) fn subscribe_exits(&self, id: Id) -> Result<watch::Receiver<Ended>, EngineError> {
        let ended = self.read().get(&id).map(|member| member.ended.subscribe());
        ended.ok_or_else(|| EngineError::not_found(id))
    }

    /// Notifies waiters of an exit.
    pub(crate) fn has_ended(&self, id: Id, code: i32) {
        if let Some(member) = self.read().get(&id) {
            member.ended.send_modify(|ended| (ended.count, ended.code) = (ended.count + 1, code));
        }
    }

    /// Removes a container's record.
    pub(crate) async fn erase(&self, id: Id) -> Result<(), EngineError> {
        let writer = self.inner.store.lock().await;
        writer.remove(id).await?;
        self.forget(id);
        Ok(())
    }

    /// The supervisor's status of a run.
    pub(crate) fn status(&self, run: ContainerId) -> Option<ContainerStatus> {
        self.supervisor().containers().borrow().get(&run).cloned()
    }

    fn forget(&self, id: Id) {
        if let Some(member) = self.write().remove(&id) {
            member.ended.send_modify(|ended| ended.is_removed = true);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<Id, Member>> {
        self.inner.members.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<Id, Member>> {
        self.inner.members.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Member {
    fn new(container: Container) -> Self {
        let ended = Ended { code: container.state.exit_code, ..Ended::default() };
        Self {
            container: Arc::new(container),
            turn: Arc::default(),
            ended: watch::Sender::new(ended),
        }
    }
}

fn new(
    id: Id,
    image: &StoredImage,
    config: Config,
    host: HostConfig,
    endpoints: BTreeMap<String, Endpoint>,
    mounts: Vec<crate::container::MountPoint>,
) -> Container {
    let state = State { run: generate_run_id(), ..State::default() };
    let (image, image_id) = (image.digest, image.id);
    let (name, created_at) = (String::new(), now());
    Container { id, name, created_at, image, image_id, config, host, endpoints, mounts, state }
}

/// The node's hostname, which containers on the host network share.
fn node_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim().to_owned()
}

/// Generates a unique run ID.
pub(crate) fn generate_run_id() -> ContainerId {
    let half = || u128::from(getrandom::u64().unwrap_or_default());
    ContainerId::from_random(half() << 64 | half())
}

fn check_name(name: &str) -> Result<(), EngineError> {
    match names::is_name(name) {
        true => Ok(()),
        false => Err(EngineError::invalid(format!(
            "Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
        ))),
    }
}

fn check_free(members: &BTreeMap<Id, Member>, name: &str) -> Result<(), EngineError> {
    match members.values().find(|member| member.container.name == name) {
        Some(member) => {
            Err(EngineError::NameTaken { name: name.to_owned(), id: member.container.id })
        }
        None => Ok(()),
    }
}

/// Whether this is a log driver of Docker's that is accepted and has no effect.
pub fn is_ignored_log_driver(name: &str) -> bool {
    ["awslogs", "fluentd", "gcplogs", "gelf", "journald", "splunk"].contains(&name)
}

/// Rejects settings that would otherwise fail only at start.
fn check(config: &Config, host: &HostConfig) -> Result<(), EngineError> {
    if config.command_line().is_empty() {
        return Err(EngineError::invalid("no command specified"));
    }
    let policy = host.restart_policy.name.as_str();
    if !["", "no", "on-failure", "always", "unless-stopped"].contains(&policy) {
        let reason = format!(
            "invalid restart policy: unknown policy '{policy}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'"
        );
        return Err(EngineError::invalid(reason));
    }
    if host.auto_remove && !["", "no"].contains(&policy) {
        return Err(EngineError::invalid(
            "can't create 'AutoRemove' container with restart policy",
        ));
    }
    let driver = host.log_config.kind.as_str();
    if !["", "json-file", "local", "none", "syslog"].contains(&driver)
        && !is_ignored_log_driver(driver)
    {
        let reason = format!("logger: no log driver named '{driver}' is registered");
        return Err(EngineError::invalid(reason));
    }
    if !host.device_requests.is_empty() {
        return Err(EngineError::invalid(
            "could not select a device driver for the requested devices: specify their paths \
             with --device",
        ));
    }
    host.validate_logging()?;
    Ok(host.validate()?)
}

#[cfg(test)]
mod tests;
