//! Build parameters.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ImageName, Platform};

use crate::{command::RunOptions, dockerfile::RunNetwork};

/// The parameters of a build.
#[derive(Debug, Clone, Default)]
pub struct BuildRequest {
    /// The URL of a context or a lone Dockerfile; empty uses the uploaded context.
    pub remote: String,
    /// The Dockerfile's path in the context; empty selects `Dockerfile`.
    pub dockerfile: String,
    /// The image's tags.
    pub names: BTreeSet<ImageName>,
    /// `--build-arg`; `None` is an argument without a value.
    pub arguments: BTreeMap<String, Option<String>>,
    /// The target stage; empty selects the last one.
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
    /// The network for `RUN` instructions.
    pub network: RunNetwork,
    /// Other settings for `RUN` containers.
    pub run_options: RunOptions,
}
