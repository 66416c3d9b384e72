//! `/containers/{id}/stats`: a container's resource usage, in the format from which Docker's client
//! computes percentages.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Path, State},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use bramble_api_types::json::{nanoseconds, rfc3339};
use bramble_cluster::Timestamp;
use bramble_containers::{Traffic, Usage, now};
use bramble_control::{Control, containers::Subject};
use futures_util::stream;
use serde_json::{Map, Value, json};

use super::listed::ListedContainer;
use crate::{
    error::ApiError,
    parameters::{Parameters, is_true},
    streams::{self, JSON},
    view::View,
};

/// The sampling interval when streaming.
const STREAM_INTERVAL: Duration = Duration::from_secs(1);
/// The gap between the two samples of a single response, long enough for the kernel's tick
/// resolution.
const SAMPLE_GAP: Duration = Duration::from_millis(500);

/// One usage sample.
#[derive(Debug, Clone, Default)]
struct Sample {
    /// The sampling time; `None` for an empty sample.
    at: Option<Timestamp>,
    usage: Usage,
}

/// `GET /containers/{id}/stats`
pub(super) async fn stats(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let subject = Subject::find(&control, &id)?;
    let ListedContainer { id, name, .. } =
        ListedContainer::new(&control, &subject, View::of(&headers));
    let is_followed = parameters.get("stream").is_none_or(is_true);
    let first = sample(&control, &id).await;
    if !is_followed {
        let mut samples = [Sample::default(), first];
        if !parameters.flag("one-shot") && samples[1].at.is_some() {
            tokio::time::sleep(SAMPLE_GAP).await;
            samples = [std::mem::take(&mut samples[1]), sample(&control, &id).await];
        }
        let [before, now] = samples;
        return Ok(axum::Json(to_json(&id, &name, &before, &now)).into_response());
    }
    let initial = (Sample::default(), Some(first));
    let lines = stream::unfold(initial, move |(before, first)| {
        let (control, id, name) = (Arc::clone(&control), id.clone(), name.clone());
        async move {
            let now = match first {
                Some(first) => first,
                None => {
                    tokio::time::sleep(STREAM_INTERVAL).await;
                    // End the stream when the container is removed.
                    Subject::find(&control, &id).ok()?;
                    sample(&control, &id).await
                }
            };
            let line = streams::line(&to_json(&id, &name, &before, &now));
            Some((line, (now, None)))
        }
    });
    Ok(streams::respond(JSON, lines))
}

/// Samples a container's usage, which is zero if it is not running.
async fn sample(control: &Control, id: &str) -> Sample {
    let run = Subject::find(control, id).ok().and_then(|container| container.run());
    let Some(run) = run else { return Sample::default() };
    let usage = control.containers.usage(run).await;
    Sample { at: Some(now()), usage }
}

fn to_json(id: &str, name: &str, before: &Sample, now: &Sample) -> Value {
    let instant =
        |sample: &Sample| sample.at.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), rfc3339);
    let usage = &now.usage;
    let mut stats = json!({
        "read": instant(now),
        "preread": instant(before),
        "name": format!("/{name}"),
        "id": id,
        "num_procs": 0,
        "storage_stats": {},
        "pids_stats": pids(usage),
        "cpu_stats": cpu(now),
        "precpu_stats": cpu(before),
        "memory_stats": memory(now),
        "blkio_stats": disks(usage),
    });
    if !usage.interfaces.is_empty() {
        stats["networks"] = networks(usage);
    }
    stats
}

fn pids(usage: &Usage) -> Value {
    match (usage.pids, usage.pids_limit) {
        (0, _) => json!({}),
        (pids, None) => json!({"current": pids}),
        (pids, Some(limit)) => json!({"current": pids, "limit": limit}),
    }
}

fn cpu(sample: &Sample) -> Value {
    let usage = &sample.usage;
    let mut cpu = json!({
        "cpu_usage": {
            "total_usage": nanoseconds(usage.cpu),
            "usage_in_kernelmode": nanoseconds(usage.cpu_in_kernel),
            "usage_in_usermode": nanoseconds(usage.cpu_in_user_mode),
        },
        "throttling_data": {
            "periods": usage.periods,
            "throttled_periods": usage.throttled_periods,
            "throttled_time": nanoseconds(usage.throttled),
        },
    });
    if !usage.per_cpu.is_empty() {
        let processors = usage.per_cpu.iter().copied().map(nanoseconds);
        cpu["cpu_usage"]["percpu_usage"] = processors.collect();
    }
    if sample.at.is_some() {
        cpu["system_cpu_usage"] = nanoseconds(usage.host_cpu).into();
        cpu["online_cpus"] = usage.processors.into();
    }
    cpu
}

