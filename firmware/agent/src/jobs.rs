//! Background jobs. The jobs of one task run in order; those of different tasks run concurrently.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{
    AssignedTask, Assignment, ContainerId, ContainerNetwork, ContainerSpec, Digest, Mount,
    MountKind, NetworkMap, Propagation, TaskId, chain,
};
use bramble_containers::{
    CallError, ContainerState, Containers, NetworkMode, Owner, Refusal, Supervisor,
};
use bramble_network::{ContainerLinks, LinkedContainer};
use bramble_threads::JoinSet;
use bramble_workload::{EffectiveSpec, Runtime, TASK_ROOTFS, Workload, own_network};
use tokio::{
    sync::{Mutex, OwnedMutexGuard, Semaphore, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    content::{Content, owning_rootfs},
    devices::{self, Devices},
    images::Images,
    layers,
    links::linked,
    secrets_and_configs::{self, SecretsAndConfigs},
    stop_requests::{StopOptions, StopRequests},
    task_tracker::tasks,
    template::{self, TemplateNode},
    volumes,
};

/// The maximum number of containers that are prepared concurrently.
const MAX_CONCURRENT_PREPARATIONS: usize = 4;
/// How long a task waits for the first network map.
const MAP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// A finished job.
#[derive(Debug)]
pub(crate) struct FinishedJob {
    pub(crate) id: TaskId,
    pub(crate) outcome: Outcome,
}

/// A job's result. Errors are user-facing messages.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The result of preparing the container.
    Prepared(Result<(), String>),
    /// The result of the start request to the supervisor.
    Started(Result<(), String>),
    /// A stop or release finished, which needs no follow-up.
    NoFollowUp,
    /// The task was removed.
    Removed,
}

/// The running jobs.
pub(crate) struct Jobs {
    context: JobContext,
    running: JoinSet<FinishedJob>,
    locks: BTreeMap<TaskId, TaskLock>,
    pub(crate) stop_requests: StopRequests,
}

/// The dependencies that jobs share.
#[derive(Clone)]
pub(crate) struct JobContext {
    pub(crate) runtime: Runtime,
    /// Fetches missing images.
    pub(crate) image_source: Images,
    pub(crate) node: TemplateNode,
    pub(crate) links: ContainerLinks,
    pub(crate) devices: Devices,
    pub(crate) map: watch::Receiver<Arc<NetworkMap>>,
    pub(crate) prepare_permits: Arc<Semaphore>,
}

/// Serializes a task's jobs, and can cancel the running one.
#[derive(Debug, Clone, Default)]
struct TaskLock {
    lock: Arc<Mutex<()>>,
    cancel: CancellationToken,
}

impl JobContext {
    pub(crate) fn new(
        supervisor: Supervisor,
        image_source: Images,
        node: TemplateNode,
        links: ContainerLinks,
        devices: Devices,
        map: watch::Receiver<Arc<NetworkMap>>,
    ) -> Self {
        let prepare_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_PREPARATIONS));
        let runtime = Runtime { supervisor, images: image_source.store.clone() };
        Self { runtime, image_source, node, links, devices, map, prepare_permits }
    }
}

impl Jobs {
    pub(crate) fn new(context: JobContext) -> Self {
        Self {
            context,
            running: JoinSet::new(),
            locks: BTreeMap::new(),
            stop_requests: StopRequests::default(),
        }
    }

    /// Adopts the links of the tasks that an earlier daemon started.
    pub(crate) fn adopt(&self, assignment: &Assignment) {
        let JobContext { runtime, links, .. } = &self.context;
        let live = live_tasks(&runtime.supervisor.containers().borrow());
        for task in assignment.tasks.iter().filter(|task| live.contains(&task.id)) {
            if links.namespace(task.id.into()).is_some() {
                links.adopt(task.id.into(), linked(task));
            }
        }
    }

