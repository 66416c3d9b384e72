//! Parsing and verification of node certificates, and the rustls verifiers built on them.

use std::{fmt, sync::Arc};

use bramble_cluster::{ClusterId, Digest, NodeId, Timestamp};
use ring::digest::SHA256_OUTPUT_LEN;
use rustls::{
    CertificateError as TlsCertificateError, ConnectionCommon, DigitallySignedStruct,
    DistinguishedName, Error as TlsError, PeerIncompatible, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use x509_parser::{
    extensions::GeneralName,
    prelude::{FromDer, X509Certificate},
};

use crate::trust::{
    chain,
    clock::unix_time,
    identity::{self, PublicKey},
};

/// The contents of a verified node certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeCertificate {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The node ID.
    pub node: NodeId,
    /// The node's key.
    pub public_key: PublicKey,
    /// Start of the validity period.
    pub not_before: Timestamp,
    /// End of the validity period.
    pub not_after: Timestamp,
}

/// Why a certificate was rejected.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The certificate is malformed.
    #[error("the certificate is malformed")]
    Unreadable,
    /// The certificate has no cluster and node ID.
    #[error("the certificate contains no node ID")]
    Nameless,
    /// The cluster's CA did not sign the certificate.
    #[error("the certificate is not signed by the cluster's CA")]
    Foreign(#[source] rustls::Error),
}

/// The name of a node in its certificate: a URI.
pub(crate) fn subject_name(cluster: ClusterId, node: NodeId) -> String {
    format!("bramble://{cluster}/{node}")
}

impl NodeCertificate {
    /// Verifies a certificate against a CA. Cross-signed certificates may follow `certificate`, and
    /// further trust roots may follow `authority`.
    ///
    /// Does not check the validity period; see [`Self::has_expired`]. A certificate that is not
    /// *yet* valid is trusted: the CA signed it, so the local clock must be behind.
    pub fn verify(certificate: &[u8], authority: &[u8]) -> Result<Self, CertificateError> {
        let contents = Self::read(chain::first(certificate))?;
        let mut roots = RootCertStore::empty();
        for trusted in chain::split(authority) {
            roots.add(trusted.into_owned()).map_err(|_| CertificateError::Unreadable)?;
        }
        let presented = chain::split(certificate);
        let (certificate, intermediates) =
            presented.split_first().ok_or(CertificateError::Unreadable)?;
        let parsed = ParsedCertificate::try_from(certificate);
        verify_server_cert_signed_by_trust_anchor(
            &parsed.map_err(|_| CertificateError::Unreadable)?,
            &roots,
            intermediates,
            unix_time(contents.not_before),
            crate::crypto_provider().signature_verification_algorithms.all,
        )
        .map_err(CertificateError::Foreign)?;
        Ok(contents)
    }

    /// Whether the certificate has expired. Its holder may have been offline, or `now` be wrong.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        now > self.not_after
    }

    /// The renewal time, two thirds into the validity period.
    pub fn renew_at(&self) -> Timestamp {
        self.not_before + self.not_after.since(self.not_before) * 2 / 3
    }

    /// Parses a certificate without verifying it.
    pub(crate) fn read(certificate: &[u8]) -> Result<Self, CertificateError> {
        let (rest, parsed) =
            X509Certificate::from_der(certificate).map_err(|_| CertificateError::Unreadable)?;
        if !rest.is_empty() {
            return Err(CertificateError::Unreadable);
        }
        let key = parsed.public_key().subject_public_key.data.as_ref();
        let public_key: [u8; SHA256_OUTPUT_LEN] =
            key.try_into().map_err(|_| CertificateError::Nameless)?;
        let names = parsed.subject_alternative_name().map_err(|_| CertificateError::Unreadable)?;
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let (cluster, node) =
            names.iter().find_map(parse_name).ok_or(CertificateError::Nameless)?;
        let at = |seconds: i64| {
            Timestamp::from_millis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000))
        };
        let validity = parsed.validity();
        Ok(Self {
            cluster,
            node,
            public_key: PublicKey(public_key),
            not_before: at(validity.not_before.timestamp()),
            not_after: at(validity.not_after.timestamp()),
        })
    }
}

fn parse_name(name: &GeneralName<'_>) -> Option<(ClusterId, NodeId)> {
    let GeneralName::URI(uri) = name else { return None };
    let (cluster, node) = uri.strip_prefix("bramble://")?.split_once('/')?;
    Some((cluster.parse().ok()?, node.parse().ok()?))
}

/// Appended to a node ID to form its TLS server name.
const SUFFIX: &str = ".bramble.internal";

/// A node's TLS server name.
pub(crate) fn server_name(node: NodeId) -> Option<ServerName<'static>> {
    ServerName::try_from(format!("{node}{SUFFIX}")).ok()
}

/// Accepts any node that the cluster's CA has ever certified. [`crate::MemberList`] decides whether
/// it is still a member.
pub(crate) struct MemberVerifier {
    provider: Arc<CryptoProvider>,
    cluster: ClusterId,
    authority: Vec<u8>,
}