fn memory(sample: &Sample) -> Value {
    let usage = &sample.usage;
    if sample.at.is_none() {
        return json!({});
    }
    let mut memory = json!({
        "usage": usage.memory_bytes,
        "limit": usage.memory_limit_bytes,
        "stats": usage.memory,
    });
    // Docker reports the peak only on cgroup v1.
    if !usage.is_unified {
        memory["max_usage"] = usage.memory_peak_bytes.into();
    }
    memory
}

fn disks(usage: &Usage) -> Value {
    let entries = |read: fn(&Traffic) -> u64, written: fn(&Traffic) -> u64| {
        let each = usage.disks.iter().flat_map(|((major, minor), traffic)| {
            let entry = |operation: &str, value: u64| {
                let operation =
                    if usage.is_unified { operation.to_lowercase() } else { operation.to_owned() };
                json!({"major": major, "minor": minor, "op": operation, "value": value})
            };
            [entry("Read", read(traffic)), entry("Write", written(traffic))]
        });
        each.collect::<Vec<Value>>()
    };
    // Docker reports the other fields only on cgroup v1.
    let rest = if usage.is_unified { Value::Null } else { json!([]) };
    json!({
        "io_service_bytes_recursive": entries(|it| it.read_bytes, |it| it.written_bytes),
        "io_serviced_recursive": entries(|it| it.reads, |it| it.writes),
        "io_queue_recursive": rest,
        "io_service_time_recursive": rest,
        "io_wait_time_recursive": rest,
        "io_merged_recursive": rest,
        "io_time_recursive": rest,
        "sectors_recursive": rest,
    })
}

fn networks(usage: &Usage) -> Value {
    const NAMES: [&str; 8] = [
        "rx_bytes",
        "rx_packets",
        "rx_errors",
        "rx_dropped",
        "tx_bytes",
        "tx_packets",
        "tx_errors",
        "tx_dropped",
    ];
    let interfaces = usage.interfaces.iter().map(|(name, counts)| {
        let counts =
            NAMES.iter().zip(counts).map(|(name, count)| ((*name).to_owned(), (*count).into()));
        (name.clone(), Value::Object(counts.collect()))
    });
    Value::Object(interfaces.collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The formula of `docker stats` (cli/command/container/stats_helpers.go).
    fn cpu_percent(stats: &Value) -> f64 {
        let number = |path: &str| stats.pointer(path).and_then(Value::as_f64).unwrap_or(0.0);
        let used = number("/cpu_stats/cpu_usage/total_usage")
            - number("/precpu_stats/cpu_usage/total_usage");
        let node = number("/cpu_stats/system_cpu_usage") - number("/precpu_stats/system_cpu_usage");
        used / node * number("/cpu_stats/online_cpus") * 100.0
    }

    #[test]
    fn stats_include_the_inputs_for_percentages() {
        let sample = |seconds: u64| Sample {
            at: Some(Timestamp::from_millis(seconds * 1_000)),
            usage: Usage {
                cpu: Duration::from_millis(500 * seconds),
                host_cpu: Duration::from_secs(4 * seconds),
                processors: 4,
                pids: 2,
                interfaces: BTreeMap::from([("eth0".to_owned(), [1, 2, 3, 4, 5, 6, 7, 8])]),
                ..Usage::default()
            },
        };
        let stats = to_json("1", "web", &sample(1), &sample(2));
        assert!((cpu_percent(&stats) - 50.0).abs() < 0.001, "{stats}");
        assert_eq!(stats["networks"]["eth0"]["tx_bytes"], 5);
        assert_eq!(stats["preread"], "1970-01-01T00:00:01Z");
    }

    #[test]
    fn a_stopped_container_has_empty_stats() {
        let empty = Sample::default();
        let stats = to_json("1", "web", &empty, &empty);
        assert_eq!(stats["read"], "0001-01-01T00:00:00Z");
        assert_eq!((&stats["memory_stats"], &stats["pids_stats"]), (&json!({}), &json!({})));
        assert_eq!(stats.get("networks"), None);
    }
}
