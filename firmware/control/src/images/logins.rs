//! A client's registry credentials.

use std::collections::BTreeMap;

use bramble_cluster::{ImageName, chain};
use bramble_images::Credentials;
use hyper::StatusCode;

use crate::{Control, ControlError};

/// Credentials by registry.
#[derive(Debug, Default)]
pub struct Logins(BTreeMap<String, Credentials>);

impl Logins {
    /// Takes pairs of a server address, as in Docker's `config.json`, and its credentials.
    pub fn new(logins: impl Iterator<Item = (String, Credentials)>) -> Self {
        Self(logins.map(|(address, it)| (ImageName::registry_of_login(&address), it)).collect())
    }

    /// The credentials for an image's registry.
    pub fn of(&self, image: &ImageName) -> Option<Credentials> {
        self.0.get(&image.registry()).cloned()
    }
}

/// Checks that a registry accepts the credentials.
pub async fn check(
    control: &Control,
    registry: &str,
    credentials: Credentials,
) -> Result<(), ControlError> {
    let mut session = control.images.registries().login(registry, credentials);
    session.check_log_in().await.map_err(|error| {
        let message = format!("{registry}: {}", chain(&error));
        let is_denied = error.is_denied();
        let status = if is_denied { StatusCode::UNAUTHORIZED } else { StatusCode::BAD_GATEWAY };
        ControlError::Refused { status, message }
    })
}
