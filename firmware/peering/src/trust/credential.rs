//! Client and server certificates for the remote Engine API.
//!
//! The cluster CA signs both kinds. Neither is interchangeable with a node certificate, which has
//! an Ed25519 key and a `bramble://…` name. These have P-256 keys, for browsers, and different
//! names, and each is restricted to client or server authentication.
//!
//! Client credentials are identified by their key in the network map. They therefore survive CA
//! rotation and the restore of a backup into another cluster.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use bramble_cluster::{
    ClientCredential, ClientCredentials, ClusterId, CredentialId, Digest, NetworkMap, Timestamp,
};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use rustls::{
    CertificateError as TlsCertificateError, DigitallySignedStruct, DistinguishedName,
    Error as TlsError, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime, pem::PemObject},
    server::{
        NoServerSessionStorage, ParsedCertificate, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
    version::{TLS12, TLS13},
};
use tokio::sync::watch;
use x509_parser::{
    extensions::GeneralName,
    prelude::{FromDer, X509Certificate},
};

use crate::trust::{
    authority::{Authority, AuthorityError, named},
    chain,
    clock::Clock,
    identity::sha256,
};

/// Lifetime of an API server certificate. Nodes renew it well before expiry.
pub const SERVER_LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// Names in every server certificate, in addition to the node's own names and addresses.
const COMMON_NAMES: [&str; 2] = ["bramble.local", "localhost"];

/// A client's certificate and private key. The cluster stores neither.
pub struct Credentials {
    /// The certificate in PEM.
    pub certificate: String,
    /// The private key in PEM.
    pub private_key: String,
    /// The digest of the public key, for [`ClientCredential::key`].
    pub key: Digest,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").field("key", &self.key).finish_non_exhaustive()
    }
}

/// Converts concatenated DER certificates to PEM blocks.
pub fn pem(certificates: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let certificates = chain::split(certificates);
    let texts = certificates.iter().map(|it| Pem::new("CERTIFICATE", it.as_ref()));
    texts.map(|text| pem::encode_config(&text, config)).collect()
}

impl Authority {
    /// Generates a client key and signs a certificate that expires with `credential`.
    pub fn issue(
        &self,
        cluster: ClusterId,
        credential: &ClientCredential,
        now: Timestamp,
    ) -> Result<Credentials, AuthorityError> {
        let error = |source| AuthorityError::Sign {
            subject: format!("access {}", credential.name),
            source,
        };
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(error)?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = named(credential.name.clone());
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let name = subject_name(cluster, credential.id).try_into().map_err(error)?;
        parameters.subject_alt_names = vec![SanType::URI(name)];
        let certificate =
            self.certify(parameters, &pair, now, credential.expires_at).map_err(error)?;
        Ok(Credentials {
            certificate: pem(&certificate),
            private_key: pair.serialize_pem(),
            key: sha256(&pair.subject_public_key_info()),
        })
    }

    /// Signs an API server certificate (PEM) for a key from [`ServerKey::public_key`]. It is
    /// valid by both `clocks`, because either may be wrong.
    pub fn sign_server(
        &self,
        public_key: &str,
        hostname: &str,
        addresses: &[IpAddr],
        clocks: [Timestamp; 2],
    ) -> Result<String, AuthorityError> {
        let error =
            |source| AuthorityError::Sign { subject: format!("the API of {hostname}"), source };
        let key = SubjectPublicKeyInfo::from_pem(public_key).map_err(error)?;
        let mut names: Vec<String> = COMMON_NAMES.map(str::to_owned).into();
        if is_domain(hostname) {
            names.extend([hostname.to_owned(), format!("{hostname}.local")]);
        }
        let mut parameters = CertificateParams::default();
        for name in names {
            let name = name.try_into().map_err(error)?;
            parameters.subject_alt_names.push(SanType::DnsName(name));
        }
        let local = IpAddr::from([127, 0, 0, 1]);
        let addresses = addresses.iter().filter(|address| !address.is_loopback()).copied();
        let addresses = std::iter::once(local).chain(addresses);
        parameters.subject_alt_names.extend(addresses.map(SanType::IpAddress));
        parameters.distinguished_name = named(format!("Bramble API of {hostname}"));
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let (earlier, later) = (clocks[0].min(clocks[1]), clocks[0].max(clocks[1]));
        let certificate = self.certify(parameters, &key, earlier, later + SERVER_LIFETIME);
        Ok(pem(&certificate.map_err(error)?))
    }
}

/// Whether a server certificate is valid at `now` and not yet due for renewal.
pub fn is_fresh(certified: &CertifiedKey, now: Timestamp) -> bool {
    let parsed = certified.cert.first().and_then(|der| X509Certificate::from_der(der).ok());
    let seconds = |at: Timestamp| (at.as_millis() / 1_000).cast_signed();
    parsed.is_some_and(|(_, parsed)| {
        parsed.validity().not_before.timestamp() <= seconds(now)
            && seconds(now + SERVER_LIFETIME / 3) < parsed.validity().not_after.timestamp()
    })
}

