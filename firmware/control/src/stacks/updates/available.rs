//! Queries the registries for newer images and tags. Runs on the leader.

use std::{sync::Arc, time::Duration};

use bramble_api_types::{
    apps::AppStatus,
    stack::{ImageState, ImageUpdate, Revision},
    stack_update::AvailableUpdate,
};
use bramble_cluster::{ClusterState, Digest, Service, ServiceSpec};
use bramble_planner::updates::schedule::{Decision, blocker, decide, pins_image};
use futures_util::{
    FutureExt,
    future::{join_all, try_join_all},
};
use tokio::time::{Instant, timeout_at};

use super::{
    compare,
    newer::{self, Newer},
    proposal::Proposal,
    release::{self, Members, tag_of},
    services_of,
};
use crate::{
    Control, ControlError,
    apps::installed,
    stacks::{digests::was_rejected, stored},
    update_checks::summarize,
};

/// Shorter than the time that a node waits for the leader's response.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
const TIMED_OUT: &str = "the registry did not answer in time";

/// The result for one service.
pub(super) struct Offer {
    pub(super) listed: AvailableUpdate,
    /// Only for a stack with unattended updates. The services of a release have the same one.
    pub(super) proposal: Option<Proposal>,
    /// Whether a failed request may have hidden an update.
    pub(super) has_failed: bool,
}

