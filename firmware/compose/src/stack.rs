//! Translates a model to Docker Engine API objects.
//!
//! Names and labels match those of `docker stack deploy`, so either tool can update the other's
//! stacks. Dependencies are also supported, as are secrets and configs defined inline or by a
//! variable.

mod build;
mod colocation;
mod container;
mod fields;
mod mounted_files;
mod networking;
mod plan;
mod preview;
mod privileges;
mod relations;
mod service;
pub(crate) mod socket_scope;
mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use bramble_api_types::{
    network::NewNetwork,
    secret_or_config::SecretOrConfigSpec,
    service::ServiceSpec,
    stack::{PullPolicy, ResolveImage, SourceTree, StackSources, StackSpec},
    volume::NewVolume,
};
use serde_json::Value;

use self::{
    relations::Relations,
    tree::{entries, labels},
};
use crate::{
    error::ComposeError,
    files::{Environment, Files},
    key_path::KeyPath,
    lines::Origins,
    load::Model,
    shape::text,
};

pub use bramble_api_types::service::STACK_LABEL;
pub use build::ImageBuild;
pub use mounted_files::{Access, CONFIG_BYTES};
pub use plan::{Existing, Step, plan, removal};
pub(crate) use preview::changes;
pub use preview::remarks;

/// Docker's label for the image name as written in the Compose file.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";
/// The label listing the dependencies that gate a service's first task: `db=healthy job=done`.
pub const DEPENDS_LABEL: &str = "bramble.depends-on";

/// The specifications of a stack's objects.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// The stack's own networks, excluding external ones.
    pub networks: Vec<NewNetwork>,
    /// Secrets, with their data.
    pub secrets: Vec<SecretOrConfigSpec>,
    /// Configs, with their data.
    pub configs: Vec<SecretOrConfigSpec>,
    /// Services.
    pub services: Vec<ServiceSpec>,
    /// Warnings about settings that have no effect in a cluster.
    pub warnings: Vec<String>,
    /// The bind sources that the files give as relative paths: `/home/pi/shop/data` maps to `./data`.
    pub relative_paths: BTreeMap<String, String>,
    /// The volumes that adopt existing directories, each with the id of its node.
    pub adoptions: Vec<(String, NewVolume)>,
    /// The images to build.
    pub builds: Vec<ImageBuild>,
    /// The services whose image is built only if it cannot be found.
    pub optional_builds: BTreeSet<String>,
    /// When to look up tags, if the user has chosen.
    pub resolve_image: Option<ResolveImage>,
    /// The `pull_policy` of each service that avoids its registry.
    pub(crate) pull_policies: BTreeMap<String, PullPolicy>,
    /// The files and variables to store with it.
    pub sources: StackSources,
    /// The metadata of those files.
    pub tree: SourceTree,
    /// See [`bramble_api_types::stack::LayoutRequest::volumes_from`].
    pub(crate) volumes_from: BTreeMap<String, Vec<(String, bool)>>,
    /// The directory that relative paths start from.
    directory: PathBuf,
    /// Source locations.
    origins: Origins,
}

impl Stack {
    /// The stack of a stored revision.
    #[must_use]
    pub fn stored(name: String, spec: StackSpec) -> Self {
        let StackSpec { networks, secrets, configs, services, sources, tree } = spec;
        Self { name, networks, secrets, configs, services, sources, tree, ..Self::default() }
    }

    /// The file and line of a key such as `services.web.ports`, or else of its nearest parent.
    #[must_use]
    pub fn line_of(&self, key: &str) -> Option<(String, usize)> {
        let found = self.origins.locate(ComposeError::at(&[key.to_owned()], ""));
        (found.line > 0).then_some((found.file, found.line))
    }

    /// Builds an error located at a service's definition.
    pub fn refuse(&self, service: &str, reason: impl Into<String>) -> ComposeError {
        let own = service.strip_prefix(&format!("{}_", self.name)).unwrap_or(service);
        let key_path = ["services".to_owned(), own.to_owned()];
        self.origins.locate(ComposeError::at(&key_path, reason))
    }
}

