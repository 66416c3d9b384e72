//! Health warnings for ports that a service publishes and this node also uses. A service takes the
//! traffic from a host process, and loses it to a standalone container.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::{NetworkMap, NodeId, PortProtocol, PublishMode};
use bramble_engine::Engine;
use bramble_host::{Sources, listeners::listeners};
use bramble_planner::problems::Source;
use tokio::time::{sleep, timeout};

use crate::{CurrentAgent, HealthWarnings, Stopped};

/// Host processes can start listening at any time.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long Bramble's own listeners have to release a port to a service.
const RELEASE_GRACE: Duration = Duration::from_secs(5);

/// Published ports, and the name of the service or container behind each.
type PublishedPorts = BTreeMap<(PortProtocol, u16), String>;

/// Keeps these warnings current.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn watch(
    agent: CurrentAgent,
    engine: Engine,
    warnings: HealthWarnings,
) -> Result<!, Stopped> {
    let agent = agent.wait().await;
    let mut maps = agent.network_map();
    loop {
        let before = published(&maps.borrow_and_update(), agent.node_id());
        let has_ports = !before.is_empty();
        let mut texts = Vec::new();
        if has_ports {
            sleep(RELEASE_GRACE).await;
            // The dashboard takes back a port that was unpublished in the meantime.
            let mut published = published(&maps.borrow(), agent.node_id());
            published.retain(|port, _| before.contains_key(port));
            texts = taken_by_containers(&published, &container_ports(&engine));
            let proxy = proxy_name(&maps.borrow());
            let check = move || shadowed(&published, proxy.as_deref(), &Sources::default());
            texts.extend(bramble_threads::blocking(check).await);
        }
        warnings.set(Source::Ports, texts);
        let wait = if has_ports { POLL_INTERVAL } else { Duration::MAX };
        if let Ok(changed) = timeout(wait, maps.changed()).await {
            changed.map_err(|_| Stopped("the agent"))?;
        }
    }
}

pub(crate) fn published(map: &NetworkMap, me: NodeId) -> PublishedPorts {
    let mut published = PublishedPorts::new();
    for (id, endpoint) in &map.endpoints {
        let has_task = || map.tasks.values().any(|task| task.service == *id && task.node == me);
        for port in endpoint.ports.iter().filter(|port| port.published != 0) {
            if port.mode == PublishMode::Ingress || has_task() {
                let name = map.services.get(id).cloned().unwrap_or_default();
                published.insert((port.protocol, port.published), name);
            }
        }
    }
    published
}

fn proxy_name(map: &NetworkMap) -> Option<String> {
    map.services.get(&map.ingress.as_ref()?.proxy?).cloned()
}

/// The ports that standalone containers publish.
fn container_ports(engine: &Engine) -> PublishedPorts {
    let running = engine.list().into_iter().filter(|container| container.is_running());
    let ports = running.flat_map(|container| {
        let linked = engine.networks().container(container.state.run);
        let ports = linked.map(|linked| linked.ports).unwrap_or_default();
        ports.into_iter().map(move |port| ((port.protocol, port.port), container.name.clone()))
    });
    ports.collect()
}

/// A warning for each container that publishes a service's port.
fn taken_by_containers(
    published: &PublishedPorts,
    container_ports: &PublishedPorts,
) -> Vec<String> {
    let texts = published.iter().filter_map(|((protocol, port), service)| {
        let container = container_ports.get(&(*protocol, *port))?;
        Some(format!(
            "port {port}/{protocol} is published by service {service}: container {container} \
             also publishes it and receives its traffic on this node; publish another port, or \
             remove {container}"
        ))
    });
    texts.collect()
}

/// A warning for each host process that a published port makes unreachable, or that keeps a port from
/// the ingress proxy.
fn shadowed(published: &PublishedPorts, proxy: Option<&str>, sources: &Sources) -> Vec<String> {
    let mut texts = Vec::new();
    for listener in listeners(sources) {
        let (protocol, port) = (listener.protocol, listener.port);
        let Some(service) = published.get(&(protocol, port)) else { continue };
        let program = listener.program(sources).unwrap_or_else(|| "a process".to_owned());
        if proxy == Some(service.as_str()) {
            texts.push(format!(
                "ingress: port {port} is used by {program} on this node, so routes are not served \
                 there: stop {program}, or choose other ports with `bramble ingress config \
                 --http-port PORT --https-port PORT`"
            ));
            continue;
        }
        texts.push(format!(
            "port {port}/{protocol} is published by service {service}: {program} on this node \
             also listens on it and is no longer reachable; publish another port, or move \
             {program} to another port"
        ));
    }
    texts.dedup();
    texts
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use bramble_cluster::{MappedEndpoint, MappedTask, PortConfig, ServiceId, Slot, TaskId};

    use super::*;

    fn map(mode: PublishMode, port: u16) -> NetworkMap {
        let service = ServiceId::from_random(1);
        let protocol = PortProtocol::Tcp;
        let port = PortConfig {
            name: String::new(),
            protocol,
            target: 80,
            published: port,
            mode,
            host_ips: Vec::new(),
        };
        let task = MappedTask {
            service,
            slot: Slot::Replica(1),
            node: NodeId::from_random(2),
            addresses: Vec::new(),
            is_serving: true,
            hostname: String::new(),
        };
        NetworkMap {
            services: BTreeMap::from([(service, "web".to_owned())]),
            endpoints: BTreeMap::from([(
                service,
                MappedEndpoint { ports: vec![port], ..MappedEndpoint::default() },
            )]),
            tasks: BTreeMap::from([(TaskId::from_random(3), task)]),
            ..NetworkMap::default()
        }
    }

    #[test]
    fn a_process_behind_a_published_port_causes_a_warning() -> std::io::Result<()> {
        let program = TcpListener::bind("127.0.0.1:0")?;
        let port = program.local_addr()?.port();
        let published = published(&map(PublishMode::Ingress, port), NodeId::from_random(1));
        let texts = shadowed(&published, None, &Sources::default());
        assert_eq!(texts.len(), 1, "{texts:?}");
        let expected = format!("port {port}/tcp is published by service web: ");
        assert!(texts[0].starts_with(&expected), "{texts:?}");
        drop(program);
        assert_eq!(shadowed(&published, None, &Sources::default()), Vec::<String>::new());
        Ok(())
    }

    #[test]
    fn a_container_that_publishes_a_services_port_causes_a_warning() {
        let published = published(&map(PublishMode::Ingress, 80), NodeId::from_random(1));
        let container_ports =
            |port| PublishedPorts::from([((PortProtocol::Tcp, port), "site".to_owned())]);
        let texts = taken_by_containers(&published, &container_ports(80));
        assert!(texts[0].starts_with("port 80/tcp is published by service web: "), "{texts:?}");
        assert!(texts[0].ends_with("publish another port, or remove site"), "{texts:?}");
        assert_eq!(taken_by_containers(&published, &container_ports(81)), Vec::<String>::new());
    }

    #[test]
    fn a_host_mode_port_counts_only_where_its_task_runs() {
        let map = map(PublishMode::Host, 22);
        assert!(published(&map, NodeId::from_random(1)).is_empty());
        assert_eq!(published(&map, NodeId::from_random(2)).len(), 1);
    }
}
