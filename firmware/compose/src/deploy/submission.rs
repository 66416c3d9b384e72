//! Has the leader validate and apply a prepared stack.

use bramble_api_types::{
    network_labels::{ADDRESSES_LABEL, HOST_IPS_LABEL},
    stack::{Accepted, DeployRequest, PullPolicy, StackSpec},
};
use bramble_cluster::{ImageName, NETWORK_OF_LABEL};

use super::Cluster;
use crate::stack::{ImageBuild, Stack, Step};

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
    let full = |name: &String| name.parse().ok().map(|name: ImageName| name.full());
    let tags = Vec::from_iter(needed.iter().flat_map(|build| &build.tags).map(full));
    for service in &stack.services {
        if tags.contains(&full(&service.task_template.container_spec.image)) {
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
    let unbuilt = builds.iter().flat_map(|build| &build.tags).cloned().collect();
    let request = DeployRequest { spec: spec(stack), prune, unbuilt, ..DeployRequest::default() };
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
    // Adopting a directory only names it on its node, which is outside the log.
    let (adoptions, others): (Vec<_>, Vec<_>) =
        steps.iter().partition(|step| matches!(step, Step::CreateVolume { .. }));
    for step in adoptions {
        cluster.apply(step).await?;
    }
    let request = DeployRequest { spec: spec(stack), prune, rollback, ..DeployRequest::default() };
    if checked.outdated_node.is_none()
        && let Some(accepted) = cluster.submit(&stack.name, &request, false).await?
    {
        return Ok(accepted);
    }
    for step in others {
        cluster.apply(step).await?;
    }
    Ok(checked.clone())
}

fn spec(stack: &Stack) -> StackSpec {
    let Stack { networks, secrets, configs, services, sources, tree, .. } = stack.clone();
    StackSpec { networks, secrets, configs, services, sources, tree }
}
