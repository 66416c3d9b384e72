//! Tests of the agent with a real supervisor, real containers and a stub leader. Needs root.

#![cfg(test)]

mod test_node;
mod leader;

mod lifecycle;
mod partition;
