//! The TLS certificate that this node presents to clients, for its hostname and current addresses.
//!
//! A manager signs its own. A worker does not have the CA key, and requests one from the leader.

use std::{net::IpAddr, sync::Arc, time::Duration};

use bramble_cluster::{Digest, NetworkMap, Timestamp};
use bramble_peering::{
    authority::{self, Authority, AuthorityError},
    credential::{self, ServerKey},
};
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use crate::{Control, ControlError, leader, peer::Call};

/// The route on which the leader issues certificates.
pub const ROUTE: &str = "/bramble/certificate";
/// How often the node's addresses and the clock, which may be set at any time, are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The key and names of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    public_key: String,
    hostname: String,
    addresses: Vec<IpAddr>,
}

/// Issues a certificate for a worker, in PEM.
pub fn issue(control: &Control, request: &CertificateRequest) -> Result<String, ControlError> {
    sign(control, request)?.ok_or(ControlError::Discovering)
}

/// Signs a certificate; `None` if this node does not have the CA key.
fn sign(control: &Control, request: &CertificateRequest) -> Result<Option<String>, ControlError> {
    let state = control.cluster.state();
    let Some(cluster) = state.cluster() else { return Ok(None) };
    let CertificateRequest { public_key, hostname, addresses } = request;
    let signed = Authority::load(&cluster.authority).and_then(|authority| {
        authority.sign_server(public_key, hostname, addresses, clocks(control))
    });
    // Cross-signed certificates follow, for clients that trust only a former CA.
    let signed = signed.map(|signed| signed + &credential::pem(&authority::links(cluster)));
    signed.map(Some).map_err(|error| ControlError::internal(&error))
}

/// The certificate that this node presents. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct ServerCertificate(watch::Sender<Option<Arc<CertifiedKey>>>);

impl ResolvesServerCert for ServerCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.borrow().clone()
    }
}

impl ServerCertificate {
    /// Watches the certificate; `None` until the first is issued.
    pub fn watch(&self) -> watch::Receiver<Option<Arc<CertifiedKey>>> {
        self.0.subscribe()
    }

    /// Renews the certificate when the node's addresses, the floating IP or the CA change, and well
    /// before it expires.
    ///
    /// # Errors
    /// If no key can be generated.
    pub async fn keep(
        &self,
        control: &Control,
        map: watch::Receiver<Arc<NetworkMap>>,
    ) -> Result<!, AuthorityError> {
        let key = ServerKey::generate()?;
        let mut last: Option<(CertificateRequest, Option<Digest>)> = None;
        loop {
            let description = control.node.facts().description;
            let node_ips = description.addresses.iter().map(|address| address.ip());
            // The floating IP may move to this node at any moment.
            let floating_ip = map.borrow().floating_ip;
            let signer = map.borrow().authority.map(|authority| authority.digest);
            let request = CertificateRequest {
                public_key: key.public_key(),
                hostname: description.hostname,
                addresses: node_ips.chain(floating_ip).collect(),
            };
            // The signer's clock may have differed from this node's, so the certificate's dates count.
            let is_fresh = self.0.borrow().as_ref().is_some_and(|certified| {
                clocks(control).into_iter().all(|now| credential::is_fresh(certified, now))
            });
            if !is_fresh
                || last
                    .as_ref()
                    .is_none_or(|(issued, issuer)| *issued != request || *issuer != signer)
            {
                match obtain(control, &key, &request).await {
                    Ok(certified) => {
                        self.0.send_replace(Some(Arc::new(certified)));
                        last = Some((request, signer));
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot obtain a certificate for this node yet")
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn clocks(control: &Control) -> [Timestamp; 2] {
    [(control.cluster.now)(), bramble_containers::now()]
}

async fn obtain(
    control: &Control,
    key: &ServerKey,
    request: &CertificateRequest,
) -> Result<CertifiedKey, ControlError> {
    let signed = match sign(control, request)? {
        Some(signed) => signed,
        None => {
            let local = async { issue(control, request) };
            leader::run(control, Call::post(ROUTE, request), local).await?
        }
    };
    key.certified(&signed).map_err(|error| ControlError::internal(&error))
}