    /// Removes an earlier daemon's leftovers: the files of task containers that never started, and
    /// the root file systems of those that exited.
    pub(crate) async fn clean(&self, assignment: &Assignment) {
        let JobContext { runtime, links, .. } = &self.context;
        let known = Arc::clone(&runtime.supervisor.containers().borrow());
        let live = live_tasks(&known);
        for id in links.left_over() {
            if live.iter().all(|task| ContainerId::from(*task) != id) {
                self.context.unlink(id).await;
            }
        }
        let live: BTreeSet<String> = live.into_iter().map(rootfs_name).collect();
        let mut names = runtime.images.containers();
        names.retain(|name| name.starts_with(TASK_ROOTFS) && !live.contains(owning_rootfs(name)));
        // An earlier release has not described its layers, and a power cut can destroy a note.
        for task in &assignment.tasks {
            layers::describe(&runtime.images, &rootfs_name(task.id), task).await;
        }
        layers::remove(runtime, names).await;
        runtime.remove_unstarted(|owner| owner.task().is_some()).await;
        for task in assignment.tasks.iter().filter(|task| known.contains_key(&task.id.into())) {
            if let Err(error) = self.context.record_spec(task).await {
                tracing::warn!(id = %task.id, error, "failed to record the task's effective spec");
            }
        }
    }

    /// Waits for the next job to finish; stays pending if there is none. Cancel-safe.
    pub(crate) async fn next(&mut self) -> FinishedJob {
        loop {
            match self.running.join_next().await {
                Some(Ok(job)) => return job,
                Some(Err(error)) => tracing::error!(%error, "background job panicked"),
                None => std::future::pending().await,
            }
        }
    }

    /// Returns a finished job without waiting.
    pub(crate) fn try_next(&mut self) -> Option<FinishedJob> {
        loop {
            match self.running.try_join_next()? {
                Ok(job) => return Some(job),
                Err(error) => tracing::error!(%error, "background job panicked"),
            }
        }
    }

    /// Creates a task's root file system and bundle.
    pub(crate) fn prepare(&mut self, task: AssignedTask, objects: SecretsAndConfigs) {
        let (context, task_lock, id) = (self.context.clone(), self.task_lock(task.id), task.id);
        self.running.spawn(async move {
            let _guard = task_lock.acquire().await;
            let prepared = context.prepare(task, objects, &task_lock.cancel).await;
            FinishedJob { id, outcome: Outcome::Prepared(prepared) }
        });
    }

    /// Starts a prepared task.
    pub(crate) fn start(&mut self, id: TaskId) {
        let supervisor = self.context.runtime.supervisor.clone();
        self.running.spawn(async move {
            let started = supervisor.start(id).await.map(|_| ()).map_err(|error| chain(&error));
            FinishedJob { id, outcome: Outcome::Started(started) }
        });
    }

    /// Signals a task's container after `pause`. The supervisor kills it after the grace period.
    /// After a signal that a client chose, the planner orders that kill.
    pub(crate) fn stop(&mut self, id: TaskId, pause: Duration, options: StopOptions) {
        let supervisor = self.context.runtime.supervisor.clone();
        self.running.spawn(async move {
            sleep(pause).await;
            let signalled = match options.signal {
                Some(signal) => supervisor.signal(id, signal).await,
                None => supervisor.stop(id, options.grace).await,
            };
            match signalled {
                Ok(()) | Err(CallError::Refused(Refusal::NotFound { .. } | Refusal::NotRunning { .. })) => {}
                Err(error) => tracing::warn!(%id, error = chain(&error), "failed to stop the task"),
            }
            FinishedJob { id, outcome: Outcome::NoFollowUp }
        });
    }

    /// Releases the network, secrets and root file system of an exited container.
    pub(crate) fn release(&mut self, id: TaskId) {
        let (context, task_lock) = (self.context.clone(), self.task_lock(id));
        self.running.spawn(async move {
            let _guard = task_lock.acquire().await;
            context.unlink(id.into()).await;
            if let Err(error) = context.runtime.supervisor.remove_files(id).await {
                tracing::warn!(%id, error = chain(&error), "failed to remove the task's secrets");
            }
            context.unmount(id).await;
            if let Err(error) = context.runtime.supervisor.release_volumes(id).await {
                tracing::warn!(%id, error = chain(&error), "failed to unmount the task's volumes");
            }
            FinishedJob { id, outcome: Outcome::NoFollowUp }
        });
    }

