//! Steps of the cluster clock.

use std::sync::Arc;

use super::Stamp;
use crate::{Applied, ClientCredential, ClusterState, Stack, Timestamp, operation::Work};

impl ClusterState {
    /// Records a step, and postpones the stored deadlines that it would shorten.
    pub(super) fn step_clock(
        &mut self,
        (from, to): (Timestamp, Timestamp),
        running_since: Timestamp,
        stamp: Stamp,
    ) -> Applied {
        // Two leaders may have proposed the same step.
        let from = from.max(self.clock_steps.end());
        let length = to.since(from);
        if length.is_zero() {
            return Applied::Unchanged;
        }
        Arc::make_mut(&mut self.clock_steps).push(from, to);
        for operation in Arc::make_mut(&mut self.operations) {
            if let Work::Update(update) = &mut Arc::make_mut(operation).work
                && let Some(until) = update.kept_until.filter(|until| *until > from)
            {
                update.kept_until = Some(until + length);
            }
        }
        // Dates from this run came from the wrong clock. Earlier ones were right, and credentials
        // must expire while the cluster is off.
        for credential in self.credentials.clone().all().values() {
            if credential.created_at > running_since && !credential.has_expired(from) {
                self.credentials.put(ClientCredential {
                    version: stamp.version,
                    created_at: credential.created_at + length,
                    expires_at: credential.expires_at + length,
                    ..ClientCredential::clone(credential)
                });
            }
        }
        for stack in self.stacks.clone().values().filter(|it| !it.updates.seen.is_empty()) {
            let mut stack = Stack::clone(stack);
            for seen in stack.updates.seen.values_mut().filter(|at| **at > running_since) {
                *seen = *seen + length;
            }
            self.stacks.insert(stack.name.clone(), Arc::new(stack));
        }
        Applied::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command,
        operation::{Operation, Update},
        sample::{apply_one, bootstrapped, credential, credential_id},
        snapshot,
    };

    #[test]
    fn a_step_extends_checkpoints_and_misdated_credentials_once() {
        let (mut state, at) = (bootstrapped(), Timestamp::from_millis);
        let issued = [("earlier", 2_000, 9_000), ("expired", 4_000, 4_500), ("new", 4_000, 9_000)];
        for (id, (name, created, expires)) in (1..).zip(issued) {
            let credential =
                ClientCredential { id: credential_id(id), ..credential(name, expires) };
            apply_one(&mut state, created, Command::AddCredential(Box::new(credential))).unwrap();
        }
        for until in [4_500, 9_000] {
            let update = Update { kept_until: Some(at(until)), ..Update::default() };
            let operation =
                Operation { work: Work::Update(Box::new(update)), ..Operation::default() };
            Arc::make_mut(&mut state.operations).push(Arc::new(operation));
        }
        let step =
            Command::StepClock { from: at(5_000), to: at(105_000), running_since: at(3_000) };
        assert_eq!(apply_one(&mut state, 5_000, step.clone()), Ok(Applied::Done));
        assert_eq!(apply_one(&mut state, 5_000, step), Ok(Applied::Unchanged));
        let expiries = issued.map(|(name, ..)| state.credential_by_name(name).unwrap().expires_at);
        assert_eq!(expiries, [9_000, 4_500, 109_000].map(at));
        let kept = Vec::from_iter(state.operations().filter_map(|it| it.update()?.kept_until));
        assert_eq!(kept, [4_500, 109_000].map(at));
        let decoded = snapshot::decode(&snapshot::encode(&state)).unwrap();
        assert_eq!(decoded.clock_steps().end(), at(105_000));
    }
}
