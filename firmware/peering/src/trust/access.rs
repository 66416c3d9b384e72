//! Who may use the Engine API from a computer that is no board, and what the boards show there.
//!
//! The cluster's authority signs both kinds of certificates. Neither passes for a node's, nor a node's
//! for one of these: a node has an Ed25519 key and the name `bramble://…`, these have a P-256 key, as
//! browsers want it, and other names; and each is marked for one side of a connection alone.
//!
//! An access is known by its key, which is in the map: its certificate is as good as on the first day when
//! another authority has taken the place of the one that signed it, or when a backup has been restored
//! into another cluster.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use bramble_cluster::{Access, AccessId, Accesses, ClusterId, Digest, NetworkMap, Timestamp};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use rustls::{
    CertificateError as TlsCertificateError, DigitallySignedStruct, DistinguishedName,
    Error as TlsError, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature},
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

/// How long a board shows a certificate at its API; it asks for the next one long before.
pub const SERVER_LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// What every board's certificate is good for, beside its own names and addresses.
const COMMON_NAMES: [&str; 2] = ["bramble.local", "localhost"];

/// What a computer shows to use an access. Nobody keeps it here.
pub struct Credentials {
    /// The certificate, PEM.
    pub certificate: String,
    /// The private key, PEM.
    pub private_key: String,
    /// The digest of the public key, for [`Access::key`].
    pub key: Digest,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").field("key", &self.key).finish_non_exhaustive()
    }
}

/// A certificate as text; several, one behind another, give as many texts.
pub fn pem(certificates: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let certificates = chain::split(certificates);
    let texts = certificates.iter().map(|it| Pem::new("CERTIFICATE", it.as_ref()));
    texts.map(|text| pem::encode_config(&text, config)).collect()
}

impl Authority {
    /// Draws a key for an access and signs its certificate, which holds until the access runs out.
    pub fn issue(
        &self,
        cluster: ClusterId,
        access: &Access,
        now: Timestamp,
    ) -> Result<Credentials, AuthorityError> {
        let error =
            |source| AuthorityError::Sign { subject: format!("access {}", access.name), source };
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(error)?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = named(access.name.clone());
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let name = subject_name(cluster, access.id).try_into().map_err(error)?;
        parameters.subject_alt_names = vec![SanType::URI(name)];
        let certificate = self.certify(parameters, &pair, now, access.expires_at).map_err(error)?;
        Ok(Credentials {
            certificate: pem(&certificate),
            private_key: pair.serialize_pem(),
            key: sha256(&pair.subject_public_key_info()),
        })
    }

    /// Signs what a board shows at its API (PEM), for a key from [`ServerKey::public_key`].
    pub fn sign_server(
        &self,
        public_key: &str,
        hostname: &str,
        addresses: &[IpAddr],
        now: Timestamp,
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
        let certificate = self.certify(parameters, &key, now, now + SERVER_LIFETIME);
        Ok(pem(&certificate.map_err(error)?))
    }
}

/// A host's name, as a certificate may have it.
fn is_domain(name: &str) -> bool {
    let is_sound = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    (1..=200).contains(&name.len())
        && name.bytes().all(is_sound)
        && name.split('.').all(|label| !label.is_empty())
}

/// The key of a board's API: drawn at each start, kept in memory alone.
#[derive(Debug)]
pub struct ServerKey(KeyPair);

impl ServerKey {
    /// Draws one.
    pub fn draw() -> Result<Self, AuthorityError> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Self).map_err(AuthorityError::Key)
    }

    /// Its public half, PEM.
    pub fn public_key(&self) -> String {
        self.0.public_key_pem()
    }

    /// The key with the certificate (PEM) that was signed for it, and those behind that.
    pub fn certified(&self, certificates: &str) -> Result<CertifiedKey, TlsError> {
        let certificates = CertificateDer::pem_slice_iter(certificates.as_bytes());
        let certificates: Result<Vec<_>, _> = certificates.collect();
        let certificates = certificates.map_err(|_| TlsCertificateError::BadEncoding)?;
        let key = PrivatePkcs8KeyDer::from(self.0.serialize_der());
        CertifiedKey::from_der(certificates, key.into(), &ring::default_provider())
    }
}

/// The name of an access in its certificate: a URI.
fn subject_name(cluster: ClusterId, access: AccessId) -> String {
    format!("bramble-access://{cluster}/{access}")
}

/// What a computer's certificate says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessCertificate {
    access: AccessId,
    key: Digest,
}

impl AccessCertificate {
    /// Reads a certificate without judging it; `None` if it names no access.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let names = parsed.subject_alternative_name().ok()??;
        let access = names.value.general_names.iter().find_map(|name| {
            let GeneralName::URI(uri) = name else { return None };
            let (_cluster, access) = uri.strip_prefix("bramble-access://")?.split_once('/')?;
            access.parse().ok()
        })?;
        // The very key by which the connection's signatures are judged.
        let certificate = CertificateDer::from(certificate);
        let key = ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info();
        Some(Self { access, key: sha256(&key) })
    }

    /// The access that it is for, if there is one and it has not run out.
    pub fn find<'all>(&self, accesses: &'all Accesses, now: Timestamp) -> Option<&'all Access> {
        let access = accesses.get(&self.access)?;
        let key = access.metrics_only.map_or(access.key, |digests| digests.key);
        (key == self.key && !access.has_expired(now)).then_some(access)
    }
}

/// How a board serves its API to computers that are no boards: none gets further than the handshake
/// without the certificate of an access that is in the map.
pub fn server_config(
    clock: Clock,
    maps: watch::Receiver<Arc<NetworkMap>>,
    certificate: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, TlsError> {
    config(clock, maps, certificate, true)
}

/// The same for what can be reached by other means, too, such as a password: a computer may show no
/// certificate, but no wrong one.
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
    is_needed: bool,
) -> Result<ServerConfig, TlsError> {
    let provider = Arc::new(ring::default_provider());
    let verifier =
        AccessVerifier { provider: provider.clone(), clock: clock.clone(), maps, is_needed };
    let mut config = ServerConfig::builder_with_details(provider, Arc::new(clock))
        .with_protocol_versions(&[&TLS13, &TLS12])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(certificate);
    // A resumed session would not show its certificate again.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Believes the computers that have an access.
#[derive(Debug)]
struct AccessVerifier {
    provider: Arc<CryptoProvider>,
    clock: Clock,
    maps: watch::Receiver<Arc<NetworkMap>>,
    /// Whether nobody gets in without.
    is_needed: bool,
}

impl ClientCertVerifier for AccessVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_needed
    }

    /// None: some clients show no certificate if they take the list for one of others.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let read = AccessCertificate::read(certificate);
        let read = read.ok_or(TlsCertificateError::ApplicationVerificationFailure)?;
        match read.find(&self.maps.borrow().accesses, self.clock.now()) {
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
