//! The container that a dump is loaded in: the database's own, on staged files and without a network.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::{
    BACKUP_DUMPS_LABEL, CONTENT_ROOT, Digest, Labels, Mount, MountKind, Propagation, SUBPATH_LABEL,
    has_shared_options, plain_options,
};
use bramble_containers::{ContainerFile, LogQuery, prepare_subpath, tcp_listeners};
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
    /// The specification of the database's own container.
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
    /// The writable mounts that the restore does not replace.
    read_only: Vec<String>,
}

impl Sandbox {
    pub(super) async fn start(
        backups: &Backups,
        loader: &Loader,
        staged: &[StagedVolume],
    ) -> Result<Self> {
        let mut container = TemporaryContainer::new(backups.engine.clone())?;
        let (rootfs, mut spec) = (container.mount(loader.image).await?, loader.spec.clone());
        let mut read_only = Vec::new();
        for mount in &mut spec.mounts {
            let was_writable = !mount.is_read_only;
            redirect(backups, mount, staged, (&mut container, &rootfs)).await?;
            read_only.extend((was_writable && mount.is_read_only).then(|| mount.target.clone()));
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
        Ok(Self { container, pid, started: Instant::now(), grace, read_only })
    }

    /// A possible cause of a failed load; empty if no mount was made read-only.
    pub(super) fn describe_read_only(&self) -> String {
        match self.read_only.join(", ").as_str() {
            "" => String::new(),
            targets => format!(
                "; if the database writes to {targets}, add that to the label {BACKUP_DUMPS_LABEL}"
            ),
        }
    }

    pub(super) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn is_running(&self) -> bool {
        let all = self.container.engine.supervisor().containers();
        all.borrow().get(&self.container.id).is_some_and(|status| status.state.is_live())
    }

    /// Whether a TCP socket listens on all addresses.
    pub(super) fn is_listening(&self) -> bool {
        tcp_listeners(self.pid).iter().any(|address| address.ip().is_unspecified())
    }

    pub(super) fn last_output(&self) -> String {
        let (query, mut lines) = (LogQuery { tail: Some(3), ..LogQuery::default() }, Vec::new());
        if let Ok(mut log) = self.container.engine.supervisor().logs(self.container.id, query) {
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
        let stopping = self.container.engine.supervisor().stop(self.container.id, grace);
        stopping.await.map_err(cannot("stop the container"))?;
        while self.is_running() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Points a mount at staged files. Other data becomes read-only, because no undo would cover it. A
/// mount without data on this node gets a temporary volume, so that no empty volume takes its name.
async fn redirect(
    backups: &Backups,
    mount: &mut Mount,
    staged: &[StagedVolume],
    (container, rootfs): (&mut TemporaryContainer, &Path),
) -> Result<()> {
    let mut subpath = mount.label(SUBPATH_LABEL).unwrap_or_default().to_owned();
    let (mut seed, is_exposed) = (None, !mount.is_read_only && mount.has_persistent_files());
    let (volume, exists, directory) = match &mut mount.kind {
        MountKind::Tmpfs { .. } => return Ok(()),
        MountKind::Bind { source, .. } => {
            let path = backups.bind_directory(source);
            let found = staged.iter().find_map(|volume| {
                Some((volume, path.strip_prefix(volume.directory.as_ref()?).ok()?))
            });
            subpath.extend(found.map(|(_, below)| below.to_string_lossy()));
            (found.map(|(volume, _)| volume), path.exists(), Some(path))
        }
        MountKind::Volume { name, options, no_copy, .. } => {
            *options = plain_options(options);
            seed = (!*no_copy && subpath.is_empty())
                .then(|| (rootfs.to_owned(), PathBuf::from(&mount.target)));
            let found = backups.engine.volumes().find(name).await;
            let exists = has_shared_options(options) || found.is_some();
            let plain = found.filter(|volume| volume.options.is_empty()).map(|volume| volume.path);
            (staged.iter().find(|volume| volume.part.name == *name), exists, plain)
        }
    };
    // A stopped server leaves an empty directory for its socket, and must be able to write there.
    let is_empty = is_exposed && on_thread(move || Ok(is_empty_directory(directory))).await?;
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
        (None, _) if exists && !is_empty => {
            mount.is_read_only |= is_exposed;
            return Ok(());
        }
        (None, Some(root)) => {
            subpath = format!("{CONTENT_ROOT}/{subpath}");
            root
        }
        (None, None) => {
            let (labels, options) = (Labels::new(), Labels::new());
            mount.kind = MountKind::Volume { name: String::new(), labels, no_copy: false, options };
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

fn is_empty_directory(path: Option<PathBuf>) -> bool {
    path.is_some_and(|path| fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none()))
}