    /// Removes a task's container and all its resources.
    pub(crate) fn remove(&mut self, id: TaskId) {
        let (context, task_lock) = (self.context.clone(), self.task_lock(id));
        task_lock.cancel.cancel();
        self.locks.remove(&id);
        self.running.spawn(async move {
            let _guard = task_lock.acquire().await;
            context.runtime.remove(id.into()).await;
            context.unlink(id.into()).await;
            context.unmount(id).await;
            FinishedJob { id, outcome: Outcome::Removed }
        });
    }

    fn task_lock(&mut self, id: TaskId) -> TaskLock {
        self.locks.entry(id).or_default().clone()
    }
}

impl TaskLock {
    async fn acquire(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.lock).lock_owned().await
    }
}

impl JobContext {
    async fn prepare(
        &self,
        task: AssignedTask,
        objects: SecretsAndConfigs,
        cancel: &CancellationToken,
    ) -> Result<(), String> {
        // Only the long waits can be cancelled. The other steps are short, and are cleaned up
        // together.
        let image = tokio::select! {
            image = self.image_source.get(&task) => image?,
            () = cancel.cancelled() => return Err("cancelled".to_owned()),
        };
        let declared = self.image_source.await_declared_mounts(&task, image);
        cancel.run_until_cancelled(declared).await.ok_or("cancelled")??;
        let mounted = volumes::wait_for_mounts(&self.runtime.supervisor, &task);
        cancel.run_until_cancelled(mounted).await.ok_or("cancelled")?;
        let template_node = self.template_node(&task).await;
        volumes::verify(&self.runtime.supervisor, &template_node, &task).await?;
        let mut spec =
            template::expand_templates(&task, &template_node).map_err(|error| chain(&error))?;
        let content = Content {
            images: &self.image_source,
            supervisor: &self.runtime.supervisor,
            node: self.node.id,
            task: task.id,
            rootfs: rootfs_name(task.id),
            cancel,
        };
        content.provide(&mut spec.mounts).await?;
        self.share_name_files(&task, &mut spec);
        // Take the permit only now, so that quick local work does not queue behind downloads.
        let _permit = self.prepare_permits.acquire().await.map_err(|error| chain(&error))?;
        let files = secrets_and_configs::files(&task, &template_node, &spec, &objects);
        let files = files.map_err(|error| chain(&error))?;
        let spec = self.effective_spec(&task, spec, image).await?;
        let name = rootfs_name(task.id);
        layers::retire_leftover(&self.runtime.images, &name).await?;
        let (rootfs, network) = tokio::join!(
            self.runtime.create_rootfs(&name, image, false, &spec.host),
            self.network(&task)
        );
        let rootfs = rootfs.map_err(|error| chain(&error))?;
        layers::describe(&self.runtime.images, &name, &task).await;
        let workload = Workload::new(task.id.into(), Owner::Task(task.id), spec, rootfs, network?);
        let node = self.map.borrow().nodes.get(&self.node.id).and_then(|node| node.ip);
        let gateway =
            node.filter(|_| workload.network != NetworkMode::Host).unwrap_or(workload.gateway);
        let log_source = crate::saved_logs::source(&task, &self.runtime.images, image);
        self.runtime
            .create(Workload { gateway, log_source, files, ..workload })
            .await
            .map_err(|error| chain(&error))?;
        // A volume that was deleted in the meantime has just been created again, empty.
        volumes::verify(&self.runtime.supervisor, &template_node, &task).await
    }

    /// After a boot, the assignment arrives just before the map that has this node's name.
    async fn template_node(&self, task: &AssignedTask) -> TemplateNode {
        if task.spec.container.uses_node_name() {
            let mut maps = self.map.clone();
            let listed = maps.wait_for(|map| map.nodes.contains_key(&self.node.id));
            let _ = tokio::time::timeout(MAP_TIMEOUT, listed).await;
        }
        self.node.with_cluster_hostname(&self.map.borrow())
    }

