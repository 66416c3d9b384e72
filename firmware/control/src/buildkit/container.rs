//! Creates and removes BuildKit's container and its directories.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
    time::Duration,
};

use bramble_cluster::{Digest, ImageName, Labels};
use bramble_containers::{directory_size, listen_in_network_of};
use bramble_engine::CreateOptions;
use bramble_images::Progress;
use bramble_workload::{Config, HostConfig};
use futures_util::FutureExt;
use tokio::{
    net::UnixStream,
    time::{Instant, sleep},
};

use super::config;
use crate::{
    Control, ControlError,
    buildkit_state::{FailedPull, Instance},
    images::{ensure_local, pull},
    random::random,
};

/// BuildKit's image. One that a user has loaded or tagged under this name takes precedence.
pub const IMAGE: &str = "moby/buildkit:v0.32.2";
/// The name of BuildKit's container.
pub const NAME: &str = "bramble-buildkit";
/// Tells the container from a user's container of the same name.
pub const LABEL: &str = "bramble.buildkit";
/// Where the container sees the directory with its configuration and its socket.
const RUN_TARGET: &str = "/run/bramble";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a failed pull is not repeated.
const PULL_BACKOFF: Duration = Duration::from_secs(5);
/// Without memory, the kernel ends a build rather than an application.
const OOM_SCORE_ADJUSTMENT: i32 = 500;

/// Finds BuildKit's image in the cluster, or pulls it.
pub(super) async fn image(
    control: &Control,
    failed: &mut Option<FailedPull>,
) -> Result<Digest, ControlError> {
    if let Some(digest) = ensure_local(control, IMAGE).await {
        return Ok(digest);
    }
    if let Some(failed) = failed.as_ref().filter(|failed| failed.at.elapsed() < PULL_BACKOFF) {
        return Err(ControlError::Unavailable(failed.message.clone()));
    }
    let name: ImageName = IMAGE.parse().map_err(|error| ControlError::internal(&error))?;
    let pulled = pull::image(control, &name, "", None, || |_: Progress| {}).boxed().await;
    let message = pulled.as_ref().err().map(ToString::to_string);
    *failed = message.map(|message| FailedPull { at: Instant::now(), message });
    Ok(pulled?.digest)
}

/// Starts a new container, with the registry's socket in its network namespace.
pub(super) async fn start(
    control: &Control,
    image: Digest,
    registries: BTreeSet<String>,
) -> Result<Instance, ControlError> {
    let mirror_name = format!("cluster-{}", hex::encode(random::<12>()?));
    let settings = config::render(&registries, &mirror_name);
    let run = run_directory(control);
    let cache = cache_directory(control);
    let binds = vec![
        format!("{}:{RUN_TARGET}", run.display()),
        format!("{}:/var/lib/buildkit", cache.display()),
    ];
    let prepared = bramble_threads::blocking(move || {
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700);
        private.create(&run)?;
        private.create(&cache)?;
        fs::write(run.join("buildkitd.toml"), settings)
    });
    prepared.await.map_err(|error| ControlError::internal(&error))?;
    let arguments = vec![
        format!("--config={RUN_TARGET}/buildkitd.toml"),
        format!("--addr=unix://{RUN_TARGET}/buildkitd.sock"),
    ];
    let options = CreateOptions {
        name: NAME.to_owned(),
        image: Some(image),
        config: Config {
            image: IMAGE.to_owned(),
            cmd: Some(arguments),
            labels: Labels::from([(LABEL.to_owned(), String::new())]),
            ..Config::default()
        },
        host: HostConfig {
            binds,
            privileged: true,
            init: Some(true),
            oom_score_adj: OOM_SCORE_ADJUSTMENT,
            ..HostConfig::default()
        },
        ..CreateOptions::default()
    };
    let container = control.engine.create(options).await?.id;
    control.engine.start(container).boxed().await?;
    let pid = control.engine.get(container)?.state.pid;
    let listener = listen_in_network_of(pid, config::REGISTRY_ADDRESS.into());
    let listener = listener.map_err(|_| has_exited())?;
    Ok(Instance { container, pid, registries, mirror_name, listener })
}

/// Whether the container still has the process, and so the network namespace, of its start.
pub(super) fn is_running(control: &Control, instance: &Instance) -> bool {
    let container = control.engine.get(instance.container);
    container.is_ok_and(|container| container.is_running() && container.state.pid == instance.pid)
}

/// Waits until BuildKit accepts a connection.
pub(super) async fn connect(
    control: &Control,
    instance: &Instance,
) -> Result<UnixStream, ControlError> {
    let socket = run_directory(control).join("buildkitd.sock");
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match UnixStream::connect(&socket).await {
            Ok(stream) => return Ok(stream),
            Err(_) if !is_running(control, instance) => return Err(has_exited()),
            Err(error) if Instant::now() > deadline => {
                return Err(ControlError::Unavailable(format!("it does not listen: {error}")));
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

fn has_exited() -> ControlError {
    ControlError::Unavailable(format!("its container has exited (see `docker logs {NAME}`)"))
}

/// Removes the container, if there is one.
pub(super) async fn remove(control: &Control) -> Result<(), ControlError> {
    let container = control.engine.find(NAME).ok();
    let Some(container) = container.filter(|found| found.config.labels.contains_key(LABEL)) else {
        return Ok(());
    };
    control.engine.stop(container.id, None, None).await?;
    Ok(control.engine.remove(container.id, true, true).await?)
}

/// Deletes the cache of a stopped BuildKit, and returns its size.
pub(super) async fn delete_cache(control: &Control) -> Result<u64, ControlError> {
    let cache = cache_directory(control);
    let deleted = bramble_threads::blocking(move || {
        // BuildKit must never find a database without its snapshots, even after a power cut.
        let doomed = cache.with_extension("deleted");
        let ignore_missing = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        ignore_missing(fs::remove_dir_all(&doomed))?;
        ignore_missing(fs::rename(&cache, &doomed))?;
        let bytes = directory_size(&doomed);
        ignore_missing(fs::remove_dir_all(&doomed)).map(|()| bytes)
    });
    deleted.await.map_err(|error| ControlError::internal(&error))
}

fn run_directory(control: &Control) -> PathBuf {
    control.engine.supervisor().layout().run_dir().join("buildkit")
}

fn cache_directory(control: &Control) -> PathBuf {
    control.engine.supervisor().layout().data_dir().join("buildkit")
}
