//! Chooses whose containers a service sees through Docker's socket.

use bramble_api_types::service::{Service, ServiceSpec};
use bramble_cluster::{SOCKET_SCOPE_LABEL, SocketScope};

use super::colocation::{has_socket, is_proxy};

/// Whether a service has the socket, and its file leaves the choice to Bramble.
pub(crate) fn is_undecided(service: &ServiceSpec) -> bool {
    has_socket(service)
        && !service.task_template.container_spec.labels.contains_key(SOCKET_SCOPE_LABEL)
}

/// Labels the undecided services. One that is deployed without a label keeps its node's list, because
/// its program may act on whatever it sees.
pub(crate) fn label(services: &mut [ServiceSpec], deployed: &[Service]) {
    for service in services.iter_mut().filter(|service| is_undecided(service)) {
        let current = deployed.iter().find(|current| current.spec.name == service.name);
        if current.is_some_and(|current| is_undecided(&current.spec)) {
            continue;
        }
        let is_global = service.mode.global.is_some() || service.mode.global_job.is_some();
        let scope =
            if is_global || is_proxy(service) { SocketScope::Node } else { SocketScope::Cluster };
        let labels = &mut service.task_template.container_spec.labels;
        labels.insert(SOCKET_SCOPE_LABEL.to_owned(), scope.name().to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(name: &str, mut spec: serde_json::Value) -> ServiceSpec {
        let socket = json!({"Type": "bind", "Source": "/run/docker.sock", "Target": "/socket"});
        spec["Name"] = json!(name);
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([socket]);
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn only_new_services_that_run_once_see_the_cluster_by_default() {
        let chosen = json!({"ContainerSpec": {"Labels": {SOCKET_SCOPE_LABEL: "node"}}});
        let chosen = json!({"TaskTemplate": chosen});
        let mut services = [
            service("new", json!({})),
            service("old", json!({})),
            service("global", json!({"Mode": {"Global": {}}})),
            service("traefik", json!({"Labels": {"bramble.colocate": "proxy,backend"}})),
            service("chosen", chosen.clone()),
            service("unlabelled", json!({})),
            ServiceSpec::default(),
        ];
        let deployed = [service("old", json!({})), service("unlabelled", chosen)];
        label(&mut services, &deployed.map(|spec| Service { spec, ..Service::default() }));
        let scopes = services.map(|service| {
            let mut labels = service.task_template.container_spec.labels;
            labels.remove(SOCKET_SCOPE_LABEL).unwrap_or_default()
        });
        assert_eq!(scopes, ["cluster", "", "node", "node", "node", "cluster", ""]);
    }
}
