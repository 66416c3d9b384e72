//! Everything that an import will do, validated by the cluster before anything stops.

mod hazards;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bramble_api_types::{
    initial_data::{DataPlan, DataRequest, DataState, DataVolume, SUPPLIED_LABEL},
    network::NewNetwork,
    stack::FileAttributes,
};
use bramble_compose::{
    deploy::{Cluster, check, load_stack, prepare, relative},
    stack::Stack,
};
use serde_json::{Value, json};

use super::{
    Import,
    docker::Docker,
    images::{self, PlannedImage, Route},
    mounts::{Mounts, Source},
    overrides::{self, Overrides},
    project::{Project, entries},
    view::View,
};
use crate::{
    api::{Client, escape},
    command::{
        human::{decimal_size, short_id},
        output::{ListFormat, Table, print, warn},
        stack::data,
    },
};

/// The length of the name that Docker gives an anonymous volume.
const ANONYMOUS_NAME_BYTES: usize = 64;

pub(super) struct Plan {
    pub(super) project: Project,
    pub(super) mounts: Mounts,
    pub(super) images: Vec<PlannedImage>,
    /// The external networks that the cluster lacks.
    pub(super) networks: Vec<NewNetwork>,
    pub(super) view: View,
    /// The stack before its layout.
    pub(super) stack: Stack,
    pub(super) data: DataPlan,
    /// Asks for the current state of the same volumes.
    pub(super) request: DataRequest,
    warnings: Vec<String>,
}

impl Plan {
    pub(super) async fn new(options: &Import, client: &Client, docker: &Docker) -> Result<Self> {
        let (name, mut warnings, mut overrides) =
            (options.stack(), Vec::new(), Overrides::default());
        let project =
            Project::load(docker, (&options.project, name), &options.sources, &mut warnings)
                .await?;
        project.keep_settings(&mut overrides, &mut warnings);
        let mounts = Mounts::find(docker, &project, &options.skip, &mut overrides).await?;
        warnings.extend(hazards::find(client, docker, &project, &mounts).await?);

        let architecture = project.members[0].image.architecture.clone();
        let mut request =
            DataRequest { services: Vec::new(), node: options.node.clone(), architecture };
        let data = data::plan(client, name, &request).await?;
        let names = project.members.iter().map(|it| it.container.config.image.as_str());
        options.auth.store(client, &Vec::from_iter(names)).await?;
        let images =
            images::plan(client, &project, &data.architecture, &mut overrides, &mut warnings)
                .await?;

        let view = View::new(&project.request.directory, overrides.render(), &mounts.sources);
        let mut stack = load(&project, &view, &images)?;
        warnings.append(&mut stack.warnings);
        let networks = missing_networks(client, docker, &project).await?;
        let mut plan = Self {
            project,
            mounts,
            images,
            networks,
            view,
            stack,
            data,
            request: DataRequest::default(),
            warnings,
        };

        let (draft, _) = prepare(client, plan.draft(), &plan.view.with_placeholders()).await?;
        let checked = check(client, &draft, false, &[]).await?;
        ensure!(checked.outdated_node.is_none(), "update all nodes before an import");
        plan.warnings.extend(checked.warnings);
        (request.services, request.architecture) = (draft.services, plan.data.architecture);
        plan.data = data::plan(client, name, &request).await?;
        ensure!(
            plan.data.architecture == request.architecture,
            "the nodes have different architectures: choose one with --node"
        );
        plan.request = DataRequest { node: Some(plan.data.node.clone()), ..request };
        Ok(plan)
    }

    /// The stack as the cluster can validate it without its volumes, images and external networks.
    fn draft(&self) -> Stack {
        let mut stack = self.stack.clone();
        stack.networks.extend(self.networks.iter().cloned());
        for service in &mut stack.services {
            let container = &mut service.task_template.container_spec;
            let image = self.images.iter().find(|it| it.services.contains(&service.name));
            if let Some(image) = image.filter(|it| matches!(it.route, Route::Copy | Route::Build)) {
                container.image = format!("{}@{}", image.name, image.id);
            }
            for mount in &mut container.mounts {
                let mut copied = self.copied().flat_map(|source| &source.usages);
                if !copied.any(|it| {
                    service.name == format!("{}_{}", self.stack.name, it.service)
                        && Path::new(&it.target) == Path::new(&mount.target)
                }) {
                    continue;
                }
                // A read-only path would get no volume, and a volume without labels would have to exist.
                mount.read_only = false;
                if mount.kind == "volume" {
                    let labels = &mut mount.volume_options.get_or_insert_default().labels;
                    labels.insert(SUPPLIED_LABEL.to_owned(), String::new());
                }
            }
        }
        stack
    }

