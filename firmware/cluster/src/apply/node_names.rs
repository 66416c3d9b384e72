//! Host names that the cluster assigns.
//!
//! The suffix of a new node is chosen here and not by a planner, because any manager admits nodes,
//! and nodes with identical SD cards join at the same moment.

use std::{collections::BTreeSet, sync::Arc};

use super::Stamp;
use crate::{
    Applied, ClusterState, FORMER_NAMES_LABEL, Node, NodeAdmission, NodeDescription, NodeId,
    NodeState, Outcome, Rejection, limits, validate,
};

impl ClusterState {
    /// Checks a host name that the administrator chose. The name of a node that is down is free for
    /// its replacement.
    ///
    /// # Errors
    /// If the name is invalid, or another node has it.
    pub fn check_node_name(&self, id: NodeId, name: &str) -> Result<(), Rejection> {
        let is_valid = (1..=limits::HOSTNAME_BYTES).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && name.trim_matches('-') == name;
        let holder =
            self.nodes.values().find(|it| it.id != id && it.has_name(name) && !yields(it, name));
        let reason = match holder.map(|node| &node.description.hostname) {
            _ if !is_valid => "expected 1 to 63 letters, digits and inner hyphens".to_owned(),
            _ if name == "self" => "`self` refers to the connected node".to_owned(),
            None => return Ok(()),
            Some(other) if other.eq_ignore_ascii_case(name) => {
                format!("another node is named {name}")
            }
            Some(other) => format!(
                "{name} still refers to {other}: release it with \
                 `bramble node update --label-rm {FORMER_NAMES_LABEL} {other}`"
            ),
        };
        Err(Rejection::invalid("host name", reason))
    }

    /// Whether another live node has this host name. A rename then leaves the name to that node.
    pub fn has_namesake(&self, id: NodeId, name: &str) -> bool {
        self.nodes.values().any(|it| it.id != id && !is_down(it) && it.description.hostname == name)
    }

    pub(super) fn admit_named_node(
        &mut self,
        admission: &NodeAdmission,
        requested: &str,
        stamp: Stamp,
    ) -> Outcome {
        if self.node(admission.id).is_some() {
            return self.admit_node(admission, stamp);
        }
        validate::node_description(&admission.description)?;
        let (reported, mut named) = (&admission.description.hostname, admission.clone());
        let is_desired =
            |old: &&Node| requested.is_empty() || old.description.hostname == requested;
        if let Some(old) = self.predecessor(&admission.description).filter(is_desired) {
            named.description.hostname.clone_from(&old.description.hostname);
            let former = old.spec.labels.get(FORMER_NAMES_LABEL).cloned();
            named.spec.labels.extend(former.map(|names| (FORMER_NAMES_LABEL.to_owned(), names)));
        } else {
            named.description.hostname = self.unique_name(reported, requested);
        }
        self.admit_node(&named, stamp)?;
        if named.description.hostname != *reported {
            self.change_node(admission.id, stamp, |node| {
                node.configured_name.clone_from(reported);
                true
            })?;
        }
        Ok(Applied::Done)
    }

    /// The same machine under an earlier identity, as after reflashing. It may not be down yet.
    fn predecessor(&self, new: &NodeDescription) -> Option<&Node> {
        let address = new.addresses.first()?;
        let has_address = |node: &Node| node.description.addresses.first() == Some(address);
        let nodes = || self.nodes.values().map(Arc::as_ref);
        let same = nodes().filter(|node| has_address(node) && node.reported_name() == new.hostname);
        let old = same.max_by_key(|node| node.created_at)?;
        let mut holders = nodes().filter(|node| node.has_name(&old.description.hostname));
        holders.all(|node| has_address(node) || is_down(node)).then_some(old)
    }

