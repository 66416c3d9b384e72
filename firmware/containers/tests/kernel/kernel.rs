//! Real containers on a real kernel. Needs root.

#![expect(clippy::tests_outside_test_module, reason = "this crate contains only tests")]

mod attachments;
mod cycles;
mod lifecycle;
mod limits;
#[expect(clippy::disallowed_methods, reason = "it replaces a program of its own image")]
mod profile;
mod speed;
mod survival;
mod test_node;
mod worlds;
