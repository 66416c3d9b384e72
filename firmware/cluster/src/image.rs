//! Images: named by people, identified by the digest of their manifest.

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
    /// The nodes that have all of its blobs and hand them to others.
    pub holders: BTreeSet<NodeId>,
    /// When a user last loaded or tagged it; zero if it was only fetched from a peer. A name
    /// resolves to the image that was tagged last.
    pub named_at: Timestamp,
}

/// An image as a specification names it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageReference {
    /// The name as the person wrote it (`whoami`, `nginx:1.27`).
    pub name: String,
    /// The digest that the name resolved to. Nodes run exactly this image.
    pub digest: Option<Digest>,
}
