//! **The plan of a converged cluster is empty.** Replanning at one instant always reaches an empty
//! plan in a bounded number of rounds, an empty plan requests no immediate wake-up, and a converged
//! cluster's next plan is empty.

use bramble_cluster::{ClusterState, Command, Entry, Timestamp, UpdateState};
use bramble_planner::{SessionView, plan_cluster};

use super::check_result::{CheckResult, violation};
use crate::world::World;

const NAME: &str = "converged_plan_is_empty";

/// The maximum number of consecutive plans at one instant.
const ROUNDS: usize = 40;

/// Plans at one instant until there is nothing to plan.
pub(in super::super) fn check_convergence(
    state: &ClusterState,
    sessions: &SessionView,
    now: Timestamp,
) -> CheckResult {
    let (mut state, mut sessions) = (state.clone(), sessions.clone());
    let mut last = String::new();
    for _ in 0..ROUNDS {
        let plan = plan_cluster(&state, &sessions, now);
        if plan.is_empty() {
            return Ok(());
        }
        last = format!("{:?} {:?}", plan.commands, plan.voters);
        if let Some(voters) = plan.voters {
            sessions.voters = voters;
        }
        state.apply(&Entry { at: now, commands: plan.commands });
    }
    violation(NAME, format!("after {ROUNDS} plans at one instant the next would be {last}"))
}

/// An empty plan waits until `wake_at`.
pub(in super::super) fn check_wake_time(wake_at: Timestamp, now: Timestamp) -> CheckResult {
    if wake_at > now {
        return Ok(());
    }
    violation(NAME, format!("an empty plan at {now:?} requests a wakeup at {wake_at:?}"))
}

/// Checks a converged cluster.
pub(in super::super) fn check(world: &World) -> CheckResult {
    let Some((term, _, state)) = world.leader() else {
        return violation(NAME, "no leader".to_owned());
    };
    let clock_offset = world.consensus.leaderships[&term].clock_offset;
    let now = Timestamp::from_millis(world.now + clock_offset);
    let plan = plan_cluster(state, &world.session_view(term), now);
    if plan.is_empty() {
        return Ok(());
    }
    violation(
        NAME,
        format!("after convergence, the next plan is {:?} {:?}", plan.commands, plan.voters),
    )
}

/// Whether the end of a paused update is due. After a crash loop, its timer can run for minutes.
pub(in super::super) fn is_pause_ending(world: &World) -> bool {
    let Some((term, _, state)) = world.leader() else { return false };
    let now = Timestamp::from_millis(world.now + world.consensus.leaderships[&term].clock_offset);
    let plan = plan_cluster(state, &world.session_view(term), now);
    plan.commands.iter().any(|command| {
        let Command::SetUpdateStatus { id, .. } = command else { return false };
        let status = state.service(*id).and_then(|service| service.update_status.as_ref());
        matches!(status.map(|it| it.state), Some(UpdateState::Paused | UpdateState::RollbackPaused))
    })
}
