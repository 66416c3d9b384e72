//! Tests against fixture trees and the real host.

use super::*;
use crate::board::tests::machine;

#[test]
fn cpu_load_is_the_difference_between_two_readings() {
    let before =
        parse_cpu_time("cpu  100 0 100 700 100 0 0 0 0 0\ncpu0 ...").expect("parse the CPU times");
    let now =
        parse_cpu_time("cpu  150 0 150 750 150 0 0 0 9 9\ncpu0 ...").expect("parse the CPU times");
    assert_eq!(load_permille(before, now), 500);
    assert_eq!(load_permille(now, now), 0, "no time passed");
    assert_eq!(load_permille(now, before), 0, "counters ran backwards");
}

#[test]
fn an_invalid_stat_line_is_rejected() {
    assert_eq!(parse_cpu_time(""), None);
    assert_eq!(parse_cpu_time("cpu  1 2 3"), None);
    assert_eq!(parse_cpu_time("intr 1 2 3 4 5"), None);
}

#[test]
fn the_cpu_thermal_zone_is_preferred() {
    let (root, sources) = machine(&[
        ("sys/class/thermal/thermal_zone0/type", "acpitz\n"),
        ("sys/class/thermal/thermal_zone0/temp", "27800\n"),
        ("sys/class/thermal/thermal_zone1/type", "cpu-thermal\n"),
        ("sys/class/thermal/thermal_zone1/temp", "51121\n"),
        ("sys/class/thermal/cooling_device0/type", "Processor\n"),
    ]);
    let mut sensors = Sensors::new(sources, root.path().to_owned());
    assert_eq!(sensors.read().temperature_millicelsius, Some(51_121));
}

#[test]
fn missing_sensors_do_not_prevent_a_reading() {
    let (root, sources) = machine(&[("proc/meminfo", "MemTotal: 100 kB\nMemAvailable: 40 kB\n")]);
    let mut sensors = Sensors::new(sources, root.path().to_owned());
    let readings = sensors.read();
    assert_eq!((readings.memory_used_bytes, readings.memory_total_bytes), (61_440, 102_400));
    assert_eq!((readings.cpu_permille, readings.temperature_millicelsius), (0, None));
    assert!(readings.disk_total_bytes >= readings.disk_used_bytes);
}

#[test]
fn this_machine_has_memory_a_disk_and_an_uptime() {
    let mut sensors = Sensors::new(Sources::default(), std::env::temp_dir());
    let readings = sensors.read();
    assert!(
        readings.memory_total_bytes > readings.memory_used_bytes && readings.memory_used_bytes > 0
    );
    assert!(readings.disk_total_bytes > 0 && readings.cpu_permille <= 1000);
    assert!(!readings.uptime.is_zero());
}

#[test]
fn wear_is_that_of_the_worst_cell_type() {
    let sys = tempfile::tempdir().unwrap();
    let sources = Sources { sys: sys.path().to_owned(), ..Sources::default() };
    let card = sys.path().join("block/mmcblk0/device");
    std::fs::create_dir_all(&card).unwrap();
    for (life_time, wear) in
        [("0x00 0x00\n", None), ("0x01 0x03\n", Some(20)), ("0x0b 0x01\n", Some(100))]
    {
        std::fs::write(card.join("life_time"), life_time).unwrap();
        assert_eq!(super::card_wear(&sources), wear);
    }
}
