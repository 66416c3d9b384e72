//! Placement constraints, evaluated independently of the planner.

use bramble_cluster::{ConstraintOperator, Node, Placement};

/// A test oracle for the scheduler's constraints.
pub(in super::super) fn meets(node: &Node, placement: &Placement) -> bool {
    placement.constraints.iter().all(|constraint| {
        assert_eq!(constraint.attribute, "node.labels.room", "no other constraint is used");
        let is_equal = node.spec.labels.get("room").is_some_and(|room| *room == constraint.value);
        is_equal == (constraint.operator == ConstraintOperator::Equal)
    })
}
