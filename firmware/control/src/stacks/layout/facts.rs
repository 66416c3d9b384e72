//! Everything that the layout of a stack's volumes depends on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    services::data::{mounts, source_of},
    volume_survey::Survey,
};
use bramble_api_types::stack::LocalPath;
use bramble_api_types::{ErrorDetail, service::STACK_LABEL};
use bramble_cluster::{
    ClusterState, Feature, Labels, Mount, MountKind, NodeId, Service, ServiceSpec,
};

/// The name of a service that cannot be deployed, and the reason.
pub(super) type Refusal = (String, String);

/// A refusal, and what it concerns.
#[derive(Debug)]
pub(super) struct DetailedRefusal(pub(super) Refusal, pub(super) ErrorDetail);

/// A layout is about volumes, unless stated otherwise.
impl From<Refusal> for DetailedRefusal {
    fn from(refusal: Refusal) -> Self {
        Self(refusal, ErrorDetail::key("volumes"))
    }
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) stack: String,
    pub(super) state: Arc<ClusterState>,
    /// The requested services.
    pub(super) services: Vec<ServiceSpec>,
    /// The relative paths by bind source, each with the client's spelling of that source.
    pub(super) paths: BTreeMap<String, (String, LocalPath)>,
    /// For each service, the `VOLUME` paths of its image, if they could be read.
    pub(super) image_volumes: Vec<Option<BTreeSet<String>>>,
    pub(super) survey: Survey,
    /// For each service, the services whose volumes it also mounts, and whether read-only.
    pub(super) volumes_from: BTreeMap<String, Vec<(String, bool)>>,
}

/// A requested mount of a relative path.
#[derive(Debug, Clone, Copy)]
pub(super) struct RelativeMount<'a> {
    pub(super) service: &'a ServiceSpec,
    pub(super) mount: &'a Mount,
    /// The absolute path on the client.
    pub(super) source: &'a str,
    pub(super) local: &'a LocalPath,
}

impl Facts {
    pub(super) fn relative_mounts(&self) -> impl Iterator<Item = RelativeMount<'_>> {
        self.services.iter().flat_map(move |service| {
            mounts(service).filter_map(move |mount| {
                let (source, local) = self.paths.get(source_of(mount))?;
                Some(RelativeMount { service, mount, source, local })
            })
        })
    }

    /// The deployed specification that a requested one replaces.
    pub(super) fn previous(&self, spec: &ServiceSpec) -> Option<&ServiceSpec> {
        self.state.service_by_name(&spec.name).map(|service| &service.spec)
    }

    /// The deployed services of the stack.
    pub(super) fn deployed(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.state.services().values().filter(|service| self.owns(&service.spec.labels))
    }

    pub(super) fn owns(&self, labels: &Labels) -> bool {
        labels.get(STACK_LABEL) == Some(&self.stack)
    }

    /// The names and labels of all volumes, including unreachable and pending ones.
    pub(super) fn volumes(&self) -> impl Iterator<Item = (&str, &Labels)> {
        let tracked =
            self.state.volumes().all().values().map(|it| (&*it.copy.name, &it.copy.labels));
        let found = self.survey.volumes().map(|volume| (&*volume.name, &volume.labels));
        let mounted = self.deployed().flat_map(|it| mounts(&it.spec)).filter_map(|mount| {
            let MountKind::Volume { name, labels, .. } = &mount.kind else { return None };
            (!name.is_empty()).then_some((name.as_str(), labels))
        });
        tracked.chain(found).chain(mounted)
    }

    pub(super) fn has_volume(&self, name: &str) -> bool {
        self.volumes().any(|(known, _)| known == name)
    }

    /// A node whose release would ignore the mount labels.
    pub(super) fn outdated_node(&self) -> Option<String> {
        let outdated = self.survey.reports.iter().find(|(_, report)| report.is_outdated);
        let silent = self.state.node_without(Feature::Volumes).map(|node| &node.id);
        let silent = silent.filter(|id| !self.survey.reports.contains_key(id));
        outdated.map(|(id, _)| id).or(silent).map(|id| self.hostname(*id))
    }

    pub(super) fn hostname(&self, id: NodeId) -> String {
        self.state.node(id).map_or_else(|| id.to_string(), |it| it.description.hostname.clone())
    }
}
