//! Verification of server certificates.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms, ring},
    pki_types::{CertificateDer, ServerName, UnixTime},
};

#[derive(Debug)]
enum Trust {
    Roots { pinned: Vec<CertificateDer<'static>>, chains: Arc<WebPkiServerVerifier> },
    Any,
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The algorithms of TLS connections to external servers.
#[expect(
    deprecated,
    reason = "`ring` has no post-quantum key exchange; see docs/design/dependencies.md"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// Trusts servers whose certificate is signed by one of `roots`, or is one of them.
///
/// In the second case, names and dates are not checked. Self-signed certificates often have no
/// alternative names, and the holder of a root's key could issue any certificate anyway.
pub fn tls_config(roots: Vec<CertificateDer<'static>>) -> Result<ClientConfig, Error> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.iter().cloned());
    let chains =
        WebPkiServerVerifier::builder_with_provider(store.into(), crypto_provider().into())
            .build()
            .map_err(|_| Error::General("no valid CA certificate".to_owned()))?;
    config(Trust::Roots { pinned: roots, chains })
}

/// Accepts any certificate.
pub fn unverified_config() -> Result<ClientConfig, Error> {
    config(Trust::Any)
}

fn config(trust: Trust) -> Result<ClientConfig, Error> {
    let provider = Arc::new(crypto_provider());
    let verifier = Verifier { trust, algorithms: provider.signature_verification_algorithms };
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Any => Ok(ServerCertVerified::assertion()),
            Trust::Roots { pinned, .. } if pinned.contains(certificate) => {
                Ok(ServerCertVerified::assertion())
            }
            Trust::Roots { chains, .. } => {
                chains.verify_server_cert(certificate, intermediates, name, ocsp, now)
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
