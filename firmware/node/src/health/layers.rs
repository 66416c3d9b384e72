//! Warns about data that the containers of stacks keep outside their mounts.

use std::time::Duration;

use bramble_control::protection::untracked::{Freshness, scan_layers};
use bramble_images::ImageStore;
use bramble_planner::problems::Source;
use bramble_planner::{layer::Layer, problems::About};
use tokio::time::{Instant, sleep};

use super::HealthWarnings;

const MIN_INTERVAL: Duration = Duration::from_secs(30);
const MAX_INTERVAL: Duration = Duration::from_secs(3_600);
/// A pause is this many times as long as the scan before it, which spares a slow card.
const PAUSE_FACTOR: u32 = 200;
/// Leaves space for the node's other warnings.
const SERVICES_MAX: usize = 5;

/// Scans the writable layers forever.
pub async fn watch(images: ImageStore, warnings: HealthWarnings) -> ! {
    let mut pause = MIN_INTERVAL;
    loop {
        sleep(pause).await;
        let started_at = Instant::now();
        let mut layers = scan_layers(&images, Freshness::Current).await;
        // The remedies need a service. An unnamed layer gets its warning in the trash.
        layers.retain(Layer::is_named);
        pause = (started_at.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let more = match layers.len().saturating_sub(SERVICES_MAX) {
            0 => String::new(),
            count => format!(" (`bramble protection ls` has {count} more)"),
        };
        let current = layers.into_iter().take(SERVICES_MAX).map(|layer| {
            let text = format!("{}{more}", layer.warning());
            About::unmounted_data(layer).warning(text)
        });
        warnings.report(Source::Layers, current.collect());
    }
}
