//! **Incremental planning is exact.** Each plan equals that of a fresh planner.

use bramble_cluster::{ClusterState, Timestamp};
use bramble_planner::{Plan, Planner, SessionView};

use super::verdict::{Violation, broken};

const NAME: &str = "kept_planner_is_exact";

/// The leader's next plan.
pub(in super::super) fn plan(
    kept: &mut Planner,
    state: &ClusterState,
    heard: &SessionView,
    now: Timestamp,
) -> Result<Plan, Violation> {
    let mut new = Planner::default();
    let (plan, right) = (kept.plan(state, heard, now), new.plan(state, heard, now));
    if !kept.counts_as(&new) {
        broken(NAME, "the incremental planner miscounted the tasks".to_owned())?;
    }
    if plan != right {
        broken(
            NAME,
            format!(
                "the incremental planner produced {plan:?}, but a fresh planner produced {right:?}"
            ),
        )?;
    }
    Ok(plan)
}