    /// Resolves the devices and image defaults of a task whose templates are expanded.
    async fn effective_spec(
        &self,
        task: &AssignedTask,
        spec: ContainerSpec,
        image: Digest,
    ) -> Result<EffectiveSpec, String> {
        let devices = devices::resolve(&spec.privileges.devices, &self.devices.borrow())?;
        let mut spec = EffectiveSpec::new(spec, &task.spec.resources, task.spec.log_driver.clone());
        spec.host.devices = devices;
        let image = self.runtime.images.config(image).await.map_err(|error| chain(&error))?;
        spec.with_image(image).map_err(|error| chain(&error))
    }

    /// Records the effective spec of a container that an older release started without one.
    async fn record_spec(&self, task: &AssignedTask) -> Result<(), String> {
        let (layout, id) = (self.runtime.supervisor.layout(), task.id.into());
        if EffectiveSpec::load(layout, id).is_some() {
            return Ok(());
        }
        let image = self.image_source.find(task).ok_or("image not found on this node")?;
        let spec = template::expand_templates(task, &self.node).map_err(|error| chain(&error))?;
        let spec = self.effective_spec(task, spec, image.digest).await?;
        spec.save(layout, id).map_err(|error| chain(&error))
    }

    /// Gives a sidecar the very files of its network owner, as Docker does. A VPN container rewrites
    /// `resolv.conf` so that its clients' queries use the tunnel.
    fn share_name_files(&self, task: &AssignedTask, spec: &mut ContainerSpec) {
        let Some(owner) = task.network_of else { return };
        let bundle = self.runtime.supervisor.layout().bundle(owner.into());
        if spec.hostname.is_empty() {
            let name = std::fs::read_to_string(bundle.join("hostname")).unwrap_or_default();
            name.trim().clone_into(&mut spec.hostname);
        }
        for name in ["hosts", "resolv.conf"] {
            let (source, target) =
                (bundle.join(name).display().to_string(), format!("/etc/{name}"));
            let is_set = spec.mounts.iter().any(|it| it.target == target)
                || spec.secrets_and_configs.iter().any(|it| it.target == target);
            if !is_set {
                let kind = MountKind::Bind { source, propagation: Propagation::Private };
                spec.mounts.push(Mount { kind, target, is_read_only: false });
            }
        }
    }

    /// Sets up the network of a task's container.
    async fn network(&self, task: &AssignedTask) -> Result<NetworkMode, String> {
        if !task.spec.network_of.is_empty() {
            let namespace = task.network_of.and_then(|owner| self.links.namespace(owner.into()));
            let missing = || format!("the network of {} is not on this node", task.spec.network_of);
            return Ok(own_network(namespace.ok_or_else(missing)?, None));
        }
        let container = match task.spec.network() {
            ContainerNetwork::Nothing => LinkedContainer::default(),
            // A task lacks addresses only while some node does not support networks.
            ContainerNetwork::Own if !task.attachments.is_empty() => linked(task),
            ContainerNetwork::Own | ContainerNetwork::Host => return Ok(NetworkMode::Host),
        };
        let primary = container.identity.as_ref().map(|identity| &identity.primary);
        let ip = primary.or_else(|| container.attachments.first()).map(|attachment| attachment.ip);
        let namespace = self.links.link(task.id.into(), container).await;
        let namespace = namespace.map_err(|error| chain(&error))?;
        Ok(own_network(namespace, ip))
    }

    /// Removes a task's root file system and the mounts of its content images.
    async fn unmount(&self, id: TaskId) {
        let (rootfs, mut names) = (rootfs_name(id), self.runtime.images.containers());
        names.retain(|name| *name != rootfs && owning_rootfs(name) == rootfs);
        names.push(rootfs);
        layers::remove(&self.runtime, names).await;
    }

    /// Releases the network of an exited container.
    async fn unlink(&self, id: ContainerId) {
        if let Err(error) = self.links.unlink(id).await {
            tracing::warn!(%id, error = chain(&error), "failed to remove the task's network interface");
        }
    }
}

fn live_tasks(containers: &Containers) -> BTreeSet<TaskId> {
    let mut tasks = tasks(containers);
    tasks.retain(|_, it| matches!(it, ContainerState::Starting | ContainerState::Running { .. }));
    tasks.into_keys().collect()
}

/// The name of a task's root file system in the store. The prefix marks it as the agent's.
fn rootfs_name(id: TaskId) -> String {
    format!("{TASK_ROOTFS}{id}")
}
