//! Previews a drain.

use std::{collections::BTreeSet, sync::Arc};

use bramble_api_types::rehearsal::{Move, Rehearsal, Wait};
use bramble_planner::rehearsal::drain::rehearse_drain;
use serde::Serialize;

use super::{SIMULATIONS, describe, voters_or_managers};
use crate::{Control, ControlError, leader, lookup};

/// The effect that draining a node would have on its tasks.
#[derive(Debug, Serialize)]
pub struct DrainPlan {
    /// Tasks that would move to another node.
    pub moves: Vec<Move>,
    /// Tasks that could run nowhere else.
    pub waits: Vec<Wait>,
    /// Global tasks that would stop.
    pub ends: Vec<String>,
}

/// Reports what would happen if the named node were drained.
pub async fn plan(control: &Control, name: &str) -> Result<DrainPlan, ControlError> {
    leader::require_quorum(control)?;
    let permit = SIMULATIONS.acquire().await.map_err(|error| ControlError::internal(&error))?;
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let node = lookup::node(&state, name)?.id;
    let leadership = control.cluster.leadership.borrow().clone();
    let leader = leadership.leader.unwrap_or(control.cluster.node);
    let (voters, copy) = (voters_or_managers(&state, leadership.voters), Arc::clone(&state));
    let rehearsed = bramble_threads::blocking(move || {
        let _permit = permit;
        rehearse_drain(&copy, &voters, leader, now, node)
    })
    .await;
    let Rehearsal { moves, waits, ends, .. } =
        describe(&state, &BTreeSet::from([node]), rehearsed, Vec::new(), &[]);
    Ok(DrainPlan { moves, waits, ends })
}
