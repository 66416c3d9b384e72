//! Samples the node's readings and its tasks' CPU and memory for the usage history.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_agent::Agent;
use bramble_cluster::{ContainerId, ServiceId};
use bramble_containers::{ContainerState, Counters, now};
use bramble_control::{
    Control,
    usage_history::{INTERVAL, ServiceSample},
};
use tokio::time::{Instant, sleep_until};

use crate::CurrentAgent;

/// A task's running container.
struct Running {
    id: ContainerId,
    service: ServiceId,
    age: Duration,
}

/// Records a sample on every tick, once this node is a cluster member.
pub async fn run(control: Arc<Control>, agent: CurrentAgent) -> ! {
    let agent = agent.wait().await;
    let started = Instant::now();
    let tick =
        || u32::try_from(started.elapsed().as_secs() / INTERVAL.as_secs()).unwrap_or(u32::MAX);
    let (mut before, mut sampled) = (BTreeMap::new(), started);
    loop {
        sleep_until(started + INTERVAL * tick() + INTERVAL).await;
        let containers = running(agent);
        let ids: Vec<ContainerId> = containers.iter().map(|it| it.id).collect();
        let counters = control.engine.supervisor().counters(ids).await;
        let services = by_service(&containers, &before, &counters, sampled.elapsed());
        (before, sampled) = (counters, Instant::now());
        control.usage.record(tick(), agent.sensor_readings(), services);
    }
}

fn running(agent: &Agent) -> Vec<Running> {
    let containers = agent.containers().into_iter().filter_map(|container| {
        let ContainerState::Running { since, .. } = container.status.state else { return None };
        let service = container.task?.service;
        Some(Running { id: container.status.id, service, age: now().since(since) })
    });
    containers.collect()
}

fn by_service(
    containers: &[Running],
    before: &BTreeMap<ContainerId, Counters>,
    after: &BTreeMap<ContainerId, Counters>,
    elapsed: Duration,
) -> BTreeMap<ServiceId, ServiceSample> {
    let mut services: BTreeMap<ServiceId, ServiceSample> = BTreeMap::new();
    for container in containers {
        let Some(counters) = after.get(&container.id) else { continue };
        // A container without an earlier reading may be much older than this daemon.
        let (cpu, period) = match before.get(&container.id) {
            Some(earlier) => (counters.cpu.saturating_sub(earlier.cpu), elapsed),
            None => (counters.cpu, container.age.max(elapsed)),
        };
        let cpu = u32::try_from(cpu.as_micros() / period.as_millis().max(1)).unwrap_or(u32::MAX);
        let memory = u32::try_from(counters.working_set_bytes / 1_024).unwrap_or(u32::MAX);
        let sample = services.entry(container.service).or_default();
        sample.cpu_permille = sample.cpu_permille.saturating_add(cpu);
        sample.memory_kibibytes = sample.memory_kibibytes.saturating_add(memory);
    }
    services
}

#[cfg(test)]
mod tests {
    use bramble_cluster::TaskId;

    use super::*;

    #[test]
    fn restarts_of_tasks_and_of_the_daemon_cause_no_cpu_spikes() {
        let id: ContainerId = TaskId::from_random(1).into();
        let service = ServiceId::from_random(1);
        let reading = |seconds: u64| {
            let counters = Counters { cpu: Duration::from_secs(seconds), working_set_bytes: 2_048 };
            BTreeMap::from([(id, counters)])
        };
        for (age, before, after, cpu_permille) in [
            (100, Some(50), 55, 500),
            (2, None, 1, 100),
            (10_000, None, 2_000, 200),
            (2, Some(50), 1, 0),
        ] {
            let containers = [Running { id, service, age: Duration::from_secs(age) }];
            let before = before.map(reading).unwrap_or_default();
            let samples = by_service(&containers, &before, &reading(after), INTERVAL);
            assert_eq!(samples[&service], ServiceSample { cpu_permille, memory_kibibytes: 2 });
        }
    }
}
