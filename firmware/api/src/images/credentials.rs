//! Registry credentials in requests: the `X-Registry-Auth` and `X-Registry-Config` headers, and
//! `POST /auth`.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, HeaderName},
};
use base64::{
    Engine,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bramble_control::{
    Control, ControlError,
    images::logins::{self, Logins},
    peer::REGISTRY_AUTH,
};
use bramble_images::Credentials;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::ApiError;

/// The header with credentials for all registries, since a build may pull from several.
const REGISTRY_CONFIG: HeaderName = HeaderName::from_static("x-registry-config");

/// The request's registry credentials, if any.
pub(crate) fn of_request(headers: &HeaderMap) -> Option<Credentials> {
    read::<Credentials>(headers, &REGISTRY_AUTH).filter(|it| !it.is_anonymous())
}

/// The credentials for all registries that a build request carries.
pub(crate) fn logins(headers: &HeaderMap) -> Logins {
    let configs: Option<BTreeMap<String, Credentials>> = read(headers, &REGISTRY_CONFIG);
    let configs = configs.into_iter().flatten();
    Logins::new(configs.filter(|(_, credentials)| !credentials.is_anonymous()))
}

/// Decodes a base64 JSON header with any padding. As in Docker, invalid values are ignored, because
/// some clients always send one.
fn read<T: DeserializeOwned>(headers: &HeaderMap, name: &HeaderName) -> Option<T> {
    let text = headers.get(name)?;
    let config = GeneralPurposeConfig::new();
    let config = config.with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let bytes = GeneralPurpose::new(&URL_SAFE, config).decode(text.as_bytes()).ok()?;
    serde_json::from_slice(&bytes).ok()
}

/// `POST /auth`: checks credentials with their registry.
pub(super) async fn log_in(
    State(control): State<Arc<Control>>,
    Json(config): Json<Credentials>,
) -> Result<Json<Value>, ApiError> {
    let registry = config.server_address.clone();
    let credentials = (!config.is_anonymous()).then_some(config).ok_or_else(|| {
        ControlError::BadRequest("a username and a password are required to log in".to_owned())
    })?;
    logins::check(&control, &registry, credentials).await?;
    Ok(Json(json!({"Status": "Login Succeeded", "IdentityToken": ""})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_with_and_without_padding() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(REGISTRY_AUTH, text.parse().expect("a valid header"));
            of_request(&headers)
        };
        // {"username":"a","password":"ü?"}
        let text = "eyJ1c2VybmFtZSI6ImEiLCJwYXNzd29yZCI6IsO8PyJ9";
        let entry = read(text).expect("a valid name");
        assert_eq!((entry.username.as_str(), entry.password.as_str()), ("a", "ü?"));
        for invalid in ["e30=", "e30", "FOO", "secret!", ""] {
            assert_eq!(read(invalid), None, "{invalid}");
        }
        assert_eq!(of_request(&HeaderMap::new()), None);
    }

    #[test]
    fn a_build_uses_the_clients_registry_credentials() {
        // {"https://index.docker.io/v1/":{"username":"a","password":"b"},"nas.home:5000":{}}
        let text = "eyJodHRwczovL2luZGV4LmRvY2tlci5pby92MS8iOnsidXNlcm5hbWUiOiJhIiwicGFzc3dvcmQiOiJiIn0sIm5hcy5ob21lOjUwMDAiOnt9fQ";
        let mut headers = HeaderMap::new();
        headers.insert(REGISTRY_CONFIG, text.parse().expect("a valid header"));
        let logins = logins(&headers);
        let of = |image: &str| logins.of(&image.parse().expect("a valid name"));
        assert_eq!(of("me/private:1").expect("Docker Hub has credentials").username, "a");
        assert!(of("nas.home:5000/a").is_none() && of("ghcr.io/a/b").is_none());
    }
}
