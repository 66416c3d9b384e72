//! Has the leader validate and apply a prepared stack.

use bramble_api_types::{
    network_labels::{ADDRESSES_LABEL, HOST_IPS_LABEL},
    stack::{Accepted, DeployRequest, PullPolicy, StackSpec},
};
use bramble_cluster::{ImageName, NETWORK_OF_LABEL};

use super::Cluster;
use crate::stack::{ImageBuild, Stack, Step};

/// Whether two image names have the same repository and tag, however they are written.
pub fn is_same_tag(one: &str, other: &str) -> bool {
    let full = |name: &str| name.parse().ok().map(|name: ImageName| name.full());
    full(one) == full(other)
}

/// The images that a deployment must build. `is_forced` includes those that can be found.
/// The services that use them are marked, so that they do not keep their running images.
pub async fn needed_builds(
    cluster: &impl Cluster,
    stack: &mut Stack,
    is_forced: bool,
) -> Vec<ImageBuild> {
    let mut needed = Vec::new();
    for build in &stack.builds {
        let is_optional = !is_forced && stack.optional_builds.contains(&build.service);
        if !is_optional || cluster.image_digest(&build.tags[0]).await.is_none() {
            needed.push(build.clone());
        }
    }
    for service in &stack.services {
        let image = &service.task_template.container_spec.image;
        if needed.iter().flat_map(|build| &build.tags).any(|tag| is_same_tag(tag, image)) {
            stack.pull_policies.insert(service.name.clone(), PullPolicy::Build);
        }
    }
    needed
}

/// Finds the errors of a deployment without changing anything.
pub async fn check<C: Cluster>(
    cluster: &C,
    stack: &Stack,
    prune: bool,
    builds: &[ImageBuild],
) -> Result<Accepted, C::Error> {
    let request = deploy_request(stack, prune, builds);
    let mut accepted = cluster.submit(&stack.name, &request, true).await?.unwrap_or_else(|| {
        Accepted { outdated_node: Some("the leader".to_owned()), ..Accepted::default() }
    });
    accepted.warnings.retain(|warning| !stack.warnings.contains(warning));
    if let Some(node) = &accepted.outdated_node {
        // An earlier release would ignore these, and publish a loopback port on the LAN.
        let labels = [NETWORK_OF_LABEL, ADDRESSES_LABEL, HOST_IPS_LABEL];
        let mut services = stack.services.iter();
        if let Some(service) =
            services.find(|it| labels.iter().any(|key| it.labels.contains_key(*key)))
        {
            let reason =
                format!("update {node} first: it lacks sidecars, fixed addresses and host IPs");
            return Err(stack.refuse(&service.name, reason).into());
        }
        accepted
            .warnings
            .push(format!("the deployment is neither atomic nor stored until {node} is updated"));
    }
    Ok(accepted)
}

/// Applies a deployment that passed [`check`]: atomically, or step by step while a node is outdated.
pub async fn commit<C: Cluster>(
    cluster: &C,
    (stack, checked): (&Stack, &Accepted),
    steps: &[Step],
    prune: bool,
    rollback: bool,
) -> Result<Accepted, C::Error> {
    adopt(cluster, steps).await?;
    let request = DeployRequest { rollback, ..deploy_request(stack, prune, &[]) };
    if checked.outdated_node.is_none()
        && let Some(accepted) = cluster.submit(&stack.name, &request, false).await?
    {
        return Ok(accepted);
    }
    for step in steps {
        if !matches!(step, Step::CreateVolume { .. }) {
            cluster.apply(step).await?;
        }
    }
    Ok(checked.clone())
}

/// Applies the steps that adopt a directory. That only names it on its node, outside the log.
pub async fn adopt<C: Cluster>(cluster: &C, steps: &[Step]) -> Result<(), C::Error> {
    for step in steps {
        if matches!(step, Step::CreateVolume { .. }) {
            cluster.apply(step).await?;
        }
    }
    Ok(())
}

/// The request for a prepared stack whose `builds` have not run yet.
pub fn deploy_request(stack: &Stack, prune: bool, builds: &[ImageBuild]) -> DeployRequest {
    let Stack { networks, secrets, configs, services, sources, tree, .. } = stack.clone();
    let spec = StackSpec { networks, secrets, configs, services, sources, tree };
    let unbuilt = builds.iter().flat_map(|build| &build.tags).cloned().collect();
    DeployRequest { spec, prune, unbuilt, ..DeployRequest::default() }
}
