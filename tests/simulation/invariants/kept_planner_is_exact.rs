//! **Incremental planning is exact.** Each plan equals that of a fresh planner.

use bramble_cluster::{ClusterState, Timestamp};
use bramble_planner::{Heard, Plan, Planner};

use super::verdict::{Breach, broken};

const NAME: &str = "kept_planner_is_exact";

/// The leader's next plan.
pub(in super::super) fn plan(
    kept: &mut Planner,
    state: &ClusterState,
    heard: &Heard,
    now: Timestamp,
) -> Result<Plan, Breach> {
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
