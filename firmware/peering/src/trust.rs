//! This node's membership and the TLS configurations derived from it.

pub mod authority;
pub(crate) mod certificate;
pub(crate) mod chain;
pub(crate) mod clock;
pub mod credential;
pub(crate) mod current_key;
pub(crate) mod disk_key;
pub(crate) mod identity;
pub(crate) mod lock;
pub mod private_file;
pub(crate) mod secrets;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{ClusterId, Digest, MappedAuthority, NodeId, Peer, Timestamp};
use rustls::{
    ClientConfig, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer},
    server::NoServerSessionStorage,
    version::TLS13,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    Clock, Identity, NodeCertificate, Protocol,
    trust::{
        certificate::{CertificateError, ClientVerifier, JoinVerifier, MemberVerifier},
        private_file::StoreError,
    },
};

const MEMBERSHIP_FILE: &str = "membership";

/// Whether this node is a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Membership {
    /// The node is discovering or bootstrapping a cluster.
    #[default]
    Discovering,
    /// The node belongs to a cluster.
    Member(Arc<Member>),
}

impl Membership {
    /// The membership, if there is one.
    pub fn member(&self) -> Option<&Arc<Member>> {
        match self {
            Self::Discovering => None,
            Self::Member(member) => Some(member),
        }
    }
}

/// This node's membership credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// When the cluster was bootstrapped.
    pub bootstrapped_at: Timestamp,
    /// The CA certificate in DER, followed by those of previous CAs that are still trusted.
    pub authority: Vec<u8>,
    /// This node's certificate in DER, followed by cross-signed certificates from previous CAs.
    pub certificate: Vec<u8>,
    /// The last saved managers, to contact after a restart.
    pub managers: Vec<Peer>,
}

impl Member {
    /// Whether the issuer and the trusted CAs match the cluster's.
    pub(crate) fn is_certified_by(&self, desired: &MappedAuthority) -> bool {
        let trusted = chain::split(&self.authority);
        let first = trusted.first().map(|first| authority::fingerprint(first));
        let former = u32::try_from(trusted.len().saturating_sub(1)).unwrap_or(u32::MAX);
        (first, former) == (Some(desired.digest), desired.former)
    }
}

