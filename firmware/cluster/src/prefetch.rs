//! Prefetches: requests that a node fetch a service's images before it has a task that needs them.

use serde::{Deserialize, Serialize};

use crate::{Content, Digest, Peer, ServiceId, Version};

/// A request to one node. The planner removes it when it has served its purpose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prefetch {
    /// The state that it was planned against. It distinguishes successive requests.
    pub planned_at: Version,
    /// Why the node needs the images.
    pub purpose: PrefetchPurpose,
    /// The state that the node has reported.
    pub state: PrefetchState,
}

/// Why a node fetches images in advance, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PrefetchPurpose {
    /// An update waits for them.
    Update,
    /// A spare copy of an image that a user put into the cluster. No registry may have it.
    UserSpare,
    /// A spare copy of an image that a task pulled.
    PulledSpare,
}

/// The progress of a prefetch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrefetchState {
    /// The node has not reported yet.
    Pending,
    /// The reason for the failure. The node keeps retrying, and reports only a success.
    Failed(String),
    /// The node has the images.
    Done,
}

/// A prefetch as the leader sends it to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefetchOrder {
    /// The service that needs the images.
    pub service: ServiceId,
    /// The request.
    pub prefetch: Prefetch,
    /// The image's name in the service's specification.
    pub name: String,
    /// Whether the copy gets that name. The tag may have moved to another image.
    pub is_named: bool,
    /// The image, unless the name is unresolved.
    pub image: Option<Digest>,
    /// The nodes that have it, or the one that is pulling it.
    pub holders: Vec<Peer>,
    /// The credentials for the registry, possibly empty; `None` if the image must come from a peer.
    pub registry_login: Option<Content>,
    /// The service's content images, with their holders.
    pub contents: Vec<(Digest, Vec<Peer>)>,
    /// The size of the missing images' blobs in bytes, as far as it is known.
    pub size: u64,
}

/// A node's result for a prefetch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefetchReport {
    /// The service that needs the images.
    pub service: ServiceId,
    /// See [`Prefetch::planned_at`].
    pub planned_at: Version,
    /// The reason, if it failed.
    pub error: Option<String>,
}

/// A change to a node's prefetches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrefetchCommand {
    /// Replaces or removes the request for a service.
    Set(ServiceId, Option<Prefetch>),
    /// Records a result, unless its request is gone.
    Report(PrefetchReport),
}
