//! Images, which are identified by their manifest digest and can have several names.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Digest, NodeId, Timestamp};

/// An image that at least one node holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The digest of its manifest (or of its index, if it is for several platforms).
    pub digest: Digest,
    /// Its fully qualified names (`docker.io/library/whoami:latest`).
    pub names: BTreeSet<String>,
    /// The sum of its blobs' sizes, in bytes.
    pub size: u64,
    /// The nodes that have all its blobs and serve them to peers.
    pub holders: BTreeSet<NodeId>,
    /// When a user last loaded or tagged it; zero if it was only fetched from a peer. A name
    /// resolves to the image that was tagged last.
    pub named_at: Timestamp,
}

/// An image reference in a spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageReference {
    /// The name as the user wrote it (`whoami`, `nginx:1.27`).
    pub name: String,
    /// The digest that the name resolved to. Nodes run exactly this image.
    pub digest: Option<Digest>,
}
