//! The container that a dump is loaded in: the database's own, on staged files and without a network.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::{
    CONTENT_ROOT, Digest, Labels, Mount, MountKind, Propagation, SUBPATH_LABEL, has_shared_options,
    plain_options,
};
use bramble_containers::{ContainerFile, LogQuery, prepare_subpath};
use bramble_workload::{EffectiveSpec, HostConfig, Workload};
use tokio::time::sleep;

use super::StagedVolume;
use crate::backup::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    shell,
    temporary::TemporaryContainer,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The least time for a server to write what it has loaded.
const SERVER_GRACE: Duration = Duration::from_secs(60);

/// The container that loads a dump.
#[derive(Debug, Clone)]
pub struct Loader {
    /// What the database's own container runs.
    pub spec: EffectiveSpec,
    /// Its image, which this node has, as it has the content images of its mounts.
    pub image: Digest,
    /// Its secrets and configs.
    pub files: Vec<ContainerFile>,
    /// The host names that mean the container itself.
    pub names: Vec<String>,
    /// The command that reads the dump.
    pub restore: String,
    /// The backup command. The restore command must run only once, so this shows when it can.
    pub probe: Option<String>,
}

pub(super) struct Sandbox {
    container: TemporaryContainer,
    pid: u32,
    started: Instant,
    grace: Option<Duration>,
}

impl Sandbox {
    pub(super) async fn start(
        backups: &Backups,
        loader: &Loader,
        staged: &[StagedVolume],
    ) -> Result<Self> {
        let mut container = TemporaryContainer::new(backups.engine.clone())?;
        let (rootfs, mut spec) = (container.mount(loader.image).await?, loader.spec.clone());
        for mount in &mut spec.mounts {
            redirect(backups, mount, staged, (&mut container, &rootfs)).await?;
        }
        let own_names =
            loader.names.iter().chain([&spec.config.hostname]).filter(|name| !name.is_empty());
        spec.host.extra_hosts.extend(own_names.map(|name| format!("{name}:127.0.0.1")));
        spec.config.healthcheck = None;
        let HostConfig { log_config, pid_mode, ipc_mode, uts_mode, .. } = HostConfig::default();
        spec.host = HostConfig { log_config, pid_mode, ipc_mode, uts_mode, ..spec.host };
        let (grace, workload) =
            (spec.stop_grace_period, container.workload(spec, rootfs, "none").await?);
        let (container, pid) =
            container.start(Workload { files: loader.files.clone(), ..workload }).await?;
        Ok(Self { container, pid, started: Instant::now(), grace })
    }

    pub(super) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn is_running(&self) -> bool {
        let all = self.container.engine.keeper().containers();
        all.borrow().get(&self.container.id).is_some_and(|status| status.state.is_live())
    }

    /// Whether a TCP socket listens on all addresses.
    pub(super) fn is_listening(&self) -> bool {
        let is_listener = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
            [_, local, _, "0A", ..] => local.trim_start_matches('0').starts_with(':'),
            _ => false,
        };
        let tables = ["tcp", "tcp6"]
            .map(|name| fs::read_to_string(format!("/proc/{}/net/{name}", self.pid)));
        tables.iter().flatten().any(|table| table.lines().any(is_listener))
    }

    pub(super) fn last_output(&self) -> String {
        let (query, mut lines) = (LogQuery { tail: Some(3), ..LogQuery::default() }, Vec::new());
        if let Ok(mut log) = self.container.engine.keeper().logs(self.container.id, query) {
            while let Ok(Some(entry)) = log.next_now() {
                lines.push(format!("{:.200}", String::from_utf8_lossy(&entry.line)));
            }
        }
        lines.join(" ")
    }

    pub(super) async fn exec(&self, command: &str) -> Result<shell::PipedExec> {
        shell::exec(&self.container.engine, self.container.id, command).await
    }

    /// Returns once nothing writes to the staged files.
    pub(super) async fn stop(self, is_graceful: bool) -> Result<()> {
        if !self.is_running() {
            return Err(BackupError::Conflict(format!(
                "the container exited: {}",
                self.last_output()
            )));
        }
        let grace = match is_graceful {
            true => self.grace.max(self.is_listening().then_some(SERVER_GRACE)),
            false => Some(Duration::ZERO),
        };
        let stopping = self.container.engine.keeper().stop(self.container.id, grace);
        stopping.await.map_err(cannot("stop the container"))?;
        while self.is_running() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Points a mount at staged files. One whose data is not on this node gets a temporary volume, so
/// that no empty volume takes its name.
async fn redirect(
    backups: &Backups,
    mount: &mut Mount,
    staged: &[StagedVolume],
    (container, rootfs): (&mut TemporaryContainer, &Path),
) -> Result<()> {
    let mut subpath = mount.label(SUBPATH_LABEL).unwrap_or_default().to_owned();
    let mut seed = None;
    let (volume, exists) = match &mut mount.kind {
        MountKind::Tmpfs { .. } => return Ok(()),
        MountKind::Bind { source, .. } => {
            let path = backups.bind_directory(source);
            let found = staged.iter().find_map(|volume| {
                Some((volume, path.strip_prefix(volume.directory.as_ref()?).ok()?))
            });
            subpath.extend(found.map(|(_, below)| below.to_string_lossy()));
            (found.map(|(volume, _)| volume), path.exists())
        }
        MountKind::Volume { name, options, is_not_filled, .. } => {
            *options = plain_options(options);
            seed = (!*is_not_filled && subpath.is_empty())
                .then(|| (rootfs.to_owned(), PathBuf::from(&mount.target)));
            let exists =
                has_shared_options(options) || backups.engine.volumes().find(name).await.is_some();
            (staged.iter().find(|volume| volume.part.name == *name), exists)
        }
    };
    let content = match mount.content_image() {
        Some(image) if backups.engine.runtime().images.find(image).is_some() => {
            Some(container.mount(image).await?)
        }
        _ => None,
    };
    let root = match (volume, content) {
        (Some(volume), content) => {
            let seed = content.map(|root| (root, PathBuf::from(CONTENT_ROOT))).or(seed);
            if let Some((root, path)) = seed.filter(|_| volume.replacement.files().is_dir()) {
                volume
                    .on_disk("fill the volume", move |staging| staging.fill_from(&root, &path))
                    .await?;
            }
            volume.replacement.files()
        }
        (None, _) if exists => return Ok(()),
        (None, Some(root)) => {
            subpath = format!("{CONTENT_ROOT}/{subpath}");
            root
        }
        (None, None) => {
            let (labels, options) = (Labels::new(), Labels::new());
            mount.kind =
                MountKind::Volume { name: String::new(), labels, is_not_filled: false, options };
            return Ok(());
        }
    };
    let source = on_thread(move || match subpath.trim_end_matches('/') {
        "" => Ok(root),
        subpath => prepare_subpath(&root, subpath).map_err(cannot("prepare a mount")),
    });
    let source = source.await?.to_string_lossy().into_owned();
    mount.kind = MountKind::Bind { source, propagation: Propagation::Private };
    Ok(())
}
