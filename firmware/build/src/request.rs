//! Build parameters.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ImageName, Platform};

use crate::{command::Surroundings, dockerfile::RunNetwork};

/// The parameters of a build.
#[derive(Debug, Clone, Default)]
pub struct BuildRequest {
    /// The URL of a context or a lone Dockerfile; empty uses the uploaded context.
    pub remote: String,
    /// Where the Dockerfile is in the context; empty is `Dockerfile`.
    pub dockerfile: String,
    /// The image's tags.
    pub names: BTreeSet<ImageName>,
    /// `--build-arg`; `None` is one without a value.
    pub arguments: BTreeMap<String, Option<String>>,
    /// The last stage to build; empty is the last.
    pub target: String,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// `--no-cache`
    pub has_no_cache: bool,
    /// `--pull`
    pub is_pulled: bool,
    /// `--cache-from`
    pub cache_from: Vec<String>,
    /// The target platform; `None` selects this node's.
    pub platform: Option<Platform>,
    /// The variant of that platform, such as `v7`; empty is its default.
    pub variant: String,
    /// The network of its commands.
    pub network: RunNetwork,
    /// Other settings for `RUN` containers.
    pub surroundings: Surroundings,
}
