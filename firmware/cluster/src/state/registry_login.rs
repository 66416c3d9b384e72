//! The cluster's logins to image registries.

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Content, ImageName, Objects, ServiceSpec, Timestamp};

/// A stored login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryLogin {
    /// The registry, as [`ImageName::registry`] writes it.
    pub registry: String,
    /// The credentials, in the format of [`ServiceSpec::registry_login`].
    pub credentials: Content,
    /// When it was stored.
    pub updated_at: Timestamp,
}

impl ImageName {
    /// Normalizes a `docker login` address to the registry in image names. Docker Hub has several.
    pub fn registry_of_login(address: &str) -> String {
        let address = address.to_ascii_lowercase();
        let host = address.strip_prefix("https://").or_else(|| address.strip_prefix("http://"));
        match host.unwrap_or(&address).split('/').next().unwrap_or_default() {
            "" | "index.docker.io" | "registry-1.docker.io" | "registry.hub.docker.com" => {
                "docker.io"
            }
            other => other,
        }
        .to_owned()
    }

    /// The registry whose login applies to this image.
    pub fn registry(&self) -> String {
        Self::registry_of_login(self.repository())
    }
}

impl ServiceSpec {
    /// The registry of the service's image.
    pub fn registry(&self) -> Option<String> {
        self.task.container.image.name.parse().ok().map(|name: ImageName| name.registry())
    }
}

impl ClusterState {
    /// The stored logins, by registry.
    pub const fn registry_logins(&self) -> &Objects<String, RegistryLogin> {
        &self.registry_logins
    }

    /// The credentials for a service's image: its own, or else the stored login. Empty if neither exists.
    pub fn login_for(&self, spec: &ServiceSpec) -> Content {
        if !spec.registry_login.is_empty() || self.registry_logins.is_empty() {
            return spec.registry_login.clone();
        }
        let stored = spec.registry().and_then(|registry| self.registry_logins.get(&registry));
        stored.map(|login| login.credentials.clone()).unwrap_or_default()
    }
}
