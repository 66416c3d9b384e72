//! Checks the admin password, with a rate limit.

pub mod attempts;
pub mod crypt;
pub(crate) mod hash;

use std::sync::Arc;

use bramble_cluster::PasswordHash;
pub use bramble_planner::claim::ClaimWindow;
use hyper::StatusCode;
use tokio::sync::{Mutex, watch};

use self::attempts::AttemptCounter;
use crate::ControlError;

/// Hashes and checks passwords.
#[derive(Debug, Default)]
pub struct PasswordVerifier {
    attempts: AttemptCounter,
    /// Serializes hashing, so that login attempts use at most one core and one hash's memory.
    hashing: Arc<Mutex<()>>,
    /// This node's claim window, which applies while it leads.
    pub window: watch::Sender<ClaimWindow>,
}

impl PasswordVerifier {
    /// Hashes a password.
    pub async fn hash(&self, password: String) -> Result<PasswordHash, ControlError> {
        self.compute(move || hash::hash(&password)).await?
    }

    /// The thread holds the lock, because it keeps running if the client disconnects.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        let guard = Arc::clone(&self.hashing).lock_owned().await;
        let result = bramble_threads::spawn_blocking(move || {
            let _guard = guard;
            work()
        });
        result.await.map_err(|error| ControlError::internal(&error))
    }

    /// Compares a password with a hash, without a rate limit.
    pub async fn is_correct(
        &self,
        expected: &PasswordHash,
        password: String,
    ) -> Result<bool, ControlError> {
        let expected = expected.clone();
        self.compute(move || hash::is_correct(&expected, &password)).await
    }

    /// Checks a login attempt.
    ///
    /// # Errors
    /// If the password is incorrect, or the client has failed too often.
    pub(crate) async fn verify(
        &self,
        expected: &PasswordHash,
        password: String,
        client: &str,
    ) -> Result<(), ControlError> {
        self.attempts.begin(client)?;
        if self.is_correct(expected, password).await? {
            self.attempts.forget(client);
            return Ok(());
        }
        tracing::warn!(%client, "failed admin login attempt");
        let message = "incorrect admin password".to_owned();
        Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message })
    }
}