    fn unique_name(&self, reported: &str, requested: &str) -> String {
        let base_name = if requested.is_empty() { reported } else { requested };
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        let base_name = if base_name.chars().all(is_plain) { base_name } else { "node" };
        let nodes = || self.nodes.values();
        // If several nodes are configured with this name, it does not identify a replacement.
        let is_common = requested.is_empty()
            && nodes().any(|node| node.configured_name == base_name && !node.has_name(base_name));
        if nodes().all(|node| !node.has_name(base_name) || (yields(node, base_name) && !is_common))
        {
            return base_name.to_owned();
        }
        let taken: BTreeSet<_> =
            nodes().flat_map(|node| node.names()).map(str::to_ascii_lowercase).collect();
        let mut candidates = (2..=taken.len() + 2).map(|number| {
            let suffix = format!("-{number}");
            base_name
                .chars()
                .take(limits::HOSTNAME_BYTES - suffix.len())
                .chain(suffix.chars())
                .collect::<String>()
        });
        candidates.find(|name| !taken.contains(&name.to_ascii_lowercase())).unwrap_or_default()
    }

    pub(super) fn rename_node(&mut self, id: NodeId, name: &str, stamp: Stamp) -> Outcome {
        let node = self.node(id).ok_or_else(|| self.missing_node_error(id))?;
        if node.description.hostname == name {
            return Ok(Applied::Unchanged);
        }
        self.check_node_name(id, name)?;
        let restored =
            self.restore.as_ref().and_then(|it| it.node_labels.get(name)?.get(FORMER_NAMES_LABEL));
        let restored = restored.into_iter().flat_map(|names| names.split(','));
        let is_kept = |it: &&str| *it != name && !self.has_namesake(id, it);
        let former: BTreeSet<_> = node.names().chain(restored).filter(is_kept).collect();
        let mut spec = node.spec.clone();
        spec.labels.insert(FORMER_NAMES_LABEL.to_owned(), Vec::from_iter(former).join(","));
        spec.labels.retain(|key, names| key != FORMER_NAMES_LABEL || !names.is_empty());
        validate::node_spec(&spec)?;
        let configured = if node.reported_name() == name { "" } else { node.reported_name() };
        let (old, configured) = (node.description.hostname.clone(), configured.to_owned());
        self.change_node(id, stamp, |node| {
            (node.spec, node.spec_changed) = (spec, stamp.version);
            (node.description.hostname, node.configured_name) = (name.to_owned(), configured);
            true
        })?;
        self.rename_in_storage(id, (&old, name), stamp);
        self.restore_labels(id, stamp)
    }

    fn rename_in_storage(&mut self, id: NodeId, (old, new): (&str, &str), stamp: Stamp) {
        let held = self.volumes.all().values().filter(|it| it.nodes().any(|node| node == id));
        for volume in held.map(|it| it.copy.id).collect::<Vec<_>>() {
            self.volumes.change(volume, stamp.version, |volume| {
                if volume.node == id {
                    new.clone_into(&mut volume.hostname);
                }
                if let Some(copy) =
                    volume.replication.as_mut().and_then(|it| it.copies.get_mut(&id))
                {
                    new.clone_into(&mut copy.hostname);
                }
            });
        }
        // A reflashed node owns its disks by host name only. Their versions stay, so nothing is
        // remounted.
        let node = self.node(id).cloned();
        let is_namesake_left = self.nodes.values().any(|it| it.description.hostname == old);
        for (name, disk) in Arc::make_mut(&mut self.disks) {
            let is_mounted = node.as_ref().is_some_and(|node| node.has_mounted(name, disk));
            if let Some((owner, host)) = &mut disk.node
                && (*owner == id || (host == old && (is_mounted || !is_namesake_left)))
            {
                (*owner, *host) = (id, new.to_owned());
            }
        }
    }
}

/// Whether a replacement may take one of a node's names. Former names stay, as the node may return.
fn yields(node: &Node, name: &str) -> bool {
    node.has_left || (is_down(node) && node.description.hostname.eq_ignore_ascii_case(name))
}

fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}