/// A membership could not be installed or renewed.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The membership could not be saved.
    #[error("failed to save this node's membership")]
    Store(#[source] StoreError),
    /// The certificate failed verification.
    #[error("the certificate was rejected")]
    Certificate(#[source] CertificateError),
    /// The certificate names another node, cluster or key.
    #[error("the certificate is not for this node")]
    NotOurs,
    /// The keys and certificates do not form a valid TLS configuration.
    #[error("the certificate cannot be used")]
    Tls(#[source] rustls::Error),
}

/// Membership and TLS configurations. Clones share state.
#[derive(Clone)]
pub(crate) struct Trust(Arc<Inner>);

struct Inner {
    identity: Identity,
    clock: Clock,
    file: MembershipFile,
    provider: Arc<CryptoProvider>,
    membership: watch::Sender<Membership>,
    /// The CA that the cluster currently requires.
    authority: watch::Sender<Option<MappedAuthority>>,
    /// Rebuilt for each new certificate.
    servers: Mutex<Option<Servers>>,
    /// Whether this node has switched clusters since startup. Locked while saving the membership.
    has_moved: Mutex<bool>,
}

#[derive(Clone)]
struct Servers {
    member: Arc<ServerConfig>,
    join: Arc<ServerConfig>,
}

impl Trust {
    pub(crate) fn load(
        directory: &Path,
        identity: Identity,
        clock: Clock,
    ) -> Result<Self, MembershipError> {
        let file = MembershipFile::new(directory);
        let loaded = file.load();
        let (membership, _) = watch::channel(Membership::Discovering);
        let provider = Arc::new(crypto_provider());
        let servers = Mutex::new(None);
        let authority = watch::Sender::default();
        let has_moved = Mutex::default();
        let inner =
            Inner { identity, clock, file, provider, membership, authority, servers, has_moved };
        let trust = Self(Arc::new(inner));
        // An expired certificate can still be renewed. A membership that is corrupt or belongs to a
        // discarded identity is deleted, and the node rejoins with the cluster key.
        let usable = match loaded {
            Ok(None) => return Ok(trust),
            Ok(Some(member)) => trust.check(&member).map(|_| member),
            Err(StoreError::Damaged { path }) => {
                let advice = "the node rejoins with its cluster key, or with `docker swarm join`";
                bramble_durable::corruption::report(&path, advice);
                Err(MembershipError::Store(StoreError::Damaged { path }))
            }
            Err(error) => return Err(MembershipError::Store(error)),
        };
        match usable {
            Ok(member) => trust.install(member)?,
            Err(error) => {
                tracing::error!(%error, "this node's membership is invalid; restarting discovery");
                trust.0.file.remove().map_err(MembershipError::Store)?;
            }
        }
        Ok(trust)
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    pub(crate) fn node(&self) -> NodeId {
        self.0.identity.id()
    }

    /// Records a member's clock reading. This node's own readings are ignored.
    pub(crate) fn learn_time(&self, member: NodeId, reported: Timestamp) {
        if member != self.node() {
            self.0.clock.learn(member, reported);
        }
    }

    pub(crate) fn membership(&self) -> watch::Receiver<Membership> {
        self.0.membership.subscribe()
    }

    pub(crate) fn member(&self) -> Option<Arc<Member>> {
        self.0.membership.borrow().member().cloned()
    }

    /// This node's parsed certificate, or `None` if it is not a member.
    pub(crate) fn certificate(&self) -> Option<NodeCertificate> {
        let member = self.member()?;
        self.check(&member).ok()
    }

    /// Sets the CA that the cluster currently requires.
    pub(crate) fn set_authority(&self, authority: Option<MappedAuthority>) {
        self.0.authority.send_if_modified(|known| std::mem::replace(known, authority) != authority);
    }

    /// See [`Self::set_authority`].
    pub(crate) fn authority(&self) -> watch::Receiver<Option<MappedAuthority>> {
        self.0.authority.subscribe()
    }

    /// The CA that signed this node's certificate. `None` until the first CA rotation.
    pub(crate) fn signed_by(&self) -> Option<Digest> {
        let member = self.member()?;
        let has_links = chain::split(&member.certificate).len() > 1;
        let is_known = has_links || self.0.authority.borrow().is_some();
        is_known.then(|| authority::fingerprint(chain::first(&member.authority)))
    }

    /// Installs a new or renewed membership, saving it before watchers are notified.
    pub(crate) fn set_membership(&self, member: Member) -> Result<(), MembershipError> {
        // Expiry is not checked, because either this clock or the signer's may be wrong.
        self.check(&member)?;
        let mut has_moved = self.0.has_moved.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.file.save(&member).map_err(MembershipError::Store)?;
        *has_moved |= self.member().is_some_and(|former| former.cluster != member.cluster);
        if let Err(error) = self.0.clock.save() {
            tracing::warn!(%error, "failed to save the cluster time");
        }
        self.install(member)
    }

    /// Whether the saved list lacks one of the other `managers`. That one may soon be the only
    /// manager, and after a restart this node would then be unable to reach the leader.
    pub(crate) fn has_unsaved_manager(&self, managers: &[Peer]) -> bool {
        self.member().is_some_and(|member| {
            let mut others = managers.iter().filter(|peer| peer.id != self.0.identity.id());
            others.any(|peer| member.managers.iter().all(|saved| saved.id != peer.id))
        })
    }

    /// Saves the managers for the next start. Writes only if the set changed or a manager has none
    /// of its saved addresses, because address order changes constantly.
    pub(crate) fn save_managers(&self, managers: Vec<Peer>) -> Result<(), MembershipError> {
        let has_moved = self.0.has_moved.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(member) = self.member() else { return Ok(()) };
        // The previous cluster's log lists this node as sole manager until the daemon exits.
        if *has_moved && managers.iter().all(|manager| manager.id == self.0.identity.id()) {
            return Ok(());
        }
        let is_known = |current: &Peer| {
            member.managers.iter().any(|saved| {
                let shares_address =
                    saved.addresses.iter().any(|address| current.addresses.contains(address));
                saved.id == current.id && (shares_address || current.addresses.is_empty())
            })
        };
        let is_same = managers.len() == member.managers.len() && managers.iter().all(is_known);
        if managers.is_empty() || is_same {
            return Ok(());
        }
        let member = Member { managers, ..Member::clone(&member) };
        self.0.file.save(&member).map_err(MembershipError::Store)?;
        self.install(member)
    }

    /// Deletes the membership.
    pub(crate) fn leave(&self) -> Result<(), MembershipError> {
        self.0.file.remove().map_err(MembershipError::Store)?;
        *self.servers() = None;
        self.0.membership.send_replace(Membership::Discovering);
        Ok(())
    }

    /// The TLS server configuration, or `None` if this node is not a member.
    pub(crate) fn server(&self, protocol: Protocol) -> Option<Arc<ServerConfig>> {
        let servers = self.servers();
        let servers = servers.as_ref()?;
        Some(match protocol {
            Protocol::Join => servers.join.clone(),
            _ => servers.member.clone(),
        })
    }

    /// The TLS client configuration, or `None` if this node is not a member. The caller checks
    /// certificate expiry after the handshake.
    pub(crate) fn client(
        &self,
        protocol: Protocol,
    ) -> Result<Option<ClientConfig>, MembershipError> {
        let Some(member) = self.member() else { return Ok(None) };
        let verifier = self.verifier(&member);
        let (chain, key) = self.credentials(&member, false);
        let config = ClientConfig::builder_with_details(
            self.0.provider.clone(),
            Arc::new(self.0.clock.clone()),
        )
        .with_protocol_versions(&[&TLS13])
        .map_err(MembershipError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(chain, key.into())
        .map_err(MembershipError::Tls)?;
        Ok(Some(finish(config, protocol)))
    }

    /// The TLS client configuration for joining. Given a CA fingerprint, the peer's certificate
    /// must chain to that CA.
    pub(crate) fn join_client(
        &self,
        authority: Option<Digest>,
    ) -> Result<ClientConfig, MembershipError> {
        let verifier = JoinVerifier::new(self.0.provider.clone(), authority);
        let config = ClientConfig::builder_with_details(
            self.0.provider.clone(),
            Arc::new(self.0.clock.clone()),
        )
        .with_protocol_versions(&[&TLS13])
        .map_err(MembershipError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
        Ok(finish(config, Protocol::Join))
    }

    fn check(&self, member: &Member) -> Result<NodeCertificate, MembershipError> {
        let Member { certificate, authority, .. } = member;
        let certificate = NodeCertificate::verify(certificate, authority)
            .map_err(MembershipError::Certificate)?;
        let is_ours = certificate.node == self.node()
            && certificate.cluster == member.cluster
            && certificate.public_key == self.0.identity.public_key();
        if is_ours { Ok(certificate) } else { Err(MembershipError::NotOurs) }
    }

    fn install(&self, member: Member) -> Result<(), MembershipError> {
        let server = |requires_certificate, protocols: Vec<Vec<u8>>| {
            let verifier = ClientVerifier::new(self.verifier(&member), requires_certificate);
            let (chain, key) = self.credentials(&member, true);
            let mut config = ServerConfig::builder_with_details(
                self.0.provider.clone(),
                Arc::new(self.0.clock.clone()),
            )
            .with_protocol_versions(&[&TLS13])
            .map_err(MembershipError::Tls)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(chain, key.into())
            .map_err(MembershipError::Tls)?;
            // A resumed session would not present its certificate again.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            config.alpn_protocols = protocols;
            Ok(Arc::new(config))
        };
        let name = |protocol: &Protocol| protocol.name().as_bytes().to_vec();
        let others = Protocol::ALL.iter().filter(|protocol| **protocol != Protocol::Join);
        let servers = Servers {
            member: server(true, others.map(name).collect())?,
            join: server(false, vec![name(&Protocol::Join)])?,
        };
        *self.servers() = Some(servers);
        self.0.membership.send_replace(Membership::Member(Arc::new(member)));
        Ok(())
    }

    fn verifier(&self, member: &Member) -> MemberVerifier {
        let Member { cluster, authority, .. } = member.clone();
        MemberVerifier::new(self.0.provider.clone(), cluster, authority)
    }

    fn credentials(
        &self,
        member: &Member,
        has_authority: bool,
    ) -> (Vec<CertificateDer<'static>>, PrivatePkcs8KeyDer<'static>) {
        let mut chain = chain::split(&member.certificate);
        if has_authority {
            // For clients that have only the CA's fingerprint.
            chain.extend(chain::split(&member.authority));
        }
        let chain = chain.into_iter().map(CertificateDer::into_owned).collect();
        (chain, PrivatePkcs8KeyDer::from(self.0.identity.private_key().to_vec()))
    }

    fn servers(&self) -> MutexGuard<'_, Option<Servers>> {
        self.0.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Trust({})", self.node())
    }
}

fn finish(mut config: ClientConfig, protocol: Protocol) -> ClientConfig {
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config.alpn_protocols = vec![protocol.name().as_bytes().to_vec()];
    config
}

#[derive(Serialize, Deserialize)]
enum Stored {
    V1 {
        cluster: ClusterId,
        #[serde(rename = "founded_at")]
        bootstrapped_at: Timestamp,
        authority: Vec<u8>,
        certificate: Vec<u8>,
        managers: Vec<Peer>,
    },
}

/// The file that holds the membership.
#[derive(Debug)]
pub(crate) struct MembershipFile(PathBuf);

impl MembershipFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(directory.join(MEMBERSHIP_FILE))
    }

    pub(crate) fn load(&self) -> Result<Option<Member>, StoreError> {
        let Some(bytes) = private_file::read(&self.0)? else { return Ok(None) };
        let Stored::V1 { cluster, bootstrapped_at, authority, certificate, managers } =
            postcard::from_bytes(&bytes)
                .map_err(|_| StoreError::Damaged { path: self.0.clone() })?;
        Ok(Some(Member { cluster, bootstrapped_at, authority, certificate, managers }))
    }

    pub(crate) fn save(&self, member: &Member) -> Result<(), StoreError> {
        let Member { cluster, bootstrapped_at, authority, certificate, managers } = member.clone();
        private_file::save(
            &self.0,
            &Stored::V1 { cluster, bootstrapped_at, authority, certificate, managers },
        )
    }

    pub(crate) fn remove(&self) -> Result<(), StoreError> {
        private_file::remove(&self.0)
    }
}

/// The algorithms of TLS connections to a node.
#[expect(
    deprecated,
    reason = "`ring` has no post-quantum key exchange; see docs/design/dependencies.md"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::NodeId;

    use super::*;

    #[test]
    fn the_disk_format_is_stable() -> anyhow::Result<()> {
        let member = Member {
            cluster: ClusterId::from_random(5),
            bootstrapped_at: Timestamp::from_millis(9),
            authority: vec![1, 2],
            certificate: vec![3],
            managers: vec![Peer {
                id: NodeId::from_random(6),
                addresses: vec!["10.0.0.1:7420".parse()?],
            }],
        };
        let directory = tempfile::tempdir()?;
        let file = MembershipFile::new(directory.path());
        file.save(&member)?;
        assert_eq!(
            hex::encode(std::fs::read(directory.path().join(MEMBERSHIP_FILE))?),
            "00050902010201030106 01000a000001fc39".replace(' ', "")
        );
        assert_eq!(file.load()?, Some(member));
        file.remove()?;
        assert_eq!(file.load()?, None);
        Ok(())
    }
}
