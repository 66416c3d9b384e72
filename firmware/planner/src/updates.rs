//! Which newer images a stack is offered, and when they are installed unattended.

pub mod databases;
pub mod release;
pub mod schedule;
pub mod tags;
