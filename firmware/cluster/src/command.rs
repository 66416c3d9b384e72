//! Commands: everything that can change the cluster's state.

use serde::{Deserialize, Serialize};

use crate::{
    Access, AccessId, Address, CertificateAuthority, Cluster, ClusterSpec, ContainerId,
    DesiredState, Digest, DocumentId, DocumentSpec, Endpoint, Guest, Image, JoinSecrets, NetworkId,
    NetworkSpec, Node, NodeDescription, NodeId, NodeSpec, NodeState, OsRolloutCommand,
    PasswordHash, PrefetchCommand, Restarts, RestoreStep, Role, ServiceId, ServiceSpec, Slot,
    StackDeployment, Subnet, TaskCause, TaskId, TaskReport, Timestamp, UnlockKey, UpdateStatus,
    Version, VolumeCommand,
};

/// What the log holds: commands that were proposed together, and when.
///
/// They apply one by one, each with an outcome of its own; a rejected one does not undo the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When the leader proposed them, by the cluster clock.
    pub at: Timestamp,
    /// The changes, in order.
    pub commands: Vec<Command>,
}

/// One change. Variants are only ever appended (they are on disk and on the wire).
///
/// A `version` names the version of the object that the change was made for; [`Version`] 0 means
/// "whichever". A change made for an older version is rejected as stale.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first command of every cluster: its identity and its founder.
    Found {
        /// The cluster; versions and times are set by `apply`.
        cluster: Box<Cluster>,
        /// The founder.
        node: Box<NodeAdmission>,
    },
    /// Lets a board in, or refreshes what it said of itself if it is a member already.
    AdmitNode(Box<NodeAdmission>),
    /// Changes what people want of a node.
    UpdateNode {
        /// Which.
        id: NodeId,
        /// Made for.
        version: Version,
        /// What is wanted now.
        spec: NodeSpec,
    },
    /// Removes a node for ever; its certificate is refused from now on.
    RemoveNode {
        /// Which.
        id: NodeId,
        /// Even if it is not down.
        is_forced: bool,
    },
    /// Takes over what a node says of itself (hardware, addresses).
    DescribeNode {
        /// Which.
        id: NodeId,
        /// What it says.
        description: NodeDescription,
    },
    /// The leader's verdict on a node.
    SetNodeState {
        /// Which.
        id: NodeId,
        /// Made for.
        version: Version,
        /// The verdict.
        state: NodeState,
        /// Why.
        message: String,
    },
    /// A node became or ceased to be a voter.
    SetNodeRole {
        /// Which.
        id: NodeId,
        /// What it is now.
        role: Role,
    },
    /// Creates a service.
    CreateService {
        /// Drawn by the proposer.
        id: ServiceId,
        /// What is wanted.
        spec: Box<ServiceSpec>,
    },
    /// Changes what is wanted of a service, and keeps what was wanted before.
    UpdateService {
        /// Which.
        id: ServiceId,
        /// Made for.
        version: Version,
        /// What is wanted now.
        spec: Box<ServiceSpec>,
    },
    /// Goes back to what was wanted before. Asked for by a person, or by a failed roll-out.
    RollbackService {
        /// Which.
        id: ServiceId,
        /// Made for.
        version: Version,
        /// Why.
        message: String,
    },
    /// Removes a service; its tasks stop and are forgotten.
    RemoveService {
        /// Which.
        id: ServiceId,
    },
    /// How a roll-out goes.
    SetUpdateStatus {
        /// Of which service.
        id: ServiceId,
        /// Made for.
        version: Version,
        /// How.
        status: UpdateStatus,
    },
    /// Creates a task in a slot.
    CreateTask(Box<NewTask>),
    /// Gives a task to a node.
    AssignTask {
        /// Which.
        id: TaskId,
        /// Made for.
        version: Version,
        /// To whom.
        node: NodeId,
        /// The addresses that it gets.
        addresses: Vec<Address>,
    },
    /// Says why a task waits.
    ExplainTask {
        /// Which.
        id: TaskId,
        /// Made for.
        version: Version,
        /// Why, in one line.
        error: String,
    },
    /// Says where a task should end up.
    SetDesiredState {
        /// Which.
        id: TaskId,
        /// Where.
        desired: DesiredState,
    },
    /// Forgets a task.
    RemoveTask {
        /// Which.
        id: TaskId,
    },
    /// What a node says of its tasks.
    ReportTasks {
        /// Who says it.
        node: NodeId,
        /// What.
        reports: Vec<TaskReport>,
    },
    /// The leader gives up on tasks whose node is gone for good.
    OrphanTask {
        /// Which.
        id: TaskId,
        /// Why.
        message: String,
    },
    /// All images that a node holds; replaces what it said before.
    ReportImages {
        /// Who says it.
        node: NodeId,
        /// What it holds; their `holders` are ignored.
        images: Vec<Image>,
    },
    /// Changes what people want of the cluster.
    UpdateCluster {
        /// Made for.
        version: Version,
        /// What is wanted now.
        spec: ClusterSpec,
    },
    /// Replaces the join tokens' secrets.
    RotateJoinSecrets {
        /// The new ones, drawn by the proposer.
        secrets: JoinSecrets,
    },
    /// Lets a node take tasks again if it was drained for an update of its system.
    ActivateAfterUpdate {
        /// Which.
        id: NodeId,
    },
    /// Lets a computer that is no board use the API.
    AddAccess(Box<Access>),
    /// Withdraws an access: from now on every board refuses it.
    RemoveAccess {
        /// Which.
        id: AccessId,
    },
    /// Sets the password that the owner is recognised by.
    SetOwnerPassword {
        /// What it is recognised by.
        password: PasswordHash,
        /// A visitor chose it, which counts only if there is none and the cluster is new.
        is_visitors: bool,
    },
    /// Creates a network.
    CreateNetwork {
        /// Drawn by the proposer.
        id: NetworkId,
        /// What is wanted.
        spec: Box<NetworkSpec>,
    },
    /// Removes a network that nobody uses.
    RemoveNetwork {
        /// Which.
        id: NetworkId,
    },
    /// Gives a network its addresses.
    SetSubnets {
        /// Which.
        id: NetworkId,
        /// Made for.
        version: Version,
        /// One, or one of each family.
        subnets: Vec<Subnet>,
    },
    /// Says how a service is reached.
    SetEndpoint {
        /// Which.
        id: ServiceId,
        /// How.
        endpoint: Endpoint,
    },
    /// Gives a node its number.
    NumberNode {
        /// Which.
        id: NodeId,
        /// From 1; no other node's.
        number: u16,
    },
    /// Creates a secret or a config.
    CreateDocument {
        /// Drawn by the proposer.
        id: DocumentId,
        /// What is wanted.
        spec: Box<DocumentSpec>,
    },
    /// Changes a document's labels, or what is in it: that is rolled out to the services that use it.
    UpdateDocument {
        /// Which.
        id: DocumentId,
        /// Made for.
        version: Version,
        /// What is wanted now.
        spec: Box<DocumentSpec>,
    },
    /// Removes a document that no service uses.
    RemoveDocument {
        /// Which.
        id: DocumentId,
    },
    /// A board leaves for good. Its node stays listed, and is down, until somebody removes it.
    LetNodeGo {
        /// Which.
        id: NodeId,
    },
    /// The files of volumes are on another node now, whole: the slots that use them are filled there from
    /// now on. From a node to itself it says that they stay: what was agreed on before and comes late has no
    /// effect any more.
    MoveVolumes {
        /// Their names. No slot uses any of them together with one that is not named.
        names: Vec<String>,
        /// Where they were.
        from: NodeId,
        /// Where they are.
        to: NodeId,
        /// The version of the whole state at which nothing used them any more.
        planned_at: Version,
    },
    /// A container that is a board's own wants to be on networks of the cluster, or on others than before.
    /// Its version, addresses and error are ignored.
    PutGuest(Box<Guest>),
    /// Gives a guest its addresses, or says why it gets none.
    SettleGuest {
        /// Which.
        id: ContainerId,
        /// Made for.
        version: Version,
        /// All that it has now.
        addresses: Vec<Address>,
        /// Why it lacks some; empty if it does not.
        error: String,
    },
    /// A guest is gone; its addresses are free.
    RemoveGuest {
        /// Which.
        id: ContainerId,
    },
    /// From now on another authority signs the nodes' certificates. The one before is trusted until
    /// [`Command::DistrustAuthorities`].
    ReplaceAuthority {
        /// The cluster's version that this was made for.
        version: Version,
        /// The new one.
        authority: Box<CertificateAuthority>,
        /// The SHA-256 of its certificate.
        digest: Digest,
        /// The same authority's certificate, signed by the one before.
        successor: Vec<u8>,
    },
    /// No node needs the former authorities any more.
    DistrustAuthorities {
        /// The present one, for which all nodes were found to have certificates.
        digest: Digest,
    },
    /// Sets what a manager that starts must be told before it can read its keys; `None` unlocks all.
    SetUnlockKey {
        /// The key, drawn by the proposer.
        key: Option<UnlockKey>,
    },
    /// Changes volumes.
    Volume(VolumeCommand),
    /// Changes the OS rollout. See [`crate::Feature::OsRollouts`].
    OsRollout(OsRolloutCommand),
    /// Applies all changes of a stack, or none. See [`crate::Feature::Stacks`].
    DeployStack(Box<StackDeployment>),
    /// Stops or starts all services of a stack.
    SetStackStopped {
        /// The stack's name.
        name: String,
        /// Whether to stop them.
        is_stopped: bool,
    },
    /// Changes a node's prefetches. See [`crate::Feature::Prefetch`].
    Prefetch {
        /// The node that fetches.
        node: NodeId,
        /// The change.
        command: PrefetchCommand,
    },
    /// Restores a cluster backup.
    Restore {
        /// Identifies the restore; drawn by the proposer.
        id: u64,
        /// The step.
        step: RestoreStep,
    },
    /// Changes the off-site backups.
    Offsite(crate::OffsiteCommand),
    /// Changes ingress. See [`crate::Feature::Ingress`].
    Ingress(crate::ingress::IngressCommand),
    /// Changes the certificates of routes.
    Acme(Box<crate::acme::AcmeCommand>),
    /// Records the owner of a stored stack. See [`crate::Feature::StackOwners`].
    SetStackOwner {
        /// The stack's name.
        name: String,
        /// Its owner.
        owner: crate::StackOwner,
    },
    /// Starts, advances or cancels operations.
    Operation(crate::operation::OperationCommand),
    /// Records the outcome of a stack's current revision.
    SetRevisionOutcome {
        /// The stack's name.
        name: String,
        /// The version of the stack that was judged.
        version: Version,
        /// The outcome.
        outcome: crate::RevisionOutcome,
    },
}

