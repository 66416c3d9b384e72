//! The keys and certificates of the local CA. All keys are P-256, which every browser supports.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{
    Timestamp,
    acme::{Certificate, LocalCa},
};
use bramble_planner::local_ca::{CA_VALIDITY, DOMAIN, RANGES};
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, Error,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, date_time_ymd,
};

const COMMON_NAME_BYTES_MAX: usize = 64;

/// A new, disabled CA.
///
/// RFC 5280 lets a client ignore the constraints of a root, but not those of an intermediate. The
/// root's key therefore signs one constrained intermediate, and is discarded.
pub(super) fn generate() -> Result<LocalCa, Error> {
    let (root_key, key) = (KeyPair::generate()?, KeyPair::generate()?);
    // Distinguishes the CAs of several clusters in a trust store.
    let id = hex::encode_upper(&root_key.public_key_raw()[1..5]);
    let parameters = authority(&format!("Bramble Local CA {id}"), 1)?;
    let root = parameters.self_signed(&root_key)?.pem();
    let chain = authority(&format!("Bramble Local Issuer {id}"), 0)?
        .signed_by(&key, &Issuer::new(parameters, root_key))?
        .pem();
    Ok(LocalCa { root, issuer: stored(chain, &key, CA_VALIDITY), ..LocalCa::default() })
}

/// A server certificate with a new key. `names` are host names and IP addresses.
pub(super) fn issue(
    issuer: &Certificate,
    name: &str,
    names: &BTreeSet<String>,
    validity: [Timestamp; 2],
) -> Result<Certificate, Error> {
    let issuer_key = KeyPair::from_pem(&String::from_utf8_lossy(&issuer.key))?;
    let signer = Issuer::from_ca_cert_pem(&issuer.chain, issuer_key)?;
    let mut parameters = parameters(name, names.iter().cloned().collect(), validity)?;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let key = KeyPair::generate()?;
    Ok(stored(parameters.signed_by(&key, &signer)?.pem() + &issuer.chain, &key, validity))
}

fn authority(name: &str, path_length: u8) -> Result<CertificateParams, Error> {
    let mut parameters = parameters(name, Vec::new(), CA_VALIDITY)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let ranges = RANGES.map(|(first, prefix)| CidrSubnet::from_addr_prefix(first, prefix));
    let mut permitted_subtrees = vec![GeneralSubtree::DnsName(DOMAIN.to_owned())];
    permitted_subtrees.extend(ranges.map(GeneralSubtree::IpAddress));
    parameters.name_constraints =
        Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    Ok(parameters)
}

fn parameters(
    name: &str,
    names: Vec<String>,
    validity: [Timestamp; 2],
) -> Result<CertificateParams, Error> {
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "Bramble");
    if name.len() <= COMMON_NAME_BYTES_MAX {
        parameters.distinguished_name.push(DnType::CommonName, name);
    }
    // Apple requires it of servers. On a CA, it rules out signing code and email.
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    parameters.use_authority_key_identifier_extension = true;
    [parameters.not_before, parameters.not_after] =
        validity.map(|at| date_time_ymd(1970, 1, 1) + Duration::from_secs(at.as_millis() / 1_000));
    Ok(parameters)
}

fn stored(chain: String, key: &KeyPair, [not_before, not_after]: [Timestamp; 2]) -> Certificate {
    let key = key.serialize_pem().into_bytes().into();
    Certificate { chain, key, not_before, not_after, ..Certificate::default() }
}
