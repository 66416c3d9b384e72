//! The agent's interface to the rest of the daemon.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    task::Poll,
    time::Duration,
};

use bramble_cluster::{
    AssignedTask, Assignment, ClusterId, Content, Generation, NetworkMap, NodeDescription, NodeId,
    SecretOrConfigId, SensorReadings, TaskId, Timestamp,
};
use bramble_containers::{ContainerStatus, LogError, LogQuery, LogReader, Supervisor};
use bramble_host::{Sensors, Sources};
use bramble_images::ImageStore;
use bramble_network::{ContainerLinks, mesh::TunnelKeys, serve_containers};
use bramble_peering::{Peering, Problem, Protocol};
use bramble_threads::JoinSet;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    assignment::{AssignmentSnapshot, AssignmentState},
    blobs,
    clock::NodeClock,
    cold_start::{COLD_START_FILE, RecordFile, Starter},
    devices::{Devices, WatchedDevices},
    error::{AgentError, StartError},
    images::Images,
    jobs::{JobContext, Jobs},
    lease, manager_list,
    outbox::Outbox,
    reconciler,
    reloads::Reloads,
    sensors::spawn_sensor_task,
    session::{ImageListing, Managers, Session},
    stop_requests::{StopOptions, StopRequest, StopRequests},
    tasks::Tasks,
    template::TemplateNode,
    transport::{LocalSession, Transport},
};

/// The interval at which old images are packed, and the free space is checked.
const IMAGE_TIDY_INTERVAL: Duration = Duration::from_secs(10);
/// The image garbage collection interval.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// The subdirectory of the run directory for container network links.
pub const LINKS: &str = "links";
/// Lists the upstream DNS servers.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// How long an image load waits for the leader to acknowledge the new image.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);

/// The agent's configuration.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// The run directory (tmpfs), where the last assignment is saved.
    pub run_dir: PathBuf,
    /// The data directory. Disk usage is reported for its file system.
    pub data_dir: PathBuf,
    /// This node's cluster. A saved assignment from another cluster is ignored.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// A random ID, generated at each daemon start.
    pub instance: u128,
    /// The paths from which host information is read.
    pub sources: Sources,
    /// The network links of this node's containers. The agent creates those of tasks.
    pub links: ContainerLinks,
    /// Whether to create persistent device names, because the host has no udev.
    pub creates_device_links: bool,
}

/// A task's container on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalContainer {
    /// The task's ID.
    pub id: TaskId,
    /// The container's status.
    pub status: ContainerStatus,
    /// The task, if it is still assigned to this node.
    pub task: Option<AssignedTask>,
}

/// A handle to this node's agent. Clones are cheap and share their state.
#[derive(Debug, Clone)]
pub struct Agent(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    node: NodeId,
    supervisor: Supervisor,
    images: ImageStore,
    assignments: AssignmentState,
    /// The tasks of a cold start, which the assignment may not name.
    saved: Arc<Assignment>,
    outbox: Outbox,
    stop_requests: StopRequests,
    managers: watch::Sender<Managers>,
    sensor_readings: watch::Receiver<SensorReadings>,
    listed: watch::Receiver<u64>,
    is_leaving: watch::Sender<bool>,
    address_problem: watch::Receiver<Option<String>>,
    tasks: Mutex<JoinSet<Result<!, AgentError>>>,
}

impl Agent {
    /// Starts the agent on a cluster member: reattaches to the supervisor's containers, opens a
    /// session with the leader, and serves images to other nodes.
    ///
    /// `own_session` is used when this node is the leader.
    pub fn start(
        config: AgentConfig,
        peering: &Peering,
        own_session: LocalSession,
        supervisor: Supervisor,
        images: ImageStore,
    ) -> Result<Self, StartError> {
        let transport = manager_list::transport(peering, own_session);
        let agent = Self::start_with_transport(config, transport, supervisor, images)?;
        if let Some(incoming) = peering.incoming(Protocol::Blob) {
            let images = agent.images().clone();
            agent.spawn(async {
                blobs::serve(images, incoming).await.map_err(|_| AgentError::ComponentExited)
            });
        }
        let (mut problems, state) = (peering.problems(), agent.0.assignments.clone());
        agent.spawn(async move {
            if problems.wait_for(|it| it.contains(&Problem::Removed)).await.is_ok() {
                state.mark_removed();
            }
            std::future::pending().await
        });
        let sync = manager_list::run(peering.directory(), agent.0.managers.clone());
        agent.spawn(async { match sync.await {} });
        Ok(agent)
    }

