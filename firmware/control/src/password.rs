//! Checks the admin password, with a rate limit.

pub mod attempts;
pub(crate) mod hash;

use bramble_cluster::PasswordHash;
use hyper::StatusCode;

use self::attempts::AttemptCounter;
use crate::ControlError;

/// Hashes and checks passwords.
#[derive(Debug, Default)]
pub struct PasswordVerifier {
    attempts: AttemptCounter,
    /// Serializes hashing, so that login attempts use at most one core.
    hashing: tokio::sync::Mutex<()>,
}

impl PasswordVerifier {
    /// Hashes a password.
    pub async fn hash(&self, password: String) -> Result<PasswordHash, ControlError> {
        let _turn = self.hashing.lock().await;
        hash::hash(password).await
    }

    /// Compares a password with a hash, without a rate limit.
    pub async fn is_correct(
        &self,
        expected: &PasswordHash,
        password: String,
    ) -> Result<bool, ControlError> {
        let _turn = self.hashing.lock().await;
        hash::is_correct(expected, password).await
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
