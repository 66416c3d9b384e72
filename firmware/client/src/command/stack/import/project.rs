//! Loads a project's files as Compose did when it created the containers, and compares the two.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bramble_compose::{Model, Request, load};
use serde_json::{Value, json};

use super::{
    docker::{Container, Docker, Image},
    overrides::Overrides,
};
use crate::command::stack::sources::{Disk, Sources};

/// Stands in for a variable, to show where it is used. It is also valid as a port or user.
const PROBE: &str = "64997";

pub(super) struct Project {
    pub(super) request: Request,
    pub(super) model: Model,
    /// The containers, dependencies first.
    pub(super) members: Vec<Member>,
}

pub(super) struct Member {
    pub(super) container: Container,
    pub(super) image: Image,
    /// The replica that takes its place.
    pub(super) slot: u64,
    /// The length of its longest chain of dependencies.
    pub(super) depth: usize,
}

impl Project {
    pub(super) async fn load(
        docker: &Docker,
        (project, stack): (&str, &str),
        sources: &Sources,
        warnings: &mut Vec<String>,
    ) -> Result<Self> {
        let containers = docker.project(project).await?;
        let loaded = request(&containers, (project, stack), sources).and_then(|mut request| {
            if request.profiles.is_empty() {
                request.profiles = profiles(&request, &containers)?;
            }
            for name in load(&request, &Disk::default())?.unset_variables {
                let value = recover(&request, &name, &containers);
                request.environment.extend(value.map(|value| (name, value)));
            }
            Ok((load(&request, &Disk::default())?, request))
        });
        let (model, request) = loaded.context(
            "failed to load the project's files (name them with -c, and pass variables with --env-file or `sudo -E`)",
        )?;
        ensure!(model.name == stack, "invalid stack name `{stack}`: use `--as {}`", model.name);
        let services = &model.json["services"];
        let (depths, mut members) = (depths(services), Vec::<Member>::new());
        for container in containers {
            let (name, service) = (container.name(), container.service());
            let Some(&depth) = depths.get(service) else {
                warnings.push(format!(
                    "{name} is left alone: the Compose files have no service {service}"
                ));
                continue;
            };
            ensure!(
                container.host_config["AutoRemove"] != true,
                "Docker would delete {name} when it stops"
            );
            let slot =
                1 + members.iter().filter(|it| it.container.service() == service).count() as u64;
            let image = docker.get(&format!("/images/{}/json", container.image)).await?;
            members.push(Member { container, image, slot, depth });
        }
        for (name, service) in entries(services) {
            ensure!(
                replicas(service) == 0 || members.iter().any(|it| it.container.service() == name),
                "service {name} has no container, so its data and image are unknown: run `docker compose up --no-start --no-recreate {name}`"
            );
        }
        ensure!(!members.is_empty(), "the Compose files have none of the project's services");
        members.sort_by_key(|member| member.depth);
        Ok(Self { request, model, members })
    }

    /// A container's service in the model.
    pub(super) fn service(&self, container: &Container) -> &Value {
        &self.model.json["services"][container.service()]
    }

    /// Keeps the settings in which the containers differ from the files. Warnings have no values.
    pub(super) fn keep_settings(&self, overrides: &mut Overrides, warnings: &mut Vec<String>) {
        for Member { container, image, .. } in self.members.iter().filter(|it| it.slot == 1) {
            let (name, service, config) =
                (container.service(), self.service(container), &container.config);
            let (variables, defaults, mut kept) =
                (config.variables(), image.config.variables(), Vec::new());
            for (key, value) in &variables {
                if service["environment"][key].as_str().or_else(|| defaults.get(key).copied())
                    != Some(value)
                {
                    overrides.key(name, "environment")[key] = json!(value);
                    kept.push(*key);
                }
            }
            let count = self.members.iter().filter(|it| it.container.service() == name).count();
            let default_command =
                if service["entrypoint"].is_null() { json!(image.config.cmd) } else { json!([]) };
            for (key, actual, default) in [
                ("command", json!(config.cmd), default_command),
                ("entrypoint", json!(config.entrypoint), json!(image.config.entrypoint)),
                ("user", json!(config.user), json!(image.config.user)),
                ("scale", json!(count), json!(replicas(service))),
            ] {
                if *service.get(key).filter(|it| !it.is_null()).unwrap_or(&default) != actual {
                    *overrides.key(name, key) = actual;
                    kept.push(key);
                }
            }
            if service["deploy"]["replicas"].as_u64().is_some_and(|it| it != count as u64) {
                overrides.key(name, "deploy")["replicas"] = json!(count);
            }
            if !kept.is_empty() {
                warnings.push(format!(
                    "{name} keeps its container's {}, which the files set differently",
                    kept.join(", ")
                ));
            }
            for (key, _) in entries(&service["environment"])
                .filter(|(key, it)| !it.is_null() && !variables.contains_key(key.as_str()))
            {
                warnings.push(format!("{name} gets the variable {key}, which its container lacks"));
            }
            let bindings =
                entries(&container.host_config["PortBindings"]).flat_map(|(_, it)| items(it));
            for port in
                bindings.filter_map(|it| it["HostPort"].as_str()).filter(|it| !it.is_empty())
            {
                if !items(&service["ports"]).any(|it| it["published"] == port) {
                    warnings.push(format!("{name} publishes port {port}, but the files do not"));
                }
            }
        }
    }
}

pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn replicas(service: &Value) -> u64 {
    service["scale"].as_u64().or_else(|| service["deploy"]["replicas"].as_u64()).unwrap_or(1)
}

fn request(
    containers: &[Container],
    (project, stack): (&str, &str),
    sources: &Sources,
) -> Result<Request> {
    // A container that an override file did not change still has the earlier list.
    let labelled = containers.iter().max_by_key(|it| it.label("project.config_files").len());
    let label = |name| labelled.map_or("", |it| it.label(name));
    let directory = Path::new(label("project.working_dir"));
    let paths = |name| -> Vec<PathBuf> {
        label(name).split_terminator(',').map(|it| directory.join(it)).collect()
    };
    let files = paths("project.config_files");
    let is_labelled = !sources.has_files();
    ensure!(
        !is_labelled || !(files.is_empty() || files.iter().any(|it| it.ends_with("-"))),
        "its containers do not name them"
    );
    let mut env_files = paths("project.environment_file");
    env_files.retain(|file| is_labelled || file.is_file());
    let mut request = sources.with_defaults(files, env_files).request(stack, &Disk::default())?;
    if is_labelled {
        directory.clone_into(&mut request.directory);
    }
    request.environment.insert("PWD".to_owned(), request.directory.display().to_string());
    request.environment.insert("COMPOSE_PROJECT_NAME".to_owned(), project.to_owned());
    Ok(request)
}

/// Profiles that enable the services with containers, and as few others as possible.
fn profiles(request: &Request, containers: &[Container]) -> Result<Vec<String>> {
    let exists = |name: &str| containers.iter().any(|it| it.service() == name);
    let default = load(request, &Disk::default());
    if default.is_ok_and(|model| {
        containers.iter().all(|it| model.json["services"].get(it.service()).is_some())
    }) {
        return Ok(Vec::new());
    }
    let all =
        load(&Request { profiles: vec!["*".to_owned()], ..request.clone() }, &Disk::default())?;
    let services = || entries(&all.json["services"]);
    let extra = |profile: &&Value| {
        services()
            .filter(|(name, it)| !exists(name) && items(&it["profiles"]).any(|own| own == *profile))
            .count()
    };
    let chosen = services()
        .filter(|(name, _)| exists(name))
        .filter_map(|(_, it)| items(&it["profiles"]).min_by_key(extra)?.as_str());
    Ok(BTreeSet::from_iter(chosen).into_iter().map(str::to_owned).collect())
}

/// The value that a variable had in the shell that ran Compose, if a container shows it.
fn recover(request: &Request, name: &str, containers: &[Container]) -> Option<String> {
    let mut request = request.clone();
    request.environment.insert(name.to_owned(), PROBE.to_owned());
    let model = load(&request, &Disk::default()).ok()?;
    let candidates = containers.iter().flat_map(|container| {
        let service = &model.json["services"][container.service()];
        let variables = container.config.variables().into_iter();
        let pairs = variables.map(move |(key, value)| (&service["environment"][key], value));
        pairs.chain([(&service["image"], container.config.image.as_str())])
    });
    let values = candidates.filter_map(|(pattern, actual)| {
        let (before, after) = pattern.as_str()?.split_once(PROBE)?;
        actual.strip_prefix(before)?.strip_suffix(after)
    });
    // A longer match may include another unset variable.
    values.min_by_key(|value| value.len()).map(str::to_owned)
}

/// The length of each service's longest chain of dependencies. The rounds bound a cycle.
fn depths(services: &Value) -> BTreeMap<&str, usize> {
    let mut depths = BTreeMap::new();
    for (name, service) in entries(services).flat_map(|_| entries(services)) {
        let below =
            entries(&service["depends_on"]).filter_map(|(it, _)| depths.get(it.as_str()).copied());
        let depth = below.max().map_or(0, |depth: usize| depth + 1);
        depths.insert(name.as_str(), depth);
    }
    depths
}
