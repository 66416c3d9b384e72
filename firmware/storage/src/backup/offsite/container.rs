//! The container that restic runs in.
//!
//! It only sleeps, and each command is an exec, whose pipes bypass the supervisor and the logs.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::{
    ContainerId, ContainerSpec, Digest, Labels, LogDriver, Mount, MountKind, OffsiteRepository,
    Propagation, ResourceLimits,
};
use bramble_containers::ContainerFile;
use bramble_engine::Engine;
use bramble_threads::blocking;
use bramble_workload::{EffectiveSpec, Workload};
use tokio::time::timeout;

use crate::backup::{
    error::{Result, cannot},
    temporary::TemporaryContainer,
};

pub(super) const CA_FILE: &str = "/run/secrets/ca.pem";
const KEY_FILE: &str = "/run/secrets/recovery-key";
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
const SSH_CONFIG: &str = "IdentityFile /run/secrets/ssh-key
UserKnownHostsFile /run/secrets/known-hosts
StrictHostKeyChecking yes
UpdateHostKeys no
BatchMode yes
ConnectTimeout 30
ServerAliveInterval 30
ServerAliveCountMax 10
";

/// The configuration for running restic on this node.
#[derive(Debug, Clone)]
pub struct ResticSetup {
    /// The node's container engine.
    pub engine: Engine,
    /// The repository.
    pub repository: OffsiteRepository,
    /// The repository's image, which this node has.
    pub image: Digest,
    /// The host of new snapshots.
    pub host: String,
    /// Whether the leader supports a volume that has two snapshots.
    pub allows_changes: bool,
}

/// A running container. Dropping it kills its commands and removes it.
#[derive(Debug)]
pub(super) struct Container {
    pub(super) id: ContainerId,
    pub(super) rootfs: PathBuf,
    pub(super) setup: ResticSetup,
    _running: TemporaryContainer,
}

impl Container {
    /// Not cancel-safe: the removal could overtake the creation.
    pub(super) async fn start(setup: ResticSetup, mut mounts: Vec<Mount>) -> Result<Self> {
        let hosts = local_hosts(&setup.repository.address).await?;
        // Reading `trusted.*` attributes needs it, and so does writing those or `security.*`.
        let capabilities_added = Vec::from_iter(mounts.first().map(|_| "SYS_ADMIN".to_owned()));
        let engine = setup.engine.clone();
        let cache = engine.supervisor().layout().data_dir().join("restic-cache");
        mounts.push(bind(&cache, "/cache".to_owned(), false));
        let created = blocking(move || std::fs::create_dir_all(cache)).await;
        created.map_err(cannot("create restic's cache"))?;
        let mut temporary = TemporaryContainer::new(engine)?;
        let (id, rootfs) = (temporary.id, temporary.mount(setup.image).await?);
        let repository = &setup.repository;
        let access =
            ContainerSpec { mounts, hosts, capabilities_added, ..ContainerSpec::default() };
        let spec = spec(id, repository, access);
        let workload = temporary.workload(spec, rootfs.clone(), "default").await?;
        let (_running, _) =
            temporary.start(Workload { files: files(repository), ..workload }).await?;
        Ok(Self { id, rootfs, setup, _running })
    }
}

pub(super) fn bind(source: &Path, target: String, is_read_only: bool) -> Mount {
    let source = source.to_string_lossy().into_owned();
    let kind = MountKind::Bind { source, propagation: Propagation::default() };
    Mount { kind, target, is_read_only }
}

/// The lines of `/etc/hosts` for a `.local` repository, because containers have no mDNS.
async fn local_hosts(address: &str) -> Result<Vec<String>> {
    let Some(host) = local_host(address) else { return Ok(Vec::new()) };
    let found = timeout(RESOLVE_TIMEOUT, bramble_http::resolve(&host, 0)).await;
    let found = found.map_err(cannot(format!("resolve {host}")))?;
    let found = found.map_err(cannot("reach the repository"))?;
    Ok(found.iter().map(|address| format!("{} {host}", address.ip())).collect())
}

fn local_host(address: &str) -> Option<String> {
    let (_, location) = address.split_once(':')?;
    let url = ["http://", "https://", "//"].iter().find_map(|start| location.strip_prefix(start));
    let authority = url.unwrap_or(location).split('/').next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?.to_ascii_lowercase();
    host.trim_end_matches('.').ends_with(".local").then_some(host)
}

fn spec(
    id: ContainerId,
    repository: &OffsiteRepository,
    mut access: ContainerSpec,
) -> EffectiveSpec {
    // restic stages each pack in a temporary file. Small packs in memory spare the SD card.
    let memory = repository.memory_bytes;
    let kind = MountKind::Tmpfs { size_bytes: memory, mode: 0o700, options: Vec::new() };
    access.mounts.push(Mount { kind, target: "/tmp".to_owned(), is_read_only: false });
    let defaults = [
        ("PATH", "/usr/local/bin:/usr/bin:/bin"),
        ("GOGC", "20"),
        ("GOMAXPROCS", "1"),
        ("RESTIC_PACK_SIZE", "8"),
        ("RESTIC_CACHE_DIR", "/cache"),
        ("RESTIC_PASSWORD_FILE", KEY_FILE),
        ("RESTIC_REPOSITORY", &repository.address),
    ];
    let mut environment: Labels = defaults.map(|(name, it)| (name.into(), it.into())).into();
    environment.extend(repository.environment.clone());
    let spec = ContainerSpec {
        entrypoint: vec!["sleep".to_owned(), i32::MAX.to_string()],
        // restic judges the locks of its own host name by PID, which means nothing across containers.
        hostname: format!("bramble-{id}"),
        environment: environment.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        oom_score_adjustment: 1_000,
        ..access
    };
    let limits = ResourceLimits { limit_memory_bytes: memory, ..ResourceLimits::default() };
    let log = LogDriver { name: "none".to_owned(), ..LogDriver::default() };
    EffectiveSpec::new(spec, &limits, Some(log))
}

fn files(repository: &OffsiteRepository) -> Vec<ContainerFile> {
    let files = [
        ("/etc/ssh/ssh_config", SSH_CONFIG),
        ("/run/secrets/ssh-key", &repository.ssh_key),
        ("/run/secrets/known-hosts", &repository.known_hosts),
        (CA_FILE, &repository.ca_certificate),
        (KEY_FILE, &repository.recovery_key),
    ];
    let file = |(target, text): (&str, &str)| ContainerFile {
        target: target.to_owned(),
        // OpenSSH rejects a key without a final newline.
        content: format!("{}\n", text.trim_end()).into_bytes().into(),
        user: 0,
        group: 0,
        mode: 0o400,
    };
    files.map(file).into()
}

#[cfg(test)]
mod tests {
    use super::local_host;

    #[test]
    fn only_the_host_of_an_address_is_resolved_by_mdns() {
        for address in [
            "sftp:pi@NAS.local:/a//b@c",
            "sftp://pi@nas.local:22//a",
            "rest:https://pi:p@ss@nas.local:8000/",
            "s3:nas.local/bucket",
        ] {
            assert_eq!(local_host(address).as_deref(), Some("nas.local"), "{address}");
        }
        assert_eq!(local_host("sftp:pi@corp.local@nas:backup.local"), None);
    }
}
