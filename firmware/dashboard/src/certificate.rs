//! The dashboard's certificate: the local CA's while that is enabled, and otherwise self-signed.

mod sharing;

use std::{
    fmt,
    fs::DirBuilder,
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_control::local_ca::fingerprint;
use bramble_peering::private_file;

use jiff::{Timestamp, tz::TimeZone};
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, PKCS_ECDSA_P256_SHA256,
    date_time_ymd,
};
use rustls::{
    ServerConfig,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A certificate cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum DashboardCertificateError {
    /// It cannot be signed.
    #[error("failed to generate the dashboard certificate")]
    Sign(#[from] rcgen::Error),
    /// It cannot be read.
    #[error("failed to read the dashboard certificate")]
    Read(#[from] pem::Error),
    /// It cannot be used for TLS.
    #[error("invalid dashboard certificate")]
    Use(#[from] rustls::Error),
}

/// A certificate with its key, as stored on disk.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredCertificate {
    /// The year in which it was issued.
    year: i16,
    certificate: String,
    key: String,
    /// The digest of the CA of the cluster that shares it; `None` while only this node has the key.
    authority: Option<String>,
    /// The chain and key from the local CA. The self-signed pair stays, for browsers that accepted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    issued: Option<[String; 2]>,
}

impl StoredCertificate {
    /// Generates a key and signs a certificate for `bramble.local` and the hostname.
    fn generate(hostname: &str, year: i16) -> Result<Self, rcgen::Error> {
        // Browsers do not support Ed25519 certificates.
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut names = vec!["bramble.local".to_owned()];
        // A hostname need not be a valid DNS name.
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        names.extend(hostname.bytes().all(is_name).then(|| format!("{hostname}.local")));
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, "Bramble dashboard");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Some browsers reject certificates that are valid for more than 825 days.
        params.not_before = date_time_ymd(year.into(), 1, 1);
        params.not_after = date_time_ymd(i32::from(year) + 2, 3, 1);
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { year, certificate, key: key.serialize_pem(), authority: None, issued: None })
    }

    /// The chain and the key that clients get.
    fn served(&self) -> [&String; 2] {
        self.issued.as_ref().map_or([&self.certificate, &self.key], |pair| pair.each_ref())
    }

    /// It is never due within a year of being issued, so it outlasts a clock correction of that size.
    fn is_due(&self, year: i16) -> bool {
        year >= self.year.saturating_add(2)
    }

    fn save(&self, path: &Path) {
        let text = serde_json::to_vec(self).unwrap_or_default();
        if let Err(error) = private_file::write(path, &text) {
            tracing::warn!(%error, "failed to save the dashboard certificate");
        }
    }
}

/// A certificate that is ready for handshakes.
struct LoadedCertificate {
    stored: StoredCertificate,
    key: Arc<CertifiedKey>,
    fingerprint: String,
}

impl LoadedCertificate {
    fn new(stored: StoredCertificate) -> Result<Self, DashboardCertificateError> {
        let [chain, key] = stored.served();
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
        let key =
            Arc::new(CertifiedKey::from_der(chain, key, &bramble_peering::crypto_provider())?);
        let fingerprint = fingerprint(key.end_entity_cert()?);
        Ok(Self { stored, key, fingerprint })
    }
}

impl fmt::Debug for LoadedCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.fingerprint)
    }
}

#[derive(Debug)]
struct Resolver(watch::Receiver<LoadedCertificate>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.borrow().key))
    }
}

/// The certificate that this node currently serves. Clones share it.
#[derive(Debug, Clone)]
pub struct DashboardCertificate {
    path: PathBuf,
    current: watch::Sender<LoadedCertificate>,
    /// Changes only after the ingress proxy's files have.
    fingerprint: watch::Sender<String>,
    config: Arc<ServerConfig>,
}

impl DashboardCertificate {
    /// Loads the certificate from a private file, or creates and stores one, so that its fingerprint
    /// is stable. It is renewed in the second year after its creation.
    ///
    /// # Errors
    /// If there is no randomness, or the name is invalid.
    pub fn load_or_create(path: &Path, hostname: &str) -> Result<Self, DashboardCertificateError> {
        let year = Timestamp::now().to_zoned_datetime(TimeZone::UTC).year();
        Self::open_in_year(path, hostname, year)
    }

