//! Groups nodes by a service's spread preferences.

use bramble_cluster::{Node, SpreadPreference};

/// Nodes and groups are identified by index. Each preference subdivides the previous one's groups
/// by the value of its label. Nodes without the label form their own group.
#[derive(Debug)]
pub(crate) struct Grouping {
    /// All nodes, in an order that keeps each group together.
    pub(crate) order: Vec<usize>,
    /// Each node's position in `order`.
    pub(crate) positions: Vec<usize>,
    /// Each group's first and last position in `order`.
    pub(crate) bounds: Vec<[usize; 2]>,
    /// Each node's groups, one per preference.
    groups: Vec<usize>,
    preferences: usize,
}

impl Grouping {
    pub(crate) fn new<'a>(
        nodes: impl Iterator<Item = &'a Node>,
        preferences: &[SpreadPreference],
    ) -> Self {
        let labels_of = |node| -> Vec<&str> {
            preferences.iter().map(|it| label(node, &it.attribute).unwrap_or_default()).collect()
        };
        let mut sorted: Vec<_> = nodes.map(labels_of).zip(0..).collect();
        sorted.sort_unstable();
        let mut grouping = Self {
            order: sorted.iter().map(|(_, index)| *index).collect(),
            positions: vec![0; sorted.len()],
            bounds: Vec::new(),
            groups: vec![0; sorted.len() * preferences.len()],
            preferences: preferences.len(),
        };
        let (mut groups, mut before) = (Vec::new(), &Vec::new());
        for (position, (labels, index)) in sorted.iter().enumerate() {
            groups.truncate(
                labels.iter().zip(before).take_while(|(one, other)| one == other).count(),
            );
            groups.resize_with(labels.len(), || {
                grouping.bounds.push([position; 2]);
                grouping.bounds.len() - 1
            });
            for (level, group) in groups.iter().enumerate() {
                grouping.bounds[*group][1] = position;
                grouping.groups[index * preferences.len() + level] = *group;
            }
            (grouping.positions[*index], before) = (position, labels);
        }
        grouping
    }

    /// A node's groups, in preference order.
    pub(crate) fn of(&self, index: usize) -> &[usize] {
        &self.groups[index * self.preferences..][..self.preferences]
    }
}

/// The value of a label attribute, `node.labels.<name>` or `engine.labels.<name>`.
pub(crate) fn label<'n>(node: &'n Node, attribute: &str) -> Option<&'n str> {
    let value = if let Some(name) = attribute.strip_prefix("node.labels.") {
        node.spec.labels.get(name)
    } else {
        node.description.engine_labels.get(attribute.strip_prefix("engine.labels.")?)
    };
    value.map(String::as_str)
}
