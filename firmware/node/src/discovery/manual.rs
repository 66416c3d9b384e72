//! `docker swarm init` and `docker swarm join`.

use std::net::SocketAddr;

use bramble_cluster::{Availability, ClusterSpec, NodeSpec, Role};
use bramble_control::NodeError;
use bramble_peering::{JoinError, JoinToken};
use tokio::sync::oneshot;
use tracing::{error, info};

use super::Discovery;
use crate::{failed, leave};

/// A request of the administrator, with the channel for its result.
#[derive(Debug)]
pub enum Request {
    /// Bootstraps a cluster.
    Bootstrap {
        /// The cluster's settings.
        spec: ClusterSpec,
        /// This node's availability.
        availability: Availability,
        /// Receives the result.
        done: oneshot::Sender<Result<(), NodeError>>,
    },
    /// Joins a cluster with a token.
    Join {
        /// The token.
        token: JoinToken,
        /// The managers' addresses.
        managers: Vec<SocketAddr>,
        /// Receives the result.
        done: oneshot::Sender<Result<(), JoinError>>,
    },
}

impl Discovery {
    pub(super) async fn serve(&mut self, request: Request) {
        // A client that has disconnected can see the result in `docker info`.
        match request {
            Request::Bootstrap { spec, availability, done } => {
                let _ = done.send(self.bootstrap_manually(spec, availability).await);
            }
            Request::Join { token, managers, done } => {
                let _ = done.send(self.join_manually(&token, &managers).await);
            }
        }
    }

    async fn bootstrap_manually(
        &self,
        spec: ClusterSpec,
        availability: Availability,
    ) -> Result<(), NodeError> {
        if self.is_member() {
            return Err(NodeError::InUse("this node is already part of a cluster".to_owned()));
        }
        let mut draft = self.draft().map_err(failed)?;
        draft.cluster.spec = spec;
        draft.node.spec = NodeSpec { availability, role: Some(Role::Manager), ..draft.node.spec };
        self.bootstrap(draft).await.map_err(failed)?;
        leave::clear(&self.data_dir);
        Ok(())
    }

    /// The caller has checked that any current cluster is unused. The daemon restarts when it sees the
    /// new membership, and then discards the old log.
    async fn join_manually(
        &self,
        token: &JoinToken,
        managers: &[SocketAddr],
    ) -> Result<(), JoinError> {
        let membership = self.peering.request_membership_by_token(token, managers).await?;
        let (into, was_member) = (membership.cluster(), self.is_member());
        self.peering.install_membership(membership)?;
        if was_member && let Err(error) = leave::discard_log_at_next_start(&self.data_dir) {
            error!(%error, "failed to mark the unused cluster's Raft log for removal");
        }
        leave::clear(&self.data_dir);
        info!(%into, "joined the cluster manually");
        Ok(())
    }
}
