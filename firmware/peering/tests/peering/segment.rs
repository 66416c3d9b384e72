//! A virtual Ethernet segment: a switch and nodes with links that can be cut. Each is a network
//! namespace that lives as long as its thread. Needs root.

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::Command,
    sync::{Arc, mpsc},
    thread::JoinHandle,
};

use anyhow::Context;
use bramble_cluster::NodeDescription;
use bramble_peering::{ClusterKey, Discovery, Interfaces, PORT, Peering, PeeringConfig};
use nix::{
    sched::{CloneFlags, unshare},
    unistd::{Pid, Uid, gettid},
};
use tempfile::TempDir;
use tokio::{runtime::Handle, sync::oneshot};

use crate::test_nodes::BUILT_AT;

const CABLE: &str = "eth0";

/// A thread that runs closures in its own network namespace.
#[derive(Debug)]
struct Namespace {
    thread: Option<JoinHandle<()>>,
    id: Pid,
}

impl Namespace {
    /// Starts the thread, which runs the closures received on `tasks`.
    fn new(tasks: mpsc::Receiver<Box<dyn FnOnce() + Send>>) -> anyhow::Result<Self> {
        anyhow::ensure!(
            Uid::effective().is_root(),
            "this test makes network namespaces: run it as root"
        );
        let (ready, is_ready) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let created = unshare(CloneFlags::CLONE_NEWNET).map(|()| gettid());
            let is_created = created.is_ok();
            if ready.send(created).is_ok() && is_created {
                tasks.into_iter().for_each(|task| task());
            }
        });
        let id = is_ready.recv()?.context("cannot make a network namespace")?;
        let namespace = Self { thread: Some(thread), id };
        namespace.ip("link set lo up")?;
        Ok(namespace)
    }

    /// Runs `ip` in the namespace.
    fn ip(&self, arguments: &str) -> anyhow::Result<()> {
        let namespace = format!("--net=/proc/{}/task/{}/ns/net", std::process::id(), self.id);
        let parts = arguments.split(' ');
        let output = Command::new("nsenter").arg(namespace).arg("ip").args(parts).output();
        let output = output.context("this test needs the commands `nsenter` and `ip`")?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "ip {arguments}: {stderr}");
        Ok(())
    }
}

/// A switch.
#[derive(Debug)]
pub(crate) struct Segment {
    switch: Arc<Namespace>,
    _off: mpsc::Sender<Box<dyn FnOnce() + Send>>,
}

/// A running node on the segment.
#[derive(Debug)]
pub(crate) struct SegmentNode {
    pub(crate) peering: Peering,
    pub(crate) directory: Arc<TempDir>,
    number: u8,
    runtime: Handle,
    off: Option<oneshot::Sender<()>>,
    namespace: Namespace,
    switch: Arc<Namespace>,
}

impl Segment {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let (off, tasks) = mpsc::channel();
        let switch = Namespace::new(tasks)?;
        switch.ip("link add switch type bridge forward_delay 0")?;
        switch.ip("link set switch up")?;
        Ok(Self { switch: Arc::new(switch), _off: off })
    }

    /// Starts a node at 10.77.0.`number` with an empty state directory.
    pub(crate) fn node(&self, number: u8, key: Option<ClusterKey>) -> anyhow::Result<SegmentNode> {
        self.node_with(number, key, Arc::new(tempfile::tempdir()?))
    }

    /// Starts a node with this state directory.
    pub(crate) fn node_with(
        &self,
        number: u8,
        key: Option<ClusterKey>,
        directory: Arc<TempDir>,
    ) -> anyhow::Result<SegmentNode> {
        let (sender, tasks) = mpsc::channel();
        let namespace = Namespace::new(tasks)?;
        let cable = format!("port{number} type veth peer name {CABLE} netns {}", namespace.id);
        self.switch.ip(&format!("link add {cable}"))?;
        self.switch.ip(&format!("link set port{number} master switch up"))?;
        namespace.ip(&format!("address add {}/24 dev {CABLE}", address(number)))?;
        namespace.ip(&format!("link set {CABLE} up"))?;
        let config = PeeringConfig {
            directory: directory.path().to_owned(),
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)),
            cluster_key: key,
            requests_approval: false,
            discovery: Discovery::Mdns(Interfaces::Named(vec![CABLE.to_owned()])),
            description: NodeDescription::default(),
            built_at: BUILT_AT,
        };
        let (off, is_off) = oneshot::channel();
        let (started, is_started) = mpsc::channel();
        let task: Box<dyn FnOnce() + Send> = Box::new(move || {
            if let Err(error) = run(config, is_off, &started) {
                let _ = started.send(Err(error));
            }
        });
        sender.send(task).ok().context("the node's thread exited")?;
        let (peering, runtime) = is_started.recv()??;
        let switch = self.switch.clone();
        Ok(SegmentNode { peering, directory, number, runtime, off: Some(off), namespace, switch })
    }
}

/// A node's initial address.
pub(crate) fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, number)
}

type Started = anyhow::Result<(Peering, Handle)>;

/// Runs a node until it is switched off, in the thread's namespace.
fn run(
    config: PeeringConfig,
    off: oneshot::Receiver<()>,
    started: &mpsc::Sender<Started>,
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let peering = Peering::start(config).await?;
        started.send(Ok((peering, Handle::current())))?;
        let _ = off.await;
        Ok(())
    })
}

impl SegmentNode {
    /// Runs a task in the node's namespace, as any code that creates sockets must.
    pub(crate) async fn on<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        task: impl FnOnce(Peering) -> F,
    ) -> T {
        let running = self.runtime.spawn(task(self.peering.clone()));
        running.await.expect("the node is running and does not panic")
    }

    /// Pulls the cable.
    pub(crate) fn cut(&self) -> anyhow::Result<()> {
        self.switch.ip(&format!("link set port{} down", self.number))
    }

    /// Gives the node another address, as a DHCP server might.
    pub(crate) fn move_to(&self, number: u8) -> anyhow::Result<()> {
        self.namespace.ip(&format!("address flush dev {CABLE}"))?;
        self.namespace.ip(&format!("address add {}/24 dev {CABLE}", address(number)))
    }

    /// Shuts down cleanly, with an mDNS goodbye.
    pub(crate) async fn shut_down(&self) {
        self.on(|peering| async move { peering.shut_down().await }).await;
    }
}

impl Drop for SegmentNode {
    fn drop(&mut self) {
        // No mDNS goodbye, as in a power cut.
        if let Some(off) = self.off.take() {
            let _ = off.send(());
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            // Detach: a node's thread exits automatically, and the switch's with the segment.
            drop(thread);
        }
    }
}
