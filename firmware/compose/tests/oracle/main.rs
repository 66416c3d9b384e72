//! Tests with Docker Compose as the oracle. `BRAMBLE_DOCKER_COMPOSE` is its path; `tests/run`
//! fetches it.

#![expect(clippy::tests_outside_test_module, reason = "this is a test binary")]

mod docker_compose;
mod docker_stack;
mod generated;
mod keys;
