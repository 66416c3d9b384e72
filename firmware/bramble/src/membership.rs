//! The way into a cluster and out of it, as this board's API needs it.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use bramble_api::Socket;
use bramble_cluster::{Availability, ClusterSpec, Digest, UnlockKey, chain};
use bramble_containers::Keeper;
use bramble_control::{
    NodeError,
    membership::{Membership, MembershipState},
};
use bramble_manager::{
    Manager,
    consensus::{AloneError, UnlockError},
};
use bramble_node::{CurrentAgent, discovery::Request, leave};
use bramble_peering::{Applicant, JoinError, JoinToken, Membership as Known, Peering};
use tokio::sync::{Notify, mpsc, oneshot};

/// This board's membership.
pub(crate) struct OwnMembership {
    /// Where it notes that it leaves.
    pub(crate) data_dir: PathBuf,
    /// What it is a member of.
    pub(crate) peering: Peering,
    /// What the boards agree on.
    pub(crate) manager: Manager,
    /// Its containers.
    pub(crate) keeper: Keeper,
    /// What the cluster has it run.
    pub(crate) agent: CurrentAgent,
    /// Whether it looks for a cluster by itself.
    pub(crate) seeks: bool,
    /// Who brings it into one.
    pub(crate) requests: mpsc::Sender<Request>,
    /// Where people ask for it.
    pub(crate) socket: Arc<Socket>,
    /// Fired when the daemon should start afresh.
    pub(crate) restart: Arc<Notify>,
}

#[async_trait]
impl Membership for OwnMembership {
    fn state(&self) -> MembershipState {
        match *self.peering.membership().borrow() {
            Known::Member(_) => MembershipState::Member,
            Known::Seeking if self.seeks => MembershipState::Discovering,
            Known::Seeking => MembershipState::Standalone,
        }
    }

    fn applicants(&self) -> Vec<Applicant> {
        self.peering.applicants()
    }

    fn consent(&self, key: Digest) -> bool {
        self.peering.consent(key)
    }

    fn is_locked(&self) -> bool {
        self.manager.is_locked()
    }

    fn has_its_lock(&self) -> bool {
        self.manager.has_its_lock()
    }

    async fn unlock(&self, key: UnlockKey) -> Result<bool, NodeError> {
        match self.manager.unlock(&key).await {
            Ok(()) => Ok(true),
            Err(UnlockError::WrongKey) => Ok(false),
            Err(error @ UnlockError::Open) => Err(NodeError::InUse(error.to_string())),
            Err(error @ (UnlockError::Corrupt | UnlockError::Start(_))) => {
                Err(NodeError::Failed(chain(&error)))
            }
        }
    }

    async fn found(&self, spec: ClusterSpec, availability: Availability) -> Result<(), NodeError> {
        let (done, answer) = oneshot::channel();
        // Without a seeker nobody answers.
        let _ = self.requests.send(Request::Bootstrap { spec, availability, done }).await;
        match answer.await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => {
                Err(NodeError::InUse("this node is already part of a cluster".to_owned()))
            }
            Ok(Err(error)) => Err(NodeError::Failed(chain(&error))),
            Err(_) => Err(NodeError::Failed("this node is shutting down".to_owned())),
        }
    }

    async fn join(&self, token: JoinToken, managers: Vec<SocketAddr>) -> Result<(), JoinError> {
        let (done, answer) = oneshot::channel();
        let _ = self.requests.send(Request::Join { token, managers, done }).await;
        answer.await.unwrap_or(Err(JoinError::NotMember))
    }

    async fn force_new_cluster(&self) -> Result<(), NodeError> {
        self.manager.go_on_alone().await.map_err(|error| match error {
            AloneError::Led => NodeError::InUse(error.to_string()),
            AloneError::NoLog => NodeError::Invalid(error.to_string()),
            AloneError::Log(_) => NodeError::Failed(chain(&error)),
        })
    }

    async fn leave(&self) -> Result<(), NodeError> {
        leave::begin(&self.data_dir).map_err(|error| NodeError::Failed(chain(&error)))?;
        if let Some(agent) = self.agent.get() {
            agent.shut_down();
        }
        leave::stop_tasks(&self.keeper).await;
        self.socket.rest();
        self.restart.notify_one();
        Ok(())
    }
}
