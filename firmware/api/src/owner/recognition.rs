//! Telling the owner from others, by the password.

use axum::http::StatusCode;
use bramble_cluster::PasswordHash;

use super::{guesses::GuessCounter, password};
use crate::error::ApiError;

/// What a board remembers of those who say that they are the owner.
#[derive(Debug, Default)]
pub struct Owner {
    guesses: GuessCounter,
    /// Held while a password is hashed: one at a time, so that guessing takes one core at most.
    hashing: tokio::sync::Mutex<()>,
}

impl Owner {
    /// Hashes a password.
    pub(super) async fn hash(&self, password: String) -> Result<PasswordHash, ApiError> {
        let _turn = self.hashing.lock().await;
        password::hash(password).await
    }

    /// Whether a password is the one that was hashed, however often somebody asks.
    pub(super) async fn is_right(
        &self,
        expected: &PasswordHash,
        password: String,
    ) -> Result<bool, ApiError> {
        let _turn = self.hashing.lock().await;
        password::is_right(expected, password).await
    }

    /// Whether it is the owner who sends this.
    ///
    /// # Errors
    /// If it is not, or the client was wrong too often.
    pub(super) async fn recognise(
        &self,
        expected: &PasswordHash,
        password: String,
        client: &str,
    ) -> Result<(), ApiError> {
        self.guesses.begin(client)?;
        if self.is_right(expected, password).await? {
            self.guesses.forget(client);
            return Ok(());
        }
        tracing::warn!(%client, "failed admin login attempt");
        let message = "incorrect admin password".to_owned();
        Err(ApiError::Refused { status: StatusCode::FORBIDDEN, message })
    }
}
