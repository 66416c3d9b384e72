//! Queries the registries for newer images and tags. Runs on the leader.

use std::{sync::Arc, time::Duration};

use bramble_api_types::{
    container::write_image,
    stack::{ImageState, ImageUpdate, Revision},
    stack_update::{AvailableUpdate, ImageChange},
};
use bramble_cluster::{Digest, ImageName, Service, ServiceSpec, chain};
use bramble_planner::updates::{
    schedule::{Candidate, Decision, blocker, decide},
    tags::{NewerTags, TagVersion, fixes_major, label_objection},
};
use futures_util::{
    FutureExt,
    future::{join_all, try_join_all},
};
use tokio::time::{Instant, timeout_at};

use super::{compare, mounts::image_config, retag::with_tag, services_of};
use crate::{
    Control, ControlError,
    apps::installed,
    images::resolve,
    lookup,
    stacks::{digests::was_rejected, stored},
};

/// Shorter than the time that a node waits for the leader's response.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The result for one service.
pub(super) struct Offer {
    pub(super) listed: AvailableUpdate,
    /// Only for a stack with unattended updates.
    pub(super) candidate: Option<(Candidate, ImageChange)>,
}

/// The state of the tag that a service runs.
pub(super) struct RunningTag {
    pub(super) image: ImageUpdate,
    /// Its current image, if the service has another.
    moved: Option<Digest>,
    /// Whether that image has failed or was rolled back.
    is_rejected: bool,
}

impl RunningTag {
    /// The newer image, if it may be installed without a warning.
    pub(super) fn installable(&self) -> Option<Digest> {
        self.moved.filter(|_| !self.is_rejected)
    }
}

/// Checks the services of one stack, or of all.
pub async fn list(
    control: &Control,
    stack: Option<&str>,
) -> Result<Vec<AvailableUpdate>, ControlError> {
    let names = match stack {
        Some(name) => vec![name.to_owned()],
        None => stored::list(control)?.into_iter().map(|stack| stack.name).collect(),
    };
    let all =
        try_join_all(names.iter().map(|name| offers_with_entry(control, name).boxed())).await?;
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let describe = |Offer { mut listed, candidate }| {
        let stack = state.stacks().get(&listed.stack).filter(|it| it.updates.window.is_some());
        let decision = stack.and_then(|stack| match &candidate {
            Some((image, _)) => Some(decide(
                &stack.updates,
                image,
                blocker(&state, &stack.name),
                state.settings().time_zone(),
                now,
            )),
            None => {
                listed.major_tag.as_ref().map(|_| Decision::Skip("it is another major version"))
            }
        });
        listed.notes.extend(decision.map(|decision| match decision {
            Decision::Skip(reason) => format!("not installed unattended: {reason}"),
            Decision::Delay(left) => format!(
                "unattended update in the first window after {} h",
                left.as_secs().div_ceil(3_600)
            ),
            Decision::Wait(reason) => format!("unattended update waits: {reason}"),
            Decision::Install => "unattended update is due".to_owned(),
        }));
        listed
    };
    Ok(all.into_iter().flatten().map(describe).collect())
}

/// Also checks the store of a stack from the catalogue.
async fn offers_with_entry(control: &Control, name: &str) -> Result<Vec<Offer>, ControlError> {
    let (offers, app) = tokio::join!(offers(control, name), installed::check(control, name));
    let (mut offers, app) = (offers?, app.unwrap_or_default());
    for Offer { listed, .. } in &mut offers {
        listed.app_version = app.update.as_ref().map(|update| update.version.clone());
        listed.notes.extend(app.error.clone());
    }
    Ok(offers)
}

/// Checks the services of a stack, in the order of their names.
pub(super) async fn offers(control: &Control, name: &str) -> Result<Vec<Offer>, ControlError> {
    let state = control.cluster.state();
    let (services, history) = (services_of(&state, name)?, stored::history(control, name)?);
    let is_unattended = state.stacks().get(name).is_some_and(|it| it.updates.window.is_some());
    Ok(join_all(services.iter().map(|it| offer(control, it, &history, is_unattended).boxed()))
        .await)
}

