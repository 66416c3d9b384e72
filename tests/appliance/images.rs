//! Boots the PC image, and the Raspberry Pi image on an emulated Pi with its own kernel, device
//! tree, SD card slot and USB network adapter.

use std::time::Duration;

use crate::{
    inspect::{data_size, run_on, used_memory},
    machine::{API_READY, Machine, Model, Settings},
    observer::{Node, Observer},
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// The boot timeout. Four emulated CPUs and an SD card slot without DMA are slow.
const BOOT: Duration = Duration::from_secs(400);

#[tier::board]
fn the_raspberry_pi_image_boots_to_a_ready_single_node_cluster() {
    let settings = Settings {
        model: Model::Pi3,
        // Emulation stalls would trigger the watchdog. The image's console settings are unchanged:
        // the default is the screen, and the test reads serial.
        cmdline: "bramble.watchdog=off".to_owned(),
        ..Settings::default()
    };
    assert_boots(settings, "aarch64", "mmcblk0p4");
}

#[tier::deep]
fn the_card_boots_on_raspi4b_with_two_gigabytes() {
    let cmdline = "bramble.watchdog=off".to_owned();
    let settings = Settings { model: Model::Pi4, cmdline, ..Settings::default() };
    // The number of its SD card depends on the order in which the controllers are probed.
    assert_boots(settings, "aarch64", "p4");
}

#[tier::deep]
fn the_image_for_a_pc_boots_to_a_ready_single_node_cluster() {
    let settings = Settings { model: Model::Pc, ..Settings::default() };
    assert_boots(settings, "x86_64", "vda4");
}

fn assert_boots(settings: Settings, architecture: &str, partition: &str) {
    let segment = Segment::new();
    let model = settings.model;
    let mut board = Machine::with(&segment, 1, settings);
    let console = board.start();
    console.wait_for(API_READY, BOOT);
    console.wait_for(BOOTSTRAPPING, BOOT);
    for line in console.problems() {
        println!("warning:{line}");
    }
    let ready = console.number("API ready after").expect("the API start time");
    println!("process 1 started -> API ready, QEMU {model:?}: {:.3} s", ready / 1e3);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox_for(model);
    let node = observer.wait_for_machines(1).remove(0);
    let output =
        run_on(&observer, &node, "uname -m; df -Pk /; cat /proc/diskstats /proc/self/cgroup");
    assert!(output.starts_with(architecture), "{output}");
    assert!(output.contains(partition), "the data is on the card: {output}");
    assert!(output.lines().any(|line| line == "0::/"), "cgroup v2 and no other: {output}");
    let data_bytes = data_size(&output).expect("the size is reported");
    assert!(data_bytes > 1 << 30, "the data partition has grown to the card: {data_bytes} bytes");
    if model != Model::Pc {
        check_cpufreq_and_mailbox(&observer, &node, model);
    }
}

fn check_cpufreq_and_mailbox(observer: &Observer, node: &Node, model: Model) {
    let line = "cd /sys; grep -H . devices/system/cpu/cpufreq/policy0/scaling_* \
                kernel/bramble_firmware/t*; cat /proc/meminfo /proc/modules";
    let output = run_on(observer, node, line);
    println!("{output}");
    // QEMU's firmware always reports 25 °C and no throttling.
    let mut expected = vec!["throttled:0", "temperature:25000"];
    // The Pi 3 runs on Debian 12's QEMU, whose firmware reports no CPU clock.
    if model == Model::Pi4 {
        expected.extend(["driver:cpufreq-dt", "governor:schedutil"]);
    }
    for fact in expected {
        assert!(output.lines().any(|line| line.ends_with(fact)), "{fact}: {output}");
    }
    // The newest module is listed first.
    let modules = Vec::from_iter(output.lines().filter(|line| line.contains(" Live ")));
    assert!(modules.last().is_some_and(|line| line.starts_with("bcm2835_wdt ")), "{output}");
    assert!(!modules.iter().any(|line| line.starts_with("vc4 ")), "{output}");
    let total = output.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kibibytes: u64 =
        total.and_then(|it| it.trim_end_matches("kB").trim().parse().ok()).unwrap();
    assert_eq!(kibibytes > 1_800_000, model == Model::Pi4, "{output}");
    let used = used_memory(&output).expect("memory is reported");
    println!("memory in use, QEMU {model:?}: {} MB", used / 1_000_000);
    let os = observer.get(&format!("/bramble/os?node={}", node.id)).expect("the OS status");
    assert_eq!(os["backend"], "firmware", "{os}");
    let inspected = observer.get(&format!("/nodes/{}", node.id)).expect("the node").to_string();
    assert!(!inspected.contains("undervoltage"), "{inspected}");
}
