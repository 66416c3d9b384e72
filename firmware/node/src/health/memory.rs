//! Health warnings for processes that the kernel kills for lack of memory, and for sustained pressure.
//!
//! Containers are examined only after the kernel's own counters show one of the two.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::Arc,
    time::Duration,
};

use bramble_agent::Agent;
use bramble_cluster::{ContainerId, TaskSpec, Timestamp};
use bramble_containers::{ContainerState, now};
use bramble_control::{Control, nodes::with_free_memory};
use bramble_planner::problems::{About, Shortage, Source, Warning};
use tokio::time::{Instant, sleep};

use crate::{CurrentAgent, HealthWarnings};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long pressure must last to be reported, and be absent to end.
const SUSTAINED: Duration = Duration::from_secs(30);
/// How long a kill is reported, unless the service at fault changes or leaves.
const KILL_SHOWN_FOR: Duration = Duration::from_secs(3_600);
/// Leaves room for the node's other warnings.
const KILLS_MAX: usize = 4;

/// The kernel's view of the whole node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reading {
    kills: u64,
    is_pressed: bool,
}

/// A container of a task, or a standalone one.
#[derive(Clone)]
struct Consumer {
    id: ContainerId,
    /// The name of its service, or its own.
    name: String,
    /// `None` for a standalone container.
    spec: Option<Arc<TaskSpec>>,
    is_live: bool,
    /// The time of its exit, if lack of memory was the cause.
    killed_at: Option<Timestamp>,
    bytes: u64,
}

/// A warning, whose text stays the same so that it is published once.
struct Incident {
    warning: Warning,
    /// The container whose change or departure ends it.
    culprit: Option<Consumer>,
    seen_at: Instant,
}

struct Monitor<'a> {
    control: &'a Control,
    agent: &'a Agent,
    /// The kills of each container that have been noted.
    counted: BTreeMap<ContainerId, u64>,
    /// By the victim's name, which is empty for a process outside containers.
    kills: BTreeMap<String, Incident>,
}

/// Keeps these warnings current. Only on an appliance is every process Bramble's concern.
pub async fn watch(
    control: Arc<Control>,
    agent: CurrentAgent,
    is_appliance: bool,
    warnings: HealthWarnings,
) -> ! {
    let agent = agent.wait().await;
    let mut monitor =
        Monitor { control: &control, agent, counted: BTreeMap::new(), kills: BTreeMap::new() };
    let mut pressure = None;
    let mut last = Reading::take();
    let mut steady_since = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let reading = Reading::take();
        if reading.kills > last.kills {
            let found = monitor.note_kills().await;
            if is_appliance && found == 0 {
                monitor.note_kill(None).await;
            }
        }
        if reading.is_pressed != last.is_pressed {
            steady_since = Instant::now();
        }
        if steady_since.elapsed() >= SUSTAINED && reading.is_pressed != pressure.is_some() {
            pressure = match reading.is_pressed {
                true => Some(monitor.describe(false, None).await.warning),
                false => None,
            };
        }
        last = reading;
        monitor.forget_ended();
        let kills = monitor.kills.values().take(KILLS_MAX).map(|kill| kill.warning.clone());
        warnings.report(Source::Memory, kills.chain(pressure.clone()).collect());
    }
}

