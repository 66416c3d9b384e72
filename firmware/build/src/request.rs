//! What a client asks for.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ImageName, Platform};

use crate::{command::Surroundings, dockerfile::RunNetwork};

/// What a client asks for.
#[derive(Debug, Clone, Default)]
pub struct BuildRequest {
    /// The address of the context, or of a Dockerfile that needs none; empty is what the client sends.
    pub remote: String,
    /// Where the Dockerfile is in the context; empty is `Dockerfile`.
    pub dockerfile: String,
    /// What the image will be called.
    pub names: BTreeSet<ImageName>,
    /// `--build-arg`; `None` is one without a value.
    pub arguments: BTreeMap<String, Option<String>>,
    /// The last stage to build; empty is the last.
    pub target: String,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// Whether every step is done anew.
    pub has_no_cache: bool,
    /// Whether base images are looked for anew.
    pub is_pulled: bool,
    /// Images whose steps may be taken as they are.
    pub cache_from: Vec<String>,
    /// What the image is for; `None` is this board.
    pub platform: Option<Platform>,
    /// The variant of that platform, such as `v7`; empty is its default.
    pub variant: String,
    /// The network of its commands.
    pub network: RunNetwork,
    /// What else is so for all commands.
    pub surroundings: Surroundings,
}
