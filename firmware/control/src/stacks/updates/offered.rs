//! Offers and installs one service's newer image, for a front end that cannot show a plan. Runs on
//! the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::{
    container::write_image,
    stack::ImageState,
    stack_update::{ImageChange, UpdateRequest},
};
use bramble_cluster::{ClusterState, Digest, ImageReference, Service, ServiceId, Version};
pub use bramble_planner::prefetch::kept_image;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout};

use super::{
    available::{RunningTag, running_tag},
    trial::Prepared,
    unattended::{CHECK_INTERVAL, CLOCK_INTERVAL, PAUSE},
};
use crate::{Control, ControlError, services::edit, stacks::stored, update_checks::RETRY_INTERVAL};

/// A newer image under a service's tag, which has neither failed nor been rolled back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfferedImage {
    /// The image that it would replace.
    pub running: ImageReference,
    /// Its digest.
    pub digest: Digest,
}

/// The results of the last checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageOffers {
    /// The services for which there is a newer image.
    pub newer: BTreeMap<ServiceId, OfferedImage>,
    /// The services whose last check has failed. They keep their earlier offer.
    pub unknown: BTreeSet<ServiceId>,
}

/// The last check of one service.
struct Check {
    inputs: Inputs,
    expires: Instant,
    offered: Option<Digest>,
    has_failed: bool,
}

/// The inputs that invalidate a check.
#[derive(PartialEq, Eq)]
struct Inputs {
    running: ImageReference,
    /// The image that has the tag in the cluster.
    tagged: Option<Digest>,
    /// A rollback can reject an image and leave the other inputs as they were.
    deployed: Option<Version>,
}

/// Passes the current offers to `publish` whenever they may have changed.
///
/// # Errors
/// If the manager stops.
pub async fn watch(control: &Control, publish: impl Fn(ImageOffers)) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    let mut checks = BTreeMap::<ServiceId, Check>::new();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let mut earlier = std::mem::take(&mut checks);
        let mut offers = ImageOffers::default();
        for service in state.services().values() {
            let inputs = Inputs::of(&state, service);
            let check = match earlier.remove(&service.id).filter(|check| check.inputs == inputs) {
                Some(check) if check.expires > Instant::now() => check,
                expired => {
                    let known = expired.and_then(|check| check.offered);
                    Check::new(inputs, &look_up(control, service).boxed().await, known)
                }
            };
            offers.unknown.extend(check.has_failed.then_some(service.id));
            if let Some(digest) = check.offered {
                offers.newer.insert(
                    service.id,
                    OfferedImage { running: check.inputs.running.clone(), digest },
                );
            }
            checks.insert(service.id, check);
        }
        drop(state);
        publish(offers);
        sleep(PAUSE).await;
        timeout(CLOCK_INTERVAL, states.changed()).await.unwrap_or(Ok(()))?;
    }
}

/// Starts the update of a service, and returns its new image. For a stack's service this is
/// `stack update --service`, which looks the tag up again and includes the service's release.
pub async fn install(
    control: &Arc<Control>,
    service: &Service,
    offered: Digest,
) -> Result<Digest, ControlError> {
    let Some(stack) = service.spec.stack() else {
        edit::set_image(control, service, offered).await?;
        return Ok(offered);
    };
    let running = &service.spec.task.container.image;
    let Some(digest) = look_up(control, service).boxed().await.installable() else {
        return Err(ControlError::Conflict(format!(
            "no newer version of {} is available now: see `bramble stack updates {stack}`",
            running.name
        )));
    };
    let change = ImageChange {
        service: service.spec.name.clone(),
        old: write_image(running),
        new: format!("{}@{digest}", running.name),
    };
    let request =
        UpdateRequest { services: vec![service.spec.name.clone()], ..UpdateRequest::default() };
    let prepared = Prepared::new(control, stack, &request, None).boxed().await?;
    prepared.check()?;
    if !prepared.images().contains(&change) {
        return Err(ControlError::Conflict(format!(
            "{} has changed in its registry: try again",
            running.name
        )));
    }
    if prepared.is_rolling() && !control.cluster.state().stacks().contains_key(stack) {
        // The operation would end Swarm's life cycle for the stack, which has no data to protect.
        prepared.update_services().await?;
    } else {
        prepared.start().boxed().await?;
    }
    Ok(digest)
}

async fn look_up(control: &Control, service: &Service) -> RunningTag {
    let history = service.spec.stack().and_then(|stack| stored::history(control, stack).ok());
    running_tag(control, service, &history.unwrap_or_default()).await
}

impl Check {
    fn new(inputs: Inputs, tag: &RunningTag, known: Option<Digest>) -> Self {
        let has_failed = tag.image.state == ImageState::Unknown;
        let lifetime = if has_failed { RETRY_INTERVAL } else { CHECK_INTERVAL };
        let offered = if has_failed { known } else { tag.installable() };
        Self { inputs, expires: Instant::now() + lifetime, offered, has_failed }
    }
}

impl Inputs {
    fn of(state: &ClusterState, service: &Service) -> Self {
        let running = service.spec.task.container.image.clone();
        let tagged = state.image_by_name(&running.name).map(|image| image.digest);
        let stack = service.spec.stack().and_then(|name| state.stacks().get(name));
        Self { running, tagged, deployed: stack.map(|stack| stack.version) }
    }
}
