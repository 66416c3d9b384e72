//! **The plan of a converged cluster is empty.** At any time, planning again and again at the same
//! instant comes to an empty plan in a bounded number of rounds; an empty plan does not ask to be made
//! again at once; and in a cluster at rest the next plan is empty.

use bramble_cluster::{ClusterState, Entry, Task, TaskState, Timestamp};
use bramble_planner::{
    Heard, plan_cluster,
    timing::{DOWN_AFTER, FAILURE_MEMORY},
};

use super::verdict::{Verdict, broken};
use crate::world::World;

const NAME: &str = "converged_plan_is_empty";

/// So many plans may follow from one another at the same instant.
const ROUNDS: usize = 40;

/// Plans at one instant until there is nothing to plan.
pub(in super::super) fn settles(state: &ClusterState, heard: &Heard, now: Timestamp) -> Verdict {
    let (mut state, mut heard) = (state.clone(), heard.clone());
    let mut last = String::new();
    for _ in 0..ROUNDS {
        let plan = plan_cluster(&state, &heard, now);
        if plan.is_empty() {
            return Ok(());
        }
        last = format!("{:?} {:?}", plan.commands, plan.voters);
        if let Some(voters) = plan.voters {
            heard.voters = voters;
        }
        state.apply(&Entry { at: now, commands: plan.commands });
    }
    broken(NAME, format!("after {ROUNDS} plans at one instant the next would be {last}"))
}

/// An empty plan waits until `wake_at`.
pub(in super::super) fn waits(wake_at: Timestamp, now: Timestamp) -> Verdict {
    if wake_at > now {
        return Ok(());
    }
    broken(NAME, format!("an empty plan at {now:?} requests a wakeup at {wake_at:?}"))
}

/// Whether there is something to plan just after a failure was forgotten. The leader is not woken for that: it
/// looks again when a heartbeat is overdue or would be.
pub(in super::super) fn is_early(world: &World) -> bool {
    let Some((term, _, state)) = world.leader() else { return false };
    let now = Timestamp::from_millis(world.now + world.consensus.leaderships[&term].ahead);
    let is_just_forgotten = |task: &Task| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && (FAILURE_MEMORY..=FAILURE_MEMORY + DOWN_AFTER)
                .contains(&now.since(task.status.since))
    };
    state.tasks().values().any(|task| is_just_forgotten(task)) && check(world).is_err()
}

/// In a cluster at rest.
pub(in super::super) fn check(world: &World) -> Verdict {
    let Some((term, _, state)) = world.leader() else {
        return broken(NAME, "no leader".to_owned());
    };
    let ahead = world.consensus.leaderships[&term].ahead;
    let now = Timestamp::from_millis(world.now + ahead);
    let plan = plan_cluster(state, &world.heard(term), now);
    if plan.is_empty() {
        return Ok(());
    }
    broken(
        NAME,
        format!("after convergence, the next plan is {:?} {:?}", plan.commands, plan.voters),
    )
}
