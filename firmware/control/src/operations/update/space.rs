//! Whether a checkpoint fits on the disks of its volumes.

use std::{collections::BTreeMap, sync::Arc};

use bramble_api_types::stack_update::CheckpointVolume;
use bramble_cluster::{
    NodeId, UpdateSettings,
    operation::{Operation, RestoreSource},
};

use super::jobs::{Job, JobResponse, PartJob, on_parts};
use crate::{Control, ControlError, peer::NodeRequest};

/// The size above which the administrator is asked once whether a volume is media.
const LARGE_BYTES: u64 = 2 << 30;

/// Describes the volumes, and reports why they do not fit.
pub(super) async fn measure(
    control: &Arc<Control>,
    operation: &Operation,
    settings: &UpdateSettings,
    warnings: &mut Vec<String>,
) -> Result<(Vec<CheckpointVolume>, Option<String>), ControlError> {
    let (state, mut volumes, mut obstacle, mut disks) =
        (control.cluster.state(), Vec::new(), None, BTreeMap::new());
    let stack = operation.stacks.first().map_or("", String::as_str);
    let mut answers = on_parts(control, operation, PartJob::Measure).await?;
    if evict_images(control, &answers).await {
        answers = on_parts(control, operation, PartJob::Measure).await?;
    }
    for (part, (node, answer)) in operation.parts().iter().zip(answers) {
        let (RestoreSource::Checkpoint(excluded), Some(space)) = (&part.source, answer.space)
        else {
            continue;
        };
        let (name, host) = (part.name.clone(), state.hostname(node));
        warnings.extend(space.missing.iter().map(|path| {
            let path = format!("{name}/{}", path.display());
            format!("excluded path {path} does not exist on {host}: check its spelling")
        }));
        let needed: &mut u64 = disks.entry((node, space.disk)).or_default();
        *needed += space.needed;
        if *needed > space.free {
            obstacle = Some(format!(
                "too little space for a checkpoint on the disk of {name} on {host}: it needs {} MiB, and {} MiB are available. Free some space, leave media out with --exclude, or delete an earlier checkpoint with `bramble stack checkpoint {stack} --discard`; nothing was changed",
                needed.div_ceil(1 << 20),
                space.free >> 20
            ));
        }
        volumes.push(CheckpointVolume {
            needs_choice: space.needed > LARGE_BYTES
                && excluded.is_empty()
                && !settings.included.contains(&name),
            excluded: excluded
                .iter()
                .map(|path| if path.is_empty() { "." } else { path }.to_owned())
                .collect(),
            name,
            node: host,
            bytes: space.needed,
        });
    }
    Ok((volumes, obstacle))
}

/// Lets older images give way on the disks that are too small. Returns whether any have.
async fn evict_images(control: &Arc<Control>, answers: &[(NodeId, JobResponse)]) -> bool {
    let mut needed = BTreeMap::<(NodeId, u64), u64>::new();
    let mut has_evicted = false;
    for (node, answer) in answers {
        let Some(space) = &answer.space else { continue };
        let total = needed.entry((*node, space.disk)).or_default();
        *total += space.needed;
        if *total > space.free {
            // A node of an earlier release refuses the job.
            let response = Job::EvictImages(space.disk).run_on(control, *node).await;
            has_evicted |= response.is_ok_and(|response| response.has_evicted);
        }
    }
    has_evicted
}
