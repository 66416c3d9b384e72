//! Delivers secrets and configs to containers. They are never written to disk unencrypted.

use std::collections::BTreeMap;

use bramble_cluster::{
    AssignedSecretOrConfig, AssignedTask, ContainerSpec, Content, NodeDescription, NodeId,
    SecretOrConfigFile, SecretOrConfigKind, SecretOrConfigRevision,
    ingress::{PROXY_SECRET, PROXY_SERVICE},
};
use bramble_containers::{ContainerFile, SpecError};

use crate::{
    ingress::without_listeners,
    template::{self, TemplateNode, values},
};

/// A task's secrets and configs.
pub(crate) type SecretsAndConfigs = BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig>;

/// The secrets and configs that a task needs; `None` if one has not arrived yet.
pub(crate) fn needed(task: &AssignedTask, known: &SecretsAndConfigs) -> Option<SecretsAndConfigs> {
    let find = |file: &SecretOrConfigFile| match task.spec.reload_signal {
        Some(_) => known.iter().rfind(|(source, _)| source.id == file.id).map(|(_, newest)| newest),
        None => known.get(&file.source()),
    };
    let files = task.spec.container.secrets_and_configs.iter();
    files.map(|file| Some((file.source(), find(file)?.clone()))).collect()
}

/// The container of a task on a node, with its templates expanded, and its secrets and configs.
///
/// # Errors
/// If a template is invalid, or a secret or config is missing.
pub fn expand(
    task: &AssignedTask,
    (node, description): (NodeId, &NodeDescription),
    objects: &BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig>,
) -> Result<(ContainerSpec, Vec<ContainerFile>), SpecError> {
    let facts = TemplateNode::of(node, description);
    let spec = template::expand_templates(task, &facts)?;
    files(task, &facts, &spec, objects).map(|files| (spec, files))
}

/// Builds the files for a task's container. The templates in `spec` must already be expanded.
pub(crate) fn files(
    task: &AssignedTask,
    node: &TemplateNode,
    spec: &ContainerSpec,
    objects: &SecretsAndConfigs,
) -> Result<Vec<ContainerFile>, SpecError> {
    let entries = spec.secrets_and_configs.iter().map(|file| {
        let Some(object) = objects.get(&file.source()) else {
            let (field, reason) = (name_of(file), "not available on this node".to_owned());
            return Err(SpecError { field, reason });
        };
        let content = match object.has_templates {
            true => expand_templates(task, node, spec, objects, (file, &object.content))?,
            false if task.service == PROXY_SERVICE && file.id == PROXY_SECRET => {
                without_listeners(&object.content)
            }
            false => object.content.clone(),
        };
        let SecretOrConfigFile { user, group, mode, .. } = *file;
        Ok(ContainerFile { target: file.path(), content, user, group, mode })
    });
    entries.collect()
}

/// Expands a templated secret or config. Besides the common placeholders, it can use the task's
/// environment, secrets and configs: `{{env "NAME"}}`, `{{secret "target"}}`, `{{config
/// "target"}}`.
fn expand_templates(
    task: &AssignedTask,
    node: &TemplateNode,
    spec: &ContainerSpec,
    objects: &SecretsAndConfigs,
    (file, content): (&SecretOrConfigFile, &Content),
) -> Result<Content, SpecError> {
    let text = read(file, content).map_err(|reason| SpecError { field: name_of(file), reason })?;
    let expanded = values(task, node).expand_with(text, |call| {
        let (function, argument) = call.split_once(char::is_whitespace)?;
        let argument = argument.trim().strip_prefix(['"', '`'])?.strip_suffix(['"', '`'])?;
        let object = |kind| {
            let mut all = spec.secrets_and_configs.iter();
            let named = all.find(|other| other.kind == kind && other.target == argument);
            let found = named.and_then(|other| Some((other, objects.get(&other.source())?)));
            match found {
                Some((other, object)) => read(other, &object.content).map(str::to_owned),
                None => Err(format!("the service has no {function} with the target `{argument}`")),
            }
        };
        Some(match function {
            "env" => Ok(variable(spec, argument).unwrap_or_default().to_owned()),
            "secret" => object(SecretOrConfigKind::Secret),
            "config" => object(SecretOrConfigKind::Config),
            _ => return None,
        })
    });
    match expanded.map_err(|reason| SpecError { field: name_of(file), reason }) {
        Ok(text) => Ok(text.into_bytes().into()),
        // The original reason may quote the secret.
        Err(SpecError { field, .. }) if file.kind == SecretOrConfigKind::Secret => {
            let reason = "one of its templates cannot be filled in".to_owned();
            Err(SpecError { field, reason })
        }
        Err(error) => Err(error),
    }
}

fn read<'a>(file: &SecretOrConfigFile, content: &'a Content) -> Result<&'a str, String> {
    std::str::from_utf8(content).map_err(|_| format!("{} is not valid UTF-8", name_of(file)))
}

fn variable<'a>(spec: &'a ContainerSpec, name: &str) -> Option<&'a str> {
    let mut entries = spec.environment.iter().filter_map(|entry| entry.split_once('='));
    entries.find(|(known, _)| *known == name).map(|(_, value)| value)
}

fn name_of(file: &SecretOrConfigFile) -> String {
    format!("{} {}", file.kind.kind(), file.name)
}

#[cfg(test)]
mod tests;
