//! The `build` section of a service.

use std::collections::BTreeMap;

use bramble_api_types::service::ServiceSpec;
use serde_json::Value;

use super::tree::{mapping, texts};
use crate::shape::text;

/// An image that a deployment builds on the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageBuild {
    /// The service's name in the cluster.
    pub service: String,
    /// The names of the image. The service uses the first.
    pub tags: Vec<String>,
    /// An absolute directory or a URL.
    pub context: String,
    /// The Dockerfile's path, relative to the context or absolute.
    pub dockerfile: String,
    /// The Dockerfile's text, if it is in the Compose file.
    pub inline: Option<String>,
    /// Build arguments.
    pub args: BTreeMap<String, String>,
    /// Labels for the image.
    pub labels: BTreeMap<String, String>,
    /// The stage to build; empty for the last one.
    pub target: String,
    /// The network of `RUN` steps.
    pub network: String,
    /// Entries for `/etc/hosts`, as `name:address`.
    pub extra_hosts: Vec<String>,
    /// Whether to bypass the build cache.
    pub no_cache: bool,
    /// Whether to pull base images again.
    pub pull: bool,
}

impl ImageBuild {
    pub(super) fn of(spec: &ServiceSpec, service: &Value) -> Option<Self> {
        let build = service.get("build")?;
        let image = spec.task_template.container_spec.image.clone();
        Some(Self {
            service: spec.name.clone(),
            tags: [vec![image], texts(&build["tags"])].concat(),
            context: text(&build["context"]),
            dockerfile: text(&build["dockerfile"]),
            inline: build.get("dockerfile_inline").map(text),
            args: mapping(&build["args"]),
            labels: mapping(&build["labels"]),
            target: text(&build["target"]),
            network: text(&build["network"]),
            extra_hosts: texts(&build["extra_hosts"])
                .iter()
                .map(|it| it.replacen('=', ":", 1))
                .collect(),
            no_cache: build["no_cache"] == true,
            pull: build["pull"] == true,
        })
    }
}
