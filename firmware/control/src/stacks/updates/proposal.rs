//! What an unattended update would install: the images of one release, or a store's new entry.

use bramble_api_types::{
    apps::{Answers, AppUpdate},
    container::write_image,
    stack::Revision,
    stack_update::{ImageChange, UpdateRequest},
};
use bramble_cluster::{Digest, ServiceSpec, chain};
use bramble_compose::stack::IMAGE_LABEL;
use bramble_planner::updates::{
    release::would_diverge,
    schedule::{Candidate, pins_image},
    tags::Build,
};
use futures_util::future::try_join_all;

use super::{
    newer::{build_of, with_image},
    release::Members,
};
use crate::{
    Control,
    apps::installed,
    stacks::{digests::was_rejected, load, stored},
};

/// Changes that are installed together or not at all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Proposal {
    pub(super) candidates: Vec<Candidate>,
    source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// The change for each candidate.
    Images(Vec<ImageChange>),
    /// The digest of the entry, which is the only candidate.
    Entry(String),
}

/// A service's image before and after an update.
struct Step {
    candidate: Candidate,
    change: ImageChange,
    before: Build,
    after: Build,
}

impl Proposal {
    /// The update of a release to `specs`; `None` if that changes nothing.
    ///
    /// # Errors
    /// With the reason, if an image cannot be read.
    pub(super) async fn of_release(
        control: &Control,
        members: &Members,
        specs: &[ServiceSpec],
        history: &[Revision],
    ) -> Result<Option<Self>, String> {
        if members.iter().zip(specs).all(|(member, spec)| member.spec.task == spec.task) {
            return Ok(None);
        }
        let steps = members
            .iter()
            .zip(specs)
            .map(|(member, spec)| Step::new(control, &member.spec, spec, history));
        let mut steps = try_join_all(steps).await?;
        let before = Vec::from_iter(steps.iter().map(|step| step.before.labels.clone()));
        let after = Vec::from_iter(steps.iter().map(|step| step.after.labels.clone()));
        steps.retain(|step| step.change.old != step.change.new);
        if steps.iter().all(|step| step.candidate.tag.is_none()) && would_diverge(&before, &after) {
            for step in &mut steps {
                step.candidate.objection =
                    Some("the other images of its release are not published yet");
            }
        }
        let (candidates, changes) =
            steps.into_iter().map(|step| (step.candidate, step.change)).unzip();
        Ok(Some(Self { candidates, source: Source::Images(changes) }))
    }

    /// The update to a store's new entry; `None` if that changes no pinned image.
    ///
    /// # Errors
    /// With the reason, if the store or an image cannot be read.
    pub(super) async fn of_entry(
        control: &Control,
        stack: &str,
        update: &AppUpdate,
        history: &[Revision],
    ) -> Result<Option<Self>, String> {
        let digest: Digest =
            format!("sha256:{}", update.digest).parse().map_err(|error| chain(&error))?;
        let propose = |objection, was_rejected| {
            let candidates = vec![Candidate { tag: None, digest, objection, was_rejected }];
            Ok(Some(Self { candidates, source: Source::Entry(update.digest.clone()) }))
        };
        let questions = &update.questions;
        if !(questions.consents.is_empty()
            && questions.settings.is_empty()
            && questions.locations.is_empty())
        {
            return propose(Some("the store's new entry needs your answers"), false);
        }
        let previous = stored::spec(control, stack, None).map_err(|error| error.to_string())?;
        let answers = Answers { digest: Some(update.digest.clone()), ..Answers::default() };
        let merged = installed::merge(control, stack, previous.sources.clone(), &answers).await;
        let (merged, risk) =
            merged.map_err(|error| format!("failed to apply the store's new entry: {error}"))?;
        if risk.is_some() {
            return propose(Some("the store's new entry may not find its data"), false);
        }
        let name = stack.to_owned();
        let loaded =
            bramble_threads::blocking(move || load(&name, merged.sources, Some(previous))).await;
        let (loaded, _) = loaded.map_err(|error| error.to_string())?;
        let state = control.cluster.state();
        let mut steps = Vec::new();
        let mut changes_pin = false;
        for service in &loaded.services {
            let Some(old) = state.service_by_name(&service.name).map(|running| &running.spec)
            else {
                continue;
            };
            let written = service
                .labels
                .get(IMAGE_LABEL)
                .unwrap_or(&service.task_template.container_spec.image);
            if old.labels.get(IMAGE_LABEL) != Some(written) {
                changes_pin |= pins_image(old);
                steps.push(
                    Step::new(control, old, &with_image(control, old, written).await?, history)
                        .await?,
                );
            }
        }
        if !changes_pin {
            return Ok(None);
        }
        let objection = steps.iter().find_map(|step| step.candidate.objection);
        propose(objection, steps.iter().any(|step| step.candidate.was_rejected))
    }

    pub(super) const fn is_entry(&self) -> bool {
        matches!(self.source, Source::Entry(_))
    }

    /// Adds the changes to a request, which then refuses any others.
    pub(super) fn add_to(&self, request: &mut UpdateRequest) {
        match &self.source {
            Source::Entry(digest) => {
                request.app = Some(Answers { digest: Some(digest.clone()), ..Answers::default() });
            }
            Source::Images(changes) => {
                for (candidate, change) in self.candidates.iter().zip(changes) {
                    request.services.push(change.service.clone());
                    request
                        .tags
                        .extend(candidate.tag.clone().map(|tag| (change.service.clone(), tag)));
                }
                let confirmed = request.confirmed.get_or_insert_default();
                confirmed.extend(changes.iter().cloned());
                confirmed.sort_by(|one, other| one.service.cmp(&other.service));
            }
        }
    }
}

impl Step {
    async fn new(
        control: &Control,
        old: &ServiceSpec,
        new: &ServiceSpec,
        history: &[Revision],
    ) -> Result<Self, String> {
        let image = &new.task.container.image;
        let digest = image.digest.ok_or_else(|| format!("{} is not published", image.name))?;
        let (before, after) = tokio::try_join!(build_of(control, old), build_of(control, new))?;
        let candidate = Candidate {
            tag: after.name.tag().filter(|tag| Some(*tag) != before.name.tag()).map(str::to_owned),
            digest,
            objection: before.objection_to(&after),
            was_rejected: was_rejected(history, &old.name, &digest.to_string()),
        };
        let change = ImageChange {
            service: old.name.clone(),
            old: write_image(&old.task.container.image),
            new: write_image(image),
        };
        Ok(Self { candidate, change, before, after })
    }
}
