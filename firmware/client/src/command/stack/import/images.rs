//! Transfers the exact images that the containers run, even if their tags have moved since.

use std::{io, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::{image::Distribution, initial_data::DataPlan, service::Service};
use bramble_cluster::ImageName;
use bramble_compose::{
    deploy::{Cluster, is_same_tag},
    stack::Stack,
};
use http_body_util::BodyExt;
use hyper::{Method, Response, body::Incoming};
use serde_json::{Value, json};

use super::{
    docker::{Docker, Image},
    overrides::Overrides,
    project::{Member, Project},
    report::print_status,
};
use crate::{
    api::{Client, Query, escape, is_not_found, lines::Lines},
    command::{stack::build::build, transfer::progress},
};

const LINE_BYTES: usize = 64 << 10;
/// How long the leader may take to learn of a tag.
const TAG_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct PlannedImage {
    /// Its name and tag in the cluster.
    pub(super) name: String,
    /// Its ID in Docker.
    pub(super) id: String,
    pub(super) size: u64,
    pub(super) route: Route,
    /// The names of its services in the cluster.
    pub(super) services: Vec<String>,
}

/// How an image gets to the cluster.
#[derive(PartialEq, Eq)]
pub(super) enum Route {
    /// From its registry, by this digest. Updates then follow the registry.
    Pull(String),
    Copy,
    /// An earlier attempt has copied it.
    Present,
    /// It was built for another architecture.
    Build,
}

/// Whether a node runs an image's programs.
pub(super) fn runs_on(image: &Image, node: &str) -> bool {
    image.architecture == node
        || matches!((&*image.architecture, node), ("arm", "arm64") | ("386", "amd64"))
}

pub(super) async fn plan(
    client: &Client,
    project: &Project,
    architecture: &str,
    overrides: &mut Overrides,
    warnings: &mut Vec<String>,
) -> Result<Vec<PlannedImage>> {
    let (stack, mut planned) = (&project.model.name, Vec::<PlannedImage>::new());
    let deployed: Vec<Service> = client.get("/services", &Query::new()).await?;
    for member @ Member { container, image, .. } in project.members.iter().filter(|it| it.slot == 1)
    {
        let (service, declared) = (container.service(), project.service(container));
        let own_name = format!("{stack}-{service}:imported").to_lowercase();
        let started_as = Some(&*container.config.image).filter(|it| !it.starts_with("sha256:"));
        let mut reference =
            started_as.or_else(|| declared["image"].as_str()).unwrap_or(&own_name).to_owned();
        let mut name =
            reference.split('@').next().unwrap_or_default().parse::<ImageName>()?.familiar();
        let mut route = match planned.iter().find(|it| it.id == image.id && it.name == name) {
            Some(PlannedImage { route: Route::Pull(digest), .. }) => Route::Pull(digest.clone()),
            _ => route(client, member, declared, &reference, architecture, warnings).await?,
        };
        if route == Route::Copy {
            // Tags are cluster-wide, so a tag that already names another image is not moved.
            let is_taken = match stored(client, &name).await? {
                Some(known) => !known.is_same_as(image),
                None => deployed.iter().any(|it| {
                    is_same_tag(
                        it.spec
                            .task_template
                            .container_spec
                            .image
                            .split('@')
                            .next()
                            .unwrap_or_default(),
                        &name,
                    )
                }),
            };
            let is_ambiguous = project.members.iter().any(|it| {
                it.image.id != image.id && is_same_tag(&it.container.config.image, &reference)
            });
            if is_taken || is_ambiguous || reference.contains('@') {
                warnings.push(format!(
                    "{service} gets its image as {own_name}, because {reference} names another"
                ));
                (name, reference) = (own_name.clone(), own_name);
            }
            if stored(client, &name).await?.is_some_and(|known| known.is_same_as(image)) {
                route = Route::Present;
            }
        }
        if declared["image"] != reference {
            *overrides.key(service, "image") = json!(reference);
        }
        // Later deployments then keep the image, and `stack update` replaces it.
        *overrides.key(service, "pull_policy") = json!("missing");
        let service = format!("{stack}_{service}");
        match planned.iter_mut().find(|it| it.id == image.id && it.name == name) {
            Some(known) => known.services.push(service),
            None => planned.push(PlannedImage {
                name,
                id: image.id.clone(),
                size: image.size,
                route,
                services: vec![service],
            }),
        }
    }
    Ok(planned)
}

async fn route(
    client: &Client,
    Member { image, .. }: &Member,
    service: &Value,
    name: &str,
    architecture: &str,
    warnings: &mut Vec<String>,
) -> Result<Route> {
    let (parsed, is_built) = (name.parse::<ImageName>()?, service.get("build").is_some());
    let repository = parsed.familiar_repository();
    let published = image.repo_digests.iter().filter_map(|it| it.parse::<ImageName>().ok());
    let published =
        published.filter(|it| it.familiar_repository() == repository).filter_map(|it| it.digest());
    // The registry would give a 64-bit node another program for a 32-bit program's data.
    let may_pull =
        !is_built && (image.architecture == architecture || !runs_on(image, architecture));
    let mut obstacle = None;
    for digest in parsed.digest().into_iter().chain(published).filter(|_| may_pull) {
        let path = format!("/distribution/{}@{digest}/json", escape(repository));
        obstacle = Some(match client.get::<Distribution>(&path, &Query::new()).await {
            Ok(Distribution { platforms, .. })
                if platforms.is_empty()
                    || platforms.iter().any(|it| it.architecture == architecture) =>
            {
                return Ok(Route::Pull(digest.to_string()));
            }
            Ok(_) => format!("its registry lacks this version for {architecture}"),
            Err(error) => format!("{error:#}"),
        });
    }
    if runs_on(image, architecture) {
        warnings.extend(obstacle.map(|obstacle| {
            format!("{name} is copied, and gets no updates until you run `bramble image pull {name}`: {obstacle}")
        }));
        return Ok(Route::Copy);
    }
    ensure!(
        is_built,
        "image {name} is for {}, but the node is {architecture}: {}",
        image.architecture,
        obstacle.as_deref().unwrap_or("it comes from no registry, and its service has no `build`")
    );
    Ok(Route::Build)
}

async fn stored(client: &Client, name: &str) -> Result<Option<Image>> {
    match client.get(&format!("/images/{}/json", escape(name)), &Query::new()).await {
        Err(error) if is_not_found(&error) => Ok(None),
        image => image,
    }
}

impl PlannedImage {
    pub(super) async fn transfer_to(
        &self,
        client: &Client,
        docker: &Docker,
        stack: &Stack,
        data: &DataPlan,
    ) -> Result<()> {
        let (name, query) = (&self.name, Query::new().with("node", &data.node));
        match &self.route {
            Route::Present => Ok(()),
            Route::Pull(digest) => {
                print_status(format!("Pulling {name}"));
                let pinned =
                    format!("{}@{digest}", name.parse::<ImageName>()?.familiar_repository());
                follow(client.trigger("/images/create", &query.with("fromImage", pinned)).await?)
                    .await
                    .map(drop)
            }
            Route::Copy => {
                print_status(format!("Copying image {name}"));
                self.copy(client, docker, query).await
            }
            Route::Build => {
                print_status(format!("Building {name}"));
                let found = stack.builds.iter().find(|it| self.services.contains(&it.service));
                build(client, found.context("its service has no `build`")?, false).await
            }
        }
    }

    async fn copy(&self, client: &Client, docker: &Docker, query: Query) -> Result<()> {
        let archive =
            docker.client.open(&format!("/images/{}/get", self.id), &Query::new()).await?;
        let bar = progress(Some(self.size), false);
        let archive = archive.into_body().map_err(io::Error::other).map_frame(move |frame| {
            bar.inc(frame.data_ref().map_or(0, |data| data.len() as u64));
            frame
        });
        let output =
            follow(client.send(Method::POST, "/images/load", &query, archive.boxed()).await?)
                .await?;
        // This is the only form in which Docker's API returns the result.
        let loaded =
            output.lines().find_map(|it| it.strip_prefix("Loaded image")?.split(' ').next_back());
        let path = format!("/images/{}", escape(loaded.context("the node loaded no image")?));
        let loaded: Image = client.get(&format!("{path}/json"), &query).await?;
        let (repository, tag) = self.name.rsplit_once(':').context("the image has no tag")?;
        client
            .trigger(&format!("{path}/tag"), &query.with("repo", repository).with("tag", tag))
            .await?;
        let listed = async {
            while client.image_digest(&self.name).await.as_ref() != Some(&loaded.id) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(TAG_TIMEOUT, listed)
            .await
            .context("the cluster has not recorded its tag")
    }
}

/// Reads a stream of Docker's progress messages, and returns their text.
async fn follow(response: Response<Incoming>) -> Result<String> {
    let (mut lines, mut output) = (Lines::of(response.into_body(), LINE_BYTES), String::new());
    while let Some(message) = lines.next::<Value>().await? {
        if let Some(error) = message["error"].as_str() {
            bail!("{error}");
        }
        output.push_str(message["stream"].as_str().unwrap_or_default());
    }
    Ok(output)
}
