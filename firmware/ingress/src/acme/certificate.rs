//! Keys, signing requests and the checks of an issued certificate.

use bramble_cluster::{Content, Timestamp, acme::Certificate};
use bramble_control::acme::{parse_certificates, wall_clock};
use instant_acme::CertificateIdentifier;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::failure::{Failure, Kind};

const CHAIN_BYTES_MAX: usize = 16 * 1_024;

/// A new P-256 key, as PEM.
pub(super) fn generate_key() -> Result<Content, Failure> {
    Ok(KeyPair::generate().map_err(key_failure)?.serialize_pem().into_bytes().into())
}

/// A certificate signing request, as DER.
pub(super) fn signing_request(name: &str, key: &Content) -> Result<Vec<u8>, Failure> {
    let mut parameters = CertificateParams::new(vec![name.to_owned()]).map_err(key_failure)?;
    parameters.distinguished_name = DistinguishedName::new();
    Ok(parameters.serialize_request(&key_pair(key)?).map_err(key_failure)?.der().to_vec())
}

/// Checks a downloaded chain. One that Caddy cannot load would block the changes of every route.
pub(super) fn accept(
    name: &str,
    chain: String,
    key: Content,
    directory: &str,
) -> Result<Certificate, Failure> {
    let invalid = |reason: &str| {
        Failure::new(format!("the CA returned a certificate that {reason}"))
            .advise("check the CA's configuration")
    };
    let all = parse_certificates(&chain).filter(|_| chain.len() <= CHAIN_BYTES_MAX);
    let all = all.unwrap_or_default();
    let Some(Ok((_, leaf))) = all.first().map(|der| parse_x509_certificate(der)) else {
        return Err(invalid("cannot be read"));
    };
    if leaf.public_key().subject_public_key.data[..] != *key_pair(&key)?.public_key_raw() {
        return Err(invalid("has another key"));
    }
    let names = leaf.subject_alternative_name().ok().flatten();
    if !names.is_some_and(|it| it.value.general_names.contains(&GeneralName::DNSName(name))) {
        return Err(invalid("is for another name"));
    }
    let not_before = from_seconds(leaf.validity().not_before.timestamp());
    let not_after = from_seconds(leaf.validity().not_after.timestamp());
    if not_after <= wall_clock() {
        return Err(invalid("has expired").of_kind(Kind::Expired));
    }
    let directory = directory.to_owned();
    Ok(Certificate { chain, key, not_before, not_after, directory, window: None })
}

/// How renewal information and replacement orders refer to a certificate.
pub(super) fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let chain = parse_certificates(&certificate.chain)?;
    CertificateIdentifier::try_from(chain.first()?).ok()
}

/// Converts a Unix time.
pub(super) fn from_seconds(seconds: i64) -> Timestamp {
    Timestamp::from_millis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000))
}

fn key_pair(key: &Content) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(&String::from_utf8_lossy(key)).map_err(key_failure)
}

fn key_failure(error: rcgen::Error) -> Failure {
    Failure::new(format!("cannot create the certificate request: {error}"))
}
