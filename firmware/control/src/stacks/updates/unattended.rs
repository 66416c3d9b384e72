//! The setting and the leader's loop for unattended updates. `planner::updates` decides.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_api_types::stack_update::{AutoUpdate, UpdateRequest};
use bramble_cluster::{
    ClusterState, Command, Digest, Feature, ImageReference, Stack, UpdateSettings, UpdateWindow,
    Version,
};
use bramble_planner::problems::{About, Warning};
use bramble_planner::updates::schedule::{
    Candidate, Decision, blocker, decide, format_window, is_pinned, parse_window, record,
};
use futures_util::FutureExt;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use super::{available::offers, proposal::Proposal, services_of, trial::Prepared};
use crate::{Control, ControlError, leader_loop, update_checks::RETRY_INTERVAL};

const DELAY_SECONDS: u32 = 72 * 3_600;
/// The time between checks of a stack. Docker Hub limits the rate of requests.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// The time until the first repetition of a failed check. It doubles up to [`RETRY_INTERVAL`].
const FIRST_RETRY: Duration = Duration::from_secs(15);
/// A longer outage of the registries has cost a whole window.
const UNKNOWN_LIMIT: Duration = Duration::from_secs(24 * 3_600);
pub(super) const CLOCK_INTERVAL: Duration = Duration::from_secs(20);
/// The minimum time between reactions to changes of the cluster.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// The command replaces all settings, so the loop could otherwise undo the administrator's change.
static SETTINGS_LOCK: Mutex<()> = Mutex::const_new(());

/// The inputs that invalidate a check: a deployment, the setting, a service's image or the
/// cluster's own tag.
type Inputs = (Version, Option<UpdateWindow>, Vec<(ImageReference, Option<Digest>)>);

/// The last check of one stack.
#[derive(Default)]
struct Check {
    inputs: Inputs,
    expires: Option<Instant>,
    proposals: Vec<Proposal>,
    /// Why the last attempt did not start, and when.
    refusal: Option<(String, Instant)>,
    /// Since when every check has had a failed request.
    unknown_since: Option<Instant>,
}

/// A stack's setting; `None` if it is off. Runs on the leader.
pub fn get(control: &Control, name: &str) -> Result<Option<AutoUpdate>, ControlError> {
    let state = control.cluster.state();
    services_of(&state, name)?;
    let window = state.stacks().get(name).and_then(|stack| stack.updates.window.as_ref());
    Ok(window.map(|window| AutoUpdate {
        window: format_window(window),
        time_zone: window.time_zone.clone(),
        delay_seconds: window.delay.as_secs().try_into().ok(),
    }))
}

/// Turns unattended updates on or off. Runs on the leader.
pub async fn set(
    control: &Control,
    name: &str,
    setting: Option<AutoUpdate>,
) -> Result<(), ControlError> {
    control.cluster.state().require(Feature::Updates)?;
    services_of(&control.cluster.state(), name)?;
    let window = setting.map(|AutoUpdate { window, time_zone, delay_seconds }| {
        parse_window(
            &window,
            &time_zone,
            Duration::from_secs(delay_seconds.unwrap_or(DELAY_SECONDS).into()),
        )
    });
    let window = window.transpose().map_err(ControlError::BadRequest)?;
    if window.is_some() && is_pinned(&control.cluster.state(), name) {
        return Err(ControlError::Conflict(format!(
            "stack {name} pins every image to a digest, so nothing would be updated: remove the \
             digests from its Compose file first"
        )));
    }
    change_settings(control, name, |settings| settings.window = window).await
}

/// Starts the updates that are due while this node leads.
///
/// # Errors
/// If the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<Warning>) + Sync,
) -> Result<!, ControlError> {
    let fail = |texts| warn(Warning::plain(texts));
    leader_loop::run(&control.cluster, "unattended updates", &fail, || {
        lead(&control, &warn).boxed()
    })
    .await
}

async fn lead(control: &Arc<Control>, warn: &impl Fn(Vec<Warning>)) -> Result<!, ControlError> {
    let (mut states, mut checks) =
        (control.cluster.states.clone(), BTreeMap::<String, Check>::new());
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let (mut earlier, mut warnings) = (std::mem::take(&mut checks), Vec::new());
        for stack in state.stacks().values() {
            if stack.updates.window.is_some() {
                let mut check = earlier.remove(&stack.name).unwrap_or_default();
                check.advance(control, &stack.name, inputs(&state, stack)).boxed().await?;
                let about = About::StackUpdate(stack.name.clone());
                warnings.extend(check.warning(&state, stack).map(|text| about.warning(text)));
                checks.insert(stack.name.clone(), check);
            }
        }
        drop(state);
        warn(warnings);
        sleep(PAUSE).await;
        timeout(CLOCK_INTERVAL, states.changed()).await.unwrap_or(Ok(()))?;
    }
}

