//! Whom this board trusts and how it shows who it is: its membership and the TLS that follows.

pub mod access;
pub mod authority;
pub(crate) mod certificate;
pub(crate) mod chain;
pub(crate) mod clock;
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

/// Where the membership is kept.
const MEMBERSHIP_FILE: &str = "membership";

/// Whether this board is a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Membership {
    /// It is not: it looks for a cluster, or founds one.
    #[default]
    Seeking,
    /// It is.
    Member(Arc<Member>),
}

impl Membership {
    /// The membership, if there is one.
    pub fn member(&self) -> Option<&Arc<Member>> {
        match self {
            Self::Seeking => None,
            Self::Member(member) => Some(member),
        }
    }
}

/// What makes this board a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Of which cluster.
    pub cluster: ClusterId,
    /// When it was founded.
    pub founded_at: Timestamp,
    /// The certificate of the cluster's authority, DER. Behind it are those of former ones that are still
    /// trusted.
    pub authority: Vec<u8>,
    /// This node's certificate, DER. Behind it is what leads from former authorities to the one that signed
    /// it.
    pub certificate: Vec<u8>,
    /// The managers when this was last written: whom to ask after a restart.
    pub managers: Vec<Peer>,
}

impl Member {
    /// Whether its certificate, and what it trusts, are as the cluster wants them.
    pub(crate) fn is_certified_by(&self, wanted: &MappedAuthority) -> bool {
        let trusted = chain::split(&self.authority);
        let first = trusted.first().map(|first| authority::fingerprint(first));
        let former = u32::try_from(trusted.len().saturating_sub(1)).unwrap_or(u32::MAX);
        (first, former) == (Some(wanted.digest), wanted.former)
    }
}

