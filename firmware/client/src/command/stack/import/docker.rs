//! The Docker daemon that a project comes from, and the parts of its responses that matter here.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::net::UnixStream,
};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::json::nullable;
use hyper::StatusCode;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::api::{ApiError, Client, Query};

const PROJECT_LABEL: &str = "com.docker.compose.project";

pub(super) struct Docker {
    pub(super) client: Client,
    /// Its data directory, which identifies it on this computer.
    pub(super) root: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Container {
    pub(super) id: String,
    name: String,
    /// The ID of its image.
    pub(super) image: String,
    pub(super) state: State,
    pub(super) config: Config,
    pub(super) host_config: Value,
    #[serde(deserialize_with = "nullable")]
    pub(super) mounts: Vec<MountPoint>,
}

/// An entry of the list of containers.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Listed {
    pub(super) id: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) names: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) mounts: Vec<MountPoint>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct State {
    /// Also while it is paused or waits to restart.
    pub(super) running: bool,
    pub(super) exit_code: i64,
}

/// The configuration of a container or an image.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Config {
    pub(super) image: String,
    pub(super) user: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) cmd: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) entrypoint: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    labels: BTreeMap<String, String>,
    pub(super) stop_signal: String,
    pub(super) stop_timeout: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct MountPoint {
    #[serde(rename = "Type")]
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) source: String,
    pub(super) destination: String,
    #[serde(rename = "RW")]
    pub(super) is_writable: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Image {
    pub(super) id: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) repo_digests: Vec<String>,
    pub(super) architecture: String,
    pub(super) size: u64,
    #[serde(deserialize_with = "nullable")]
    pub(super) config: Config,
    #[serde(rename = "RootFS")]
    root: Value,
}

impl Docker {
    pub(super) async fn connect(address: &str) -> Result<Self> {
        let path = address.strip_prefix("unix://").unwrap_or(address);
        ensure!(
            path.starts_with('/'),
            "invalid --from `{address}`: expected unix:///path; run the import on the Docker host"
        );
        UnixStream::connect(path).with_context(|| {
            format!("cannot connect to Docker at {path} (run the import on its host, with sudo)")
        })?;
        let client = Client::new(Some(path))?;
        let info: Value = client.get("/info", &Query::new()).await?;
        let mut options = info["SecurityOptions"].as_array().into_iter().flatten();
        ensure!(
            !options.any(|it| it == "name=rootless" || it == "name=userns"),
            "this Docker maps user IDs, so its files have other owners than its containers see: archive the data inside them, and use `bramble stack deploy --data`"
        );
        Ok(Self { client, root: info["DockerRootDir"].as_str().unwrap_or(path).to_owned() })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.client.get(path, &Query::new()).await.context("a request to Docker failed")
    }

    pub(super) async fn container(&self, id: &str) -> Result<Container> {
        self.get(&format!("/containers/{id}/json")).await
    }

    /// A project's containers by service and number, without those of `docker compose run`.
    pub(super) async fn containers(&self, project: &str) -> Result<Vec<Container>> {
        let mut containers = Vec::new();
        for listed in self.get::<Vec<Listed>>("/containers/json?all=1").await? {
            if listed.labels.get(PROJECT_LABEL).is_some_and(|it| it == project) {
                containers.push(self.container(&listed.id).await?);
            }
        }
        containers.retain(|it| it.label("oneoff") == "False");
        containers.sort_by_key(|it| {
            (it.service().to_owned(), it.label("container-number").parse::<u64>().ok())
        });
        Ok(containers)
    }

    /// [`Self::containers`] for a project that must exist.
    pub(super) async fn project(&self, name: &str) -> Result<Vec<Container>> {
        let containers = self.containers(name).await?;
        if containers.is_empty() {
            let all: Vec<Listed> = self.get("/containers/json?all=1").await?;
            let known = BTreeSet::from_iter(
                all.iter().filter_map(|it| it.labels.get(PROJECT_LABEL).cloned()),
            );
            let known =
                if known.is_empty() { "none".to_owned() } else { Vec::from_iter(known).join(", ") };
            bail!(
                "no Compose project `{name}` has containers here (found: {known}): create them with `docker compose up --no-start`, or move a Swarm stack with `bramble stack deploy --data`"
            );
        }
        Ok(containers)
    }

    /// Starts or stops a container, unless it is in that state.
    pub(super) async fn act(&self, id: &str, action: &str) -> Result<()> {
        let is_done = |it: &ApiError| it.status == StatusCode::NOT_MODIFIED;
        match self.client.trigger(&format!("/containers/{id}/{action}"), &Query::new()).await {
            Err(error) if !error.downcast_ref().is_some_and(is_done) => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) async fn set_restart_policy(&self, id: &str, policy: &Value) -> Result<()> {
        let body = serde_json::json!({"RestartPolicy": policy});
        self.client.submit(&format!("/containers/{id}/update"), &Query::new(), &body).await
    }
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub(super) fn service(&self) -> &str {
        self.label("service")
    }

    /// One of Compose's labels; empty if it is missing.
    pub(super) fn label(&self, name: &str) -> &str {
        self.config.labels.get(&format!("com.docker.compose.{name}")).map_or("", String::as_str)
    }
}

impl Listed {
    /// The name that an import gives its service by default.
    pub(super) fn imported_name(&self) -> Option<String> {
        let service = self.labels.get("com.docker.compose.service")?;
        Some(format!("{}_{service}", self.labels.get(PROJECT_LABEL)?))
    }
}

impl Config {
    pub(super) fn variables(&self) -> BTreeMap<&str, &str> {
        self.env.iter().filter_map(|it| it.split_once('=')).collect()
    }
}

impl Image {
    /// Whether both have the same files and process. An ID depends on the daemon that stores it.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.config, &other.config);
        self.root["Layers"] == other.root["Layers"]
            && (&ours.env, &ours.cmd, &ours.entrypoint, &ours.user, &ours.labels)
                == (&theirs.env, &theirs.cmd, &theirs.entrypoint, &theirs.user, &theirs.labels)
    }
}