/// Translates a model to a stack. Secret and config files are read relative to `directory`.
pub fn stack(
    model: &Model,
    directory: &Path,
    environment: &Environment,
    files: &dyn Files,
) -> Result<Stack, ComposeError> {
    let (origins, relative_paths) = (model.origins.clone(), model.relative_paths.clone());
    let environment = model.environment.iter().chain(environment);
    let environment = environment.map(|(name, value)| (name.clone(), value.clone())).collect();
    match objects(model, directory, &environment, files) {
        Ok(stack) => {
            Ok(Stack { origins, relative_paths, directory: directory.to_owned(), ..stack })
        }
        Err(error) => Err(origins.locate(error)),
    }
}

fn objects(
    model: &Model,
    directory: &Path,
    environment: &Environment,
    files: &dyn Files,
) -> Result<Stack, ComposeError> {
    let json = &model.json;
    let mut stack = Stack { name: model.name.clone(), ..Stack::default() };
    stack.warnings = crate::support::check(json)?;
    let relations = Relations::of(&model.name, json);
    let mut used = BTreeSet::new();
    for (name, service) in entries(&json["services"]) {
        used.extend(entries(&service["networks"]).map(|(network, _)| network.clone()));
        let spec = service::service(&relations, name, service, &mut stack.warnings)?;
        stack.builds.extend(ImageBuild::of(&spec, service));
        if service.get("image").is_some() && service["pull_policy"] != "build" {
            stack.optional_builds.insert(spec.name.clone());
        }
        stack.pull_policies.extend(match service["pull_policy"].as_str() {
            Some("missing") => Some((spec.name.clone(), PullPolicy::Missing)),
            Some("never") => Some((spec.name.clone(), PullPolicy::Never)),
            _ => None,
        });
        if service.get("volumes_from").is_some() {
            stack.volumes_from.insert(spec.name.clone(), relations.volumes_from(service));
        }
        stack.services.push(spec);
    }
    colocation::label(&mut stack.services);
    for (key, network) in entries(&json["networks"]) {
        if network["external"] != true && used.contains(key) {
            stack.networks.push(networking::network(&relations, key, &mut stack.warnings));
        }
    }
    for (kind, objects) in [("secrets", &mut stack.secrets), ("configs", &mut stack.configs)] {
        for (key, object) in entries(&json[kind]) {
            if object["external"] == true {
                continue;
            }
            let key_path = vec![kind.to_owned(), key.clone()];
            let data = content(object, &key_path, directory, environment, files)?;
            let (name, labels) = (text(&object["name"]), labels(&stack.name, &object["labels"]));
            let spec = SecretOrConfigSpec { name, labels, ..SecretOrConfigSpec::default() }
                .with_content(&data);
            objects.push(spec.with_templating(object.get("template_driver").map(text)));
        }
    }
    Ok(stack)
}

/// Reads the content of a secret or config.
fn content(
    object: &Value,
    key_path: &KeyPath,
    directory: &Path,
    environment: &Environment,
    files: &dyn Files,
) -> Result<Vec<u8>, ComposeError> {
    let invalid = |reason: String| ComposeError::at(key_path, reason);
    if let Some(content) = object["content"].as_str() {
        return Ok(content.as_bytes().to_vec());
    }
    if let Some(name) = object["environment"].as_str() {
        let value = environment.get(name).map(|value| value.as_bytes().to_vec());
        return value.ok_or_else(|| invalid(format!("variable {name} is not set")));
    }
    let Some(file) = object["file"].as_str() else {
        return Err(invalid("no content: set file, environment or content".to_owned()));
    };
    let path = directory.join(file);
    files.read(&path).map_err(|error| {
        invalid(format!("failed to read {file}: {error}")).caused_by(&path, &error)
    })
}

#[cfg(test)]
mod tests;