/// This board could not become, or go on as, a member.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The membership could not be kept.
    #[error("failed to save this node's membership")]
    Store(#[source] StoreError),
    /// The certificate is not to be believed.
    #[error("the certificate was rejected")]
    Certificate(#[source] CertificateError),
    /// The certificate names another node, cluster or key.
    #[error("the certificate is not for this node")]
    NotOurs,
    /// The keys and certificates do not make a TLS configuration.
    #[error("the certificate cannot be used")]
    Tls(#[source] rustls::Error),
}

/// Membership and TLS configurations. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub(crate) struct Trust(Arc<Inner>);

struct Inner {
    identity: Identity,
    clock: Clock,
    file: MembershipFile,
    provider: Arc<CryptoProvider>,
    membership: watch::Sender<Membership>,
    /// What the cluster says that nodes should have certificates of.
    authority: watch::Sender<Option<MappedAuthority>>,
    /// Made anew with each certificate.
    servers: Mutex<Option<Servers>>,
    /// Whether this board has gone from one cluster to another since it started. Held while the membership
    /// is written.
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
        let (membership, _) = watch::channel(Membership::Seeking);
        let provider = Arc::new(ring::default_provider());
        let servers = Mutex::new(None);
        let authority = watch::Sender::default();
        let has_moved = Mutex::default();
        let inner =
            Inner { identity, clock, file, provider, membership, authority, servers, has_moved };
        let trust = Self(Arc::new(inner));
        // One that ran out while the board was off still serves to ask for the next. One that is
        // damaged, or of an identity that was given up, is forgotten: the key lets the board in again.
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

    /// Takes in what a member's own clock shows. This board itself is no witness.
    pub(crate) fn learn_time(&self, member: NodeId, told: Timestamp) {
        if member != self.node() {
            self.0.clock.learn(member, told);
        }
    }

    pub(crate) fn membership(&self) -> watch::Receiver<Membership> {
        self.0.membership.subscribe()
    }

    pub(crate) fn member(&self) -> Option<Arc<Member>> {
        self.0.membership.borrow().member().cloned()
    }

    /// What our own certificate says; `None` while seeking.
    pub(crate) fn certificate(&self) -> Option<NodeCertificate> {
        let member = self.member()?;
        self.check(&member).ok()
    }

    /// What the cluster says that nodes should have certificates of, and trust.
    pub(crate) fn set_authority(&self, authority: Option<MappedAuthority>) {
        self.0.authority.send_if_modified(|known| std::mem::replace(known, authority) != authority);
    }

    /// See [`Self::set_authority`].
    pub(crate) fn authority(&self) -> watch::Receiver<Option<MappedAuthority>> {
        self.0.authority.subscribe()
    }

    /// The authority that signed our certificate, once the cluster has had more than one.
    pub(crate) fn signed_by(&self) -> Option<Digest> {
        let member = self.member()?;
        let has_links = chain::split(&member.certificate).len() > 1;
        let is_known = has_links || self.0.authority.borrow().is_some();
        is_known.then(|| authority::fingerprint(chain::first(&member.authority)))
    }

    /// Becomes, or goes on as, a member: kept on disk before anyone is told.
    pub(crate) fn enter(&self, member: Member) -> Result<(), MembershipError> {
        // By whose clock it has run out, ours or the signer's, nobody knows.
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
    /// manager, and after a restart this node would then have no way to the leader.
    pub(crate) fn has_unsaved_manager(&self, managers: &[Peer]) -> bool {
        self.member().is_some_and(|member| {
            let mut others = managers.iter().filter(|peer| peer.id != self.0.identity.id());
            others.any(|peer| member.managers.iter().all(|saved| saved.id != peer.id))
        })
    }

    /// Keeps who manages, for the next start. Writes only if one came or went, or is nowhere where
    /// it was: the order in which addresses answer changes all the time.
    pub(crate) fn remember_managers(&self, managers: Vec<Peer>) -> Result<(), MembershipError> {
        let has_moved = self.0.has_moved.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(member) = self.member() else { return Ok(()) };
        // The log of the cluster that it gave up says so until the daemon has ended.
        if *has_moved && managers.iter().all(|manager| manager.id == self.0.identity.id()) {
            return Ok(());
        }
        let is_known = |now: &Peer| {
            member.managers.iter().any(|then| {
                let is_there = then.addresses.iter().any(|there| now.addresses.contains(there));
                then.id == now.id && (is_there || now.addresses.is_empty())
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

    /// Ceases to be a member.
    pub(crate) fn leave(&self) -> Result<(), MembershipError> {
        self.0.file.remove().map_err(MembershipError::Store)?;
        *self.servers() = None;
        self.0.membership.send_replace(Membership::Seeking);
        Ok(())
    }

    /// How to serve a conversation; `None` while seeking.
    pub(crate) fn server(&self, protocol: Protocol) -> Option<Arc<ServerConfig>> {
        let servers = self.servers();
        let servers = servers.as_ref()?;
        Some(match protocol {
            Protocol::Join => servers.join.clone(),
            _ => servers.member.clone(),
        })
    }

    /// How to open a conversation with a member; `None` while seeking. Whether a certificate that ran out will
    /// do is judged afterwards.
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

    /// How to ask a board that we do not know yet to let us in. With a fingerprint, it must belong
    /// to the cluster of that authority.
    pub(crate) fn stranger(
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
        let server = |acquaintance, protocols: Vec<Vec<u8>>| {
            let verifier = ClientVerifier::new(self.verifier(&member), acquaintance);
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
            // A resumed session would not show its certificate again.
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
            // For those who know the authority by its fingerprint alone.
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
        founded_at: Timestamp,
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
        let Stored::V1 { cluster, founded_at, authority, certificate, managers } =
            postcard::from_bytes(&bytes)
                .map_err(|_| StoreError::Damaged { path: self.0.clone() })?;
        Ok(Some(Member { cluster, founded_at, authority, certificate, managers }))
    }

    pub(crate) fn save(&self, member: &Member) -> Result<(), StoreError> {
        let Member { cluster, founded_at, authority, certificate, managers } = member.clone();
        private_file::save(
            &self.0,
            &Stored::V1 { cluster, founded_at, authority, certificate, managers },
        )
    }

    pub(crate) fn remove(&self) -> Result<(), StoreError> {
        private_file::remove(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::NodeId;

    use super::*;

    #[test]
    fn the_format_on_disk_does_not_change() -> anyhow::Result<()> {
        let member = Member {
            cluster: ClusterId::from_random(5),
            founded_at: Timestamp::from_millis(9),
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
