//! Random bytes, for IDs and secrets.

use crate::ControlError;

/// Random bytes from the operating system.
pub fn random<const N: usize>() -> Result<[u8; N], ControlError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        ControlError::Internal(format!("failed to generate random bytes: {error}"))
    })?;
    Ok(bytes)
}