impl MemberVerifier {
    pub(crate) fn new(
        provider: Arc<CryptoProvider>,
        cluster: ClusterId,
        authority: Vec<u8>,
    ) -> Self {
        Self { provider, cluster, authority }
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<NodeCertificate, TlsError> {
        let presented = joined(certificate, intermediates);
        let verified = NodeCertificate::verify(&presented, &self.authority).map_err(tls_error)?;
        if verified.cluster != self.cluster {
            return Err(TlsCertificateError::ApplicationVerificationFailure.into());
        }
        Ok(verified)
    }
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let node = self.verify(certificate, intermediates)?.node;
        let ServerName::DnsName(expected) = server_name else {
            return Err(TlsCertificateError::NotValidForName.into());
        };
        if expected.as_ref().strip_suffix(SUFFIX) != Some(node.to_string().as_str()) {
            return Err(TlsCertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies members that connect to this node. The certificate can be optional, to allow joins.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    members: MemberVerifier,
    is_required: bool,
}

impl ClientVerifier {
    pub(crate) const fn new(members: MemberVerifier, is_required: bool) -> Self {
        Self { members, is_required }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        self.members.verify(certificate, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.members.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.members.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies the server during a join. With a token, the certificate must chain to the token's CA.
/// Otherwise any is accepted, because both sides then prove the cluster key.
pub(crate) struct JoinVerifier {
    provider: Arc<CryptoProvider>,
    authority: Option<Digest>,
}

impl JoinVerifier {
    pub(crate) const fn new(provider: Arc<CryptoProvider>, authority: Option<Digest>) -> Self {
        Self { provider, authority }
    }
}

impl ServerCertVerifier for JoinVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        if let Some(fingerprint) = self.authority {
            let authority = intermediates
                .iter()
                .find(|certificate| identity::sha256(certificate) == fingerprint)
                .ok_or(TlsCertificateError::UnknownIssuer)?;
            let presented = joined(certificate, intermediates);
            NodeCertificate::verify(&presented, authority).map_err(tls_error)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn joined(certificate: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Vec<u8> {
    std::iter::once(certificate).chain(others).flat_map(|it| it.iter().copied()).collect()
}

/// The peer's certificate chain as concatenated DER.
pub(crate) fn peer_certificate<Data>(connection: &ConnectionCommon<Data>) -> Option<Vec<u8>> {
    let (first, others) = connection.peer_certificates()?.split_first()?;
    Some(joined(first, others))
}

fn tls_error(error: CertificateError) -> TlsError {
    match error {
        CertificateError::Unreadable => TlsCertificateError::BadEncoding.into(),
        CertificateError::Nameless => TlsCertificateError::ApplicationVerificationFailure.into(),
        CertificateError::Foreign(error) => error,
    }
}

impl fmt::Debug for MemberVerifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "MemberVerifier({})", self.cluster)
    }
}

impl fmt::Debug for JoinVerifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("JoinVerifier").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramble_cluster::CertificateAuthority;
    use proptest::prelude::{any, proptest};

    use super::*;
    use crate::trust::authority::{self, Authority, BACK_DATED, CERTIFICATE_LIFETIME, Subject};

    const NOW: Timestamp = Timestamp::from_millis(1_900_000_000_000);

    fn subject() -> Subject {
        Subject {
            cluster: ClusterId::from_random(1),
            node: NodeId::from_random(2),
            public_key: PublicKey([3; 32]),
        }
    }

    fn signed() -> anyhow::Result<(CertificateAuthority, Vec<u8>)> {
        let cluster = authority::create(subject().cluster)?;
        let certificate = Authority::load(&cluster)?.sign(&subject(), NOW, CERTIFICATE_LIFETIME)?;
        Ok((cluster, certificate))
    }

    #[test]
    fn a_signed_certificate_contains_its_subject_and_validity() -> anyhow::Result<()> {
        let (cluster, certificate) = signed()?;
        let parsed = NodeCertificate::verify(&certificate, &cluster.certificate)?;
        let Subject { cluster, node, public_key } = subject();
        assert_eq!((parsed.cluster, parsed.node, parsed.public_key), (cluster, node, public_key));
        assert_eq!(parsed.not_before, NOW - BACK_DATED);
        assert_eq!(parsed.not_after, NOW + CERTIFICATE_LIFETIME);
        assert!(parsed.renew_at() > NOW && parsed.renew_at() < parsed.not_after);
        Ok(())
    }

    #[test]
    fn another_clusters_certificate_is_refused() -> anyhow::Result<()> {
        let (_, certificate) = signed()?;
        // Same names but a different key: trust does not depend on names.
        let other = authority::create(subject().cluster)?;
        let refused = NodeCertificate::verify(&certificate, &other.certificate);
        assert!(matches!(refused, Err(CertificateError::Foreign(_))), "{refused:?}");
        Ok(())
    }

    #[test]
    fn a_certificate_is_valid_at_any_time_before_expiry() -> anyhow::Result<()> {
        let (cluster, certificate) = signed()?;
        let parsed = NodeCertificate::verify(&certificate, &cluster.certificate)?;
        assert!(!parsed.has_expired(Timestamp::from_millis(0)));
        assert!(!parsed.has_expired(NOW + CERTIFICATE_LIFETIME));
        assert!(parsed.has_expired(NOW + CERTIFICATE_LIFETIME + Duration::from_secs(1)));
        Ok(())
    }

    #[test]
    fn a_changed_certificate_is_refused() -> anyhow::Result<()> {
        let (cluster, certificate) = signed()?;
        for index in 0..certificate.len() {
            let mut changed = certificate.clone();
            changed[index] ^= 1;
            let result = NodeCertificate::verify(&changed, &cluster.certificate);
            assert!(result.is_err(), "byte {index} may be changed");
        }
        Ok(())
    }

    proptest! {
        #[test]
        fn parsing_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = NodeCertificate::verify(&bytes, &bytes);
        }

        #[test]
        fn corruption_does_not_panic_the_parser(index in 0usize..400, value in any::<u8>()) {
            let (cluster, mut certificate) = signed().expect("signing works");
            let index = index % certificate.len();
            certificate[index] = value;
            let _ = NodeCertificate::verify(
                &certificate, &cluster.certificate);
        }
    }
}
