//! What people ask a board for by `docker swarm init` and `join`.

use std::net::SocketAddr;

use bramble_api::BoardError;
use bramble_cluster::{Availability, ClusterSpec, NodeSpec, Role};
use bramble_peering::{JoinError, JoinToken};
use tokio::sync::oneshot;
use tracing::{error, info};

use super::Seeker;
use crate::departure;

/// Something that a person asks for, and where to say what became of it.
#[derive(Debug)]
pub(crate) enum Request {
    /// A cluster of this board's own.
    Found {
        /// What is wanted of it.
        spec: ClusterSpec,
        /// Whether the board takes tasks.
        availability: Availability,
        /// Answered once the board is a member.
        done: oneshot::Sender<Result<(), BoardError>>,
    },
    /// A place in the cluster of a token.
    Join {
        /// The token.
        token: JoinToken,
        /// Where managers are.
        managers: Vec<SocketAddr>,
        /// Answered once the board is a member.
        done: oneshot::Sender<Result<(), JoinError>>,
    },
}

impl Seeker {
    /// Does what a person asks for.
    pub(super) async fn serve(&mut self, request: Request) {
        // Whoever hung up meanwhile sees by `docker info` what became of it.
        match request {
            Request::Found { spec, availability, done } => {
                let _ = done.send(self.found_by_hand(spec, availability).await);
            }
            Request::Join { token, managers, done } => {
                let _ = done.send(self.join_by_hand(&token, &managers).await);
            }
        }
    }

    async fn found_by_hand(
        &self,
        spec: ClusterSpec,
        availability: Availability,
    ) -> Result<(), BoardError> {
        if self.is_member() {
            return Err(BoardError::InUse("this node is already part of a cluster".to_owned()));
        }
        let failed = |error: anyhow::Error| BoardError::Failed(format!("{error:#}"));
        let mut draft = self.peering.draft_founding().map_err(|error| failed(error.into()))?;
        draft.cluster.spec = spec;
        draft.node.spec = NodeSpec { availability, role: Some(Role::Manager), ..draft.node.spec };
        self.found(draft).await.map_err(failed)?;
        departure::is_over(&self.data_dir);
        Ok(())
    }

    /// A cluster that this board is in was never used. The daemon starts afresh as soon as it sees the new
    /// membership, and forgets the old log then.
    async fn join_by_hand(
        &self,
        token: &JoinToken,
        managers: &[SocketAddr],
    ) -> Result<(), JoinError> {
        let place = self.peering.ask_by_token(token, managers).await?;
        let (into, was_member) = (place.cluster(), self.is_member());
        self.peering.take_place(place)?;
        if was_member && let Err(error) = departure::forget_log_later(&self.data_dir) {
            error!(%error, "failed to mark the unused cluster's Raft log for removal");
        }
        departure::is_over(&self.data_dir);
        info!(%into, "joined the cluster manually");
        Ok(())
    }
}
