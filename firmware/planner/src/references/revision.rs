//! Reads the references of a stored stack revision, whose services are in the Docker API's JSON.

use bramble_cluster::{CONTENT_LABEL, Digest, ImageReference, Labels};
use serde::Deserialize;

use super::References;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Revision {
    services: Vec<Service>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Service {
    name: String,
    labels: Option<Labels>,
    task_template: Template,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Template {
    container_spec: Container,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Container {
    image: String,
    mounts: Option<Vec<Mount>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Mount {
    source: String,
    volume_options: Option<VolumeOptions>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct VolumeOptions {
    labels: Option<Labels>,
}

/// The image of a service in a stored revision.
pub(crate) fn deployed_image(content: &[u8], name: &str) -> Option<ImageReference> {
    let services = serde_json::from_slice::<Revision>(content).ok()?.services;
    let service = services.into_iter().find(|service| service.name == name)?;
    let image = service.task_template.container_spec.image;
    let (name, digest) = image.split_once('@').unwrap_or((&image, ""));
    Some(ImageReference { name: name.to_owned(), digest: digest.parse().ok() })
}

impl References {
    /// A revision that was too large to store is empty. No rollback can use it.
    pub(super) fn add_revision(&mut self, content: &[u8]) {
        for service in serde_json::from_slice::<Revision>(content).unwrap_or_default().services {
            let Container { image, mounts } = service.task_template.container_spec;
            self.add_image(&image);
            self.add_backup_target(&service.labels.unwrap_or_default());
            for Mount { source, volume_options } in mounts.unwrap_or_default() {
                let labels = volume_options.and_then(|options| options.labels).unwrap_or_default();
                let files = labels.get(CONTENT_LABEL).and_then(|text| text.parse::<Digest>().ok());
                self.files.extend(files);
                self.add_backup_target(&labels);
                if !source.is_empty() && !source.starts_with('/') {
                    self.volumes.insert(source);
                }
            }
        }
    }
}
