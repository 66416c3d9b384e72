//! Reads the logins that `docker login` saved on this computer.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{ErrorKind, Write},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, anyhow, ensure};
use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE},
};
use bramble_cluster::ImageName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::context;

/// The address under which Docker saves the login of Docker Hub.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// Docker's `AuthConfig`. It has no `Debug`, so that it cannot be printed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Login {
    #[serde(rename = "serveraddress")]
    pub(crate) registry: String,
    pub(crate) username: String,
    pub(crate) password: String,
    #[serde(rename = "identitytoken")]
    pub(crate) identity_token: String,
}

#[derive(Deserialize)]
struct Entry {
    /// `username:password` in base64.
    #[serde(default)]
    auth: String,
    #[serde(flatten)]
    login: Login,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Config {
    auths: BTreeMap<String, Entry>,
    creds_store: String,
    cred_helpers: BTreeMap<String, String>,
}

/// The saved login of a registry.
pub(crate) fn find(registry: &str) -> Result<Option<Login>> {
    Config::read()?.login(registry)
}

/// The `X-Registry-Auth` header for an image.
pub(crate) fn pull_header(image: &str) -> Option<String> {
    let login = or_warn(find(&image.parse::<ImageName>().ok()?.registry()))?;
    Some(BASE64_URL_SAFE.encode(json!(login).to_string()))
}

/// The `X-Registry-Config` header. It has every login, because only the builder knows the base images.
pub(crate) fn build_header() -> String {
    let config = or_warn(Config::read());
    let addresses = config.auths.keys().chain(config.cred_helpers.keys());
    let registries =
        BTreeSet::from_iter(addresses.map(|address| ImageName::registry_of_login(address)));
    let logins = registries.iter().filter_map(|it| Some((it, or_warn(config.login(it))?)));
    BASE64_URL_SAFE.encode(json!(BTreeMap::from_iter(logins)).to_string())
}

/// A broken store does not stop a pull: the image may be public, or the cluster may have a login.
fn or_warn<T: Default>(result: Result<T>) -> T {
    result.inspect_err(|error| eprintln!("warning: {error:#}")).unwrap_or_default()
}

impl Config {
    fn read() -> Result<Self> {
        let Some(directory) = context::directory() else { return Ok(Self::default()) };
        let path = directory.join("config.json");
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
        };
        if bytes.trim_ascii().is_empty() {
            return Ok(Self::default());
        }
        // The parser's message may quote a password.
        serde_json::from_slice(&bytes)
            .map_err(|error| anyhow!("{} is invalid at line {}", path.display(), error.line()))
    }

    fn login(&self, registry: &str) -> Result<Option<Login>> {
        let default = if registry == "docker.io" { DOCKER_HUB } else { registry };
        let (saved, own_helper) = (entry(&self.auths, default), entry(&self.cred_helpers, default));
        let helper = own_helper.map_or(&self.creds_store, |(_, helper)| helper);
        let login = match saved {
            _ if !helper.is_empty() => {
                run_helper(helper, saved.map_or(default, |(address, _)| address))?
            }
            Some((_, entry)) => entry
                .decode()
                .with_context(|| format!("invalid login for {registry} in Docker's config.json"))?,
            None => return Ok(None),
        };
        let has_secret = !login.password.is_empty() || !login.identity_token.is_empty();
        Ok(has_secret.then(|| Login { registry: registry.to_owned(), ..login }))
    }
}

impl Entry {
    fn decode(&self) -> Option<Login> {
        if self.auth.is_empty() {
            return Some(self.login.clone());
        }
        let text = String::from_utf8(BASE64_STANDARD.decode(&self.auth).ok()?).ok()?;
        let (username, password) = text.split_once(':')?;
        Some(Login { username: username.into(), password: password.into(), ..self.login.clone() })
    }
}

/// The entry with this address, or else with another spelling of it.
fn entry<'a, T>(entries: &'a BTreeMap<String, T>, address: &str) -> Option<(&'a String, &'a T)> {
    let registry = ImageName::registry_of_login(address);
    let similar = || {
        entries
            .iter()
            .find(|(key, _)| !key.is_empty() && ImageName::registry_of_login(key) == registry)
    };
    entries.get_key_value(address).or_else(similar)
}

/// Queries a credential helper. The login is empty if it has none.
fn run_helper(helper: &str, address: &str) -> Result<Login> {
    let program = format!("docker-credential-{helper}");
    let child =
        Command::new(&program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.with_context(|| format!("cannot run {program}"))?;
    if let Some(mut input) = child.stdin.take() {
        // The exit status reports a helper that ended early.
        let _ = input.write_all(address.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.stdout.starts_with(b"credentials not found") {
        return Ok(Login::default());
    }
    ensure!(output.status.success(), "`{program} get` failed for {address} ({})", output.status);
    let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let secret = response["Secret"]
        .as_str()
        .with_context(|| format!("{program} returned an invalid response"))?;
    Ok(match response["Username"].as_str().unwrap_or_default() {
        "<token>" => Login { identity_token: secret.into(), ..Login::default() },
        name => Login { username: name.into(), password: secret.into(), ..Login::default() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_registry_gets_only_its_own_entry() {
        let auth = |text: &str| BASE64_STANDARD.encode(text);
        let config = json!({"auths": {
            DOCKER_HUB: {"auth": auth("me:a:b")},
            "https://me.azurecr.io": {"auth": auth("0:"), "identitytoken": "token"},
            "ghcr.io": {},
            "nas:5000": {"auth": "?"},
        }});
        let config: Config = serde_json::from_value(config).unwrap();
        let login = |registry| config.login(registry).unwrap();
        assert_eq!(login("docker.io").unwrap().password, "a:b");
        assert_eq!(login("me.azurecr.io").unwrap().identity_token, "token");
        assert!(login("ghcr.io").is_none() && login("azurecr.io").is_none());
        assert!(config.login("nas:5000").is_err());
    }
}