    /// The sources that become volumes.
    pub(super) fn copied(&self) -> impl Iterator<Item = &Source> {
        self.mounts.sources.iter().filter(|source| !source.is_stack_file())
    }

    /// Each source with its volume in `data`. Fails unless they correspond one to one.
    pub(super) fn volumes<'a>(
        &'a self,
        data: &'a DataPlan,
    ) -> Result<Vec<(&'a Source, &'a DataVolume)>> {
        let mut pairs = Vec::<(&Source, &DataVolume)>::new();
        for source in self.copied() {
            let mut volumes =
                source.usages.iter().map(|it| Some(data.find(&it.service, it.slot, &it.target)?.0));
            let (first, label) = (volumes.next().flatten(), source.usages[0].mount_label());
            // A job's anonymous volume ends with its task.
            if first.is_none() && source.summary.files == 0 {
                continue;
            }
            let own = first.filter(|first| {
                volumes.all(|it| it == Some(*first))
                    && pairs.iter().all(|(_, other)| other != first)
            });
            let own = own.with_context(|| {
                format!("{label} would not get one lasting volume for {}: name the volume in the Compose file, or use `--skip {label}`", source.name)
            })?;
            pairs.push((source, own));
        }
        Ok(pairs)
    }

    /// The value that marks a volume as a copy of one version of its source.
    pub(super) fn origin(&self, version: u128) -> String {
        format!("{}:{version:x}", self.stack.name)
    }

    /// Whether an import of this stack has created a volume.
    pub(super) fn owns(&self, volume: &DataVolume) -> bool {
        volume
            .origin
            .as_ref()
            .and_then(|it| it.split_once(':'))
            .is_some_and(|it| it.0 == self.stack.name)
    }

    /// Fails for the obstacles that are easier to understand beside the printed plan.
    pub(super) fn check(&self, options: &Import) -> Result<()> {
        let DataPlan { hostname, architecture, free, .. } = &self.data;
        // A node keeps an image both packed and unpacked.
        let images = self.images.iter().filter(|it| it.route != Route::Present);
        let mut needed: u64 = images.map(|it| it.size + it.size / 2).sum();
        for (source, volume) in self.volumes(&self.data)? {
            let (name, label) = (&volume.volume, source.usages[0].mount_label());
            ensure!(volume.state != DataState::Unsupported, "{}", volume.reason);
            ensure!(
                volume.state == DataState::New || self.owns(volume),
                "volume {name} already exists on {}: remove it, choose another stack name with --as, or use it as it is with `--skip {label}`",
                volume.hostname
            );
            ensure!(
                volume.state != DataState::Exists || options.overwrite,
                "volume {name} on {} is from an earlier import and may have newer data: replace it with --overwrite",
                volume.hostname
            );
            let mut members =
                self.project.members.iter().filter(|it| !images::runs_on(&it.image, architecture));
            ensure!(
                options.cross_architecture
                    || !members.any(|member| source
                        .usages
                        .iter()
                        .any(|it| it.service == member.container.service())),
                "{hostname} has another CPU architecture ({architecture}), and the files of a database server may not be portable: leave those out with --skip and move them as a dump, and copy the rest with --cross-architecture"
            );
            // A replaced volume keeps its space in the trash.
            let is_kept = volume.state == DataState::Supplied
                && volume.origin == Some(self.origin(source.summary.version));
            needed += if is_kept { 0 } else { source.summary.allocated };
        }
        ensure!(
            needed <= *free,
            "not enough space on {hostname}: {} are needed and {} are free; choose another node with --node, or leave out media with --skip",
            decimal_size(needed),
            decimal_size(*free)
        );
        Ok(())
    }

    pub(super) fn print(&self) -> Result<()> {
        let mut table = Table::new(&[
            ("SOURCE", "Source"),
            ("USED BY", "Users"),
            ("SIZE", "Size"),
            ("BECOMES", "Result"),
        ]);
        let mut row = |source: &str, mut users: Vec<String>, size: Option<u64>, result: String| {
            let is_anonymous = source.len() == ANONYMOUS_NAME_BYTES && hex::decode(source).is_ok();
            let source = if is_anonymous { short_id(source) } else { source }.to_owned();
            users.dedup();
            table.row([
                ("Source", source),
                ("Users", users.join(", ")),
                ("Size", size.map(decimal_size).unwrap_or_default()),
                ("Result", result),
            ]);
        };
        let volumes = self.volumes(&self.data)?;
        for source in &self.mounts.sources {
            let result = match volumes.iter().find(|(it, _)| it.name == source.name) {
                Some((_, it)) if it.state == DataState::Exists && self.owns(it) => {
                    format!("volume {}, REPLACING its present data", it.volume)
                }
                Some((_, it)) => format!("volume {}", it.volume),
                None if source.is_stack_file() => "stack files".to_owned(),
                None => "a temporary volume".to_owned(),
            };
            row(
                &source.name,
                source.usages.iter().map(|it| it.mount_label()).collect(),
                Some(source.summary.bytes),
                result,
            );
            for path in &source.tree.excluded {
                row(
                    &format!("{}/{}", source.name, path.display()),
                    Vec::new(),
                    None,
                    "skipped: an empty directory".to_owned(),
                );
            }
        }
        for (usage, result) in &self.mounts.left {
            row(&usage.name, vec![usage.mount_label()], None, result.clone());
        }
        for image in &self.images {
            let result = match image.route {
                Route::Pull(_) => "image, pulled in the running version",
                Route::Copy => "image, copied",
                Route::Present => "image, already in the cluster",
                Route::Build => "image, built again for the node",
            };
            row(&image.name, image.services.clone(), Some(image.size), result.to_owned());
        }
        for network in &self.networks {
            row(&network.name, Vec::new(), None, "a new overlay network".to_owned());
        }
        table.print(&ListFormat::default())?;
        let total = decimal_size(self.copied().map(|source| source.summary.bytes).sum());
        print(&format!(
            "\nStack {} from {}: {total} of data go to {}, which has {} free\n",
            self.stack.name,
            self.stack.sources.compose_files.join(", "),
            self.data.hostname,
            decimal_size(self.data.free)
        ))?;
        warn(&self.warnings);
        Ok(())
    }
}