/// Looks up a service's tag. `history` is that of its stack.
pub(super) async fn running_tag(
    control: &Control,
    service: &Service,
    history: &[Revision],
) -> RunningTag {
    let (image, latest) = compare(control, service).await;
    let moved = latest.filter(|_| image.state == ImageState::Outdated);
    let is_rejected =
        moved.is_some_and(|digest| was_rejected(history, &service.spec.name, &digest.to_string()));
    RunningTag { image, moved, is_rejected }
}

async fn offer(
    control: &Control,
    service: &Service,
    history: &[Revision],
    is_unattended: bool,
) -> Offer {
    let (spec, deadline, mut notes) = (&service.spec, Instant::now() + CHECK_TIMEOUT, Vec::new());
    let (RunningTag { image, moved, is_rejected }, tags) = tokio::join!(
        running_tag(control, service, history),
        timeout_at(deadline, newer_tags(control, spec))
    );
    let tags = tags.unwrap_or_else(|_| Err("timed out".to_owned())).unwrap_or_else(|reason| {
        notes.push(format!("failed to list the tags: {reason}"));
        NewerTags::default()
    });
    if is_rejected {
        notes.push("the tag's current image has failed or was rolled back".to_owned());
    }
    let mut found = None;
    if is_unattended && (moved.is_some() || tags.compatible.is_some()) {
        if image.state == ImageState::Pinned {
            notes.push("not installed unattended: the Compose file pins a digest".to_owned());
        } else {
            let lookup = candidate(control, spec, tags.compatible.clone(), moved, history).boxed();
            found = timeout_at(deadline, lookup).await.ok().flatten();
            notes.extend(found.is_none().then(|| "failed to look up the new image".to_owned()));
        }
    }
    let stack = spec.stack().unwrap_or_default().to_owned();
    let listed = AvailableUpdate {
        stack,
        image,
        newer_tag: tags.compatible,
        major_tag: tags.major,
        app_version: None,
        notes,
    };
    Offer { listed, candidate: found }
}

async fn newer_tags(control: &Control, spec: &ServiceSpec) -> Result<NewerTags, String> {
    let (state, written) = (control.cluster.state(), &spec.task.container.image.name);
    let Ok(name) = written.parse::<ImageName>() else { return Ok(NewerTags::default()) };
    let Some(running) = name.tag().and_then(TagVersion::parse) else {
        return Ok(NewerTags::default());
    };
    // A registry's repository may only share its name with an image that was built here.
    if resolve::overrides_registry(control, lookup::image(&state, written).ok(), written).await {
        return Ok(NewerTags::default());
    }
    let login = resolve::login_for(control, spec);
    let tags = control.images.registries().tags(&name, login, |tag| running.precedes(tag)).await;
    Ok(running.newer(&tags.map_err(|error| chain(&error))?))
}

/// The image of a newer compatible `tag`, or else the one that the running tag has `moved` to.
async fn candidate(
    control: &Control,
    old: &ServiceSpec,
    tag: Option<String>,
    mut moved: Option<Digest>,
    history: &[Revision],
) -> Option<(Candidate, ImageChange)> {
    let (mut new, running) =
        (old.clone(), old.task.container.image.name.parse::<ImageName>().ok()?);
    if let Some(tag) = &tag {
        Arc::make_mut(&mut new.task).container.image.name = with_tag(&running.familiar(), tag);
        moved = resolve::published_digest(control, &new).await;
    }
    let (digest, mut objection) = (moved?, None);
    Arc::make_mut(&mut new.task).container.image.digest = moved;
    if !running.tag().is_some_and(fixes_major) {
        let (before, after) = tokio::join!(image_config(control, old), image_config(control, &new));
        objection = label_objection(&before?.labels, &after?.labels);
    }
    let was_rejected = was_rejected(history, &old.name, &digest.to_string());
    let [before, after] = [old, &new].map(|spec| write_image(&spec.task.container.image));
    let change = ImageChange { service: new.name, old: before, new: after };
    Some((Candidate { tag, digest, objection, was_rejected }, change))
}
