//! Real containers on a real kernel. Needs root.

#![expect(clippy::tests_outside_test_module, reason = "this crate contains only tests")]

mod attachments;
mod cycles;
mod lifecycle;
mod limits;
mod profile;
mod speed;
mod survival;
mod test_node;
mod worlds;
