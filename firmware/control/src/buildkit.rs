//! This node's BuildKit daemon, which runs in a container while clients use it.
//!
//! BuildKit has no access to the image store. It pulls base images from, and pushes its results to,
//! a registry that listens on the loopback interface of its container. Build steps share that
//! interface, so every path of that registry begins with a random name that they do not know.

mod config;
mod container;
pub mod sources;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{Digest, ImageName};
use bramble_images::PushManifestError;
use futures_util::FutureExt;
use tokio::{net::UnixStream, time::timeout};

pub use self::container::{IMAGE, LABEL, NAME};
pub use crate::buildkit_state::{Instance, Lease, Output};
use crate::{Control, ControlError, images::edit, random::random};

/// How long an unused BuildKit keeps running. It trims its cache about a minute after a build.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// A connection to BuildKit's gRPC server.
#[derive(Debug)]
pub struct Connection {
    /// The socket.
    pub stream: UnixStream,
    /// It must be held for as long as the socket is used.
    pub lease: Lease,
}

/// Connects to BuildKit, and starts it if necessary.
///
/// # Errors
/// With a message that names the built-in builder.
pub async fn connect(control: &Control) -> Result<Connection, ControlError> {
    let lease = control.buildkit.lease();
    let stream = ensure_running(control).boxed().await.map_err(|error| {
        ControlError::Unavailable(format!(
            "BuildKit ({IMAGE}) is unavailable on this node: {error}; set DOCKER_BUILDKIT=0 to use \
             Bramble's built-in builder"
        ))
    })?;
    Ok(Connection { stream, lease })
}

async fn ensure_running(control: &Control) -> Result<UnixStream, ControlError> {
    let buildkit = &control.buildkit;
    let mut failed_pull = buildkit.turn.lock().await;
    let instance = buildkit.instance.borrow().clone();
    if let Some(instance) = instance.filter(|instance| container::is_running(control, instance)) {
        // BuildKit reads its mirrors only at its start, and a restart would end other builds.
        let is_shared = *buildkit.users.borrow() > 1;
        if is_shared || sources::registries(control).await.is_subset(&instance.registries) {
            return container::connect(control, &instance).await;
        }
    }
    stop(control).await?;
    let image = container::image(control, &mut failed_pull).await?;
    let instance = container::start(control, image, sources::registries(control).await).await?;
    let stream = container::connect(control, &instance).await?;
    buildkit.instance.send_replace(Some(Arc::new(instance)));
    Ok(stream)
}

/// The caller must hold the turn.
async fn stop(control: &Control) -> Result<(), ControlError> {
    control.buildkit.instance.send_replace(None);
    container::remove(control).await
}

/// Stops BuildKit whenever it is idle, and removes the container that an earlier daemon left.
pub async fn stop_when_idle(control: Arc<Control>) -> ! {
    let buildkit = &control.buildkit;
    let mut users = buildkit.users.subscribe();
    loop {
        let turn = buildkit.turn.lock().await;
        let is_idle = *users.borrow_and_update() == 0;
        if is_idle && let Err(error) = stop(&control).await {
            tracing::warn!(%error, "failed to stop BuildKit");
        }
        drop(turn);
        // The sender is part of `control`, so the channel stays open.
        let _ = users.changed().await;
        while timeout(IDLE_TIMEOUT, users.changed()).await.is_ok() {}
    }
}

/// Deletes BuildKit's cache unless a build is running, and returns the number of bytes freed.
pub async fn delete_cache(control: &Control) -> Result<u64, ControlError> {
    let _turn = control.buildkit.turn.lock().await;
    if *control.buildkit.users.borrow() > 0 {
        return Ok(0);
    }
    stop(control).await?;
    container::delete_cache(control).await
}

/// Opens the registry for the image of one build, until the output is dropped.
pub fn expect_image(
    control: &Control,
    names: BTreeSet<ImageName>,
    refreshes_bases: bool,
) -> Result<Arc<Output>, ControlError> {
    let repository = format!("build-{}", hex::encode(random::<12>()?));
    let reference = format!("{}/{repository}", config::REGISTRY_ADDRESS);
    let stored = Default::default();
    let output = Arc::new(Output { repository, reference, names, refreshes_bases, stored });
    control.buildkit.register(&output);
    Ok(output)
}

/// Stores the image that a manifest describes under its build's names, for use on every node.
pub async fn store_image(
    control: &Control,
    output: &Output,
    manifest: Vec<u8>,
) -> Result<Digest, PushManifestError> {
    let digest = control.images.add_built_image(manifest, output.names.clone()).await?;
    edit::publish_tags(control, digest, &output.names).await;
    output.stored.get_or_init(|| digest);
    Ok(digest)
}
