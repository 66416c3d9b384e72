//! The mesh: how containers of all boards reach each other, and how a published port answers on every
//! board. Everything is the kernel's work; this keeps the kernel's tables as the map of the cluster's
//! network wants them.
//!
//! It is routed, not bridged. Each container has one interface with an address for each of its networks,
//! and each board a route for each address. What goes to another board goes through one tunnel (VXLAN).
//! So a network costs a board nothing but some rules, there is nothing to flood, and what comes in by one
//! board for a task on another keeps its client's address: the answer goes back by the board that it came
//! by.
//!
//! # Terms
//! - **encrypted tunnel** ([`secure`]): what leads to other boards on networks that are encrypted.
//! - **entrance**: what a client connects to: a published port, or a service's virtual address.
//! - **target**: a task behind an entrance; they get connections in turn.
//! - **plan** ([`plan`]): everything that the kernel should have; made of the map alone.

mod balance;
mod deletions;
mod flows;
mod flushes;
mod keys;
mod occupied;
mod plan;
mod routes;
mod rules;
mod secure;
mod tunnel;
mod volume_tunnel;

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use bramble_cluster::{NetworkMap, NodeId};
use nlink::{
    Route,
    netlink::{Connection, Netfilter, Nftables},
};
use tokio::{sync::watch, time::sleep};

use self::{
    deletions::Deletions, flushes::Flushes, plan::Plan, rules::Rules, secure::SecureTunnel,
    tunnel::Tunnel,
};
pub use self::{keys::TunnelKeys, occupied::is_own_listener, volume_tunnel::VolumeTunnel};
use crate::{
    blocking::blocking,
    linked::LinkedContainers,
    netlink::{KernelError, explain},
};

/// The tunnel's interface.
pub(crate) const TUNNEL: &str = "bramble0";
/// The UDP port of the tunnel, and the TCP port by which boards speak to each other.
pub(crate) const PORT: u16 = 7420;
/// The UDP port of the encrypted tunnel.
pub(crate) const SECURE_PORT: u16 = 7421;

/// Between two tries to do what the kernel refused.
const RETRY: Duration = Duration::from_secs(2);
/// Changes that come within this time are made together.
const GATHER: Duration = Duration::from_millis(2);

/// What the mesh is made from. Each part may change at any time.
#[derive(Debug)]
pub struct MeshInputs {
    /// Who is where.
    pub map: watch::Receiver<Arc<NetworkMap>>,
    /// The containers that have a link on this board.
    pub containers: watch::Receiver<LinkedContainers>,
    /// Boards that have fallen silent: they get no new connection.
    pub silent: watch::Receiver<BTreeSet<NodeId>>,
    /// What encrypts for this board.
    pub keys: TunnelKeys,
    /// Set while the node has no rules, unless installing them has failed.
    pub are_rules_pending: watch::Sender<bool>,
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

/// Keeps this board a part of the mesh.
///
/// What the kernel refuses is said in the log, and tried again: a board without the mesh still runs what
/// needs none.
pub async fn run(board: NodeId, mut inputs: MeshInputs) -> Infallible {
    let mut kernel = None;
    let mut applied = Plan::default();
    let mut complaint = String::new();
    loop {
        let map = Arc::clone(&inputs.map.borrow_and_update());
        let proxy_ports = plan::ingress::proxy_ports(&map);
        let occupied = occupied::among(&proxy_ports);
        let plan = {
            let containers = Arc::clone(&inputs.containers.borrow_and_update());
            let silent = inputs.silent.borrow_and_update().clone();
            Plan::new(&map.of_mesh(), board, &containers, &silent, &applied)
                .without_ports(&occupied)
        };
        let result = blocking(apply(&mut kernel, &plan, &applied, &inputs.keys)).await;
        inputs.are_rules_pending.send_replace(result.is_ok() && plan.own.is_none());
        let done = match result {
            Ok(kernel) => {
                applied = plan;
                complaint.clear();
                tokio::select! {
                    changed = changed(&mut inputs, kernel) => changed,
                    () = occupied::changed(&proxy_ports, &occupied) => Ok(()),
                }
            }
            Err(error) => Err(error),
        };
        match done {
            Ok(()) => sleep(GATHER).await,
            Err(error) => {
                let text = bramble_cluster::chain(&error);
                if text != complaint {
                    tracing::warn!("failed to configure the container network: {text}");
                    complaint = text;
                }
                // What it has now is looked at anew.
                kernel = None;
                sleep(RETRY).await;
            }
        }
    }
}

/// Takes everything of the mesh off this board.
///
/// # Errors
/// If the kernel refuses.
pub async fn remove() -> Result<(), KernelError> {
    volume_tunnel::remove_all().await.map_err(explain("remove the volumes' tunnels"))?;
    let (mut kernel, nothing) = (None, Plan::default());
    apply(&mut kernel, &nothing, &nothing, &TunnelKeys::default()).await.map(drop)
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
    // Routes come before the rules that send connections there, and go after them.
    kernel.tunnel.extend(plan).await?;
    kernel.secure.extend(plan).await?;
    kernel.rules.apply(plan).await?;
    kernel.secure.trim(plan).await?;
    kernel.tunnel.trim(plan).await?;
    let forgotten = flows::forget(&kernel.flows, plan, before).await;
    forgotten.map_err(explain("flush a task's conntrack entries"))?;
    Ok(kernel)
}

impl Kernel {
    async fn open(keys: TunnelKeys) -> Result<Self, KernelError> {
        let socket = || Connection::<Route>::new().map_err(explain("open a netlink socket"));
        let rules = Connection::<Nftables>::new().map_err(explain("open a netlink socket"))?;
        let flows = Connection::<Netfilter>::new().map_err(explain("open a netlink socket"))?;
        let secure = SecureTunnel::new(socket()?, keys);
        let (tunnel, flushes) = (Tunnel::open(socket()?).await?, Flushes::listen().await?);
        let deletions = Deletions::listen().await?;
        Ok(Self { tunnel, secure, rules: Rules::new(rules), flows, flushes, deletions })
    }
}

/// Waits until any input changes, or somebody else the kernel's rules. A part of the board that is gone
/// takes the whole daemon with it.
async fn changed(inputs: &mut MeshInputs, kernel: &mut Kernel) -> Result<(), KernelError> {
    let changed = tokio::select! {
        flushed = kernel.flushes.next() => {
            kernel.rules.doubt();
            return flushed;
        }
        deleted = kernel.deletions.next(|subnet| kernel.tunnel.rejects(subnet)) => {
            kernel.tunnel.schedule_repair();
            return deleted;
        }
        changed = inputs.map.changed() => changed,
        changed = inputs.containers.changed() => changed,
        changed = inputs.silent.changed() => changed,
    };
    if changed.is_err() {
        std::future::pending::<()>().await;
    }
    Ok(())
}
