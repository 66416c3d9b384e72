use serde_json::json;

use super::*;

#[test]
fn swap_can_be_updated_alone_where_memory_is_limited_already() {
    let limited = HostConfig { memory: 100 << 20, ..HostConfig::default() };
    let requested = |memory_swap| HostConfig { memory_swap, ..HostConfig::default() };
    let host = limited.updated(&requested(200 << 20));
    assert_eq!((host.memory, host.memory_swap), (100 << 20, 200 << 20));
    assert!(host.share().is_ok());
    assert!(limited.updated(&requested(50 << 20)).share().is_err(), "the next start would fail");
}

fn host(value: serde_json::Value) -> HostConfig {
    serde_json::from_value(value).unwrap()
}

#[test]
fn the_cpu_limit_comes_from_nano_cpus_or_the_quota() {
    let limit = |value| host(value).limits().limit_nano_cpus;
    assert_eq!(limit(json!({ "NanoCpus": 1_500_000_000 })), 1_500_000_000);
    assert_eq!(limit(json!({ "CpuQuota": 50_000 })), 500_000_000);
    assert_eq!(limit(json!({ "CpuQuota": 10_000, "CpuPeriod": 20_000 })), 500_000_000);
    assert_eq!(limit(json!({ "CpuQuota": -1 })), 0);
}

#[test]
fn a_memory_limit_below_the_minimum_is_rejected() {
    assert!(host(json!({ "Memory": 4 << 20 })).validate().is_err());
    for memory in [0, 6 << 20] {
        assert!(host(json!({ "Memory": memory })).validate().is_ok(), "{memory}");
    }
}

#[test]
fn extra_hosts_become_hosts_file_lines() {
    let requested = host(json!({ "ExtraHosts": ["db:10.0.0.1", "six=[::1]", "me:host-gateway"] }));
    let lines = hosts(&requested, [1, 2, 3, 4].into()).unwrap();
    assert_eq!(lines, ["10.0.0.1 db", "::1 six", "1.2.3.4 me"]);
    assert!(hosts(&host(json!({ "ExtraHosts": ["db"] })), [1, 2, 3, 4].into()).is_err());
}

#[test]
fn security_options_are_known_or_refused() {
    let of = |option: &str| privileges(&host(json!({ "SecurityOpt": [option] })));
    assert!(of("seccomp=unconfined").unwrap().is_unconfined);
    assert!(!of("seccomp=builtin").unwrap().has_no_new_privileges);
    assert!(of("no-new-privileges").unwrap().has_no_new_privileges);
    assert!(!of("no-new-privileges:false").unwrap().has_no_new_privileges);
    for option in ["seccomp={}", "magic=on"] {
        assert!(of(option).is_err(), "{option}");
    }
}

#[test]
fn an_invalid_share_is_rejected_with_dockers_message() {
    let of = |value| host(value).share();
    let requested = json!({
        "CpuShares": 512, "CpusetCpus": "0-1,3", "Memory": 100, "MemoryReservation": 50,
        "MemorySwap": -1,
    });
    let share = of(requested).unwrap();
    assert_eq!((share.cpu_weight, &*share.cpus, share.memory_and_swap_bytes), (512, "0-1,3", -1));
    for invalid in [
        json!({ "Memory": 10, "MemoryReservation": 50 }),
        json!({ "MemorySwap": 50 }),
        json!({ "Memory": 60, "MemorySwap": 50 }),
        json!({ "CpusetCpus": "2-1" }),
        json!({ "CpusetMems": "a" }),
    ] {
        assert!(of(invalid.clone()).is_err(), "{invalid}");
    }
}

#[test]
fn host_gateway_in_a_task_becomes_the_gateway() {
    let spec = ContainerSpec { hosts: vec!["host-gateway node".to_owned()], ..Default::default() };
    let spec = EffectiveSpec::new(spec, &bramble_cluster::ResourceLimits::default(), None);
    assert_eq!(hosts(&spec.host, [10, 0, 0, 1].into()).unwrap(), ["10.0.0.1 node"]);
}
