//! The network of this node's containers, while the node is a member of a cluster.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{NetworkMap, NodeId};
use bramble_threads::JoinSet;
use tokio::{sync::watch, time::sleep};

use crate::{
    KernelError,
    blocking::run_with_priority,
    container_links::{ContainerLinks, LinkError},
    floating_ip,
    linked::{LinkMap, RESOLVER},
    liveness,
    mesh::{self, MeshInputs, TunnelKeys},
    names::{DnsClient, DnsClients, NameServer, OwnNames},
};

/// Retry delay for binding the DNS server, whose address the mesh assigns.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Retry delay for starting the mesh thread.
const MESH_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Cleaning up the container network failed.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// A link could not be removed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The mesh or the floating IP could not be removed.
    #[error(transparent)]
    Kernel(#[from] KernelError),
}

/// Runs the mesh, the containers' DNS server and the floating IP. `problem` receives any reason
/// that the floating IP is unavailable.
pub async fn serve_containers(
    node: NodeId,
    map: watch::Receiver<Arc<NetworkMap>>,
    links: &ContainerLinks,
    resolv_conf: PathBuf,
    proxy_dir: PathBuf,
    keys: TunnelKeys,
    problem: watch::Sender<Option<String>>,
) -> ! {
    // Separate tasks, so that neither delays the other.
    let mut tasks = JoinSet::new();
    tasks.spawn(floating_ip::run_floating_ip(node, map.clone(), problem));
    tasks.spawn(serve_dns(links.clone(), map.clone(), resolv_conf));
    tokio::select! {
        never = run_mesh(node, &map, links, &keys, &proxy_dir) => never,
        never = keys.renew() => never,
        result = tasks.join_next() => match result {
            Some(Ok(never)) => never,
            Some(Err(result)) if result.is_panic() => std::panic::resume_unwind(result.into_panic()),
            // The daemon is exiting.
            _ => std::future::pending().await,
        },
    }
}

/// Runs the mesh at high priority, because a node failure also causes an election and reconnects
/// that compete for the CPU.
async fn run_mesh(
    node: NodeId,
    map: &watch::Receiver<Arc<NetworkMap>>,
    links: &ContainerLinks,
    keys: &TunnelKeys,
    proxy_dir: &Path,
) -> ! {
    loop {
        let (sender, unreachable) = watch::channel(std::collections::BTreeSet::new());
        let (map, containers) = (map.clone(), links.subscribe());
        let inputs = MeshInputs {
            map: map.clone(),
            containers,
            unreachable,
            keys: keys.clone(),
            proxy_dir: Some(proxy_dir.to_owned()),
            are_rules_pending: links.expect_rules(),
        };
        let work = async move {
            tokio::select! {
                never = liveness::listen(node, map, sender) => never,
                never = mesh::run(node, inputs) => never,
            }
        };
        let Err(error) = run_with_priority("mesh", work).await;
        tracing::warn!(%error, "failed to maintain the container network");
        sleep(MESH_RETRY_DELAY).await;
    }
}

/// Runs container networking on a standalone node, with local and outbound connectivity.
pub async fn serve_containers_standalone(links: &ContainerLinks, resolv_conf: PathBuf) -> ! {
    let (_map, map) = watch::channel(Arc::default());
    let (_silent, unreachable) = watch::channel(std::collections::BTreeSet::new());
    let (containers, keys) = (links.subscribe(), TunnelKeys::default());
    let inputs = MeshInputs {
        map: map.clone(),
        containers,
        unreachable,
        keys,
        proxy_dir: None,
        are_rules_pending: links.expect_rules(),
    };
    tokio::select! {
        never = mesh::run(NodeId::default(), inputs) => never,
        never = serve_dns(links.clone(), map, resolv_conf) => never,
    }
}

async fn serve_dns(
    links: ContainerLinks,
    map: watch::Receiver<Arc<NetworkMap>>,
    resolv_conf: PathBuf,
) -> ! {
    let mut linked = links.subscribe();
    let (sender, clients) = watch::channel(Arc::new(dns_clients(&linked.borrow_and_update())));
    let address = SocketAddr::new(RESOLVER.0.into(), RESOLVER.1);
    let server = loop {
        match NameServer::bind(address).await {
            Ok(server) => break server,
            Err(error) => tracing::debug!(%error, "failed to start the DNS server; retrying"),
        }
        sleep(RETRY_DELAY).await;
    };
    let follow = async {
        loop {
            sender.send_replace(Arc::new(dns_clients(&linked.borrow_and_update())));
            if linked.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        never = server.serve(clients, map, resolv_conf) => never,
        never = follow => never,
    }
}

fn dns_clients(containers: &LinkMap) -> DnsClients {
    let mut clients = DnsClients::new();
    let own_names = Arc::new(OwnNames::of(containers));
    for (id, container) in containers {
        let resolvers = container.resolvers.iter().map(|ip| SocketAddr::new(*ip, 53));
        let mesh = container.attachments.iter().map(|attachment| attachment.network);
        let lan = container.lan_interfaces.iter().map(|attachment| attachment.network);
        let client = DnsClient {
            container: *id,
            networks: mesh.chain(lan).collect(),
            resolvers: resolvers.collect(),
            has_egress: container.attachments.iter().any(|attachment| attachment.has_egress)
                || container.lan_interfaces.iter().any(|attachment| attachment.gateway.is_some()),
            own_names: Arc::clone(&own_names),
            links: container.links.clone(),
        };
        clients
            .extend(container.attachments.iter().map(|attachment| (attachment.ip, client.clone())));
    }
    clients
}

/// Removes all container networking once no container runs. `directory` holds the namespaces.
///
/// # Errors
/// Fails if the kernel rejects a removal.
pub async fn clean(directory: &Path) -> Result<(), CleanError> {
    let links = ContainerLinks::new(directory.to_owned());
    for id in links.left_over() {
        links.unlink(id).await?;
    }
    // Release the floating IP first, so that another node takes it quickly.
    floating_ip::release_floating_ip().await?;
    mesh::remove().await?;
    Ok(())
}
