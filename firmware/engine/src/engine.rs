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
const EVENT_CAPACITY: usize = 1_024;
/// The number of past events that are kept for new subscribers.
const RECENT_EVENTS: usize = 256;
/// The maximum number of containers per node, including exited ones.
const MAX_CONTAINERS: usize = 1_000;
/// The subdirectory of the data directory for container records.
const RECORD_DIRECTORY: &str = "containers";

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
    entries: RwLock<BTreeMap<Id, Entry>>,
    events: broadcast::Sender<Event>,
    recent: std::sync::Mutex<VecDeque<Event>>,
    /// Wakes the supervision loop.
    pub(crate) wake: Notify,
}

/// A container with its lock and exit notifications.
#[derive(Debug)]
struct Entry {
    container: Arc<Container>,
    /// Serializes long operations on the container.
    lock: Arc<Mutex<()>>,
    exit: watch::Sender<ExitStatus>,
}

/// A container's exit count since the daemon started, and its last exit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExitStatus {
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
        let (store, containers) = Store::open(layout.data_dir().join(RECORD_DIRECTORY))?;
        let entries = containers.into_iter().map(|it| (it.id, Entry::new(it))).collect();
        let (events, _) = broadcast::channel(EVENT_CAPACITY);
        let (entries, wake, recent) = (RwLock::new(entries), Notify::new(), Default::default());
        let runtime = Runtime { supervisor, images };
        let inner = Inner { runtime, networks, store, entries, events, recent, wake };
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
        let entries = self.read();
        if let Some(entry) = name.parse().ok().and_then(|id: Id| entries.get(&id)) {
            return Ok(Arc::clone(&entry.container));
        }
        let bare_name = name.trim_start_matches('/');
        let named = entries.values().find(|entry| entry.container.name == bare_name);
        let has_prefix = |entry: &&Entry| entry.container.id.to_string().starts_with(bare_name);
        let mut others = entries.values().filter(has_prefix).filter(|_| !bare_name.is_empty());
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
        let found = self.read().get(&id).map(|entry| Arc::clone(&entry.container));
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
        let created = std::fs::create_dir_all(directory);
        created.map_err(|source| LogError::Read { path: directory.to_owned(), source })?;
        let is_active = self.get(id).is_ok_and(|it| !matches!(it.state.phase, Phase::Exited));
        LogReader::with_saved(
            self.supervisor().layout(),
            &log,
            LogQuery { follow: query.follow && is_active, ..query },
        )
    }

    /// Returns the recent events and a subscription to new ones. A lagging subscriber misses
    /// events.
    pub fn events(&self) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let recent = self.inner.recent.lock().unwrap_or_else(PoisonError::into_inner);
        (recent.iter().cloned().collect(), self.inner.events.subscribe())
    }

    /// Emits an event.
    pub fn emit(&self, event: Event) {
        let mut recent = self.inner.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= RECENT_EVENTS {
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
    pub async fn create(&self, options: CreateOptions) -> Result<Arc<Container>, EngineError> {
        let CreateOptions { name, image, mut config, host, endpoints } = options;
        let image = image.map_or_else(|| config.image.clone(), |digest| digest.to_string());
        let image = self.runtime().images.resolve(&image);
        let image =
            image.map_err(|source| EngineError::NoImage { name: config.image.clone(), source })?;
        config.merge(self.runtime().images.config(image.digest).await?.into());
        check(&config, &host)?;
        let id = Id::generate();
        if config.hostname.is_empty() {
            config.hostname = match host.network_mode.as_str() {
                "host" => node_name(),
                _ => id.short(),
            };
        }
        // After status 404, Docker's client would report a missing image.
        let others = |name: &str| match self.find(name) {
            Err(EngineError::NotFound { .. }) => Err(EngineError::invalid(format!(
                "cannot use the volumes of {name}: this node has no standalone container of that \
                 name; mount a service's volumes by their names"
            ))),
            found => Ok(found?.mounts.clone()),
        };
        let mounts = mounts::read(self.supervisor().layout(), &config, &host, others)?;
        let endpoints = networks::initial_endpoints(&host, endpoints);
        NetworkRequest::read(&config, &host, &endpoints)?;
        let container = new(id, &image, config, host, endpoints, mounts);
        let container = self.register(container, name)?;
        let created = async {
            let (name, host) = (id.to_string(), &container.host);
            self.runtime().create_rootfs(&name, image.digest, !host.auto_remove, host).await?;
            self.change(id, |_| {}).await.map(drop)
        };
        if let Err(error) = created.await {
            self.unregister(id);
            self.inner.store.lock().await.remove(id).await?;
            self.runtime().images.unmount(&id.to_string()).await?;
            return Err(error);
        }
        self.emit(Event::of(&container, "create"));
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
            let mut entries = self.write();
            check_free(&entries, &name)?;
            let entry = entries.get_mut(&id).ok_or_else(|| EngineError::not_found(id))?;
            Arc::make_mut(&mut entry.container).name = name;
        }
        let container = self.change(id, |_| {}).await?;
        self.emit(Event::of(&container, "rename").with("oldName", format!("/{old}")));
        Ok(())
    }

    /// Registers a new container under `name`, or under a generated name.
    fn register(
        &self,
        mut container: Container,
        name: String,
    ) -> Result<Arc<Container>, EngineError> {
        let name = name.trim_start_matches('/');
        let mut entries = self.write();
        if entries.len() >= MAX_CONTAINERS {
            let reason = format!(
                "this node has reached its limit of {MAX_CONTAINERS} containers: remove unused ones"
            );
            return Err(EngineError::Conflict(reason));
        }
        if name.is_empty() {
            let generate_name = |tries| {
                names::generate(getrandom::u64().unwrap_or_else(|_| u64::from(tries)), tries)
            };
            let free = (0..).map(generate_name).find(|name| check_free(&entries, name).is_ok());
            container.name = free.unwrap_or_default();
        } else {
            check_name(name)?;
            check_free(&entries, name)?;
            container.name = name.to_owned();
        }
        let entry = Entry::new(container);
        let container = Arc::clone(&entry.container);
        entries.insert(container.id, entry);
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
            let mut entries = self.write();
            let entry = entries.get_mut(&id).ok_or_else(|| EngineError::not_found(id))?;
            change(Arc::make_mut(&mut entry.container));
            Arc::clone(&entry.container)
        };
        writer.save(&container).await?;
        Ok(container)
    }

    /// Acquires a container's lock.
    pub(crate) async fn lock(&self, id: Id) -> Result<OwnedMutexGuard<()>, EngineError> {
        let guard = self.read().get(&id).map(|entry| Arc::clone(&entry.lock));
        let guard = guard.ok_or_else(|| EngineError::not_found(id))?.lock_owned().await;
        // The container may have been removed during the wait.
        self.get(id).map(|_| guard)
    }

    /// Subscribes to a container's exits.
    pub(crate) fn subscribe_exits(
        &self,
        id: Id,
    ) -> Result<watch::Receiver<ExitStatus>, EngineError> {
        let exit = self.read().get(&id).map(|entry| entry.exit.subscribe());
        exit.ok_or_else(|| EngineError::not_found(id))
    }

    /// Notifies waiters of an exit.
    pub(crate) fn notify_exit(&self, id: Id, code: i32) {
        if let Some(entry) = self.read().get(&id) {
            entry.exit.send_modify(|exit| (exit.count, exit.code) = (exit.count + 1, code));
        }
    }

    /// Removes a container's record.
    pub(crate) async fn remove_record(&self, id: Id) -> Result<(), EngineError> {
        let writer = self.inner.store.lock().await;
        writer.remove(id).await?;
        self.unregister(id);
        Ok(())
    }

    /// The supervisor's status of a run.
    pub(crate) fn status(&self, run: ContainerId) -> Option<ContainerStatus> {
        self.supervisor().containers().borrow().get(&run).cloned()
    }

    fn unregister(&self, id: Id) {
        if let Some(entry) = self.write().remove(&id) {
            entry.exit.send_modify(|exit| exit.is_removed = true);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<Id, Entry>> {
        self.inner.entries.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<Id, Entry>> {
        self.inner.entries.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn new(container: Container) -> Self {
        let exit = ExitStatus { code: container.state.exit_code, ..ExitStatus::default() };
        Self {
            container: Arc::new(container),
            lock: Arc::default(),
            exit: watch::Sender::new(exit),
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
    match names::is_valid_name(name) {
        true => Ok(()),
        false => Err(EngineError::invalid(format!(
            "Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
        ))),
    }
}

fn check_free(entries: &BTreeMap<Id, Entry>, name: &str) -> Result<(), EngineError> {
    match entries.values().find(|entry| entry.container.name == name) {
        Some(entry) => {
            Err(EngineError::NameTaken { name: name.to_owned(), id: entry.container.id })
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