    /// Starts the agent with a transport that the caller provides.
    pub fn start_with_transport(
        config: AgentConfig,
        transport: Transport,
        supervisor: Supervisor,
        images: ImageStore,
    ) -> Result<Self, StartError> {
        let (state, starter) = load(&config, &transport)?;
        let saved = starter.assignment().unwrap_or_default();
        let (outbox, keys) = (Outbox::default(), TunnelKeys::default());
        // Scan before sending the node description: a task whose device is missing is evicted.
        let watched = WatchedDevices::scan(&config.sources);
        let devices = watched.subscribe();
        let transport = extend_description(transport, keys.clone(), devices.clone());
        let description = (transport.describe)();
        let node = TemplateNode::of(config.node, &description);
        let (links, map) = (config.links, state.maps().routing());
        let reloads =
            Reloads::new(state.subscribe(), supervisor.clone(), node.clone(), map.clone());
        let (dial, platform) = (Arc::clone(&transport.blobs), description.platform.clone());
        let store = images.clone();
        let image_source =
            Images { store, dial, platform, assignments: state.clone(), outbox: outbox.clone() };

        let (runtime, source) = (supervisor.clone(), image_source.clone());
        let context = JobContext::new(runtime, source, node, links.clone(), devices.clone(), map);
        let jobs = Jobs::new(context);
        let stop_requests = jobs.stop_requests.clone();
        let containers = (supervisor.containers(), supervisor.health_statuses());
        let runner = Tasks::resume(state.clone(), containers, outbox.clone(), jobs, starter);
        let mut tasks = JoinSet::new();
        let sensors = Sensors::new(config.sources, config.data_dir);
        let sensor_readings = spawn_sensor_task(&mut tasks, sensors);
        let (listing_sender, listing) = watch::channel(listing(&images));
        let (listed_sender, listed) = watch::channel(0);
        let (is_leaving, leaving) = watch::channel(false);
        let managers = watch::Sender::new(transport.managers.clone());
        let session = Session {
            dial: Arc::clone(&transport.sessions),
            instance: config.instance,
            managers: managers.clone(),
            outbox: outbox.clone(),
            assignments: state.clone(),
            describe: Arc::clone(&transport.describe),
            capability_changes: transport.capability_changes.clone(),
            images: listing,
            listed: listed_sender,
            sensor_readings: sensor_readings.clone(),
            devices,
            is_leaving: leaving,
            prefetches: Default::default(),
        };
        tasks.spawn(async { reconciler::run(runner.await).await });
        tasks.spawn(reconciler::run(reloads));
        tasks.spawn(crate::links::follow_gates(state.subscribe(), links.clone()));
        tasks.spawn(crate::saved_logs::run(state.subscribe(), supervisor.clone()));
        tasks.spawn(session.prefetches.clone().run(image_source));
        tasks.spawn(run_session(session, keys.clone()));
        watched.watch_uevents(config.creates_device_links);
        tasks.spawn(lease::renew(state.clone(), supervisor.clone()));
        spawn_image_tasks(&mut tasks, &images, listing_sender, state.map());
        let (problem, address_problem) = watch::channel(None);
        let routing = (config.node, state.maps().routing());
        tasks.spawn(serve_network(routing, links, supervisor.layout().dashboard(), keys, problem));
        Ok(Self(Arc::new(Inner {
            node: config.node,
            supervisor,
            images,
            assignments: state,
            saved,
            outbox,
            stop_requests,
            managers,
            sensor_readings,
            listed,
            is_leaving,
            address_problem,
            tasks: Mutex::new(tasks),
        })))
    }

    /// This node.
    pub fn node_id(&self) -> NodeId {
        self.0.node
    }

    /// The latest network map: the cluster's addresses and DNS names.
    pub fn network_map(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.0.assignments.map()
    }

    /// The map that the mesh follows: the leader's, or a local one during a cold start.
    pub fn routing_map(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.0.assignments.maps().routing()
    }

    /// The map by which volumes are moved. It shows a migration only once no cold start can use the volume.
    pub fn storage_map(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.0.assignments.maps().storage()
    }