impl Monitor<'_> {
    /// Returns the number of containers with a new kill.
    async fn note_kills(&mut self) -> usize {
        let consumers = self.consumers();
        let ids = consumers.iter().map(|consumer| consumer.id).collect();
        let mut counts = self.control.engine.supervisor().oom_kills(ids).await;
        let mut found = 0;
        for consumer in &consumers {
            // The cgroup of a container that has exited is gone.
            if let Some(killed_at) = consumer.killed_at {
                counts.insert(consumer.id, u64::from(now().since(killed_at) < SUSTAINED));
            }
            if counts.get(&consumer.id) > self.counted.get(&consumer.id).or(Some(&0)) {
                self.note_kill(Some(consumer)).await;
                found += 1;
            }
        }
        self.counted = counts;
        found
    }

    async fn note_kill(&mut self, victim: Option<&Consumer>) {
        let name = victim.map(|victim| victim.name.clone()).unwrap_or_default();
        // A service that has changed has another limit, and its earlier incident is about to end.
        let is_current = |known: &&mut Incident| {
            let pair = victim.zip(known.culprit.as_ref());
            pair.is_none_or(|(victim, culprit)| victim.spec == culprit.spec)
        };
        if let Some(known) = self.kills.get_mut(&name).filter(is_current) {
            known.seen_at = Instant::now();
        } else {
            let incident = self.describe(true, victim).await;
            self.kills.insert(name, incident);
        }
    }

    async fn describe(&self, is_kill: bool, victim: Option<&Consumer>) -> Incident {
        let mut consumers = self.consumers();
        consumers.retain(|consumer| consumer.spec.is_some() || consumer.is_live);
        let ids = consumers.iter().map(|consumer| consumer.id).collect();
        let counters = self.control.engine.supervisor().counters(ids).await;
        for consumer in &mut consumers {
            consumer.bytes = counters.get(&consumer.id).map_or(0, |used| used.working_set_bytes);
        }
        let largest = consumers.into_iter().max_by_key(|consumer| consumer.bytes);
        let spec = victim.and_then(|victim| victim.spec.as_ref());
        let limit_bytes = spec.map_or(0, |spec| spec.resources.limit_memory_bytes);
        let mut sentences = vec![match victim {
            _ if !is_kill => "its memory has been nearly exhausted for half a minute".to_owned(),
            Some(victim) => format!("the kernel killed a process of {}", victim.name),
            None => "the kernel killed a process outside all containers".to_owned(),
        }];
        sentences
            .extend((limit_bytes > 0).then(|| format!("Its limit is {} MiB", limit_bytes >> 20)));
        if let Some(largest) = &largest {
            let Consumer { name, bytes, .. } = largest;
            sentences.push(format!("The largest consumer is {name}, with {} MiB", bytes >> 20));
        }
        // A kill frees the memory that made its victim the largest.
        let culprit = victim.cloned().or_else(|| largest.clone());
        let needed = largest.map_or(0, |largest| largest.bytes);
        let room = with_free_memory(self.control).await;
        let room = room.map(|room| room.filter(|room| room.free_bytes > needed));
        sentences.push(match &room {
            Ok(Some(room)) => format!("{} has {} MiB free", room.hostname, room.free_bytes >> 20),
            Ok(None) => "No other node has room for it".to_owned(),
            Err(_) => "The free memory of the other nodes is unknown".to_owned(),
        });
        let service = culprit.as_ref().filter(|culprit| culprit.spec.is_some());
        let shortage = Shortage {
            is_kill,
            victim: victim.map(|victim| victim.name.clone()).unwrap_or_default(),
            service: service.map(|service| service.name.clone()).unwrap_or_default(),
            limit_bytes,
            node_with_room: room.ok().flatten().map(|room| room.hostname).unwrap_or_default(),
        };
        let warning = About::Memory(shortage).warning(sentences.join(". "));
        Incident { warning, culprit, seen_at: Instant::now() }
    }

    fn forget_ended(&mut self) {
        if self.kills.is_empty() {
            return;
        }
        let mut present = self.consumers();
        present.retain(|consumer| consumer.spec.is_none() || consumer.is_live);
        self.kills.retain(|_, kill| {
            let is_present = |culprit: &Consumer| {
                present.iter().any(|other| other.name == culprit.name && other.spec == culprit.spec)
            };
            // A task that was killed is absent until it has been replaced.
            let age = kill.seen_at.elapsed();
            age < POLL_INTERVAL * 2
                || (age < KILL_SHOWN_FOR && kill.culprit.as_ref().is_none_or(is_present))
        });
    }

    fn consumers(&self) -> Vec<Consumer> {
        let tasks = self.agent.containers().into_iter().filter_map(|container| {
            let task = container.task?;
            let status = container.status;
            let name = task.service_name;
            Some(Consumer {
                id: status.id,
                name,
                spec: Some(task.spec),
                is_live: status.state.is_live(),
                killed_at: killed_at(&status.state),
                bytes: 0,
            })
        });
        let mut consumers = Vec::from_iter(tasks);
        let known = BTreeSet::from_iter(consumers.iter().map(|consumer| consumer.id));
        let statuses = Arc::clone(&self.control.engine.supervisor().containers().borrow());
        for container in self.control.engine.list() {
            let state = &container.state;
            if known.contains(&state.run) {
                continue;
            }
            // The supervisor forgets a run as soon as the engine has recorded its exit.
            let status = statuses.get(&state.run);
            let recorded_kill = state.finished_at.filter(|_| state.is_out_of_memory);
            consumers.push(Consumer {
                id: state.run,
                name: container.name.clone(),
                spec: None,
                is_live: status.is_some_and(|status| status.state.is_live()),
                killed_at: status.map_or(recorded_kill, |status| killed_at(&status.state)),
                bytes: 0,
            });
        }
        consumers
    }
}

fn killed_at(state: &ContainerState) -> Option<Timestamp> {
    match state {
        ContainerState::Exited(exit) if exit.is_out_of_memory => Some(exit.at),
        _ => None,
    }
}

impl Reading {
    /// These files are in memory, and reading them does not block.
    fn take() -> Self {
        let read = |name: &str| fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
        Self::parse(&read("vmstat"), &read("meminfo"), &read("pressure/memory"))
    }

    /// Memory is under pressure if less than 5% is available, or if less than 20% is available and
    /// all tasks wait for it a tenth of the time.
    fn parse(vmstat: &str, meminfo: &str, pressure: &str) -> Self {
        let field = |text: &str, prefix: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(prefix))?;
            line.split_whitespace().next()?.split('.').next()?.parse::<u64>().ok()
        };
        let sizes = field(meminfo, "MemAvailable:").zip(field(meminfo, "MemTotal:"));
        let is_below =
            |percent: u64| sizes.is_some_and(|(free, total)| free * 100 < total * percent);
        let is_stalled = field(pressure, "full avg10=").is_some_and(|percent| percent >= 10);
        Self {
            kills: field(vmstat, "oom_kill ").unwrap_or(0),
            is_pressed: is_below(5) || (is_below(20) && is_stalled),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_takes_little_memory_or_stalls_with_not_much() {
        let stalled = "some avg10=40.00 avg60=1.00\nfull avg10=12.50 avg60=0.10\n";
        for (available, pressure, is_pressed) in
            [(40, "", true), (150, "", false), (150, stalled, true), (500, stalled, false)]
        {
            let meminfo = format!("MemTotal:  1000 kB\nMemAvailable:  {available} kB\n");
            let reading = Reading::parse("pgfault 9\noom_kill 3\n", &meminfo, pressure);
            assert_eq!(reading, Reading { kills: 3, is_pressed });
        }
        assert_eq!(Reading::parse("", "", ""), Reading::default());
    }
}
