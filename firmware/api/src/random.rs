//! Random bytes, for ids and secrets.

use crate::error::ApiError;

/// Random bytes of the operating system.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], ApiError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| ApiError::Internal(format!("failed to generate random bytes: {error}")))?;
    Ok(bytes)
}
