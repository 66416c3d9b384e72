//! A model as the objects of a cluster, in the words of the Docker Engine API.
//!
//! What `docker stack deploy` makes of a file, this makes too, with the same names and labels, so that
//! either can go on where the other was. It knows more: dependencies, contents of secrets and configs
//! that stand in the file or in a variable.

mod beside;
mod fields;
mod plan;
mod preview;
mod privileges;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, Value, json};

use crate::{
    error::ComposeError,
    files::{Environment, Files},
    lines::Origins,
    load::Model,
    place::Place,
};

pub use beside::{Access, CONFIG_BYTES};
pub use fields::Difference;
pub use plan::{Existing, Step, plan, removal};
pub use preview::{Action, Change, changes, remarks};

/// The label that says which stack an object belongs to. Docker's.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The label that keeps the image as the file names it. Docker's.
const IMAGE_LABEL: &str = "com.docker.stack.image";
/// The label that says what a service waits for before its first task starts: `db=healthy job=done`.
pub const DEPENDS_LABEL: &str = "bramble.depends-on";

/// The objects of a stack, each as it is created.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// Networks that it does not share with others.
    pub networks: Vec<Value>,
    /// Secrets, with their data.
    pub secrets: Vec<Value>,
    /// Configs, with their data.
    pub configs: Vec<Value>,
    /// Services.
    pub services: Vec<Value>,
    /// What a person should know: what a cluster has no use for.
    pub warnings: Vec<String>,
    /// The bind sources that the files give as relative paths: `/home/pi/shop/data` maps to `./data`.
    pub relative_paths: BTreeMap<String, String>,
    /// The volumes that adopt existing directories, each with the id of its node.
    pub adoptions: Vec<(String, Value)>,
    /// The directory that relative paths start from.
    folder: PathBuf,
    /// Where the files say all that.
    origins: Origins,
}

impl Stack {
    /// One that has nothing.
    #[must_use]
    pub fn empty(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    /// Why one of its services cannot be, with the line that names it.
    pub fn refuse(&self, service: &str, reason: impl Into<String>) -> ComposeError {
        let own = service.strip_prefix(&format!("{}_", self.name)).unwrap_or(service);
        let place = ["services".to_owned(), own.to_owned()];
        self.origins.locate(ComposeError::at(&place, reason))
    }
}

/// Makes a stack of a model. The files of secrets and configs are read below `folder`.
pub fn stack(
    model: &Model,
    folder: &Path,
    environment: &Environment,
    files: &dyn Files,
) -> Result<Stack, ComposeError> {
    let (origins, relative_paths) = (model.origins.clone(), model.relative_paths.clone());
    match objects(model, folder, environment, files) {
        Ok(stack) => Ok(Stack { origins, relative_paths, folder: folder.to_owned(), ..stack }),
        Err(error) => Err(origins.locate(error)),
    }
}

fn objects(
    model: &Model,
    folder: &Path,
    environment: &Environment,
    files: &dyn Files,
) -> Result<Stack, ComposeError> {
    let json = &model.json;
    let mut stack = Stack { name: model.name.clone(), ..Stack::default() };
    let mut used = BTreeSet::new();
    for (name, service) in entries(json, "services") {
        used.extend(entries(service, "networks").map(|(network, _)| network.clone()));
        stack.services.push(service::service(
            &stack.name,
            name,
            service,
            json,
            &mut stack.warnings,
        )?);
    }
    for (key, network) in entries(json, "networks") {
        if network["external"] != json!(true) && used.contains(key) {
            stack.networks.push(write_network(&stack.name, network));
        }
    }
    for (kind, objects) in [("secrets", &mut stack.secrets), ("configs", &mut stack.configs)] {
        for (key, object) in entries(json, kind) {
            if object["external"] == json!(true) {
                continue;
            }
            let place = vec![kind.to_owned(), key.clone()];
            let data = content(object, &place, folder, environment, files)?;
            let mut written = json!({
                "Name": object["name"],
                "Labels": labels(&stack.name, &object["labels"]),
                "Data": BASE64_STANDARD.encode(&data),
            });
            if let Some(driver) = object["template_driver"].as_str() {
                written["Templating"] = json!({"Name": driver});
            }
            objects.push(written);
        }
    }
    Ok(stack)
}

/// The objects of one kind, by name.
fn entries<'a>(value: &'a Value, kind: &str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    value[kind].as_object().into_iter().flatten()
}

/// Labels, and the stack's name among them.
fn labels(stack: &str, own: &Value) -> Value {
    let mut labels: Map<String, Value> = own.as_object().cloned().unwrap_or_default();
    labels.insert(STACK_LABEL.to_owned(), stack.into());
    labels.into()
}

fn write_network(stack: &str, network: &Value) -> Value {
    let driver = network["driver"].as_str().unwrap_or("overlay");
    let mut written = json!({
        "Name": network["name"],
        // A bridge is one board's: what a stack needs reaches over all.
        "Driver": if driver == "bridge" { "overlay" } else { driver },
        "Labels": labels(stack, &network["labels"]),
        "Internal": network["internal"] == json!(true),
        "Attachable": network["attachable"] == json!(true),
        "EnableIPv6": network["enable_ipv6"] == json!(true),
    });
    if let Some(options) = network["driver_opts"].as_object() {
        written["Options"] = options.clone().into();
    }
    if let Some(pools) = network["ipam"]["config"].as_array() {
        let pool = |pool: &Value| {
            let mut written = Map::new();
            for (ours, theirs) in
                [("subnet", "Subnet"), ("gateway", "Gateway"), ("ip_range", "IPRange")]
            {
                if let Some(value) = pool.get(ours) {
                    written.insert(theirs.to_owned(), value.clone());
                }
            }
            Value::Object(written)
        };
        written["IPAM"] = json!({"Config": pools.iter().map(pool).collect::<Vec<_>>()});
    }
    written
}

/// What a secret or a config holds.
fn content(
    object: &Value,
    place: &Place,
    folder: &Path,
    environment: &Environment,
    files: &dyn Files,
) -> Result<Vec<u8>, ComposeError> {
    let refuse = |reason: String| ComposeError::at(place, reason);
    if let Some(content) = object["content"].as_str() {
        return Ok(content.as_bytes().to_vec());
    }
    if let Some(name) = object["environment"].as_str() {
        let value = environment.get(name).map(|value| value.as_bytes().to_vec());
        return value.ok_or_else(|| refuse(format!("variable {name} is not set")));
    }
    let Some(file) = object["file"].as_str() else {
        return Err(refuse("no content: set file, environment or content".to_owned()));
    };
    files
        .read(&folder.join(file))
        .map_err(|error| refuse(format!("failed to read {file}: {error}")))
}

#[cfg(test)]
mod tests;