/// Whether `name` is valid as a DNS name in a certificate.
fn is_domain(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    (1..=200).contains(&name.len())
        && name.bytes().all(is_valid)
        && name.split('.').all(|label| !label.is_empty())
}

/// The API server's key, generated at each start and held only in memory.
#[derive(Debug)]
pub struct ServerKey(KeyPair);

impl ServerKey {
    /// Generates a key.
    pub fn generate() -> Result<Self, AuthorityError> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Self).map_err(AuthorityError::Key)
    }

    /// The public key in PEM.
    pub fn public_key(&self) -> String {
        self.0.public_key_pem()
    }

    /// Combines the key with its PEM certificate chain.
    pub fn certified(&self, certificates: &str) -> Result<CertifiedKey, TlsError> {
        let certificates = CertificateDer::pem_slice_iter(certificates.as_bytes());
        let certificates: Result<Vec<_>, _> = certificates.collect();
        let certificates = certificates.map_err(|_| TlsCertificateError::BadEncoding)?;
        let key = PrivatePkcs8KeyDer::from(self.0.serialize_der());
        CertifiedKey::from_der(certificates, key.into(), &crate::crypto_provider())
    }
}

/// The URI that identifies client credentials in their certificate.
fn subject_name(cluster: ClusterId, credential: CredentialId) -> String {
    format!("bramble-access://{cluster}/{credential}")
}

/// A parsed client certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CredentialCertificate {
    credential: CredentialId,
    key: Digest,
}

impl CredentialCertificate {
    /// Parses a certificate without verifying it. Returns `None` if it has no credential ID.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let names = parsed.subject_alternative_name().ok()??;
        let credential = names.value.general_names.iter().find_map(|name| {
            let GeneralName::URI(uri) = name else { return None };
            let (_cluster, credential) = uri.strip_prefix("bramble-access://")?.split_once('/')?;
            credential.parse().ok()
        })?;
        // Use exactly the key that rustls verifies handshake signatures with.
        let certificate = CertificateDer::from(certificate);
        let key = ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info();
        Some(Self { credential, key: sha256(&key) })
    }

    /// Returns the matching client credentials, unless they have expired.
    pub fn find<'all>(
        &self,
        credentials: &'all ClientCredentials,
        now: Timestamp,
    ) -> Option<&'all ClientCredential> {
        let credential = credentials.get(&self.credential)?;
        let key = credential.metrics_only.map_or(credential.key, |digests| digests.key);
        (key == self.key && !credential.has_expired(now)).then_some(credential)
    }
}

/// The TLS configuration of the remote API. The handshake succeeds only with client credentials
/// that are in the network map.
pub fn server_config(
    clock: Clock,
    maps: watch::Receiver<Arc<NetworkMap>>,
    certificate: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, TlsError> {
    config(clock, maps, certificate, true)
}

/// The TLS configuration for endpoints with other authentication, such as a password. A client
/// certificate is optional, but must be valid if presented.
pub fn optional_server_config(
    clock: Clock,
    maps: watch::Receiver<Arc<NetworkMap>>,
    certificate: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, TlsError> {
    config(clock, maps, certificate, false)
}

fn config(
    clock: Clock,
    maps: watch::Receiver<Arc<NetworkMap>>,
    certificate: Arc<dyn ResolvesServerCert>,
    is_required: bool,
) -> Result<ServerConfig, TlsError> {
    let provider = Arc::new(crate::crypto_provider());
    let verifier =
        CredentialVerifier { provider: provider.clone(), clock: clock.clone(), maps, is_required };
    let mut config = ServerConfig::builder_with_details(provider, Arc::new(clock))
        .with_protocol_versions(&[&TLS13, &TLS12])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(certificate);
    // A resumed session would not present its certificate again.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Accepts the client credentials in the network map.
#[derive(Debug)]
struct CredentialVerifier {
    provider: Arc<CryptoProvider>,
    clock: Clock,
    maps: watch::Receiver<Arc<NetworkMap>>,
    /// Whether a client certificate is mandatory.
    is_required: bool,
}

impl ClientCertVerifier for CredentialVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    /// Empty, because some clients withhold a certificate that does not seem to match the hints.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let parsed = CredentialCertificate::read(certificate);
        let parsed = parsed.ok_or(TlsCertificateError::ApplicationVerificationFailure)?;
        match parsed.find(&self.maps.borrow().credentials, self.clock.credential_time()) {
            Some(_) => Ok(ClientCertVerified::assertion()),
            None => Err(TlsCertificateError::Revoked.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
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

#[cfg(test)]
mod tests;
