//! Ports that a service publishes and something of this board has, too. Connections go to the service if
//! that is a program, and to a container of the board's own if it publishes the port.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use anyhow::{Context, Result};
use bramble_cluster::{NetworkMap, NodeId, PortProtocol, PublishMode};
use bramble_engine::Engine;
use bramble_host::{Sources, listeners::listeners};
use tokio::time::{sleep, timeout};

use super::Problems;
use crate::current_agent::CurrentAgent;

/// Between two looks, while services publish ports: programs come and go by themselves.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// A program of ours that makes room for a service has this long.
const MAKE_ROOM: Duration = Duration::from_secs(5);

/// The ports that this board sends to services, and the names of those.
type Published = BTreeMap<(PortProtocol, u16), String>;

/// Watches for as long as the board runs.
///
/// # Errors
/// Only when the agent has ended.
pub(crate) async fn watch(
    agent: CurrentAgent,
    engine: Engine,
    problems: Problems,
) -> Result<Infallible> {
    let agent = agent.wait().await;
    let mut maps = agent.network_map();
    loop {
        let published = published(&maps.borrow_and_update(), agent.node_id());
        let is_any = !published.is_empty();
        let mut texts = Vec::new();
        if is_any {
            sleep(MAKE_ROOM).await;
            texts = kept(&published, &of_containers(&engine));
            let look = move || shadowed(&published, &Sources::default());
            let looked = bramble_threads::spawn_blocking(look).await;
            texts.extend(looked.context("failed to check the node's listening ports")?);
        }
        problems.set("ports", texts);
        let wait = if is_any { LOOK_AGAIN } else { Duration::MAX };
        if let Ok(changed) = timeout(wait, maps.changed()).await {
            changed.context("the agent has stopped")?;
        }
    }
}

fn published(map: &NetworkMap, me: NodeId) -> Published {
    let mut published = Published::new();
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

/// The ports that lead to containers of the board's own, and the names of those.
fn of_containers(engine: &Engine) -> Published {
    let running = engine.list().into_iter().filter(|container| container.is_running());
    let ports = running.flat_map(|container| {
        let linked = engine.networks().container(container.state.run);
        let ports = linked.map(|linked| linked.ports).unwrap_or_default();
        ports.into_iter().map(move |port| ((port.protocol, port.port), container.name.clone()))
    });
    ports.collect()
}

/// What to say of each container that has a service's port.
fn kept(published: &Published, own: &Published) -> Vec<String> {
    let texts = published.iter().filter_map(|((protocol, port), service)| {
        let container = own.get(&(*protocol, *port))?;
        Some(format!(
            "port {port}/{protocol} is published by service {service}: container {container} \
             also publishes it and receives its traffic on this node; publish another port, or \
             remove {container}"
        ))
    });
    texts.collect()
}

/// What to say of each program that nobody reaches at its port any more.
fn shadowed(published: &Published, sources: &Sources) -> Vec<String> {
    let mut texts = Vec::new();
    for listener in listeners(sources) {
        let (protocol, port) = (listener.protocol, listener.port);
        let Some(service) = published.get(&(protocol, port)) else { continue };
        let program = listener.program(sources).unwrap_or_else(|| "a process".to_owned());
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
        let port = PortConfig { name: String::new(), protocol, target: 80, published: port, mode };
        let task = MappedTask {
            service,
            slot: Slot::Replica(1),
            node: NodeId::from_random(2),
            addresses: Vec::new(),
            is_serving: true,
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
    fn a_program_behind_a_published_port_is_a_problem_while_it_listens() -> Result<()> {
        let program = TcpListener::bind("127.0.0.1:0")?;
        let port = program.local_addr()?.port();
        let published = published(&map(PublishMode::Ingress, port), NodeId::from_random(1));
        let texts = shadowed(&published, &Sources::default());
        assert_eq!(texts.len(), 1, "{texts:?}");
        let expected = format!("port {port}/tcp is published by service web: ");
        assert!(texts[0].starts_with(&expected), "{texts:?}");
        drop(program);
        assert_eq!(shadowed(&published, &Sources::default()), Vec::<String>::new());
        Ok(())
    }

    #[test]
    fn a_container_that_has_a_services_port_is_a_problem() {
        let published = published(&map(PublishMode::Ingress, 80), NodeId::from_random(1));
        let own = |port| Published::from([((PortProtocol::Tcp, port), "site".to_owned())]);
        let texts = kept(&published, &own(80));
        assert!(texts[0].starts_with("port 80/tcp is published by service web: "), "{texts:?}");
        assert!(texts[0].ends_with("publish another port, or remove site"), "{texts:?}");
        assert_eq!(kept(&published, &own(81)), Vec::<String>::new());
    }

    #[test]
    fn a_boards_own_port_matters_where_its_task_is() {
        let map = map(PublishMode::Host, 22);
        assert!(published(&map, NodeId::from_random(1)).is_empty());
        assert_eq!(published(&map, NodeId::from_random(2)).len(), 1);
    }
}
