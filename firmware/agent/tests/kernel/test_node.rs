//! A test node: a supervisor in a temporary directory, an image store and an agent.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    process::{Child, Command},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use bramble_agent::{Agent, AgentConfig, LINKS, Managers, Transport};
use bramble_cluster::{
    AssignedTask, ClusterId, ContainerId, ContainerSpec, DesiredState, Digest, ImageName,
    ImageReference, NodeDescription, NodeId, OnPartition, Peer, ResourceLimits, ServiceId, Slot,
    TaskId, TaskSpec, TaskStatus,
};
use bramble_containers::{
    ContainerRequest, ContainerState, Layout, NetworkMode, Owner, Privileges, Share, Sharing,
    Supervisor,
};
use bramble_host::Sources;
use bramble_images::{FileContent, ImageBuilder, ImageStore, ImageStoreOptions};
use bramble_network::ContainerLinks;
use bramble_peering::{BoxedStream, Dial};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::leader::{Leader, SessionListener};

/// The timeout for every step of these tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The BusyBox image that every test node has.
pub(crate) const IMAGE: &str = "docker.io/library/sleeper:latest";
const STUB_BINARY: &str = env!("CARGO_BIN_EXE_bramble-agent-stand-in");

static NODES: AtomicU32 = AtomicU32::new(0);

/// A test node, torn down on drop.
pub(crate) struct TestNode {
    pub(crate) layout: Layout,
    pub(crate) images: ImageStore,
    pub(crate) image: Digest,
    listener: mpsc::Sender<tokio::io::DuplexStream>,
    /// Dials the node's blob source.
    pub(crate) blobs: Dial,
    supervisor: Child,
    directory: TempDir,
}

