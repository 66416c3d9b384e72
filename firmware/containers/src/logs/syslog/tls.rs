//! TLS connections to syslog servers.

use std::{io, path::Path, sync::Arc};

use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig,
        pki_types::{PrivateKeyDer, ServerName, pem::PemObject},
        sign::{CertifiedKey, SingleCertAndKey},
    },
};

use super::options::TlsOptions;

const MAX_FILE_BYTES: u64 = 1 << 20;

pub(super) async fn connect(
    host: &str,
    port: u16,
    options: TlsOptions,
) -> io::Result<TlsStream<TcpStream>> {
    let config = bramble_threads::blocking(move || config(&options)).await?;
    let name =
        ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    let stream = bramble_http::connect(host, port).await?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

fn config(options: &TlsOptions) -> io::Result<ClientConfig> {
    let roots = match &options.ca {
        Some(path) => read_pem(path)?,
        None => webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec(),
    };
    let config = if options.skips_verification {
        bramble_http::unverified_config()
    } else {
        bramble_http::tls_config(roots)
    };
    let mut config = config.map_err(io::Error::other)?;
    let provider = Arc::clone(config.crypto_provider());
    if let Some((certificate, key)) = &options.identity {
        let key = read_pem::<PrivateKeyDer<'static>>(key)?.remove(0);
        let key = CertifiedKey::from_der(read_pem(certificate)?, key, &provider)
            .map_err(io::Error::other)?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
    }
    Ok(config)
}

/// Reads at least one PEM object. Errors do not quote the file, which can hold a key.
fn read_pem<T: PemObject>(path: &Path) -> io::Result<Vec<T>> {
    let failed =
        |reason: String| io::Error::other(format!("cannot read {}: {reason}", path.display()));
    let metadata = std::fs::metadata(path).map_err(|error| failed(error.to_string()))?;
    let is_plausible = metadata.is_file() && metadata.len() <= MAX_FILE_BYTES;
    let bytes = if is_plausible { std::fs::read(path)? } else { Vec::new() };
    let objects = T::pem_slice_iter(&bytes).collect::<Result<Vec<T>, _>>().ok();
    objects.filter(|all| !all.is_empty()).ok_or_else(|| failed("invalid PEM file".to_owned()))
}
