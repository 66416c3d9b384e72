//! Finds the newer tags that all images of a release have.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{ImageName, ImageReference, Service, ServiceSpec, Timestamp, chain};
use bramble_planner::updates::{
    release::matching_tag,
    tags::{Build, NewerTags, TagVersion},
};
use futures_util::{
    FutureExt,
    future::{select_ok, try_join_all},
};
use tokio::time::timeout;

use super::{
    release::{Members, origin, tag_of},
    retag::with_tag,
};
use crate::{
    Control,
    images::{
        config_of,
        resolve::{self, Origin},
    },
};

/// How long a check waits for a list of tags. A longer one is finished in the background.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The newer versions of a release. Each has the specs of all its services, in their order.
#[derive(Default)]
pub(super) struct Newer {
    /// With the same major version.
    pub(super) compatible: Option<Vec<ServiceSpec>>,
    pub(super) major: Option<Vec<ServiceSpec>>,
    pub(super) notes: Vec<String>,
    /// Whether a failed request may have hidden a version.
    pub(super) has_failed: bool,
}

impl Newer {
    pub(super) fn failed(reason: String) -> Self {
        Self { notes: vec![reason], has_failed: true, ..Self::default() }
    }

    /// The first of `tags` that every member has, and that is really newer.
    async fn first_published(
        &mut self,
        control: &Control,
        members: &Members,
        tags: &[String],
    ) -> Option<Vec<ServiceSpec>> {
        for tag in tags {
            match self.published(control, members, tag).boxed().await {
                Ok(None) => {}
                Ok(specs) => return specs,
                Err(reason) => {
                    self.notes.push(reason);
                    self.has_failed = true;
                    return None;
                }
            }
        }
        None
    }

    async fn published(
        &mut self,
        control: &Control,
        members: &Members,
        tag: &str,
    ) -> Result<Option<Vec<ServiceSpec>>, String> {
        let specs =
            try_join_all(members.iter().map(|member| retagged(control, member, tag))).await?;
        if let Some(missing) = specs.iter().find(|spec| spec.task.container.image.digest.is_none())
        {
            let name = &missing.task.container.image.name;
            self.notes.push(format!("{tag} is not offered, because {name} is not published"));
            return Ok(None);
        }
        let Some((member, new)) = members.first().zip(specs.first()) else { return Ok(None) };
        let (running, new) =
            tokio::try_join!(build_of(control, &member.spec), build_of(control, new))?;
        Ok((!new.predates(&running)).then_some(specs))
    }
}

/// Lists the tags of one repository, and confirms the best in the others.
pub(super) async fn find(control: &Control, members: &Members) -> Newer {
    let is_versioned = |member: &&Arc<Service>| {
        tag_of(&member.spec).is_some_and(|tag| TagVersion::parse(&tag).is_some())
    };
    let Some(first) = members.first().filter(is_versioned) else { return Newer::default() };
    match origin(control, first).await {
        Origin::Registry => {}
        Origin::User => return Newer::default(),
        Origin::Unknown => {
            return Newer::failed(
                "a node that has the image did not answer, so its origin is unknown".to_owned(),
            );
        }
    }
    let lists = members.iter().map(|member| list(control, member).boxed());
    let tags = match timeout(LIST_TIMEOUT, select_ok(lists)).await {
        Ok(Ok((tags, _))) => tags,
        Ok(Err(reason)) => return Newer::failed(format!("failed to list the tags: {reason}")),
        Err(_) => {
            bramble_threads::spawn(list(control, first));
            return Newer::failed(
                "the tags are still being listed: check again in a few minutes".to_owned(),
            );
        }
    };
    let mut newer = Newer::default();
    newer.compatible = newer.first_published(control, members, &tags.compatible).await;
    newer.major = newer.first_published(control, members, &tags.major).await;
    newer
}

/// What the image of a spec says about its version.
pub(super) async fn build_of(control: &Control, spec: &ServiceSpec) -> Result<Build, String> {
    let name = &spec.task.container.image.name;
    let config =
        config_of(control, spec).await.ok_or_else(|| format!("failed to read the image {name}"))?;
    let created = config.created.parse::<jiff::Timestamp>().ok();
    Ok(Build {
        name: name.parse().map_err(|error| chain(&error))?,
        labels: config.labels,
        created: created
            .and_then(|time| time.as_millisecond().try_into().ok())
            .map(Timestamp::from_millis),
    })
}

fn list(
    control: &Control,
    service: &Service,
) -> impl Future<Output = Result<NewerTags, String>> + use<> {
    let registries = control.images.registries().clone();
    let login = resolve::login_for(control, &service.spec);
    let name = service.spec.task.container.image.name.parse::<ImageName>();
    async move {
        let name = name.map_err(|error| chain(&error))?;
        let running = name.tag().and_then(TagVersion::parse).ok_or("the tag has no version")?;
        let select = |tags: &[String]| {
            let NewerTags { compatible, major } = running.newer(tags);
            [compatible, major].concat()
        };
        Ok(running
            .newer(&registries.tags(&name, login, select).await.map_err(|error| chain(&error))?))
    }
}

/// A service's spec with its variant of `tag`. It has no digest if the registry lacks that tag.
async fn retagged(control: &Control, service: &Service, tag: &str) -> Result<ServiceSpec, String> {
    let tag = matching_tag(&tag_of(&service.spec).unwrap_or_default(), tag);
    let image = with_tag(&service.spec.task.container.image.name, &tag);
    with_image(control, &service.spec, &image).await
}

/// A spec with the image that a Compose file names.
pub(super) async fn with_image(
    control: &Control,
    spec: &ServiceSpec,
    written: &str,
) -> Result<ServiceSpec, String> {
    let parsed = written.parse::<ImageName>().map_err(|error| chain(&error))?;
    let mut spec = spec.clone();
    let reference = ImageReference { name: parsed.familiar(), digest: parsed.digest() };
    Arc::make_mut(&mut spec.task).container.image = reference;
    if parsed.digest().is_none() {
        let digest = resolve::published_digest(control, &spec).await?;
        Arc::make_mut(&mut spec.task).container.image.digest = digest;
    }
    Ok(spec)
}
