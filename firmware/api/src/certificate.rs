//! What this board shows to computers that are no boards: a certificate with its names and the
//! addresses that it has now.
//!
//! Managers sign it themselves; a worker has no authority's key, and asks the leader.

use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, Method},
    routing::post,
};
use bramble_cluster::{Digest, NetworkMap, Timestamp};
use bramble_control::{Control, ControlError};
use bramble_peering::{
    access::{self, SERVER_LIFETIME, ServerKey},
    authority::{self, Authority, AuthorityError},
};
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use crate::{
    body,
    error::ApiError,
    leader,
    routes::{Answerer, Right, Routes},
};

/// Between two looks at the board's addresses and at the clock, which may be set at any time.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// What the certificate says, and for which key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Wanted {
    public_key: String,
    hostname: String,
    addresses: Vec<IpAddr>,
}

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader).change("/bramble/certificate", post(certify))
}

/// `POST /bramble/certificate`: a worker wants its next certificate.
async fn certify(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<String>, ApiError> {
    let wanted: Wanted = body::read(body::json(&headers, body).await?)?;
    Ok(Json(sign(&control, &wanted)?.ok_or(ControlError::Discovering)?))
}

/// Signs a certificate; `None` if this board has not the authority's key.
fn sign(control: &Control, wanted: &Wanted) -> Result<Option<String>, ControlError> {
    let state = control.cluster.state();
    let Some(cluster) = state.cluster() else { return Ok(None) };
    let Wanted { public_key, hostname, addresses } = wanted;
    let signed = Authority::load(&cluster.authority).and_then(|authority| {
        authority.sign_server(public_key, hostname, addresses, (control.cluster.now)())
    });
    // Behind it is what leads those who know a former authority alone to the present one.
    let signed = signed.map(|signed| signed + &access::pem(&authority::links(cluster)));
    signed.map(Some).map_err(|error| ControlError::internal(&error))
}

/// The certificate that this board shows. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct ServerCertificate(watch::Sender<Option<Arc<CertifiedKey>>>);

impl ResolvesServerCert for ServerCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.borrow().clone()
    }
}

impl ServerCertificate {
    /// It, and every new one; `None` until there is a first.
    pub fn watch(&self) -> watch::Receiver<Option<Arc<CertifiedKey>>> {
        self.0.subscribe()
    }

    /// Gets a new one whenever the board's addresses, the one that it shares with others, or the cluster's
    /// authority change, and long before it runs out.
    ///
    /// # Errors
    /// If no key can be drawn.
    pub async fn keep(
        &self,
        control: &Control,
        map: watch::Receiver<Arc<NetworkMap>>,
    ) -> Result<Infallible, AuthorityError> {
        let key = ServerKey::draw()?;
        let mut last: Option<(Wanted, Option<Digest>, Timestamp)> = None;
        loop {
            let description = control.node.facts().description;
            let own = description.addresses.iter().map(|address| address.ip());
            // It may be this board's at any moment.
            let shared = map.borrow().shared_address;
            let signer = map.borrow().authority.map(|authority| authority.digest);
            let wanted = Wanted {
                public_key: key.public_key(),
                hostname: description.hostname,
                addresses: own.chain(shared).collect(),
            };
            let now = (control.cluster.now)();
            let is_good = |(said, by, at): &(Wanted, Option<Digest>, Timestamp)| {
                *said == wanted && *by == signer && now.since(*at) < SERVER_LIFETIME * 2 / 3
            };
            if !last.as_ref().is_some_and(is_good) {
                match get(control, &key, &wanted).await {
                    Ok(certified) => {
                        self.0.send_replace(Some(Arc::new(certified)));
                        last = Some((wanted, signer, now));
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot obtain a certificate for this node yet")
                    }
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}

async fn get(
    control: &Control,
    key: &ServerKey,
    wanted: &Wanted,
) -> Result<CertifiedKey, ControlError> {
    let signed = match sign(control, wanted)? {
        Some(signed) => signed,
        None => {
            let body =
                serde_json::to_vec(wanted).map_err(|error| ControlError::internal(&error))?;
            let path = "/bramble/certificate";
            let answer =
                leader::ask(control, Right::Change, Method::POST, path, body.into()).await?;
            let answer = answer.ok_or(ControlError::Discovering)?;
            serde_json::from_slice(&answer).map_err(|error| ControlError::internal(&error))?
        }
    };
    key.certified(&signed).map_err(|error| ControlError::internal(&error))
}
