//! The ACME client: the leader carries out [`bramble_planner::certificates`]' plan.
//!
//! # Invariants
//! - An order and its key are committed before the order is finalized. A new leader resumes it, so
//!   the CA issues one certificate.
//! - Each write names the revision that it replaces, and each attempt starts with a write. That
//!   proves the quorum before the CA is contacted, and fences the previous leader.
//! - A challenge response is committed before it is published, so any leader can remove it.
//! - A job can be dropped at any await point.

mod certificate;
mod challenge;
mod failure;
mod job;
mod order;
mod provider;
mod resolver;
mod session;
mod transport;

use std::{collections::BTreeMap, future::poll_fn, sync::Arc, task::Poll, time::Duration};

use bramble_cluster::{Timestamp, acme::Acme};
use bramble_control::{
    Control, ControlError,
    acme::{problems, wall_clock},
    leader_loop,
};
use bramble_planner::{
    certificates::{self, Action},
    problems::Warning,
};
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};
use tracing::debug;

use self::job::{Job, Shared};

const JOBS_MAX: usize = 8;
/// Leaves space for the node's other health warnings.
const WARNINGS_MAX: usize = 3;
/// Bounds the cost of planning in a busy cluster.
const PLAN_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Timers do not notice when the wall clock is set.
const PLAN_INTERVAL_MAX: Duration = Duration::from_secs(60);
const REJECTED_DELAY: Duration = Duration::from_secs(1);

/// A job in progress. It returns when to request renewal information again.
struct Running {
    action: Action,
    generation: u64,
    future: BoxFuture<'static, Option<Timestamp>>,
}

/// Obtains and renews certificates whenever this node leads. Fails if the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<Warning>) + Send + Sync,
) -> Result<!, ControlError> {
    let cluster = &control.cluster;
    let controller = || {
        let connector = control.images.registries().connector().clone();
        lead(Shared::new(cluster.states.clone(), Arc::clone(&cluster.propose), connector), &warn)
    };
    leader_loop::run(cluster, "certificates", &|texts| warn(Warning::plain(texts)), controller)
        .await
}

async fn lead(
    shared: Arc<Shared>,
    warn: &(dyn Fn(Vec<Warning>) + Sync),
) -> Result<!, ControlError> {
    let mut states = shared.states.clone();
    let mut jobs: BTreeMap<String, Running> = BTreeMap::new();
    let mut checks: BTreeMap<String, Timestamp> = BTreeMap::new();
    loop {
        let (state, now) = (Arc::clone(&states.borrow_and_update()), wall_clock());
        let mut delay = Duration::MAX;
        if let Some(acme) = state.acme() {
            let hosts = state.certificate_hosts();
            let names = certificates::names(acme, &hosts);
            checks.retain(|name, at| names.contains(name) && *at <= now + order::CHECK_MAX);
            jobs.retain(|name, job| {
                job.generation == acme.generation
                    && (job.action != Action::Order || names.contains(name))
            });
            let plan = certificates::plan(acme, &hosts, &checks, now);
            for (action, name) in plan.actions {
                if jobs.len() < JOBS_MAX && !jobs.contains_key(&name) {
                    let running = start(&shared, acme, &name, action);
                    jobs.insert(name, running);
                }
            }
            if !hosts.is_empty() {
                delay = plan.wake_at.map_or(delay, |at| at.since(now)).min(PLAN_INTERVAL_MAX);
            }
            warn(problems(&state, now).into_iter().take(WARNINGS_MAX).collect());
        }
        drop(state);
        let changed = async {
            let changed = timeout(delay, states.changed()).await.unwrap_or(Ok(()));
            sleep(PLAN_INTERVAL_MIN).await;
            changed
        };
        tokio::select! {
            changed = changed => changed?,
            (name, check_at) = first_finished(&mut jobs) => {
                jobs.remove(&name);
                checks.insert(name, check_at.unwrap_or_default());
            }
        }
    }
}

fn start(shared: &Arc<Shared>, acme: &Acme, name: &str, action: Action) -> Running {
    let mut job = Job::new(shared, acme, name);
    let future = Box::pin(async move {
        let outcome = match action {
            Action::Order => order::obtain(&mut job).await.map(|()| None),
            Action::CheckRenewal => order::check_renewal(&mut job).await.map(Some),
            Action::CleanUp => challenge::clean_up(&mut job).await.map(|()| None),
            Action::Forget => job.forget().await.map(|()| None),
        };
        if let Err(failure) = &outcome {
            debug!(name = %job.name, error = %failure.message, "certificate update not committed");
            sleep(REJECTED_DELAY).await;
        }
        outcome.ok().flatten()
    });
    Running { action, generation: acme.generation, future }
}

async fn first_finished(jobs: &mut BTreeMap<String, Running>) -> (String, Option<Timestamp>) {
    poll_fn(|context| {
        for (name, job) in jobs.iter_mut() {
            if let Poll::Ready(check_at) = job.future.as_mut().poll(context) {
                return Poll::Ready((name.clone(), check_at));
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests;
