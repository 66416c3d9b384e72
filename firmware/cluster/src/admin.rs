//! The admin password, which grants access from any client.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Timestamp};

/// The port of the dashboard and its sessions. No workload may publish it.
pub const DASHBOARD_PORT: u16 = 7_443;

/// How long after bootstrap or a boot a visitor may set the first admin password.
pub const FIRST_VISIT_WINDOW: Duration = Duration::from_secs(3_600);

/// A password hash: PBKDF2 with HMAC-SHA-256.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash {
    /// The iteration count, which slows brute-force attacks.
    pub rounds: u32,
    /// Random, so that equal passwords have different hashes.
    pub salt: [u8; 16],
    /// The derived hash.
    pub hash: [u8; 32],
    /// A hash from Raspberry Pi Imager in the format of crypt(3). If set, it applies in place of
    /// the other fields, until the first sign-in replaces it.
    pub crypt: Option<String>,
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash(..)")
    }
}

impl ClusterState {
    /// The admin password's hash, if one is set.
    pub const fn admin_password(&self) -> Option<&PasswordHash> {
        self.admin_password.as_ref()
    }

    /// Whether a password is set, other than one from Imager that has never been used.
    pub fn has_administrator(&self) -> bool {
        self.admin_password.as_ref().is_some_and(|password| password.crypt.is_none())
    }

    /// Whether the cluster holds any user data. Images stand for standalone containers, which the
    /// state does not list.
    pub fn has_content(&self) -> bool {
        self.is_used()
            || !self.stacks.is_empty()
            || !self.images.is_empty()
            || !self.disks.is_empty()
            || !self.registry_logins.is_empty()
            || self.notifications.is_some()
            || !self.secrets_and_configs().is_empty()
            || !self.credentials().is_empty()
            || !self.volumes.all().is_empty()
    }

    /// Whether no password is set and the cluster is new by its own clock.
    pub fn is_first_visit(&self, now: Timestamp) -> bool {
        let bootstrapped_at = self.cluster().map(|cluster| cluster.created_at);
        self.admin_password.is_none()
            && bootstrapped_at
                .is_some_and(|bootstrapped_at| now.since(bootstrapped_at) < FIRST_VISIT_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command,
        sample::{apply, bootstrapped},
    };

    #[test]
    fn a_swap_never_overwrites_a_password_that_its_proposer_did_not_see() {
        let hash = |rounds| Box::new(PasswordHash { rounds, ..PasswordHash::default() });
        let swaps = [(None, 1), (None, 2), (Some(1), 3), (Some(1), 4)]
            .map(|(old, new)| Command::SwapAdminPassword(old.map(hash), hash(new)));
        let mut state = bootstrapped();
        let outcomes = apply(&mut state, 9_000_000, swaps.into());
        assert_eq!(Vec::from_iter(outcomes.iter().map(Result::is_ok)), [true, false, true, false]);
        assert_eq!(state.admin_password(), Some(&*hash(3)));
    }
}
