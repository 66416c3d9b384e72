//! The specification of the proxy's service.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    ClusterState, ContainerSpec, Content, EndpointSpec, ImageReference, MappedIngress, Mount,
    MountKind, PortConfig, PortProtocol, Propagation, PublishMode, SecretOrConfigFile,
    SecretOrConfigKind, ServiceMode, ServiceSpec, TaskPrivileges, TaskSpec, UpdateConfig, Version,
    ingress::{PROXY_SECRET, PROXY_SERVICE, PROXY_TARGET_PORTS, proxy_labels, proxy_name},
};

use super::free_ports;

/// The only writable directory in the proxy's container. It is in memory.
pub const RUNTIME_DIR: &str = "/run/caddy";
const RUNTIME_BYTES: u64 = 8 << 20;
/// A reload signal makes nodes update the secret in place. Caddy ignores this one.
const SIGWINCH: u8 = 28;
/// Lets a proxy that cannot start pause the update before it reaches the next node.
const UPDATE_DELAY: Duration = Duration::from_secs(5);

/// The service as it should be. It keeps the current one's name, restart counter and image digest.
pub(super) fn proxy_spec(state: &ClusterState, secret_name: &str) -> ServiceSpec {
    let current = state.service(PROXY_SERVICE).map(|service| &service.spec);
    let mut task = TaskSpec {
        container: container(&state.ingress_settings().image, secret_name),
        force_update: current.map_or(0, |spec| spec.task.force_update),
        reload_signal: Some(SIGWINCH),
        ..TaskSpec::default()
    };
    let image = &mut task.container.image;
    if let Some(current) = current.filter(|it| it.task.container.image.name == image.name) {
        image.digest = image.digest.or(current.task.container.image.digest);
        task.placement.platforms.clone_from(&current.task.placement.platforms);
    }
    let ports = free_ports(state).into_iter().zip(PROXY_TARGET_PORTS);
    let ports = ports.filter_map(|(published, target)| {
        Some(PortConfig {
            name: String::new(),
            protocol: PortProtocol::Tcp,
            target,
            published: published?,
            mode: PublishMode::Host,
            host_ips: Vec::new(),
        })
    });
    let unused_name = || proxy_name(|name| state.service_by_name(name).is_some());
    ServiceSpec {
        name: current.map_or_else(unused_name, |spec| spec.name.clone()),
        labels: proxy_labels(),
        mode: ServiceMode::Global,
        task: Arc::new(task),
        update: UpdateConfig { delay: UPDATE_DELAY, ..UpdateConfig::default() },
        rollback: UpdateConfig::default(),
        endpoint: EndpointSpec { ports: ports.collect(), ..EndpointSpec::default() },
        registry_login: Content::default(),
    }
}

fn container(image: &str, secret_name: &str) -> ContainerSpec {
    let (name, digest) = image.split_once('@').unwrap_or((image, ""));
    let configuration = SecretOrConfigFile {
        kind: SecretOrConfigKind::Secret,
        id: PROXY_SECRET,
        name: secret_name.to_owned(),
        revision: Version(0),
        target: "caddy.json".to_owned(),
        user: 0,
        group: 0,
        mode: 0o400,
    };
    let runtime = MountKind::Tmpfs { size_bytes: RUNTIME_BYTES, mode: 0o700, options: Vec::new() };
    let dashboard = MappedIngress::DASHBOARD_DIR.to_owned();
    let bind = MountKind::Bind { source: dashboard.clone(), propagation: Propagation::Private };
    let directories = ["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"];
    ContainerSpec {
        image: ImageReference { name: name.to_owned(), digest: digest.parse().ok() },
        entrypoint: vec!["caddy".to_owned()],
        arguments: vec!["run".to_owned(), "--config".to_owned(), configuration.path()],
        environment: directories.map(|name| format!("{name}={RUNTIME_DIR}")).into(),
        user: "0:0".to_owned(),
        is_read_only: true,
        mounts: vec![
            Mount { kind: runtime, target: RUNTIME_DIR.to_owned(), is_read_only: false },
            Mount { kind: bind, target: dashboard, is_read_only: true },
        ],
        capabilities_added: vec!["CAP_NET_BIND_SERVICE".to_owned()],
        capabilities_dropped: vec!["ALL".to_owned()],
        secrets_and_configs: vec![configuration],
        privileges: TaskPrivileges { has_no_new_privileges: true, ..TaskPrivileges::default() },
        ..ContainerSpec::default()
    }
}
