//! Commands about client credentials.

use super::Stamp;
use crate::{Access, AccessId, Applied, ClusterState, Outcome, Rejection, validate};

impl ClusterState {
    pub(super) fn add_access(&mut self, access: &Access, stamp: Stamp) -> Outcome {
        validate::name("name", &access.name)?;
        if access.has_expired(stamp.at) {
            return Err(Rejection::invalid("expiry", "the expiry time is in the past"));
        }
        // Expired credentials release their names and do not count towards the limit.
        let mut accesses = self.accesses.clone();
        let expired = accesses.all().values().filter(|known| known.has_expired(stamp.at));
        for id in expired.map(|known| known.id).collect::<Vec<_>>() {
            accesses.remove(id)?;
        }
        accesses.check_new(access.id, &access.name)?;
        accesses.put(Access { version: stamp.version, created_at: stamp.at, ..access.clone() });
        self.accesses = accesses;
        Ok(Applied::Done)
    }

    pub(super) fn remove_access(&mut self, id: AccessId) -> Outcome {
        self.accesses.remove(id).map(|_| Applied::Done)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Access, Command,
        sample::{access, access_id, apply_one, founded},
    };

    #[test]
    fn expired_or_revoked_credentials_release_their_name() {
        let mut state = founded();
        let mut add = |at, id: u128, expires_at: u64| {
            let access = Access { id: access_id(id), ..access("laptop", expires_at) };
            apply_one(&mut state, at, Command::AddAccess(Box::new(access)))
        };
        assert!(add(2_000, 1, 5_000).is_ok());
        let taken = add(3_000, 2, 9_000).unwrap_err().to_string();
        assert!(
            taken.starts_with("the name laptop is already in use by client credential "),
            "{taken}"
        );
        assert!(add(5_000, 2, 9_000).is_ok());
        assert!(add(5_000, 3, 5_000).is_err(), "it would already be expired");
        assert_eq!(state.accesses().len(), 1);
        assert!(state.access_by_name("laptop").is_some_and(|access| access.id == access_id(2)));
        let remove = Command::RemoveAccess { id: access_id(2) };
        assert!(apply_one(&mut state, 6_000, remove.clone()).is_ok());
        assert!(apply_one(&mut state, 6_000, remove).is_err());
        assert!(state.accesses().is_empty());
    }
}
