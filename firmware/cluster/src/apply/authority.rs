//! Commands about the CA and the unlock key.

use std::sync::Arc;

use super::{Stamp, no_cluster};
use crate::{
    Applied, CertificateAuthority, ClusterState, Digest, FormerAuthority, Kind, Outcome, Rejection,
    UnlockKey, Version, limits, rejection::check_version,
};

impl ClusterState {
    pub(super) fn replace_authority(
        &mut self,
        version: Version,
        (authority, digest, successor): (&CertificateAuthority, Digest, &[u8]),
        stamp: Stamp,
    ) -> Outcome {
        let cluster = self.cluster.as_mut().ok_or_else(no_cluster)?;
        check_version(Kind::Cluster, cluster.id, version, cluster.version)?;
        let lengths = [&authority.certificate, &authority.private_key].into_iter().map(Vec::len);
        if lengths.chain([successor.len()]).any(|length| length > limits::AUTHORITY_BYTES) {
            return Err(Rejection::over_limit("CA size in bytes", limits::AUTHORITY_BYTES));
        }
        let former = &cluster.former_authorities;
        if former.iter().filter(|former| former.is_trusted).count() >= limits::FORMER_AUTHORITIES {
            let reason = "unreachable nodes still depend on earlier CAs: bring them back or remove them \
                 before rotating again";
            return Err(Rejection::invalid("certificate authority", reason));
        }
        let cluster = Arc::make_mut(cluster);
        let replaced = std::mem::replace(&mut cluster.authority, authority.clone());
        cluster.former_authorities.insert(
            0,
            FormerAuthority {
                certificate: replaced.certificate,
                replaced_by: digest,
                successor: successor.to_vec(),
                is_trusted: true,
            },
        );
        cluster.former_authorities.truncate(limits::FORMER_AUTHORITIES);
        cluster.version = stamp.version;
        cluster.updated_at = stamp.at;
        Ok(Applied::Done)
    }

    pub(super) fn distrust_authorities(&mut self, digest: Digest, stamp: Stamp) -> Outcome {
        let cluster = self.cluster.as_mut().ok_or_else(no_cluster)?;
        if cluster.authority_digest() != Some(digest) || !cluster.is_authority_changing() {
            return Ok(Applied::Unchanged);
        }
        let cluster = Arc::make_mut(cluster);
        for former in &mut cluster.former_authorities {
            former.is_trusted = false;
        }
        cluster.updated_at = stamp.at;
        Ok(Applied::Done)
    }

    pub(super) fn set_unlock_key(&mut self, key: Option<&UnlockKey>, stamp: Stamp) -> Outcome {
        let cluster = self.cluster.as_mut().ok_or_else(no_cluster)?;
        if cluster.unlock_key.as_ref() == key {
            return Ok(Applied::Unchanged);
        }
        let cluster = Arc::make_mut(cluster);
        cluster.unlock_key = key.cloned();
        cluster.version = stamp.version;
        cluster.updated_at = stamp.at;
        Ok(Applied::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command,
        sample::{apply_one, bootstrapped},
    };

    fn replace(state: &mut ClusterState, number: u8) -> Outcome {
        let version = state.cluster().map(|cluster| cluster.version).unwrap_or_default();
        let authority = Box::new(CertificateAuthority {
            certificate: vec![number],
            private_key: vec![number, number],
        });
        let (digest, successor) = (Digest::from_bytes([number; 32]), vec![number, 0]);
        let command = Command::ReplaceAuthority { version, authority, digest, successor };
        apply_one(state, 5_000, command)
    }

    #[test]
    fn the_previous_ca_is_trusted_until_no_node_needs_it() {
        let mut state = bootstrapped();
        assert_eq!(state.cluster().and_then(crate::Cluster::authority_digest), None);
        assert_eq!(replace(&mut state, 7), Ok(Applied::Done));
        assert_eq!(replace(&mut state, 8), Ok(Applied::Done));
        let cluster = state.cluster().expect("the cluster exists");
        assert_eq!(cluster.authority.certificate, [8]);
        let former: Vec<_> =
            cluster.former_authorities.iter().map(|it| it.certificate.as_slice()).collect();
        assert_eq!(former, [&[7][..], &[1, 2]]);
        assert!(cluster.is_authority_changing());
        let distrust =
            |number| Command::DistrustAuthorities { digest: Digest::from_bytes([number; 32]) };
        assert_eq!(
            apply_one(&mut state, 6_000, distrust(7)),
            Ok(Applied::Unchanged),
            "a stale plan"
        );
        assert_eq!(apply_one(&mut state, 6_000, distrust(8)), Ok(Applied::Done));
        let cluster = state.cluster().expect("the cluster exists");
        assert!(!cluster.is_authority_changing());
        assert_eq!(cluster.former_authorities.len(), 2, "kept for peers that trust only those");
    }

    #[test]
    fn ca_rotations_are_serialized_and_limited() {
        let mut state = bootstrapped();
        let version = Version(99);
        let authority =
            Box::new(CertificateAuthority { certificate: Vec::new(), private_key: Vec::new() });
        let (digest, successor) = (Digest::from_bytes([1; 32]), Vec::new());
        let stale = Command::ReplaceAuthority { version, authority, digest, successor };
        assert!(matches!(apply_one(&mut state, 1, stale), Err(Rejection::Stale { .. })));
        for number in 0..u8::try_from(limits::FORMER_AUTHORITIES).expect("a small count") {
            assert_eq!(replace(&mut state, number), Ok(Applied::Done));
        }
        let rejection = replace(&mut state, 99).expect_err("a node may still rely on the first CA");
        assert!(rejection.to_string().contains("unreachable nodes still depend"), "{rejection}");
    }

    #[test]
    fn the_unlock_key_is_set_cleared_and_redacted() {
        let mut state = bootstrapped();
        let key = Some(UnlockKey([9; 32]));
        let set = |key: &Option<UnlockKey>| Command::SetUnlockKey { key: key.clone() };
        assert_eq!(apply_one(&mut state, 1, set(&key)), Ok(Applied::Done));
        assert_eq!(apply_one(&mut state, 1, set(&key)), Ok(Applied::Unchanged));
        assert_eq!(state.cluster().map(|cluster| &cluster.unlock_key), Some(&key));
        assert!(!format!("{state:?}").contains("9, 9"));
        assert_eq!(apply_one(&mut state, 1, set(&None)), Ok(Applied::Done));
    }
}