    fn open_in_year(
        path: &Path,
        hostname: &str,
        year: i16,
    ) -> Result<Self, DashboardCertificateError> {
        let read = private_file::read(path);
        let bytes = read.as_ref().ok().and_then(Option::as_deref).unwrap_or_default();
        let stored = serde_json::from_slice::<StoredCertificate>(bytes).ok();
        match stored.and_then(|stored| LoadedCertificate::new(stored).ok()) {
            Some(loaded) if loaded.stored.issued.is_some() || !loaded.stored.is_due(year) => {
                return Self::new(path, loaded);
            }
            None if matches!(read, Ok(Some(_))) => {
                let consequence = "the dashboard has a new certificate, which browsers must accept";
                bramble_durable::corruption::report(path, consequence);
            }
            _ => {}
        }
        let stored = StoredCertificate::generate(hostname, year)?;
        match read {
            Ok(_) => stored.save(path),
            // An unreadable file may be intact, so it is not overwritten.
            Err(error) => tracing::warn!(%error, "failed to read the dashboard certificate"),
        }
        Self::new(path, LoadedCertificate::new(stored)?)
    }

    fn new(path: &Path, loaded: LoadedCertificate) -> Result<Self, DashboardCertificateError> {
        let fingerprint = watch::Sender::new(loaded.fingerprint.clone());
        let current = watch::Sender::new(loaded);
        let config =
            ServerConfig::builder_with_provider(Arc::new(bramble_peering::crypto_provider()))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(Resolver(current.subscribe())));
        Ok(Self { path: path.to_owned(), current, fingerprint, config: Arc::new(config) })
    }

    fn stored(&self) -> StoredCertificate {
        self.current.borrow().stored.clone()
    }

    /// Serves and saves another certificate. Open connections continue.
    fn replace(
        &self,
        stored: StoredCertificate,
        proxy_dir: &Path,
    ) -> Result<(), DashboardCertificateError> {
        let loaded = LoadedCertificate::new(stored.clone())?;
        let fingerprint = loaded.fingerprint.clone();
        let previous = self.current.send_replace(loaded);
        stored.save(&self.path);
        if previous.fingerprint != fingerprint {
            tracing::info!("the dashboard now uses the cluster's certificate {fingerprint}");
            self.export(proxy_dir);
            self.fingerprint.send_replace(fingerprint);
        }
        Ok(())
    }

    /// Writes `certificate.pem` and `key.pem` to a private directory, for the ingress proxy.
    pub fn export(&self, directory: &Path) {
        if let Err(error) = self.write_files(directory) {
            tracing::warn!(%error, "failed to write the dashboard certificate for the ingress proxy");
        }
    }

    fn write_files(&self, directory: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let stored = self.stored();
        let [certificate, key] = stored.served();
        for (name, pem) in [("certificate.pem", certificate), ("key.pem", key)] {
            bramble_durable::write_with_mode(&directory.join(name), pem.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    /// The TLS server configuration.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Its SHA-256, as browsers show it.
    pub fn fingerprint(&self) -> watch::Receiver<String> {
        self.fingerprint.subscribe()
    }

    /// The certificate itself, for a browser that trusts it.
    #[cfg(test)]
    pub(super) fn certificate(&self) -> CertificateDer<'static> {
        self.current.borrow().key.cert[0].clone()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn the_certificate_is_reused_until_renewal_is_due() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("page");
        let served_in =
            |year| DashboardCertificate::open_in_year(&path, "pi-1", year).unwrap().certificate();
        let first = served_in(2026);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!((served_in(2026), served_in(2027)), (first.clone(), first.clone()));
        let second = served_in(2028);
        assert!(second != first && second == served_in(2028));
        fs::write(&path, "half").unwrap();
        let third = served_in(2028);
        assert!(third != second && third == served_in(2028), "a corrupt certificate is replaced");
    }
}
