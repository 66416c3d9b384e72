//! Reads the images for the database check. A server that initializes an empty directory looks
//! healthy, so no trial would notice. `planner::updates::databases` decides.

use bramble_api_types::container::write_image;
use bramble_cluster::{ClusterState, ServiceSpec, StackDeployment, database::Server};
use bramble_compose::deploy::is_same_tag;
use bramble_images::ImageConfig;
use bramble_planner::updates::databases::{Succession, successions};
use futures_util::future::join_all;

use crate::{Control, images::config_of};

const VERSION_LABEL: &str = "org.opencontainers.image.version";

/// Describes each database that may not find or open its files after a deployment.
pub(in crate::stacks) async fn warnings(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
    unbuilt: &[String],
) -> Vec<String> {
    let mut checks = Vec::new();
    for succession in successions(state, deployment) {
        let image = &succession.new.task.container.image.name;
        if !unbuilt.iter().any(|name| is_same_tag(name, image)) {
            checks.push(warning(control, succession));
        }
    }
    join_all(checks).await.into_iter().flatten().collect()
}

async fn warning(control: &Control, succession: Succession<'_>) -> Option<String> {
    let configs =
        tokio::join!(config_of(control, succession.old), config_of(control, succession.new));
    let has_configs = configs.0.is_some() && configs.1.is_some();
    let old = server(succession.old, configs.0);
    let new = server(succession.new, configs.1);
    succession.warning(&old, &new, has_configs)
}

fn server(spec: &ServiceSpec, config: Option<ImageConfig>) -> Server {
    Server {
        image: write_image(&spec.task.container.image),
        labelled_version: config
            .as_ref()
            .and_then(|config| config.labels.get(VERSION_LABEL).cloned()),
        image_environment: config.map(|config| config.env).unwrap_or_default(),
        environment: spec.task.container.environment.clone(),
    }
}