impl Check {
    async fn advance(
        &mut self,
        control: &Arc<Control>,
        name: &str,
        inputs: Inputs,
    ) -> Result<(), ControlError> {
        if self.inputs != inputs {
            *self = Self { inputs, ..Self::default() };
        }
        let is_paused = self.refusal.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_INTERVAL);
        if is_paused || (self.expires > Some(Instant::now()) && self.due(control, name).is_empty())
        {
            return Ok(());
        }
        // An image that is due is looked up again, because it may have been withdrawn.
        let offers = offers(control, name, false).await?;
        let has_failed = offers.iter().any(|offer| offer.has_failed);
        self.unknown_since = has_failed.then(|| self.unknown_since.unwrap_or_else(Instant::now));
        let retry =
            self.unknown_since.map(|since| since.elapsed().clamp(FIRST_RETRY, RETRY_INTERVAL));
        self.expires = Some(Instant::now() + retry.unwrap_or(CHECK_INTERVAL));
        self.proposals.clear();
        for proposal in offers.into_iter().filter_map(|offer| offer.proposal) {
            if !self.proposals.contains(&proposal) {
                self.proposals.push(proposal);
            }
        }
        let candidates = Vec::from_iter(candidates(&self.proposals));
        let now = (control.cluster.now)();
        change_settings(control, name, |settings| record(settings, &candidates, now)).await?;
        let due = self.due(control, name);
        if !due.is_empty() {
            let result = self.install(control, name, &due).boxed().await;
            self.refusal = result.err().map(|error| (error.to_string(), Instant::now()));
        } else if self.proposals.is_empty() {
            self.refusal = None;
        }
        Ok(())
    }

    /// The proposals for the next update. An entry goes alone, because it may change any image.
    fn due(&self, control: &Control, name: &str) -> Vec<Proposal> {
        let (state, now) = (control.cluster.state(), (control.cluster.now)());
        let Some(stack) = state.stacks().get(name) else { return Vec::new() };
        let is_due = |proposal: &&Proposal| {
            decide(
                &stack.updates,
                &proposal.candidates,
                blocker(&state, name),
                state.settings().time_zone(),
                now,
            ) == Decision::Install
        };
        let due = Vec::from_iter(self.proposals.iter().filter(is_due).cloned());
        due.iter().find(|proposal| proposal.is_entry()).cloned().map_or(due, |entry| vec![entry])
    }

    async fn install(
        &self,
        control: &Arc<Control>,
        name: &str,
        due: &[Proposal],
    ) -> Result<(), ControlError> {
        let mut request = UpdateRequest::default();
        due.iter().for_each(|proposal| proposal.add_to(&mut request));
        let prepared = Prepared::new(control, name, &request, None).boxed().await?;
        prepared.check()?;
        // Planning takes time, in which the window may have closed.
        if self.due(control, name) != due {
            return Ok(());
        }
        // The attempt is recorded first, so that no later leader repeats it.
        let digests = Vec::from_iter(candidates(due).map(|candidate| candidate.digest));
        change_settings(control, name, |settings| settings.tried.extend(&digests)).await?;
        let started = prepared.start().boxed().await;
        if started.as_ref().is_err_and(|error| error.status().is_client_error()) {
            change_settings(control, name, |settings| {
                settings.tried.retain(|it| !digests.contains(it))
            })
            .await?;
        }
        started.map(drop)
    }

    fn warning(&self, state: &ClusterState, stack: &Stack) -> Option<String> {
        let name = &stack.name;
        if let Some((reason, _)) = &self.refusal {
            return Some(format!(
                "the unattended update of stack {name} was refused: {reason}. See `bramble stack updates {name}`"
            ));
        }
        if self.unknown_since.is_some_and(|since| since.elapsed() >= UNKNOWN_LIMIT) {
            return Some(format!(
                "the update check of stack {name} has been failing for a day. See `bramble stack updates {name}`"
            ));
        }
        candidates(&self.proposals)
            .find(|candidate| stack.updates.tried.contains(&candidate.digest))?;
        let last =
            state.operations().rfind(|it| it.stacks.contains(name) && it.restore().is_none())?;
        Some(format!(
            "the update of stack {name} failed, and is not repeated unattended: {}. See `bramble stack updates {name}`",
            last.error.as_ref()?
        ))
    }
}

fn candidates(proposals: &[Proposal]) -> impl Iterator<Item = &Candidate> {
    proposals.iter().flat_map(|proposal| &proposal.candidates)
}

fn inputs(state: &ClusterState, stack: &Stack) -> Inputs {
    let images = state.services_of(&stack.name).map(|service| {
        let image = &service.spec.task.container.image;
        (image.clone(), state.image_by_name(&image.name).map(|named| named.digest))
    });
    (stack.version, stack.updates.window.clone(), images.collect())
}

/// Writes nothing unless `edit` changes something.
async fn change_settings(
    control: &Control,
    name: &str,
    edit: impl FnOnce(&mut UpdateSettings),
) -> Result<(), ControlError> {
    let _guard = SETTINGS_LOCK.lock().await;
    let state = control.cluster.state();
    let stack = state.stacks().get(name).ok_or_else(|| {
        ControlError::Conflict(format!(
            "stack {name} has no stored files: deploy it with `bramble stack deploy`"
        ))
    })?;
    let mut settings = stack.updates.clone();
    edit(&mut settings);
    if settings != stack.updates {
        control
            .cluster
            .change(Command::SetUpdateSettings(name.to_owned(), Box::new(settings)))
            .await?;
    }
    Ok(())
}