/// The check of one stack.
struct StackCheck<'a> {
    control: &'a Control,
    name: &'a str,
    history: Vec<Revision>,
    is_unattended: bool,
    deadline: Instant,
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
    let all = try_join_all(names.iter().map(|name| offers(control, name, true).boxed())).await?;
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let describe = |Offer { mut listed, proposal, .. }| {
        let stack = state.stacks().get(&listed.stack).filter(|it| it.updates.window.is_some());
        let decision = stack.and_then(|stack| match &proposal {
            Some(proposal) => Some(decide(
                &stack.updates,
                &proposal.candidates,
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

/// Checks the services of a stack, in the order of their names. Its store is contacted if it
/// `shows_entry`, or if only the entry can change an image.
pub(super) async fn offers(
    control: &Control,
    name: &str,
    shows_entry: bool,
) -> Result<Vec<Offer>, ControlError> {
    let state = control.cluster.state();
    let services = services_of(&state, name)?;
    let check = StackCheck {
        control,
        name,
        history: stored::history(control, name)?,
        is_unattended: state.stacks().get(name).is_some_and(|stack| stack.updates.window.is_some()),
        deadline: Instant::now() + CHECK_TIMEOUT,
    };
    let images = async {
        let releases = release::group(control, &services).await;
        join_all(releases.iter().map(|members| check.release(members).boxed())).await
    };
    let needs_entry = shows_entry || services.iter().any(|service| pins_image(&service.spec));
    let entry = async { if needs_entry { installed::check(control, name).await } else { None } };
    let (images, entry) = tokio::join!(images, entry);
    let mut offers = Vec::from_iter(images.into_iter().flatten());
    offers.sort_by(|one, other| one.listed.image.service.cmp(&other.listed.image.service));
    if let Some(entry) = &entry {
        check.add_entry(entry, &mut offers).boxed().await;
    } else if check.is_unattended {
        for offer in
            offers.iter_mut().filter(|offer| offer.listed.newer_tag.is_some() && offer.is_pinned())
        {
            offer
                .listed
                .notes
                .push("not installed unattended: the Compose file pins a digest".to_owned());
        }
    }
    if shows_entry {
        check.record(&state, &offers, entry.as_ref());
    }
    Ok(offers)
}

/// Looks up a service's tag. `history` is that of its stack.
pub(super) async fn running_tag(
    control: &Control,
    service: &Service,
    history: &[Revision],
) -> RunningTag {
    let (image, latest) = compare(control, service).await;
    // An update that has not finished already has the latest image in its spec.
    let is_deployed = latest == service.spec.task.container.image.digest;
    let moved = latest.filter(|_| image.state == ImageState::Outdated && !is_deployed);
    let is_rejected =
        moved.is_some_and(|digest| was_rejected(history, &service.spec.name, &digest.to_string()));
    RunningTag { image, moved, is_rejected }
}

impl Offer {
    fn is_pinned(&self) -> bool {
        self.listed.image.state == ImageState::Pinned
    }
}

impl StackCheck<'_> {
    /// Keeps the result for the dashboard's badges.
    fn record(&self, state: &ClusterState, offers: &[Offer], entry: Option<&AppStatus>) {
        let services = Vec::from_iter(offers.iter().map(|offer| &offer.listed));
        let has_failed = offers.iter().any(|offer| offer.has_failed)
            || entry.is_some_and(|entry| entry.error.is_some());
        let result = summarize(self.name, &services, has_failed, (self.control.cluster.now)());
        self.control.update_checks.send_modify(|checks| checks.record(state, result, has_failed));
    }

    async fn release(&self, members: &Members) -> Vec<Offer> {
        let (running, newer) = tokio::join!(
            join_all(members.iter().map(|member| running_tag(self.control, member, &self.history))),
            timeout_at(self.deadline, newer::find(self.control, members).boxed())
        );
        let mut newer = newer.unwrap_or_else(|_| Newer::failed(TIMED_OUT.to_owned()));
        let proposal =
            self.propose(members, &running, &newer).boxed().await.unwrap_or_else(|reason| {
                newer.notes.push(format!("not installed unattended: {reason}"));
                newer.has_failed = true;
                None
            });
        let offers = running.into_iter().enumerate().map(|(index, tag)| {
            let RunningTag { mut image, is_rejected, .. } = tag;
            let mut notes = newer.notes.clone();
            if is_rejected {
                notes.push("the tag's current image has failed or was rolled back".to_owned());
            }
            if runs_previous_image(self.control, &members[index]) {
                notes.push(
                    "its update has not finished, and a task still runs the previous image"
                        .to_owned(),
                );
            }
            let newer_tag = newer.compatible.as_ref().and_then(|specs| tag_of(&specs[index]));
            if newer.has_failed && newer_tag.is_none() && image.state == ImageState::Current {
                image.state = ImageState::Unknown;
            }
            let has_failed = newer.has_failed || image.state == ImageState::Unknown;
            let listed = AvailableUpdate {
                stack: self.name.to_owned(),
                image,
                newer_tag,
                major_tag: newer.major.as_ref().and_then(|specs| tag_of(&specs[index])),
                app_version: None,
                notes,
            };
            Offer { listed, proposal: proposal.clone(), has_failed }
        });
        offers.collect()
    }

    /// The newer compatible tag, or else the images that the running tags have moved to.
    async fn propose(
        &self,
        members: &Members,
        running: &[RunningTag],
        newer: &Newer,
    ) -> Result<Option<Proposal>, String> {
        if !self.is_unattended || running.iter().any(|tag| tag.image.state == ImageState::Pinned) {
            return Ok(None);
        }
        let specs = match &newer.compatible {
            Some(specs) => specs.clone(),
            None if running.iter().all(|tag| tag.moved.is_none()) => return Ok(None),
            None => members
                .iter()
                .zip(running)
                .map(|(member, tag)| moved_spec(member, tag))
                .collect::<Result<_, _>>()?,
        };
        let proposal = Proposal::of_release(self.control, members, &specs, &self.history);
        timeout_at(self.deadline, proposal).await.unwrap_or_else(|_| Err(TIMED_OUT.to_owned()))
    }

    /// Adds the store's entry. It is the update of the services that pin their images.
    async fn add_entry(&self, entry: &AppStatus, offers: &mut [Offer]) {
        let has_pins = offers.iter().any(Offer::is_pinned);
        let mut failure = entry.error.clone();
        let mut proposal = None;
        if let Some(update) = entry.update.as_ref().filter(|_| self.is_unattended && has_pins) {
            let found = Proposal::of_entry(self.control, self.name, update, &self.history);
            match timeout_at(self.deadline, found)
                .await
                .unwrap_or_else(|_| Err(TIMED_OUT.to_owned()))
            {
                Ok(found) => proposal = found,
                Err(reason) => failure = Some(reason),
            }
        }
        for offer in offers {
            offer.listed.app_version = entry.update.as_ref().map(|update| update.version.clone());
            offer.listed.notes.extend(failure.clone());
            if offer.is_pinned() {
                offer.proposal.clone_from(&proposal);
                offer.has_failed = failure.is_some();
            }
        }
    }
}

fn runs_previous_image(control: &Control, service: &Service) -> bool {
    let state = control.cluster.state();
    let image = &service.spec.task.container.image;
    state.tasks_of(service.id).any(|task| state.runs(task) && task.spec.container.image != *image)
}

/// A service's spec with the current image of its tag.
fn moved_spec(service: &Service, tag: &RunningTag) -> Result<ServiceSpec, String> {
    if tag.image.state == ImageState::Unknown {
        return Err(format!(
            "failed to look up {}, which belongs to the same release",
            tag.image.image
        ));
    }
    let mut spec = service.spec.clone();
    if tag.moved.is_some() {
        Arc::make_mut(&mut spec.task).container.image.digest = tag.moved;
    }
    Ok(spec)
}
