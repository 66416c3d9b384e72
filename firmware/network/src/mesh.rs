//! The mesh connects the containers of all nodes and serves published ports on every node. The
//! kernel handles all traffic; this module keeps its tables in line with the network map.
//!
//! The mesh is routed, not bridged. Each container has one interface with an address per network,
//! and each node has a route per address. Traffic between nodes uses one VXLAN tunnel. A network
//! therefore costs only a few rules, and nothing is flooded. A connection forwarded to another node
//! keeps its client address, and replies return through the node where it entered.
//!
//! # Terms
//! - **encrypted tunnel** ([`secure`]): carries the traffic of encrypted networks between nodes.
//! - **frontend**: a published port or a service's virtual IP.
//! - **backend**: a task behind a frontend, selected round-robin.
//! - **plan** ([`plan`]): the desired kernel state, derived from the map.

mod balance;
mod deletions;
mod flows;
mod flushes;
mod keys;
mod occupied;
mod plan;
mod pools;
mod routes;
mod rules;
mod secure;
mod tunnel;
mod volume_tunnel;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use bramble_cluster::{NetworkMap, NodeId};
use nlink::{
    Route,
    netlink::{Connection, Netfilter, Nftables},
};
use tokio::{sync::watch, time::sleep};

use self::{
    deletions::Deletions, flushes::Flushes, plan::Plan, pools::Pools, rules::Rules,
    secure::SecureTunnel, tunnel::Tunnel,
};
pub use self::{keys::TunnelKeys, occupied::is_own_listener, volume_tunnel::VolumeTunnel};
use crate::{
    blocking::blocking,
    linked::LinkedContainers,
    netlink::{KernelError, failed_to},
};

/// The tunnel's interface.
pub(crate) const TUNNEL: &str = "bramble0";
/// The tunnel's UDP port, and the TCP port for connections between nodes.
pub(crate) const PORT: u16 = 7420;
/// The UDP port of the encrypted tunnel.
pub(crate) const SECURE_PORT: u16 = 7421;

/// Retry delay after a kernel error.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Changes within this time are applied together.
const DEBOUNCE: Duration = Duration::from_millis(2);

/// The mesh's inputs. Each may change at any time.
#[derive(Debug)]
pub struct MeshInputs {
    /// The network map.
    pub map: watch::Receiver<Arc<NetworkMap>>,
    /// The containers that have a link on this node.
    pub containers: watch::Receiver<LinkedContainers>,
    /// Unreachable nodes, which get no new connections.
    pub unreachable: watch::Receiver<BTreeSet<NodeId>>,
    /// This node's WireGuard keys.
    pub keys: TunnelKeys,
    /// Set while the node has no rules, unless installing them has failed.
    pub are_rules_pending: watch::Sender<bool>,
    /// The directory in memory that the ingress proxy mounts.
    pub proxy_dir: Option<PathBuf>,
}

/// The kernel's side of the mesh.
struct Kernel {
    tunnel: Tunnel,
    secure: SecureTunnel,
    rules: Rules,
    flows: Connection<Netfilter>,
    flushes: Flushes,
    deletions: Deletions,
}

/// Reconciles this node's part of the mesh.
///
/// Kernel errors are logged and retried, so that containers that do not need the mesh still run.
pub async fn run(node: NodeId, mut inputs: MeshInputs) -> ! {
    let mut kernel = None;
    let mut applied = Plan::default();
    let mut pools = Pools::new(inputs.proxy_dir.take());
    let mut last_error = String::new();
    loop {
        let map = Arc::clone(&inputs.map.borrow_and_update());
        let proxy_ports = plan::ingress::proxy_ports(&map);
        let occupied = occupied::among(&proxy_ports);
        let unreachable = inputs.unreachable.borrow_and_update().clone();
        let plan = {
            let containers = Arc::clone(&inputs.containers.borrow_and_update());
            Plan::new(&map.mesh_only(), node, &containers, &unreachable, &applied)
                .without_ports(&occupied)
        };
        pools.suspend(&plan, &applied, unreachable);
        let result = blocking(apply(&mut kernel, &plan, &applied, &inputs.keys)).await;
        inputs.are_rules_pending.send_replace(result.is_ok() && plan.own.is_none());
        let outcome = match result {
            Ok(kernel) => {
                applied = plan;
                last_error.clear();
                tokio::select! {
                    changed = changed(&mut inputs, kernel) => changed,
                    () = occupied::changed(&proxy_ports, &occupied) => Ok(()),
                    never = pools.resume() => match never {},
                }
            }
            Err(error) => Err(error),
        };
        match outcome {
            Ok(()) => sleep(DEBOUNCE).await,
            Err(error) => {
                let text = bramble_cluster::chain(&error);
                if text != last_error {
                    tracing::warn!("failed to configure the container network: {text}");
                    last_error = text;
                }
                // Read the kernel's state again on the next attempt.
                kernel = None;
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Removes the mesh from this node.
///
/// # Errors
/// Fails if the kernel rejects a removal.
pub async fn remove() -> Result<(), KernelError> {
    volume_tunnel::remove_all().await.map_err(failed_to("remove the volumes' tunnels"))?;
    let (mut kernel, empty) = (None, Plan::default());
    apply(&mut kernel, &empty, &empty, &TunnelKeys::default()).await.map(drop)
}

async fn apply<'a>(
    kernel: &'a mut Option<Kernel>,
    plan: &Plan,
    before: &Plan,
    keys: &TunnelKeys,
) -> Result<&'a mut Kernel, KernelError> {
    let kernel = match kernel {
        Some(kernel) => kernel,
        None => kernel.insert(Kernel::open(keys.clone()).await?),
    };
    // Add routes before the rules that use them, and remove them afterwards.
    kernel.tunnel.extend(plan).await?;
    kernel.secure.extend(plan).await?;
    kernel.rules.apply(plan.redirected()).await?;
    kernel.secure.trim(plan).await?;
    kernel.tunnel.trim(plan).await?;
    let result = flows::delete_stale(&kernel.flows, plan, before).await;
    result.map_err(failed_to("flush a task's conntrack entries"))?;
    Ok(kernel)
}

impl Kernel {
    async fn open(keys: TunnelKeys) -> Result<Self, KernelError> {
        let socket = || Connection::<Route>::new().map_err(failed_to("open a netlink socket"));
        let rules = Connection::<Nftables>::new().map_err(failed_to("open a netlink socket"))?;
        let flows = Connection::<Netfilter>::new().map_err(failed_to("open a netlink socket"))?;
        let secure = SecureTunnel::new(socket()?, keys);
        let (tunnel, flushes) = (Tunnel::open(socket()?).await?, Flushes::listen().await?);
        let deletions = Deletions::listen().await?;
        Ok(Self { tunnel, secure, rules: Rules::new(rules), flows, flushes, deletions })
    }
}

/// Waits for an input to change or another program to alter the kernel's rules. A closed input
/// means that the daemon is exiting.
async fn changed(inputs: &mut MeshInputs, kernel: &mut Kernel) -> Result<(), KernelError> {
    let changed = tokio::select! {
        flushed = kernel.flushes.next() => {
            kernel.rules.invalidate();
            return flushed;
        }
        deleted = kernel.deletions.next(|subnet| kernel.tunnel.rejects(subnet)) => {
            kernel.tunnel.schedule_repair();
            return deleted;
        }
        changed = inputs.map.changed() => changed,
        changed = inputs.containers.changed() => changed,
        changed = inputs.unreachable.changed() => changed,
    };
    if changed.is_err() {
        std::future::pending::<()>().await;
    }
    Ok(())
}
