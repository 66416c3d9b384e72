//! Commands about prefetches.

use crate::{
    Applied, ClusterState, NodeId, Outcome, PrefetchCommand, PrefetchReport, PrefetchState, limits,
};

impl ClusterState {
    pub(super) fn apply_prefetch(&mut self, node: NodeId, command: &PrefetchCommand) -> Outcome {
        let (PrefetchCommand::Set(id, _)
        | PrefetchCommand::Report(PrefetchReport { service: id, .. })) = command;
        let Some(mut service) = self.service(*id).cloned() else { return Ok(Applied::Unchanged) };
        match command {
            PrefetchCommand::Set(_, None) => drop(service.prefetches.remove(&node)),
            PrefetchCommand::Set(_, Some(new)) if new.planned_at >= service.spec_version => {
                service.prefetches.insert(node, new.clone());
            }
            PrefetchCommand::Set(..) => return Ok(Applied::Unchanged),
            PrefetchCommand::Report(report) => {
                let known = service.prefetches.get_mut(&node);
                let Some(known) = known.filter(|it| it.planned_at == report.planned_at) else {
                    return Ok(Applied::Unchanged);
                };
                known.state = match &report.error {
                    Some(error) => PrefetchState::Failed(limits::truncated(error).to_owned()),
                    None => PrefetchState::Done,
                };
            }
        }
        self.services.put(service);
        Ok(Applied::Done)
    }
}
