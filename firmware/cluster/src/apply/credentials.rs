//! Commands about client credentials.

use super::Stamp;
use crate::{Applied, ClientCredential, ClusterState, CredentialId, Outcome, Rejection, validate};

impl ClusterState {
    pub(super) fn add_credential(
        &mut self,
        credential: &ClientCredential,
        stamp: Stamp,
    ) -> Outcome {
        validate::name("name", &credential.name)?;
        if credential.has_expired(stamp.at) {
            return Err(Rejection::invalid("expiry", "the expiry time is in the past"));
        }
        // Expired credentials release their names and do not count towards the limit.
        let mut credentials = self.credentials.clone();
        let expired = credentials.all().values().filter(|known| known.has_expired(stamp.at));
        for id in expired.map(|known| known.id).collect::<Vec<_>>() {
            credentials.remove(id)?;
        }
        credentials.check_new(credential.id, &credential.name)?;
        credentials.put(ClientCredential {
            version: stamp.version,
            created_at: stamp.at,
            ..credential.clone()
        });
        self.credentials = credentials;
        Ok(Applied::Done)
    }

    pub(super) fn remove_credential(&mut self, id: CredentialId) -> Outcome {
        self.credentials.remove(id).map(|_| Applied::Done)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        ClientCredential, Command,
        sample::{apply_one, bootstrapped, credential, credential_id},
    };

    #[test]
    fn expired_or_revoked_credentials_release_their_name() {
        let mut state = bootstrapped();
        let mut add = |at, id: u128, expires_at: u64| {
            let credential =
                ClientCredential { id: credential_id(id), ..credential("laptop", expires_at) };
            apply_one(&mut state, at, Command::AddCredential(Box::new(credential)))
        };
        assert!(add(2_000, 1, 5_000).is_ok());
        let taken = add(3_000, 2, 9_000).unwrap_err().to_string();
        assert!(
            taken.starts_with("the name laptop is already in use by client credential "),
            "{taken}"
        );
        assert!(add(5_000, 2, 9_000).is_ok());
        assert!(add(5_000, 3, 5_000).is_err(), "it would already be expired");
        assert_eq!(state.credentials().len(), 1);
        assert!(
            state
                .credential_by_name("laptop")
                .is_some_and(|credential| credential.id == credential_id(2))
        );
        let remove = Command::RemoveCredential { id: credential_id(2) };
        assert!(apply_one(&mut state, 6_000, remove.clone()).is_ok());
        assert!(apply_one(&mut state, 6_000, remove).is_err());
        assert!(state.credentials().is_empty());
    }
}
