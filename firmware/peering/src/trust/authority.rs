//! The cluster's certificate authority (CA). Every manager holds its key and can sign.

use std::{fmt, time::Duration};

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, Digest, JoinSecrets, NodeId, Timestamp,
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, date_time_ymd,
};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::trust::{
    certificate,
    identity::{self, PublicKey},
};

/// Default lifetime of a node certificate.
pub const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// How far certificates are backdated, for nodes whose clock is behind.
pub const BACK_DATED: Duration = Duration::from_secs(86_400);

/// The subject of a node certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subject {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The node ID.
    pub node: NodeId,
    /// The node's public key.
    pub public_key: PublicKey,
}

/// The CA could not be created or used.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The system random number generator failed.
    #[error("failed to get random bytes from the operating system")]
    Randomness,
    /// Key generation failed.
    #[error("cannot generate the CA key")]
    Key(#[source] rcgen::Error),
    /// The stored CA is corrupt.
    #[error("the cluster's certificate authority is corrupt")]
    Damaged(#[source] rcgen::Error),
    /// A certificate could not be signed.
    #[error("cannot sign a certificate for {subject}")]
    Sign {
        /// The certificate's subject.
        subject: String,
        /// The cause.
        #[source]
        source: rcgen::Error,
    },
}

/// Creates a new cluster's CA. Its certificate is valid at any date, because the bootstrapping
/// node's clock may not be set.
pub fn create(cluster: ClusterId) -> Result<CertificateAuthority, AuthorityError> {
    let key = KeyPair::generate_for(&PKCS_ED25519).map_err(AuthorityError::Key)?;
    let certificate = parameters(format!("Bramble cluster {cluster}"))
        .self_signed(&key)
        .map_err(|source| AuthorityError::Sign { subject: format!("cluster {cluster}"), source })?;
    Ok(CertificateAuthority {
        certificate: certificate.der().to_vec(),
        private_key: key.serialize_der(),
    })
}

fn parameters(name: String) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.not_before = date_time_ymd(1975, 1, 1);
    parameters.not_after = date_time_ymd(4096, 1, 1);
    parameters.distinguished_name = named(name);
    // The CA may have to cross-sign its successor.
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

/// The next CA in a rotation.
#[derive(Debug, Clone)]
pub struct Successor {
    /// The new CA.
    pub authority: CertificateAuthority,
    /// The fingerprint of its certificate.
    pub digest: Digest,
    /// Its certificate cross-signed by the previous CA, for peers that trust only that one.
    pub link: Vec<u8>,
}

/// Creates the CA that will replace the cluster's current one.
pub fn create_successor(cluster: &Cluster) -> Result<Successor, AuthorityError> {
    let before = Authority::load(&cluster.authority)?;
    let key = KeyPair::generate_for(&PKCS_ED25519).map_err(AuthorityError::Key)?;
    // Verifiers look up issuers by name, so each CA needs a distinct one.
    let number = identity::random_u128().ok_or(AuthorityError::Randomness)? >> 96;
    let mut parameters = parameters(format!("Bramble cluster {} {number:08x}", cluster.id));
    let subject = || format!("the next CA of cluster {}", cluster.id);
    let error = |source| AuthorityError::Sign { subject: subject(), source };
    let certificate = parameters.self_signed(&key).map_err(error)?.der().to_vec();
    parameters.use_authority_key_identifier_extension = true;
    let link = parameters.signed_by(&key, &before.issuer).map_err(error)?.der().to_vec();
    let digest = fingerprint(&certificate);
    let authority = CertificateAuthority { certificate, private_key: key.serialize_der() };
    Ok(Successor { authority, digest, link })
}

/// The trust roots: the current CA and the previous ones that are still trusted.
pub(crate) fn trusted(cluster: &Cluster) -> Vec<u8> {
    let former = cluster.former_authorities.iter().filter(|former| former.is_trusted);
    let former = former.flat_map(|former| &former.certificate);
    cluster.authority.certificate.iter().chain(former).copied().collect()
}

/// The cross-signed certificates that chain previous CAs to the current one.
pub fn links(cluster: &Cluster) -> Vec<u8> {
    cluster.former_authorities.iter().flat_map(|former| &former.successor).copied().collect()
}

/// Returns a CA certificate's subject and public key in DER.
pub fn signer(certificate: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some((parsed.subject().as_raw().to_vec(), parsed.public_key().raw.to_vec()))
}

/// Generates join secrets for a new cluster or a token rotation.
pub fn generate_join_secrets() -> Result<JoinSecrets, AuthorityError> {
    let generate =
        || identity::random_u128().map(u128::to_le_bytes).ok_or(AuthorityError::Randomness);
    Ok(JoinSecrets { worker: generate()?, manager: generate()? })
}

/// The fingerprint of a CA certificate, as used in join tokens.
pub fn fingerprint(certificate: &[u8]) -> Digest {
    identity::sha256(certificate)
}

/// A certificate authority that is ready to sign.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Loads the CA from the cluster state.
    pub fn load(authority: &CertificateAuthority) -> Result<Self, AuthorityError> {
        let key = PrivatePkcs8KeyDer::from(authority.private_key.as_slice());
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)
            .map_err(AuthorityError::Damaged)?;
        let certificate = CertificateDer::from(authority.certificate.as_slice());
        let issuer =
            Issuer::from_ca_cert_der(&certificate, key).map_err(AuthorityError::Damaged)?;
        Ok(Self { issuer })
    }

    /// Signs a node certificate (DER), valid from [`BACK_DATED`] before `now` until `lifetime`
    /// after it. The usual lifetime is [`CERTIFICATE_LIFETIME`].
    pub fn sign(
        &self,
        subject: &Subject,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Vec<u8>, AuthorityError> {
        let error =
            |source| AuthorityError::Sign { subject: format!("node {}", subject.node), source };
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = named(format!("Bramble node {}", subject.node));
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let name = certificate::subject_name(subject.cluster, subject.node);
        parameters.subject_alt_names = vec![SanType::URI(name.try_into().map_err(error)?)];
        self.certify(parameters, &subject.public_key, now, now + lifetime).map_err(error)
    }

    /// Signs a certificate (DER), valid from [`BACK_DATED`] before `now` to `until`.
    pub(super) fn certify(
        &self,
        mut parameters: CertificateParams,
        key: &impl PublicKeyData,
        now: Timestamp,
        until: Timestamp,
    ) -> Result<Vec<u8>, rcgen::Error> {
        let epoch = date_time_ymd(1970, 1, 1);
        let at = |instant: Timestamp| epoch + Duration::from_secs(instant.as_millis() / 1_000);
        parameters.not_before = at(now - BACK_DATED);
        parameters.not_after = at(until);
        parameters.use_authority_key_identifier_extension = true;
        Ok(parameters.signed_by(key, &self.issuer)?.der().to_vec())
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Authority(..)")
    }
}

pub(super) fn named(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}
