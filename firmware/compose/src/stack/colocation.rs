//! Labels the services that rely on Compose running everything on one host.

use bramble_api_types::{container::ContainerSpec, service::ServiceSpec};

/// The label that lists the roles by which the scheduler keeps services together.
const COLOCATE_LABEL: &str = "bramble.colocate";
const TRAEFIK_PREFIX: &str = "traefik.";

pub(super) fn label(services: &mut [ServiceSpec]) {
    let meet_on_host = services.iter().any(has_host_network)
        && services.iter().filter(|it| uses_host(it)).count() > 1;
    // Traefik may reach the API through another service, and then sees that service's node.
    let has_socket_proxy = services.iter().any(|it| has_docker_provider(it) && !has_socket(it));
    for service in services {
        let mut routes = container(service).labels.clone();
        routes.retain(|key, _| key.starts_with(TRAEFIK_PREFIX));
        let is_disabled =
            routes.get("traefik.enable").is_some_and(|it| it.eq_ignore_ascii_case("false"));
        let roles = [
            (meet_on_host && uses_host(service)).then_some("host"),
            (has_docker_provider(service) || (has_socket_proxy && has_socket(service)))
                .then_some("proxy"),
            (!routes.is_empty() && !is_disabled).then_some("backend"),
        ];
        let roles = Vec::from_iter(roles.into_iter().flatten()).join(",");
        if !roles.is_empty() {
            service.labels.entry(COLOCATE_LABEL.to_owned()).or_insert(roles);
        }
        // The Swarm provider reads only service labels.
        if !service.labels.keys().any(|key| key.starts_with(TRAEFIK_PREFIX)) {
            service.labels.extend(routes);
        }
    }
}

const fn container(service: &ServiceSpec) -> &ContainerSpec {
    &service.task_template.container_spec
}

fn has_host_network(service: &ServiceSpec) -> bool {
    service.task_template.networks.iter().any(|network| network.target == "host")
}

fn uses_host(service: &ServiceSpec) -> bool {
    has_host_network(service)
        || container(service).hosts.iter().any(|it| it.starts_with("host-gateway "))
}

/// Whether a labelled service is Traefik or its socket proxy, which runs beside its backends.
pub(super) fn is_proxy(service: &ServiceSpec) -> bool {
    let roles = service.labels.get(COLOCATE_LABEL);
    roles.is_some_and(|roles| roles.split(',').any(|role| role.trim() == "proxy"))
}

pub(super) fn has_socket(service: &ServiceSpec) -> bool {
    container(service).mounts.iter().any(|mount| mount.source.ends_with("/docker.sock"))
}

/// Traefik without a provider in its arguments or variables has a file, which usually names Docker.
fn has_docker_provider(service: &ServiceSpec) -> bool {
    let ContainerSpec { image, command, args, env, .. } = container(service);
    let settings = command.iter().chain(args).chain(env).map(|it| it.to_lowercase());
    let providers = Vec::from_iter(settings.filter_map(|setting| {
        let rest = setting
            .strip_prefix("--providers.")
            .or_else(|| setting.strip_prefix("traefik_providers_"));
        rest.map(str::to_owned)
    }));
    if providers.is_empty() {
        return image.rsplit('/').next().and_then(|it| it.split([':', '@']).next())
            == Some("traefik");
    }
    providers.iter().any(|it| it.starts_with("docker") && it != "docker=false")
        && !providers.iter().any(|it| it.contains("swarm") && !it.ends_with("=false"))
}
