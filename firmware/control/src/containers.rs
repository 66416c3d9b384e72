//! Containers, whether they are standalone or run a task.

pub mod compose;
pub mod exec;
mod lifecycle;
mod locate;
pub mod stack_action;
mod subject;

pub use bramble_planner::node::GRACE_PERIOD_DEFAULT;

pub use self::{
    locate::{is_known, locate},
    subject::{Kind, Subject, task_state},
};
