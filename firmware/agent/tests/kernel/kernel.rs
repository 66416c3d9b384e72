//! Tests of the agent with a real supervisor, real containers and a stub leader. Needs root.

#![cfg(test)]

mod leader;
mod test_node;

mod lifecycle;
mod partition;
