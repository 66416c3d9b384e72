//! The life cycle of a witness. It needs only peering and the manager, so it runs unprivileged.

use std::{
    collections::BTreeSet,
    future::ready,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{Command, Rejection, chain};
use bramble_manager::Manager;
use bramble_peering::{BoxedStream, JoinError, JoinRefusal, Peering, Problem};
use tokio::{sync::watch, time::sleep};
use tracing::{info, warn};

use crate::{
    Stopped, authority,
    discovery::{self, Invitation},
    members,
};

/// The interval between attempts to join, and between checks of its own address.
const INTERVAL: Duration = Duration::from_secs(2);

/// Why a witness stopped.
#[derive(Debug, thiserror::Error)]
pub enum WitnessError {
    /// It is not a member and has no token.
    #[error("this witness has not joined a cluster: specify --join and --token")]
    NoInvitation,
    /// The cluster refused it.
    #[error("failed to join the cluster")]
    Join(#[source] Box<JoinError>),
    /// A manager of an older release admitted it as an ordinary node.
    #[error(
        "the cluster does not support witnesses: update all nodes, then start again with an empty data directory"
    )]
    Unsupported,
    /// The administrator removed it.
    #[error("this witness was removed from its cluster: empty its data directory to join again")]
    Removed,
    /// A component failed.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// A witness and its components.
#[derive(Debug)]
pub struct Witness {
    /// Its identity and connections.
    pub peering: Peering,
    /// Holds the Raft log.
    pub manager: Manager,
    /// Used only if it is not a member yet.
    pub invitation: Option<Invitation>,
    /// The address for nodes to connect to; detected if `None`.
    pub advertise: Option<SocketAddr>,
}

impl Witness {
    /// Joins if necessary, and participates until it is removed.
    ///
    /// # Errors
    /// If the cluster refuses or removes it, or a component stops.
    pub async fn run(&self) -> Result<!, WitnessError> {
        let Self { peering, manager, .. } = self;
        if peering.membership().borrow().member().is_none() {
            self.join().await?;
        }
        self.update_address();
        let (publisher, maps) = watch::channel(Arc::default());
        let session = async {
            self.confirm_role().await?;
            let manager = manager.clone();
            let own = Arc::new(move || Ok(Box::new(manager.session()?) as BoxedStream));
            bramble_agent::run_witness_session(peering, own, publisher.clone()).await
        };
        let mut problems = peering.problems();
        let (_, is_merging) = tokio::sync::watch::channel(false);
        let Err(stopped) = tokio::select! {
            result = session => return result,
            _ = problems.wait_for(|it| it.contains(&Problem::Removed)) => {
                return Err(WitnessError::Removed);
            }
            never = self.follow_address() => match never {},
            result = discovery::announce(peering.clone(), manager.clone(), false, is_merging) => {
                result
            }
            result = authority::follow_maps(maps.clone(), peering.clone()) => result,
            result = members::follow_maps(ready(maps), manager.clone(), peering.clone()) => result,
        };
        Err(stopped.into())
    }

    /// Retries while the cluster is unreachable or busy.
    async fn join(&self) -> Result<(), WitnessError> {
        let Invitation { token, addresses } =
            self.invitation.as_ref().ok_or(WitnessError::NoInvitation)?;
        loop {
            self.update_address();
            let Err(error) = self.peering.join_with_token(token, addresses).await else {
                info!("joined the cluster as a witness");
                return Ok(());
            };
            let is_final = match &error {
                JoinError::Refused { refusal, .. } => *refusal != JoinRefusal::Busy,
                JoinError::NotProven { .. } | JoinError::Membership(_) => true,
                other => other.is_of_another_cluster(),
            };
            if is_final {
                return Err(WitnessError::Join(Box::new(error)));
            }
            warn!(
                error = %chain(&error),
                "failed to join; retrying (a witness cannot run in one of the cluster's containers)"
            );
            sleep(INTERVAL).await;
        }
    }

    /// Makes sure that the cluster recorded a witness. An older manager ignores that field, and
    /// would assign tasks as soon as a session opens.
    async fn confirm_role(&self) -> Result<(), WitnessError> {
        let id = self.peering.node_id();
        while !self.manager.state().borrow().node(id).is_some_and(|it| it.description.is_witness) {
            let describe = Command::DescribeNode { id, description: self.peering.description() };
            match self.manager.propose(vec![describe]).await.map(|mut it| it.pop()) {
                Ok(Some(Ok(_))) => break,
                Ok(Some(Err(Rejection::Outdated { .. } | Rejection::Invalid { .. }))) => {
                    let remove = Command::RemoveNode { id, is_forced: true };
                    // The removal closes the connection, possibly before the response.
                    let _ = self.manager.propose(vec![remove]).await;
                    return Err(WitnessError::Unsupported);
                }
                outcome => warn!(?outcome, "waiting for the cluster"),
            }
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    async fn follow_address(&self) -> ! {
        loop {
            sleep(INTERVAL).await;
            self.update_address();
        }
    }

    /// Advertises the source addresses of the routes to the managers. Interface names are no guide:
    /// a router's LAN is a bridge, and its physical interface faces the internet.
    fn update_address(&self) {
        if let Some(address) = self.advertise {
            return self.peering.set_witness_addresses(vec![address]);
        }
        let listen = self.peering.listen_address();
        let source = |target: &SocketAddr| {
            // Connecting a UDP socket selects a route and sends nothing.
            let socket = UdpSocket::bind((listen.ip(), 0)).ok()?;
            socket.connect(target).ok()?;
            Some(SocketAddr::new(socket.local_addr().ok()?.ip().to_canonical(), listen.port()))
        };
        let managers = self.peering.directory().managers();
        let others = managers.iter().filter(|peer| peer.id != self.peering.node_id());
        let mut targets: Vec<_> = others.filter_map(|peer| peer.addresses.first()).collect();
        if targets.is_empty() {
            targets.extend(self.invitation.iter().flat_map(|it| &it.addresses));
        }
        let addresses: BTreeSet<_> = targets.into_iter().filter_map(source).collect();
        if !addresses.is_empty() {
            self.peering.set_witness_addresses(addresses.into_iter().collect());
        }
    }
}
