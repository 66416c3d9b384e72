//! The objects that problems are about.

use std::fmt::Display;

use bramble_cluster::{ClusterState, Node, STACK_LABEL, Service, Volume};

/// The object that a problem is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// Its type.
    pub kind: SubjectKind,
    /// Its ID, or its name if it has none.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The stack that it belongs to.
    pub stack: Option<String>,
}

/// The type of a [`Subject`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectKind {
    /// The whole cluster.
    Cluster,
    /// A node.
    Node,
    /// A stack.
    Stack,
    /// A service.
    Service,
    /// A volume.
    Volume,
    /// The certificate of a route.
    Certificate,
}

impl SubjectKind {
    /// The name in the keys of problems.
    const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Stack => "stack",
            Self::Service => "service",
            Self::Volume => "volume",
            Self::Certificate => "certificate",
        }
    }

    /// The key of the problem that such an object is unavailable.
    pub(super) fn key(self, id: impl Display) -> String {
        format!("{}/{id}", self.name())
    }
}

impl Subject {
    pub(super) fn named(kind: SubjectKind, name: &str) -> Self {
        let stack = (kind == SubjectKind::Stack).then(|| name.to_owned());
        Self { kind, id: name.to_owned(), name: name.to_owned(), stack }
    }

    pub(super) fn cluster(state: &ClusterState) -> Self {
        let id = state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
        Self { id, ..Self::named(SubjectKind::Cluster, "cluster") }
    }

    pub(super) fn node(node: &Node) -> Self {
        let name = node.description.hostname.clone();
        Self { kind: SubjectKind::Node, id: node.id.to_string(), name, stack: None }
    }

    pub(super) fn service(Service { id, spec, .. }: &Service) -> Self {
        let stack = spec.labels.get(STACK_LABEL).cloned();
        Self { kind: SubjectKind::Service, id: id.to_string(), name: spec.name.clone(), stack }
    }

    pub(super) fn volume(Volume { copy, .. }: &Volume) -> Self {
        let stack = copy.labels.get(STACK_LABEL).cloned();
        Self { kind: SubjectKind::Volume, id: copy.id.to_string(), name: copy.name.clone(), stack }
    }

    pub(super) fn key(&self) -> String {
        self.kind.key(&self.id)
    }

    pub(super) fn link(&self) -> String {
        let Self { id, name, .. } = self;
        match self.kind {
            SubjectKind::Cluster => "#/".to_owned(),
            SubjectKind::Node => format!("#/nodes/{id}"),
            SubjectKind::Stack => format!("#/stacks/{name}"),
            SubjectKind::Service => format!("#/services/{name}"),
            SubjectKind::Volume if id == name => "#/storage".to_owned(),
            SubjectKind::Volume => format!("#/storage/{id}"),
            SubjectKind::Certificate => "#/settings/ingress".to_owned(),
        }
    }
}
