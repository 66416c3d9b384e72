//! The cluster's certificate authority, as `docker swarm ca` shows and replaces it.

use base64::{Engine, engine::general_purpose::STANDARD};
use bramble_api_types::swarm::TlsInfo;
use bramble_cluster::{Cluster, Command, Node};
use bramble_peering::{access, authority};

use crate::{api::Api, error::ApiError};

/// The present authority. Clients compare it with those of the nodes to see how far a change has come.
pub(crate) fn present(cluster: &Cluster) -> TlsInfo {
    describe(&cluster.authority.certificate)
}

/// The authority that signed a node's certificate. One that has left needs none, and holds nothing up.
pub(crate) fn of_node(cluster: &Cluster, node: &Node) -> TlsInfo {
    let has_present = node.description.authority == cluster.authority_digest();
    if has_present || node.has_left {
        return present(cluster);
    }
    let former = &cluster.former_authorities;
    // Each is known by the one that it replaced; the first ever replaced none.
    let known = node.description.authority;
    let is_its = |pair: &&[bramble_cluster::FormerAuthority]| Some(pair[1].replaced_by) == known;
    let its = former.windows(2).find(is_its).map(|pair| &pair[0]).or_else(|| former.last());
    its.map(|former| describe(&former.certificate)).unwrap_or_default()
}

fn describe(certificate: &[u8]) -> TlsInfo {
    let (subject, key) = authority::signer(certificate).unwrap_or_default();
    TlsInfo {
        trust_root: access::pem(certificate),
        cert_issuer_subject: STANDARD.encode(subject),
        cert_issuer_public_key: STANDARD.encode(key),
    }
}

/// Puts another authority in the place of the present one. The boards go over to it by themselves.
pub(super) async fn replace(api: &Api) -> Result<(), ApiError> {
    let state = api.cluster.state();
    let cluster = state.cluster().ok_or(ApiError::Seeking)?;
    let next = authority::succeed(cluster).map_err(|error| ApiError::internal(&error))?;
    let (version, authority) = (cluster.version, Box::new(next.authority));
    let (digest, successor) = (next.digest, next.link);
    let command = Command::ReplaceAuthority { version, authority, digest, successor };
    api.cluster.change(command).await?;
    tracing::info!("rotating the cluster's certificate authority");
    Ok(())
}
