//! A Compose file means here what Docker Compose says it means. `BRAMBLE_DOCKER_COMPOSE` names that
//! program; `tests/run` fetches it.

#![expect(clippy::tests_outside_test_module, reason = "this whole program is tests")]

mod judge;
mod keys;
mod made_up;
mod stack_judge;