impl TestNode {
    /// Returns a node and the listener for its agent's sessions.
    pub(crate) async fn start() -> (Self, SessionListener) {
        assert!(geteuid().is_root(), "these tests make real containers and must run as root");
        let directory = tempfile::tempdir().expect("create the directory");
        let number = NODES.fetch_add(1, Ordering::Relaxed);
        let cgroup = format!("/bramble-test/agent-{}-{number}", std::process::id());
        let layout =
            Layout::new(directory.path().join("run"), directory.path().join("data"), cgroup);
        let mut command = Command::new(STUB_BINARY);
        command.arg("keep").args([layout.run_dir(), layout.data_dir(), layout.cgroup()]);
        let supervisor = command.spawn().expect("the supervisor is running");
        let images = store(directory.path().join("data/images"));
        let image = add_image(&images).await;
        let (listener, incoming) = mpsc::channel(8);
        let blobs: Dial =
            Arc::new(|_| Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) }));
        (
            Self { layout, images, image, listener, blobs, supervisor, directory },
            SessionListener { incoming },
        )
    }

    pub(crate) async fn connect(&self) -> Supervisor {
        let started_at = Instant::now();
        loop {
            match Supervisor::connect(&self.layout.socket()).await {
                Ok(supervisor) => return supervisor,
                Err(error) if started_at.elapsed() > TIMEOUT => panic!("no supervisor: {error:?}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }

    /// Starts an agent, as a new daemon would.
    pub(crate) async fn agent(&self) -> Agent {
        let supervisor = self.connect().await;
        let listener = self.listener.clone();
        let sessions: Dial = Arc::new(move |_| {
            let listener = listener.clone();
            Box::pin(async move {
                let (client, server) = tokio::io::duplex(256 * 1024);
                listener.send(server).await.map_err(|_| std::io::ErrorKind::ConnectionRefused)?;
                Ok(Box::new(client) as BoxedStream)
            })
        });
        let leader = Peer { id: NodeId::from_random(1), addresses: Vec::new() };
        let transport = Transport {
            capability_changes: tokio::sync::watch::channel(()).1,
            sessions,
            blobs: Arc::clone(&self.blobs),
            describe: Arc::new(|| NodeDescription {
                platform: bramble_host::platform(),
                ..NodeDescription::default()
            }),
            managers: Managers { leader: Some(leader.id), peers: vec![leader] },
            disk_key: bramble_peering::DiskKey::derive(b"test"),
        };
        let config = AgentConfig {
            run_dir: self.layout.run_dir().to_owned(),
            data_dir: self.layout.data_dir().to_owned(),
            cluster: ClusterId::from_random(9),
            node: NodeId::from_random(2),
            instance: 5,
            sources: Sources::default(),
            links: ContainerLinks::new(self.layout.run_dir().join(LINKS)),
            creates_device_links: false,
        };
        tokio::spawn(bramble_containers::run_health_checks(supervisor.clone()));
        Agent::start_with_transport(config, transport, supervisor, self.images.clone())
            .expect("start the agent")
    }

    /// A task that runs a shell command.
    pub(crate) fn task(&self, number: u128, line: &str) -> AssignedTask {
        let container = ContainerSpec {
            image: ImageReference { name: IMAGE.to_owned(), digest: Some(self.image) },
            arguments: vec!["-c".to_owned(), line.to_owned()],
            stop_grace_period: Some(Duration::from_secs(2)),
            ..ContainerSpec::default()
        };
        AssignedTask {
            id: TaskId::from_random(number),
            service: ServiceId::from_random(1),
            service_name: "test".to_owned(),
            slot: Slot::Replica(u32::try_from(number).expect("the slot fits a u32")),
            spec: Arc::new(TaskSpec { container, ..TaskSpec::default() }),
            desired: DesiredState::Running,
            status: TaskStatus::default(),
            image_holders: Vec::new(),
            image: Some(self.image),
            is_withheld: false,
            volumes: Vec::new(),
            attachments: Vec::new(),
            lan_interfaces: Vec::new(),
            registry_login: Default::default(),
            network_of: None,
            allows_slow_start: false,
            container_name: String::new(),
            gate: None,
            compose_name: String::new(),
            has_container_actions: false,
            awaits_start: false,
            service_labels: Default::default(),
        }
    }

    /// A task that sleeps, and exits immediately on the stop signal.
    pub(crate) fn sleeper(&self, number: u128) -> AssignedTask {
        self.task(number, "trap 'exit 0' TERM; while :; do sleep 0.02; done")
    }

    /// A sleeping task that must not run twice.
    pub(crate) fn singleton(&self, number: u128) -> AssignedTask {
        let task = self.sleeper(number);
        let spec = TaskSpec { on_partition: OnPartition::Stop, ..TaskSpec::clone(&task.spec) };
        AssignedTask { spec: Arc::new(spec), ..task }
    }

    /// Creates a sleeping standalone container without starting it.
    pub(crate) async fn create_standalone(
        &self,
        supervisor: &Supervisor,
        number: u128,
    ) -> ContainerId {
        let id = ContainerId::from_random(number);
        let rootfs = self.images.mount(&id.to_string(), self.image).await.expect("mount the image");
        let request = ContainerRequest {
            id,
            owner: Owner::Standalone,
            spec: ContainerSpec {
                arguments: ["/bin/sleep", "1000"].map(str::to_owned).to_vec(),
                ..ContainerSpec::default()
            },
            exposed_ports: BTreeSet::new(),
            resources: ResourceLimits::default(),
            log_driver: None,
            rootfs,
            network: NetworkMode::Host,
            log: None,
            share: Share::default(),
            privileges: Privileges::default(),
            sharing: Sharing::default(),
            files: Vec::new(),
        };
        supervisor.create(request).await.expect("create the container");
        id
    }

    /// Stops the supervisor and all containers, as a node shutdown does.
    pub(crate) fn stop_supervisor(&mut self) {
        let pid = Pid::from_raw(self.supervisor.id().try_into().expect("the PID fits an i32"));
        kill(pid, Signal::SIGTERM).expect("the supervisor is running");
        assert!(self.supervisor.wait().expect("wait for the supervisor").success());
    }

    /// The task mounts and bundles that remain on this node.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("read the mount table");
        let directory = self.directory.path().to_string_lossy().into_owned();
        let mounts = mounts.lines().filter(|line| line.contains(&directory)).map(str::to_owned);
        let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
        let bundles = entries(self.layout.bundles());
        let files = entries(self.directory.path().join("data/images/containers"));
        mounts.chain(bundles.chain(files).map(|entry| entry.path().display().to_string())).collect()
    }

    /// Waits until no task mounts or bundles remain.
    pub(crate) async fn assert_clean(&self) {
        let started_at = Instant::now();
        while !self.leftovers().is_empty() && started_at.elapsed() < TIMEOUT {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(self.leftovers(), Vec::<String>::new());
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let pid = Pid::from_raw(self.supervisor.id().try_into().expect("the PID fits an i32"));
        for _ in 0..2 {
            // The PID of a reaped process is no longer valid.
            if self.supervisor.try_wait().expect("wait for the supervisor").is_none() {
                let _ = kill(pid, Signal::SIGTERM);
            }
        }
        let started_at = Instant::now();
        while self.supervisor.try_wait().expect("wait for the supervisor").is_none() {
            if started_at.elapsed() > TIMEOUT {
                drop(self.supervisor.kill());
                drop(self.supervisor.wait());
                break;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("read the mount table");
        for mount in mounts.lines().filter_map(|line| line.split(' ').nth(4)) {
            if mount.starts_with(&*self.directory.path().to_string_lossy()) {
                let _ = nix::mount::umount2(mount, nix::mount::MntFlags::MNT_DETACH);
            }
        }
        for hierarchy in fs::read_dir("/sys/fs/cgroup").expect("list the cgroups").flatten() {
            drop(fs::remove_dir(hierarchy.path().join("bramble-test")));
        }
    }
}

/// The PID of a task's container, if it is running.
pub(crate) fn pid(supervisor: &Supervisor, number: u128) -> Option<u32> {
    let id = TaskId::from_random(number);
    supervisor.list().into_iter().find(|status| status.id == id.into()).and_then(|status| {
        match status.state {
            ContainerState::Running { pid, .. } => Some(pid),
            _ => None,
        }
    })
}

pub(crate) fn store(directory: PathBuf) -> ImageStore {
    ImageStore::open(ImageStoreOptions::new(directory)).expect("open the image store")
}

/// Adds [`IMAGE`] to a store.
pub(crate) async fn add_image(images: &ImageStore) -> Digest {
    let busybox = FileContent::Copy("/usr/bin/busybox".into());
    let mut builder = ImageBuilder::new()
        .file("bin/busybox", busybox, 0o755)
        .directory("proc", 0o755)
        .directory("dev", 0o755)
        .directory("sys", 0o755)
        .directory("etc", 0o755)
        .entrypoint(["/bin/sh"]);
    for applet in ["sh", "sleep", "echo", "kill"] {
        builder = builder.symlink(&format!("bin/{applet}"), "busybox");
    }
    load_image(images, &builder, IMAGE).await
}

/// Builds an image and loads it into a store.
pub(crate) async fn load_image(images: &ImageStore, builder: &ImageBuilder, name: &str) -> Digest {
    let name: ImageName = name.parse().expect("parse the image name");
    let mut archive = Vec::new();
    let digest = builder
        .write_archive(&name, &mut archive)
        .expect("these tests need the package busybox-static");
    images.load(std::io::Cursor::new(archive), None, |_| {}).await.expect("load the image");
    digest
}

/// Accepts the agent's next session with a stub leader.
pub(crate) async fn session(listener: &mut SessionListener) -> Leader {
    Leader::accept(listener).await
}
