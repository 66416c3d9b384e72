use std::collections::BTreeMap;

use bramble_cluster::{SensorReadings, ServiceId};
use bramble_control::usage_history::{SAMPLES, ServiceSample, UsageHistory, UsageReport};

use crate::fixture::{World, create, web};

fn record(history: &UsageHistory, tick: u32, service: ServiceId, cpu_permille: u32) {
    let sample = ServiceSample { cpu_permille, memory_kibibytes: 1 };
    let readings = SensorReadings { cpu_permille, ..SensorReadings::default() };
    history.record(tick, readings, BTreeMap::from([(service, sample)]));
}

fn newest_cpu(report: &UsageReport) -> Vec<Option<f64>> {
    report.series["cpu_percent"][SAMPLES - 3..].to_vec()
}

async fn fetch(world: &World, path: &str) -> UsageReport {
    let response = world.node(1).get(path).await;
    assert_eq!(response.status, 200);
    serde_json::from_value(response.json()).expect("a report")
}

#[tokio::test]
async fn service_usage_is_summed_over_nodes_under_any_leader() {
    let (world, path) = (World::new(3), "/bramble/services/web/usage");
    let service = create(&world.node(1), &web()).await;
    world.run_task(service, 1, 3);
    // The nodes started at different times, and the first one no longer has a task.
    record(&world.control(1).usage, 7, service, 100);
    record(&world.control(1).usage, 9, service, 200);
    record(&world.control(3).usage, 500, service, 1_000);
    let before = world.state();
    for leader in [1, 2] {
        world.set_leader(Some(leader));
        let report = fetch(&world, path).await;
        assert_eq!(newest_cpu(&report), [Some(10.0), None, Some(120.0)]);
        assert_eq!(report.series["memory_used_bytes"][SAMPLES - 1], Some(2_048.0));
        assert!(report.missing.is_empty());
    }
    world.disconnect(3);
    let report = fetch(&world, path).await;
    assert_eq!(newest_cpu(&report), [Some(10.0), None, Some(20.0)]);
    assert_eq!(report.missing, ["board3"]);
    assert_eq!(*world.state(), *before);
}

#[tokio::test]
async fn node_usage_comes_from_the_named_node_without_a_leader() {
    let world = World::new(2);
    assert_eq!(world.node(1).get("/bramble/services/none/usage").await.status, 404);
    assert_eq!(world.node(1).get("/bramble/node/usage?service=web").await.status, 400);
    record(&world.control(2).usage, 1, ServiceId::from_random(1), 255);
    world.set_leader(None);
    let report = fetch(&world, "/bramble/node/usage?node=board2").await;
    assert_eq!(newest_cpu(&report), [None, None, Some(25.5)]);
    assert!(report.series["temperature_celsius"].iter().all(Option::is_none));
}

#[test]
fn usage_history_is_bounded_in_time_and_services() {
    let history = UsageHistory::default();
    for tick in 1..=400_u32 {
        record(&history, tick, ServiceId::from_random(u128::from(tick)), tick * 10);
    }
    record(&history, 399, ServiceId::from_random(1), 0);
    let expected: Vec<_> = (41..=400_u32).map(|tick| Some(f64::from(tick))).collect();
    assert_eq!(history.of_node().series["cpu_percent"], expected);
    let is_kept = |number: u128| {
        let report = history.of_service(ServiceId::from_random(number));
        report.series["cpu_percent"].iter().any(Option::is_some)
    };
    assert_eq!([1, 144, 145, 400].map(is_kept), [false, false, true, true]);
    history.record(760, SensorReadings::default(), BTreeMap::new());
    assert!(!is_kept(400));
}

#[test]
fn usage_with_another_interval_is_not_merged() {
    let history = UsageHistory::default();
    record(&history, 1, ServiceId::from_random(1), 10);
    let mut report = history.of_node();
    assert!(!report.merge(&UsageReport { interval_seconds: 60, ..history.of_node() }));
    assert_eq!(report, history.of_node());
}
