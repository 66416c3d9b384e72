//! Collects the metrics of this node and of the cluster. They are read on request, not sampled.

mod cluster;
mod volumes;

use bramble_cluster::Metric;
use tokio::sync::Semaphore;

use crate::{Control, health, peer::ask_others};

/// The route on which a node serves [`local`] to other nodes.
pub const ROUTE: &str = "/bramble/metrics";

/// Limits concurrent cluster-wide scrapes, each of which holds all nodes' metrics in memory.
static SCRAPES: Semaphore = Semaphore::const_new(2);

/// The metrics of all nodes, each labelled with its node as `instance`, passed through `encode`.
pub async fn of_cluster<T>(
    control: &Control,
    local: impl Future<Output = Vec<Metric>>,
    encode: impl FnOnce(Vec<Metric>) -> T,
) -> T {
    // The semaphore is never closed.
    let _permit = SCRAPES.acquire().await;
    let (own, others) = tokio::join!(local, ask_others::<Vec<Metric>>(control, ROUTE));
    let map = control.node.network_map();
    let mut all = Vec::new();
    // Nothing is summed, so a node that fails leaves a gap in its own series.
    let others = others.into_iter().filter_map(|answer| Some((answer.node, answer.result.ok()?)));
    for (node, mut metrics) in others.chain([(control.cluster.node, own)]) {
        let hostname = map.nodes.get(&node).map(|it| it.hostname.clone());
        let hostname = hostname.unwrap_or_else(|| control.node.facts().description.hostname);
        for sample in metrics.iter_mut().flat_map(|metric| &mut metric.samples) {
            sample.labels.insert(0, ("instance".to_owned(), hostname.clone()));
        }
        all.extend(metrics);
    }
    encode(all)
}

/// All metrics of this node, including those of its `containers`.
pub async fn local(
    control: &Control,
    containers: impl Future<Output = Vec<Metric>>,
) -> Vec<Metric> {
    let (mut metrics, containers) = tokio::join!(control.node.metrics(), containers);
    let traffic = root_cgroup_traffic(&metrics);
    metrics.extend(containers);
    metrics.extend(traffic);
    metrics.extend(control.backups.metrics());
    metrics.extend(cluster::of_member(control));
    metrics.extend(volumes::of_node(control));
    if control.cluster.leadership.borrow().is_leader_here {
        let state = control.cluster.state();
        metrics.extend(cluster::of_leader(&state));
        metrics.extend(crate::acme::metrics(&state));
        metrics.extend(volumes::of_leader(&state));
        metrics.extend(health::metrics(&state, (control.cluster.now)()));
        metrics.extend(crate::backups::offsite::metrics(&state, (control.cluster.now)()));
    }
    metrics
}

/// The traffic of the node's interfaces, which cAdvisor attributes to the root cgroup.
fn root_cgroup_traffic(metrics: &[Metric]) -> Vec<Metric> {
    let named = ["receive_bytes_total", "transmit_bytes_total"].into_iter().filter_map(|name| {
        let found = metrics.iter().find(|it| it.name == format!("node_network_{name}"))?;
        let mut metric = Metric::counter(format!("container_network_{name}"), &found.help);
        for sample in &found.samples {
            let interface = sample.labels.first().map_or("", |(_, value)| value);
            metric.add(&[("id", "/"), ("interface", interface)], sample.value);
        }
        Some(metric)
    });
    named.collect()
}
