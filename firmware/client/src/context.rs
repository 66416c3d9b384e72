//! Docker CLI contexts: named endpoints with credentials.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

/// A context's connection settings.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DockerContext {
    /// The node's endpoint.
    pub(crate) host: String,
    /// The certificate directory.
    pub(crate) certificates: PathBuf,
}

/// Docker's configuration directory.
pub(crate) fn directory() -> Option<PathBuf> {
    let default = || std::env::home_dir().map(|home| home.join(".docker"));
    std::env::var_os("DOCKER_CONFIG").map(PathBuf::from).or_else(default)
}

/// Finds the named context, or else the current one if it uses TLS. `directory` is Docker's
/// configuration directory, `~/.docker`.
pub(crate) fn find(directory: &Path, name: Option<&str>) -> Result<Option<DockerContext>> {
    let settings = read(&directory.join("config.json")).unwrap_or_default();
    let in_use = settings["currentContext"].as_str();
    let Some(selected) = name.or(in_use).filter(|name| !["", "default"].contains(name)) else {
        return Ok(None);
    };
    let contexts = directory.join("contexts");
    for entry in fs::read_dir(contexts.join("meta")).into_iter().flatten().flatten() {
        let metadata = read(&entry.path().join("meta.json")).unwrap_or_default();
        if metadata["Name"] != selected {
            continue;
        }
        let host = metadata["Endpoints"]["docker"]["Host"].as_str();
        let host =
            host.with_context(|| format!("context {selected} has no Docker endpoint"))?.to_owned();
        let certificates = contexts.join("tls").join(entry.file_name()).join("docker");
        let is_usable = name.is_some() || host.starts_with("tcp://");
        return Ok(is_usable.then_some(DockerContext { host, certificates }));
    }
    match name {
        Some(name) => {
            bail!("context {name} not found: list contexts with `docker context ls`")
        }
        None => Ok(None),
    }
}

fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_named_or_current_context_is_found() {
        let docker = tempfile::tempdir().expect("create the directory");
        let write = |path: &str, value: Value| {
            let path = docker.path().join(path);
            fs::create_dir_all(path.parent().expect("the path has a parent"))
                .expect("create the directory");
            fs::write(path, value.to_string()).expect("write the file");
        };
        let context =
            |name: &str, host: &str| json!({"Name": name, "Endpoints": {"docker": {"Host": host}}});
        write("contexts/meta/aa/meta.json", context("home", "tcp://pi:2376"));
        write("contexts/meta/bb/meta.json", context("desktop", "unix:///x.sock"));
        let find = |name| find(docker.path(), name);
        let certificates = docker.path().join("contexts/tls/aa/docker");
        let home = Some(DockerContext { host: "tcp://pi:2376".to_owned(), certificates });
        assert_eq!(find(Some("home")).expect("the lookup succeeds"), home);
        assert_eq!(find(None).expect("the lookup succeeds"), None);
        write("config.json", json!({"currentContext": "home"}));
        assert_eq!(find(None).expect("the lookup succeeds"), home);
        assert_eq!(find(Some("default")).expect("the context does not exist"), None);
        write("config.json", json!({"currentContext": "desktop"}));
        assert_eq!(find(None).expect("the lookup succeeds"), None, "the context does not use TLS");
        assert!(find(Some("work")).expect_err("the lookup fails").to_string().contains("work"));
    }
}
