//! Describes a stack as it runs. Its revision may be missing, or outdated by `service update`.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::{
    container::write_image,
    network::{Network, NewNetwork},
    secret_or_config::SecretOrConfig,
    service::ServiceSpec,
    stack::StackSpec,
    stack_backup::{MANIFEST_FORMAT, StackContents, StackManifest},
};
use bramble_cluster::{
    self as cluster, ClusterState, Digest, Labels, STACK_LABEL, SecretOrConfigKind,
};

use crate::lookup;

/// A manifest without a name, volumes or image files.
pub(crate) fn manifest(state: &ClusterState, stack: &str) -> StackManifest {
    let revision = state.stacks().get(stack).and_then(|stored| stored.revisions.last());
    let stored = revision.and_then(|last| serde_json::from_slice::<StackSpec>(&last.content).ok());
    let StackSpec { sources, tree, .. } = stored.unwrap_or_default();
    let mut spec = StackSpec { sources, tree, ..StackSpec::default() };
    let mut external = StackSpec::default();
    let (mut networks, mut objects) = (BTreeSet::new(), BTreeSet::new());
    for service in state.services_of(stack) {
        let task = &service.spec.task;
        networks
            .extend(task.networks.iter().filter_map(|used| Some(state.network(&used.target)?.id)));
        objects.extend(task.container.secrets_and_configs.iter().map(|file| file.id));
        spec.services.push(portable_service(state, &service.spec));
    }
    spec.services.sort_by(|one, other| one.name.cmp(&other.name));
    let is_own = |labels: &Labels| labels.get(STACK_LABEL).is_some_and(|owner| owner == stack);
    for network in state.networks().values() {
        if is_own(&network.spec.labels) {
            spec.networks.push(portable_network(network));
        } else if networks.contains(&network.id) {
            external.networks.push(portable_network(network));
        }
    }
    for object in state.secrets_and_configs().values() {
        let owner = match is_own(&object.spec.labels) {
            true => &mut spec,
            false if objects.contains(&object.id) => &mut external,
            false => continue,
        };
        let saved = SecretOrConfig::from_cluster(object).spec.with_content(&object.spec.content);
        match object.spec.kind {
            SecretOrConfigKind::Secret => owner.secrets.push(saved),
            SecretOrConfigKind::Config => owner.configs.push(saved),
        }
    }
    let services: BTreeMap<_, _> = spec
        .services
        .iter()
        .map(|service| (service.name.clone(), service.task_template.container_spec.image.clone()))
        .collect();
    let (stack, revision) = (stack.to_owned(), revision.map(|last| last.number));
    let contents = StackContents { stack, revision, services, ..StackContents::default() };
    StackManifest { format: MANIFEST_FORMAT, contents, spec, external }
}

/// The images that a stack runs, and those with its files.
pub(crate) fn images(state: &ClusterState, stack: &str) -> BTreeSet<Digest> {
    let mut digests = BTreeSet::new();
    for service in state.services_of(stack) {
        digests.extend(running_digest(state, &service.spec));
        digests.extend(service.spec.task.content_images());
    }
    digests
}

fn running_digest(state: &ClusterState, spec: &cluster::ServiceSpec) -> Option<Digest> {
    let image = &spec.task.container.image;
    image.digest.or_else(|| Some(lookup::image(state, &image.name).ok()?.digest))
}

/// IDs mean nothing once the stack is removed, so references use names.
fn portable_service(state: &ClusterState, spec: &cluster::ServiceSpec) -> ServiceSpec {
    let mut service = ServiceSpec::from_cluster(spec);
    for attachment in &mut service.task_template.networks {
        if let Some(network) = state.network(&attachment.target) {
            attachment.target.clone_from(&network.spec.name);
        }
    }
    let container = &mut service.task_template.container_spec;
    container.secrets.iter_mut().for_each(|secret| secret.secret_id.clear());
    container.configs.iter_mut().for_each(|config| config.config_id.clear());
    let mut image = spec.task.container.image.clone();
    image.digest = running_digest(state, spec);
    container.image = write_image(&image);
    service
}

/// Subnets that the cluster assigned are left out, because they may be taken at a restore.
fn portable_network(network: &cluster::Network) -> NewNetwork {
    let Network { name, driver, mut ipam, internal, attachable, options, labels, .. } =
        Network::from_cluster(network);
    let requested = &network.spec.subnets;
    ipam.config
        .retain(|config| requested.iter().any(|own| own.subnet.to_string() == config.subnet));
    let enable_ipv6 = network.spec.has_ipv6.then_some(true);
    NewNetwork {
        name,
        driver,
        enable_ipv6,
        ipam,
        internal,
        attachable,
        options,
        labels,
        ..NewNetwork::default()
    }
}
