//! Ends the trust in previous CAs once every node has a certificate from the current one. An
//! unreachable node blocks this until it returns or is removed.

use bramble_cluster::{ClusterState, Command};

use crate::{draft::Draft, plan::Subject};

/// Completes a CA rotation once no node needs a previous CA.
pub(crate) fn settle(state: &ClusterState, draft: &mut Draft<'_>) {
    let Some(cluster) = state.cluster().filter(|cluster| cluster.is_authority_changing()) else {
        return;
    };
    let Some(digest) = cluster.authority_digest() else { return };
    let mut nodes = state.nodes().values().filter(|node| !node.has_left);
    match nodes.find(|node| node.description.authority != Some(digest)) {
        Some(node) => {
            let name = &node.description.hostname;
            let text = format!("{name} has no certificate from the new CA yet");
            draft.reason(Subject::Node(node.id), text);
        }
        None => draft.command(Command::DistrustAuthorities { digest }),
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{CertificateAuthority, Cluster, Digest, NodeDescription};

    use super::*;
    use crate::world::{World, id};

    fn is_changing(world: &World) -> bool {
        world.state.cluster().is_some_and(Cluster::is_authority_changing)
    }

    fn issue_certificate(world: &mut World, number: u128, digest: Digest) {
        let description = &world.state.node(id(number)).expect("the node exists").description;
        let description =
            NodeDescription { authority: Some(digest), ..NodeDescription::clone(description) };
        world.apply(vec![Command::DescribeNode { id: id(number), description }]);
        world.settle();
    }

    #[test]
    fn a_previous_ca_is_trusted_until_every_node_is_recertified_or_removed() {
        let mut world = World::new(3);
        let new = |byte| Digest::from_bytes([byte; 32]);
        for byte in [1, 2] {
            let version = world.state.cluster().expect("the cluster exists").version;
            let authority =
                CertificateAuthority { certificate: vec![byte], private_key: vec![byte] };
            let (authority, digest, successor) = (Box::new(authority), new(byte), Vec::new());
            world.apply(vec![Command::ReplaceAuthority { version, authority, digest, successor }]);
            world.settle();
        }
        issue_certificate(&mut world, 1, new(2));
        issue_certificate(&mut world, 2, new(1));
        assert!(is_changing(&world), "a node still has a certificate from the previous CA");
        issue_certificate(&mut world, 2, new(2));
        world.fail_node(3);
        world.settle();
        assert!(is_changing(&world), "an unreachable node blocks the rotation");
        world.apply(vec![Command::RemoveNode { id: id(3), is_forced: true }]);
        world.settle();
        assert!(!is_changing(&world));
    }
}
