//! The cluster's certificate authority, as `docker swarm ca` shows and rotates it.

use base64::{Engine, engine::general_purpose::STANDARD};
use bramble_api_types::swarm::TlsInfo;
use bramble_cluster::{Cluster, Command, Node};
use bramble_peering::{authority, credential};

use crate::{Control, ControlError};

/// The current CA. Clients compare it with each node's to follow a rotation.
pub fn current(cluster: &Cluster) -> TlsInfo {
    describe(&cluster.authority.certificate)
}

/// The CA that signed a node's certificate. A node that has left does not delay a rotation.
pub fn of_node(cluster: &Cluster, node: &Node) -> TlsInfo {
    let has_current = node.description.authority == cluster.authority_digest();
    if has_current || node.has_left {
        return current(cluster);
    }
    let former = &cluster.former_authorities;
    // Each CA is identified by its predecessor; the first has none.
    let known = node.description.authority;
    let is_issuer = |pair: &&[bramble_cluster::FormerAuthority]| Some(pair[1].replaced_by) == known;
    let issuer = former.windows(2).find(is_issuer).map(|pair| &pair[0]).or_else(|| former.last());
    issuer.map(|former| describe(&former.certificate)).unwrap_or_default()
}

fn describe(certificate: &[u8]) -> TlsInfo {
    let (subject, key) = authority::signer(certificate).unwrap_or_default();
    TlsInfo {
        trust_root: credential::pem(certificate),
        cert_issuer_subject: STANDARD.encode(subject),
        cert_issuer_public_key: STANDARD.encode(key),
    }
}

/// Rotates the CA. Nodes renew their certificates automatically.
pub async fn replace(control: &Control) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let next =
        authority::create_successor(cluster).map_err(|error| ControlError::internal(&error))?;
    let (version, authority) = (cluster.version, Box::new(next.authority));
    let (digest, successor) = (next.digest, next.link);
    let command = Command::ReplaceAuthority { version, authority, digest, successor };
    control.cluster.change(command).await?;
    tracing::info!("rotating the cluster's certificate authority");
    Ok(())
}
