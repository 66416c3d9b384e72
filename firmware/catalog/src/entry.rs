//! An entry's Compose file, checked and taken apart.

mod model;
mod networks;
mod service;

use std::collections::BTreeSet;

use bramble_cluster::database::split_image;
use serde_json::{Value, json};

use crate::{
    consents::Device,
    error::ReadError,
    markers::{self, MARK},
    mounts::Mount,
    passwords::{self, Variable},
    ports::Port,
    route::Web,
    store::ENTRY_BYTES,
    text::{fields, items, line, private_key, scalar, sha256, string},
};

const SERVICES: usize = 32;
/// Also the limit for devices, and for port mappings.
const MOUNTS: usize = 256;

/// An application as its store defines it.
#[derive(Debug, Clone, Default)]
pub struct Entry {
    digest: String,
    version: String,
    /// The allowed keys with literal text and markers, without the parts below.
    pub(crate) document: Value,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) ports: Vec<Port>,
    pub(crate) devices: Vec<Device>,
    /// Services and their memory reservations.
    pub(crate) reservations: Vec<(String, u64)>,
    pub(crate) variables: Vec<Variable>,
    pub(crate) web: Option<Web>,
    /// Notes about the omitted parts.
    pub(crate) notes: Vec<String>,
}

impl Entry {
    /// Reads an entry's `docker-compose.yml`.
    pub fn read(compose: &[u8]) -> Result<Self, ReadError> {
        ReadError::check(compose.len(), ENTRY_BYTES, "bytes")?;
        let (model, unset) = model::load(compose)?;
        let (services, about) = (&model["services"], &model["x-casaos"]);
        let main = fields(services).find(|(name, _)| about["main"] == **name);
        let main = main.or_else(|| fields(services).find(|(_, it)| it.get("ports").is_some()));
        let Some((main, _)) = main.or_else(|| fields(services).next()) else {
            return Err(ReadError::invalid("no services are defined"));
        };
        let mut entry = Self { digest: sha256(compose), ..Self::default() };
        entry.read_objects(&model)?;
        for (name, service) in fields(services) {
            let mut sources =
                items(&service["volumes_from"]).filter_map(|it| string(it).split(':').next());
            if sources.any(|source| services.get(source).is_none()) {
                let key_path = format!("services.{name}.volumes_from");
                return Err(ReadError::forbidden(
                    key_path,
                    "use a service that it does not define",
                ));
            }
            service::read(&mut entry, name, service)?;
            ReadError::check(entry.mounts.len(), MOUNTS, "mounts")?;
            ReadError::check(entry.ports.len(), MOUNTS, "port mappings")?;
            ReadError::check(entry.devices.len(), MOUNTS, "devices")?;
        }
        networks::read(&mut entry, &model)?;
        entry.check_markers()?;
        entry.variables = passwords::extract(&mut entry.document, &unset)?;
        entry.web = Web::find(about, main, &entry.ports);
        entry.version = line(&scalar(&about["version"]));
        if entry.version.is_empty() {
            entry.version = line(split_image(string(&services[main]["image"])).1);
        }
        Ok(entry)
    }

    /// The declared version, or else the tag of the main image.
    pub fn version(&self) -> String {
        self.version.clone()
    }

    /// The SHA-256 of the Compose file.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// The images of its services.
    pub fn images(&self) -> Vec<String> {
        let images = fields(&self.document["services"]).map(|(_, it)| scalar(&it["image"]));
        Vec::from_iter(BTreeSet::from_iter(images))
    }

    /// The devices that it can use.
    pub fn devices(&self) -> BTreeSet<String> {
        self.devices.iter().map(|device| device.source.clone()).collect()
    }

    /// Objects lose their `name` and labels, and so belong to the stack alone.
    fn read_objects(&mut self, model: &Value) -> Result<(), ReadError> {
        for section in ["volumes", "configs", "secrets"] {
            for (name, object) in fields(&model[section]) {
                for (key, value) in fields(object) {
                    let action = match key.as_str() {
                        "external" => "use an object outside its stack",
                        "file" => "read other files",
                        "environment" => "read the environment",
                        "driver" if value == "local" => continue,
                        "driver" | "driver_opts" | "template_driver" => {
                            "set a driver or its options"
                        }
                        _ => continue,
                    };
                    return Err(ReadError::forbidden(format!("{section}.{name}.{key}"), action));
                }
                if section != "volumes" {
                    self.document[section][private_key(name)] =
                        json!({"content": object["content"]});
                }
            }
        }
        Ok(())
    }

    fn check_markers(&self) -> Result<(), ReadError> {
        let mut rest = self.document.clone();
        markers::sites(&mut rest).into_iter().for_each(|site| *site.value = Value::Null);
        for (name, service) in fields(&rest["services"]) {
            if let Some((key, _)) = fields(service).find(|(_, it)| it.to_string().contains(MARK)) {
                let key_path = format!("services.{name}.{key}");
                return Err(ReadError::forbidden(
                    key_path,
                    "use a variable without a default here",
                ));
            }
        }
        Ok(())
    }
}
