//! Tests with Docker Compose as the oracle. `BRAMBLE_DOCKER_COMPOSE` is its path; `tests/run`
//! fetches it.

#![expect(clippy::tests_outside_test_module, reason = "this whole program is tests")]

mod judge;
mod keys;
mod made_up;
mod stack_judge;