    /// The reason why the floating IP is unavailable, if any.
    pub fn address_problem(&self) -> watch::Receiver<Option<String>> {
        self.0.address_problem.clone()
    }

    /// The leader, while a session is open.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.assignments.subscribe().borrow().leader
    }

    /// The cluster time, once a leader has reported it.
    pub fn cluster_time(&self) -> Option<Timestamp> {
        self.0.assignments.cluster_now()
    }

    /// The latest sensor readings.
    pub fn sensor_readings(&self) -> SensorReadings {
        self.0.sensor_readings.borrow().clone()
    }

    /// The containers of this node's tasks, including exited ones.
    pub fn containers(&self) -> Vec<LocalContainer> {
        let assignment = Arc::clone(&self.0.assignments.subscribe().borrow().assignment);
        let tasks: BTreeMap<TaskId, &AssignedTask> = self
            .0
            .saved
            .tasks
            .iter()
            .chain(&assignment.tasks)
            .map(|task| (task.id, task))
            .collect();
        let statuses = self.0.supervisor.list().into_iter();
        let local = |status: ContainerStatus| {
            let id = status.owner.task()?;
            let task = tasks.get(&id).map(|task| AssignedTask::clone(task));
            Some(LocalContainer { id, status, task })
        };
        statuses.filter_map(local).collect()
    }

    /// The tasks of stopped slots.
    pub fn stopped_tasks(&self) -> Vec<AssignedTask> {
        let assignment = Arc::clone(&self.0.assignments.subscribe().borrow().assignment);
        assignment.tasks.iter().filter(|task| task.awaits_start).cloned().collect()
    }

    /// Waits until the newest content of a secret or config differs from `known`, and returns it.
    /// It is `None` while no task on this node needs it.
    pub async fn secret_or_config_changed(
        &self,
        id: SecretOrConfigId,
        known: Option<&Content>,
    ) -> Option<Content> {
        let newest = |current: &AssignmentSnapshot| {
            let found =
                current.assignment.secrets_and_configs.iter().rfind(|(source, _)| source.id == id);
            found.map(|(_, object)| object.content.clone())
        };
        let mut state = self.0.assignments.subscribe();
        let current = state.wait_for(|current| newest(current).as_ref() != known).await.ok()?;
        newest(&current)
    }

    /// Chooses how a task is stopped, if the leader orders that while the result is held.
    pub fn request_stop(&self, task: TaskId, options: StopOptions) -> StopRequest {
        self.0.stop_requests.add(task, options)
    }

    /// Reads the logs of a task on this node.
    pub fn logs(&self, task: TaskId, query: LogQuery) -> Result<LogReader, LogError> {
        self.0.supervisor.logs(task, query)
    }

    /// The supervisor, for running exec processes in containers.
    pub fn supervisor(&self) -> &Supervisor {
        &self.0.supervisor
    }

    /// This node's image store. Changes are reported to the cluster automatically; see
    /// [`Self::images_listed`].
    pub fn images(&self) -> &ImageStore {
        &self.0.images
    }

    /// Waits up to two seconds for the current image list to be committed, and returns whether it
    /// was. Call this between loading an image and using it.
    pub async fn images_listed(&self) -> bool {
        let number = *self.0.images.changes().borrow();
        let mut listed = self.0.listed.clone();
        let known = listed.wait_for(|listed| *listed >= number);
        matches!(timeout(LISTING_TIMEOUT, known).await, Ok(Ok(_)))
    }

    /// Drains this node before shutdown. Waits up to `time_limit` until every task that can move
    /// runs elsewhere and the final reports have arrived. Returns `false` on timeout.
    pub async fn leave(&self, time_limit: Duration) -> bool {
        self.0.is_leaving.send_replace(true);
        let mut current = self.0.assignments.subscribe();
        let may_leave = current.wait_for(|current: &AssignmentSnapshot| current.may_leave);
        let left = matches!(timeout(time_limit, may_leave).await, Ok(Ok(_)));
        tracing::info!(left, reports_left = !self.0.outbox.is_empty(), "this node is leaving");
        left
    }

    /// Waits until a component fails, which is fatal to the daemon.
    pub async fn failed(&self) -> AgentError {
        std::future::poll_fn(|context| {
            let mut tasks = self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            match tasks.poll_join_next(context) {
                Poll::Ready(Some(Ok(Ok(never)))) => match never {},
                Poll::Ready(Some(Ok(Err(error)))) => Poll::Ready(error),
                Poll::Ready(Some(Err(error))) => Poll::Ready(error.into()),
                Poll::Ready(None) => Poll::Ready(AgentError::ComponentExited),
                Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    /// Stops the agent. Containers belong to the supervisor and keep running.
    pub fn shut_down(&self) {
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }

    fn spawn<F>(&self, task: F)
    where
        F: Future<Output = Result<!, AgentError>> + Send + 'static,
    {
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner).spawn(task);
    }
}

/// Reads the state left by the previous daemon and the previous boot.
fn load(
    config: &AgentConfig,
    transport: &Transport,
) -> Result<(AssignmentState, Starter), StartError> {
    let AgentConfig { run_dir, data_dir, cluster, node, .. } = config;
    let state = AssignmentState::load(run_dir, *cluster, NodeClock::load(run_dir)?);
    let (path, key) = (data_dir.join(COLD_START_FILE), transport.disk_key.clone());
    let file = RecordFile { path, key, cluster: *cluster };
    Ok((state.clone(), Starter::load(*node, run_dir, file, state)))
}

/// Adds the public key for encrypted networks and the devices to the node description.
fn extend_description(transport: Transport, keys: TunnelKeys, devices: Devices) -> Transport {
    let describe = transport.describe;
    let extended = move || NodeDescription {
        tunnel_key: keys.public(),
        devices: devices.borrow().to_vec(),
        ..describe()
    };
    Transport { describe: Arc::new(extended), ..transport }
}

async fn run_session(session: Session, keys: TunnelKeys) -> Result<!, AgentError> {
    // Wait for the key, or peers would conclude that this node has none.
    keys.settled().await;
    match session.run().await {}
}

/// Reconciles container networking with the network map.
async fn serve_network(
    (node, map): (NodeId, watch::Receiver<Arc<NetworkMap>>),
    links: ContainerLinks,
    proxy_dir: std::path::PathBuf,
    keys: TunnelKeys,
    problem: watch::Sender<Option<String>>,
) -> Result<!, AgentError> {
    match serve_containers(node, map, &links, RESOLV_CONF.into(), proxy_dir, keys, problem).await {}
}

/// Starts the components that report the image store's content and keep it small.
fn spawn_image_tasks(
    tasks: &mut JoinSet<Result<!, AgentError>>,
    images: &ImageStore,
    listings: watch::Sender<ImageListing>,
    map: watch::Receiver<Arc<NetworkMap>>,
) {
    tasks.spawn(watch_images(images.clone(), listings));
    tasks.spawn(follow_needed_images(images.clone(), map));
    tasks.spawn(collect_image_garbage(images.clone()));
}

async fn watch_images(
    images: ImageStore,
    listings: watch::Sender<ImageListing>,
) -> Result<!, AgentError> {
    let mut changes = images.changes();
    changes.mark_unchanged();
    loop {
        listings.send_replace(listing(&images));
        changes.changed().await.map_err(|_| AgentError::ComponentExited)?;
    }
}

/// Tells the store which images the cluster's services need.
async fn follow_needed_images(
    images: ImageStore,
    mut map: watch::Receiver<Arc<NetworkMap>>,
) -> Result<!, AgentError> {
    loop {
        let current = Arc::clone(&map.borrow_and_update());
        // The map is empty until the leader has sent one.
        if current.generation != Generation::default() {
            images.set_needed(current.images.clone());
        }
        map.changed().await.map_err(|_| AgentError::ComponentExited)?;
    }
}

async fn collect_image_garbage(images: ImageStore) -> Result<!, AgentError> {
    // A node that restarts often must collect too, once it has heard from the leader.
    let mut expiry = Instant::now() + IMAGE_TIDY_INTERVAL * 6;
    loop {
        sleep(IMAGE_TIDY_INTERVAL).await;
        images.tidy().await;
        if Instant::now() >= expiry {
            expiry = Instant::now() + IMAGE_GC_INTERVAL;
            images.evict_unused(false).await;
        }
    }
}

/// Lists the images. The list is at least as recent as its change number.
fn listing(images: &ImageStore) -> ImageListing {
    let number = *images.changes().borrow();
    ImageListing { number, images: Arc::new(images.images()) }
}
