//! Containers, whether they are standalone or run a task.

pub mod exec;
mod lifecycle;
mod locate;
mod subject;

pub use bramble_planner::node::GRACE_PERIOD_DEFAULT;

pub use self::{
    locate::locate,
    subject::{Kind, Subject, task_state},
};
