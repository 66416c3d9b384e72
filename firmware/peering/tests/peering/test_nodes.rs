//! Test nodes with real peering and a stub manager.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::{Cluster, Digest, NodeDescription, NodeId, Peer, Timestamp};
use bramble_peering::{
    AdmissionRequest, ClusterKey, Discovery, JoinMethod, JoinRefusal, MemberStatus, PeerStream,
    Peering, PeeringConfig, authority::CERTIFICATE_LIFETIME,
};
use tempfile::TempDir;
use tokio::{io::AsyncWriteExt, sync::mpsc, task::JoinHandle, time::timeout};

pub(crate) const BUILT_AT: Timestamp = Timestamp::from_millis(1_700_000_000_000);

pub(crate) const KEY: ClusterKey = ClusterKey::from_bytes([1; 32]);
pub(crate) const OTHER_KEY: ClusterKey = ClusterKey::from_bytes([2; 32]);

/// A generous timeout for any step.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A running node.
pub(crate) struct TestNode {
    pub(crate) peering: Peering,
    pub(crate) directory: Arc<TempDir>,
}

/// A node that has bootstrapped a cluster and admits others.
pub(crate) struct Manager {
    pub(crate) node: TestNode,
    pub(crate) state: SharedState,
    task: JoinHandle<()>,
}

/// The manager's state, shared with the test.
pub(crate) type SharedState = Arc<Mutex<ManagerState>>;

pub(crate) struct ManagerState {
    pub(crate) cluster: Cluster,
    pub(crate) members: BTreeMap<NodeId, Digest>,
    /// All requests received.
    pub(crate) requests: Vec<(NodeId, JoinMethod)>,
    pub(crate) lifetime: Duration,
    pub(crate) is_renewing: bool,
}

pub(crate) fn config(directory: &Path, key: Option<ClusterKey>) -> PeeringConfig {
    PeeringConfig {
        directory: directory.to_owned(),
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        cluster_key: key,
        requests_approval: false,
        discovery: Discovery::Off,
        description: NodeDescription { hostname: "board".to_owned(), ..Default::default() },
        built_at: BUILT_AT,
    }
}

impl TestNode {
    /// Starts a node with an empty state directory.
    pub(crate) async fn new(key: Option<ClusterKey>) -> anyhow::Result<Self> {
        Self::on(Arc::new(tempfile::tempdir()?), key).await
    }

    /// Starts a node with this state directory.
    pub(crate) async fn on(
        directory: Arc<TempDir>,
        key: Option<ClusterKey>,
    ) -> anyhow::Result<Self> {
        let peering = Peering::start(config(directory.path(), key)).await?;
        Ok(Self { peering, directory })
    }

    pub(crate) fn id(&self) -> NodeId {
        self.peering.node_id()
    }

    pub(crate) fn peer(&self) -> Peer {
        Peer { id: self.id(), addresses: vec![self.peering.listen_address()] }
    }

    pub(crate) fn is_member(&self) -> bool {
        self.peering.membership().borrow().member().is_some()
    }

    /// Stops the node and returns its state directory.
    pub(crate) async fn stop(self) -> Arc<TempDir> {
        self.peering.shut_down().await;
        self.directory
    }
}

impl Manager {
    /// Starts a node and bootstraps a cluster on it.
    pub(crate) async fn bootstrap(key: Option<ClusterKey>) -> anyhow::Result<Self> {
        Self::bootstrap_on(TestNode::new(key).await?)
    }

    pub(crate) fn bootstrap_on(node: TestNode) -> anyhow::Result<Self> {
        let bootstrap = node.peering.draft_cluster()?;
        let members = BTreeMap::from([(bootstrap.node.id, bootstrap.node.key)]);
        let state = ManagerState {
            cluster: bootstrap.cluster,
            members,
            requests: Vec::new(),
            lifetime: CERTIFICATE_LIFETIME,
            is_renewing: true,
        };
        node.peering.adopt(&state.cluster)?;
        node.peering.set_join_secrets(Some(state.cluster.join_secrets.clone()));
        node.peering.set_status(MemberStatus { is_manager: true, ..Default::default() });
        node.peering.directory().set_managers(&[node.peer()]);
        let shared = Arc::new(Mutex::new(state));
        let admissions = node.peering.admissions().expect("the queue is not taken yet");
        let task = tokio::spawn(admit(node.peering.clone(), shared.clone(), admissions));
        Ok(Self { node, state: shared, task })
    }

    pub(crate) fn peering(&self) -> &Peering {
        &self.node.peering
    }

    pub(crate) fn peer(&self) -> Peer {
        self.node.peer()
    }

    pub(crate) fn requests(&self) -> Vec<(NodeId, JoinMethod)> {
        with_state(&self.state, |state| state.requests.clone())
    }

    /// Starts a node and joins it to this cluster.
    pub(crate) async fn join_new_node(&self, key: ClusterKey) -> anyhow::Result<TestNode> {
        let node = TestNode::new(Some(key)).await?;
        node.peering.join(&self.peer()).await?;
        Ok(node)
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) fn with_state<T>(
    state: &SharedState,
    with_state: impl FnOnce(&mut ManagerState) -> T,
) -> T {
    with_state(&mut state.lock().unwrap_or_else(PoisonError::into_inner))
}

async fn admit(
    peering: Peering,
    state: SharedState,
    mut admissions: mpsc::Receiver<AdmissionRequest>,
) {
    while let Some(request) = admissions.recv().await {
        let now = peering.clock().now();
        let outcome = with_state(&state, |state| {
            state.requests.push((request.node.id, request.method));
            let is_renewal = request.method == JoinMethod::Certificate;
            let known = *state.members.entry(request.node.id).or_insert(request.node.key);
            if known != request.node.key {
                return Err(JoinRefusal::SameIdentity);
            }
            if is_renewal && !state.is_renewing {
                return Err(JoinRefusal::Busy);
            }
            let signed = request.sign_for(&state.cluster, now, state.lifetime);
            signed.map_err(|error| JoinRefusal::Failed(error.to_string()))
        });
        match outcome {
            Ok(admission) => request.admit(admission),
            Err(refusal) => request.refuse(refusal),
        }
    }
}

/// Writes and flushes `bytes`.
pub(crate) async fn send(stream: &mut PeerStream, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Polls until the condition is true.
pub(crate) async fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Awaits `future` and panics on timeout.
pub(crate) async fn with_timeout<T>(description: &str, future: impl Future<Output = T>) -> T {
    match timeout(TIMEOUT, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for {description}"),
    }
}
