//! **Incremental planning is exact.** Each plan equals that of a fresh planner.

use bramble_cluster::{ClusterState, Timestamp};
use bramble_planner::{Plan, Planner, SessionView};

use super::check_result::{Violation, violation};

const NAME: &str = "incremental_plan_is_exact";

/// The leader's next plan.
pub(in super::super) fn plan(
    incremental: &mut Planner,
    state: &ClusterState,
    sessions: &SessionView,
    now: Timestamp,
) -> Result<Plan, Violation> {
    let mut fresh = Planner::default();
    let (plan, expected) =
        (incremental.plan(state, sessions, now), fresh.plan(state, sessions, now));
    if !incremental.has_same_counts(&fresh) {
        violation(NAME, "the incremental planner miscounted the tasks".to_owned())?;
    }
    if plan != expected {
        violation(
            NAME,
            format!(
                "the incremental planner produced {plan:?}, but a fresh planner produced {expected:?}"
            ),
        )?;
    }
    Ok(plan)
}