/// A board that is let in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAdmission {
    /// Which.
    pub id: NodeId,
    /// What people want of it from the start.
    pub spec: NodeSpec,
    /// What it says of itself.
    pub description: NodeDescription,
    /// The SHA-256 of its public key. An id belongs to one key for ever: an admission of a known id
    /// with another key is an impostor's and is rejected.
    pub key: Digest,
}

/// A task as the orchestrator creates it. What it runs is the specification that the service has at
/// `service_version`, so that a thousand replicas do not write it a thousand times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// From [`TaskId::derive`].
    pub id: TaskId,
    /// Of which service.
    pub service: ServiceId,
    /// The service's version that this was planned against.
    pub service_version: Version,
    /// Which place it fills.
    pub slot: Slot,
    /// Where it goes, if the scheduler found a place for it.
    pub node: Option<NodeId>,
    /// Why it is created.
    pub cause: TaskCause,
    /// What it takes over from the task before it in the slot.
    pub restarts: Restarts,
    /// The version of the whole state that this was planned against; 0 is whichever. The slot must
    /// have got no other task since: a plan that was agreed on late fills none a second time.
    pub planned_at: Version,
    /// The addresses that it gets, if it has a node.
    pub addresses: Vec<Address>,
}

impl From<Node> for NodeAdmission {
    fn from(node: Node) -> Self {
        Self { id: node.id, spec: node.spec, description: node.description, key: node.key }
    }
}
