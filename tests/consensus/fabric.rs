//! An in-memory network. Connections stall when a link is cut and break when the peer dies.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use bramble_cluster::{Command, NodeId};
use bramble_manager::{BoxedStream, Dial, consensus::Consensus};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf},
    runtime::Handle,
    sync::watch,
};

use crate::versions::make_unknown;

/// A pipe's capacity in bytes.
const PIPE: usize = 64 * 1024;

/// The delay of a slow link, longer than the consensus poll interval.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(120);

/// The links between nodes.
#[derive(Clone, Default)]
pub struct Fabric {
    nodes: Arc<Mutex<BTreeMap<NodeId, (Consensus, Handle)>>>,
    cut: Arc<watch::Sender<BTreeSet<NodeId>>>,
    slow: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    partitions: Arc<Mutex<Vec<[NodeId; 2]>>>,
    unknown: Arc<Mutex<BTreeMap<NodeId, Command>>>,
}

impl Fabric {
    /// Connects a node to the network.
    pub fn plug(&self, consensus: Consensus, runtime: Handle) {
        self.nodes.lock().unwrap().insert(consensus.node(), (consensus, runtime));
    }

    /// Removes a dead node, which breaks its connections.
    pub fn unplug(&self, node: NodeId) {
        self.nodes.lock().unwrap().remove(&node);
    }

    /// Silently stalls all of a node's traffic.
    pub fn cut(&self, node: NodeId) {
        self.cut.send_if_modified(|cut| cut.insert(node));
    }

    /// Restores a node's link.
    pub fn heal(&self, node: NodeId) {
        self.cut.send_if_modified(|cut| cut.remove(&node));
    }

    /// Adds latency to a node's link.
    pub fn slow_down(&self, node: NodeId) {
        self.delay(node, SLOW_LINK_DELAY);
    }

    /// Delays a node's traffic in both directions.
    pub fn delay(&self, node: NodeId, by: Duration) {
        self.slow.lock().unwrap().insert(node, by);
    }

    /// Partitions two nodes from each other.
    pub fn partition(&self, one: NodeId, other: NodeId) {
        self.partitions.lock().unwrap().extend([[one, other], [other, one]]);
    }

    /// Removes the added latency from a node's link.
    pub fn speed_up(&self, node: NodeId) {
        self.slow.lock().unwrap().remove(&node);
    }

    /// Delivers `command` to a node as one from a later release. `None` delivers it unchanged again.
    pub fn set_unknown_command(&self, node: NodeId, command: Option<Command>) {
        let mut unknown = self.unknown.lock().unwrap();
        match command {
            Some(command) => unknown.insert(node, command),
            None => unknown.remove(&node),
        };
    }

    /// A node's dialler for connections to its peers.
    pub fn dial(&self, from: NodeId) -> Dial {
        let fabric = self.clone();
        Arc::new(move |to| {
            let fabric = fabric.clone();
            Box::pin(async move { fabric.connect(from, to.id).await })
        })
    }

    /// Whether either end of a link is in `nodes`.
    fn involves(nodes: &BTreeSet<NodeId>, from: NodeId, to: NodeId) -> bool {
        nodes.contains(&from) || nodes.contains(&to)
    }

    async fn connect(&self, from: NodeId, to: NodeId) -> io::Result<BoxedStream> {
        let mut cut = self.cut.subscribe();
        // A cut link never responds, so the dialler times out.
        let _ = cut.wait_for(|cut| !Self::involves(cut, from, to)).await;
        let Some((consensus, runtime)) = self.nodes.lock().unwrap().get(&to).cloned() else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        let (local, near) = tokio::io::duplex(PIPE);
        let (far, remote) = tokio::io::duplex(PIPE);
        let (near_read, near_write) = tokio::io::split(near);
        let (far_read, far_write) = tokio::io::split(far);
        // Each direction lives on the receiving node's runtime, and dies with either.
        runtime.spawn(self.clone().relay(near_read, far_write, from, to));
        tokio::spawn(self.clone().relay(far_read, near_write, from, to));
        runtime.spawn(async move { consensus.serve(from, Box::new(remote)).await });
        Ok(Box::new(local))
    }

    async fn relay(
        self,
        mut read: ReadHalf<DuplexStream>,
        mut write: WriteHalf<DuplexStream>,
        from: NodeId,
        to: NodeId,
    ) {
        let mut cut = self.cut.subscribe();
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(length @ 1..) = read.read(&mut buffer).await {
            if self.partitions.lock().unwrap().contains(&[from, to]) {
                continue;
            }
            if let Some(command) = self.unknown.lock().unwrap().get(&to) {
                make_unknown(&mut buffer[..length], command);
            }
            let delay = |node| self.slow.lock().unwrap().get(&node).copied();
            if let Some(delay) = delay(from).max(delay(to)) {
                tokio::time::sleep(delay).await;
            }
            let _ = cut.wait_for(|cut| !Self::involves(cut, from, to)).await;
            if write.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
    }
}
