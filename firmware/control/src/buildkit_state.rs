//! What a node remembers about its BuildKit container and the builds that use it.

use std::{
    collections::BTreeSet,
    net::TcpListener,
    sync::{Arc, OnceLock, PoisonError, Weak},
};

use bramble_cluster::{Digest, ImageName};
use bramble_engine::Id;
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

/// The state of this node's BuildKit.
#[derive(Debug, Default)]
pub struct BuildKit {
    /// Serializes starts and stops, and holds the last failed pull.
    pub(crate) turn: Mutex<Option<FailedPull>>,
    pub(crate) instance: watch::Sender<Option<Arc<Instance>>>,
    /// The number of leases.
    pub(crate) users: watch::Sender<usize>,
    outputs: std::sync::Mutex<Vec<Weak<Output>>>,
}

/// One run of the container.
#[derive(Debug)]
pub struct Instance {
    pub(crate) container: Id,
    pub(crate) pid: u32,
    /// The registries that it reaches through the mirror.
    pub(crate) registries: BTreeSet<String>,
    /// The first path component of the mirror's repositories.
    pub mirror_name: String,
    /// The registry's socket in the container.
    pub listener: TcpListener,
}

/// A client makes several calls before it gives up, and each would wait for the registry again.
#[derive(Debug)]
pub(crate) struct FailedPull {
    pub(crate) at: Instant,
    pub(crate) message: String,
}

/// Keeps BuildKit running.
#[derive(Debug)]
pub struct Lease(watch::Sender<usize>);

/// The destination of one build's image.
#[derive(Debug)]
pub struct Output {
    /// A random name, which only BuildKit and the build's client learn.
    pub(crate) repository: String,
    /// The name to which BuildKit must push the image.
    pub reference: String,
    pub(crate) names: BTreeSet<ImageName>,
    /// Whether the client passed `--pull`.
    pub(crate) refreshes_bases: bool,
    pub(crate) stored: OnceLock<Digest>,
}

impl BuildKit {
    /// Follows the running container.
    pub fn instances(&self) -> watch::Receiver<Option<Arc<Instance>>> {
        self.instance.subscribe()
    }

    /// The output of the running build that pushes to a repository.
    pub fn output(&self, repository: &str) -> Option<Arc<Output>> {
        self.running_outputs().into_iter().find(|output| output.repository == repository)
    }

    pub(crate) fn lease(&self) -> Lease {
        self.users.send_modify(|count| *count += 1);
        Lease(self.users.clone())
    }

    pub(crate) fn register(&self, output: &Arc<Output>) {
        let mut outputs = self.outputs.lock().unwrap_or_else(PoisonError::into_inner);
        outputs.retain(|output| output.strong_count() > 0);
        outputs.push(Arc::downgrade(output));
    }

    /// Whether a running build has asked for current base images. The mirror cannot tell builds apart.
    pub(crate) fn refreshes_bases(&self) -> bool {
        self.running_outputs().iter().any(|output| output.refreshes_bases)
    }

    fn running_outputs(&self) -> Vec<Arc<Output>> {
        let outputs = self.outputs.lock().unwrap_or_else(PoisonError::into_inner);
        outputs.iter().filter_map(Weak::upgrade).collect()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl Output {
    /// Whether the image has arrived.
    pub fn is_stored(&self) -> bool {
        self.stored.get().is_some()
    }
}