/// Loads the stack with the override file, and pins the images that come from registries.
fn load(project: &Project, view: &View, images: &[PlannedImage]) -> Result<Stack> {
    let (mut request, directory) = (project.request.clone(), &project.request.directory);
    let added = directory.join(overrides::FILE);
    ensure!(
        !request.files.contains(&added),
        "rename {}: an import adds a file of that name",
        added.display()
    );
    request.files.push(added);
    let mut stack = load_stack(&request, view)?;
    let sources = &mut stack.sources;
    sources
        .attributes
        .insert(overrides::FILE.to_owned(), FileAttributes { mode: "600".to_owned(), modified: 0 });
    // An edit must not take a stored `env_file` for the whole of its directory.
    let stored = Vec::from_iter(
        sources.files.keys().chain(&sources.compose_files).map(|it| directory.join(it)),
    );
    let mounted = stack
        .relative_paths
        .iter()
        .filter(|(_, it)| stored.iter().any(|file| file.starts_with(directory.join(it))));
    let partial = mounted.map(|(path, _)| path).chain(stack.builds.iter().map(|it| &it.context));
    sources.omitted.extend(
        partial.map(Path::new).filter(|it| view.is_data(it)).map(|it| relative(directory, it)),
    );
    for service in &mut stack.services {
        let image = images.iter().find(|it| it.services.contains(&service.name));
        let written = &mut service.task_template.container_spec.image;
        if let Some(PlannedImage { name, route: Route::Pull(digest), .. }) = image
            && !written.contains('@')
        {
            *written = format!("{name}@{digest}");
        }
    }
    Ok(stack)
}

/// Only a bridge has an obvious equivalent. The cluster refuses the stack for any other.
async fn missing_networks(
    client: &Client,
    docker: &Docker,
    project: &Project,
) -> Result<Vec<NewNetwork>> {
    let (known, mut missing) = (client.networks(None).await?, Vec::new());
    let external =
        entries(&project.model.json["networks"]).filter(|(_, it)| it["external"] == true);
    for name in external.filter_map(|(_, network)| network["name"].as_str()) {
        if known.iter().all(|network| network.name != name) {
            let original: Value = docker.get(&format!("/networks/{}", escape(name))).await?;
            if original["Driver"] == "bridge" {
                let network = json!({"Name": name, "Driver": "overlay", "Attachable": true, "Internal": original["Internal"] == true});
                missing.push(serde_json::from_value(network)?);
            }
        }
    }
    Ok(missing)
}
