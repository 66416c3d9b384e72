//! The fixture trees follow the kernel's sysfs layout; they were not captured on real boards.

use std::os::unix::fs::symlink;

use super::{
    Status::{Absent, Detected, Problem},
    *,
};
use crate::{Sources, slot::Slot};

const PI_4: &[(&str, &[u8])] = &[
    ("proc/device-tree/model", b"Raspberry Pi 4 Model B Rev 1.4\0"),
    ("proc/device-tree/compatible", b"raspberrypi,4-model-b\0brcm,bcm2711\0"),
    ("proc/device-tree/serial-number", b"10000000deadbeef\0"),
    ("proc/device-tree/system/linux,revision", &[0, 0xc0, 0x31, 0x14]),
    ("proc/device-tree/chosen/bootloader/version", b"8ba17717fbcedd4c\0"),
    ("proc/device-tree/chosen/bootloader/build-timestamp", &[0x63, 0xbe, 0xf4, 0x94]),
    ("proc/device-tree/chosen/bootloader/boot-mode", &[0, 0, 0, 1]),
    ("proc/device-tree/chosen/bootloader/partition", &[0, 0, 0, 2]),
    ("proc/stat", b"cpu  1 0 1 9\ncpu0 1\ncpu1 1\ncpu2 1\ncpu3 1\n"),
    ("proc/meminfo", b"MemTotal:        3882924 kB\n"),
    ("sys/class/block/mmcblk0/size", b"62333952\n"),
    ("sys/class/block/mmcblk0p4/size", b"61809664\n"),
    ("sys/devices/system/cpu/cpufreq/policy0/scaling_cur_freq", b"600000\n"),
    ("sys/devices/system/cpu/cpufreq/policy0/cpuinfo_max_freq", b"1800000\n"),
    ("sys/devices/system/cpu/cpufreq/policy0/scaling_driver", b"cpufreq-dt\n"),
    ("sys/devices/system/cpu/cpufreq/policy0/scaling_governor", b"schedutil\n"),
    ("sys/class/thermal/thermal_zone0/type", b"cpu-thermal\n"),
    ("sys/class/thermal/thermal_zone0/temp", b"48686\n"),
    ("sys/class/leds/ACT/trigger", b"none [timer] heartbeat\n"),
    ("sys/class/watchdog/watchdog0/identity", b"Broadcom BCM2835 Watchdog timer\n"),
    ("sys/class/watchdog/watchdog0/state", b"active\n"),
    ("sys/class/watchdog/watchdog0/timeout", b"15\n"),
    ("sys/class/net/lo/operstate", b"unknown\n"),
    ("sys/class/net/enxdca632010203/operstate", b"up\n"),
    ("sys/class/net/enxdca632010203/speed", b"1000\n"),
    ("sys/class/net/enxdca632010203/device/driver", b"-> ../../drivers/bcmgenet"),
    ("sys/class/net/wlan0/operstate", b"down\n"),
    ("sys/class/net/wlan0/phy80211/name", b"phy0\n"),
    ("sys/class/net/wlan0/device/driver", b"-> ../../drivers/brcmfmac"),
    ("sys/class/bluetooth/hci0/uevent", b""),
    ("sys/module/pstore/parameters/backend", b"ramoops\n"),
    ("sys/bus/platform/devices/fec00000.gpu/of_node/compatible", b"brcm,2711-v3d\0other\0"),
    ("sys/bus/platform/devices/fe340000.mmc/of_node/compatible", b"brcm,bcm2711-emmc2\0"),
    ("sys/bus/platform/devices/fe340000.mmc/driver", b"-> ../../drivers/sdhci-iproc"),
    ("sys/bus/i2c/devices/i2c-1/of_node/compatible", b"brcm,bcm2711-i2c\0"),
    ("dev/net/tun", b""),
    ("dev/i2c-1", b""),
    ("dev/gpiochip0", b""),
    ("dev/gpiochip1", b""),
];

/// A Pi 5 in a trial boot from NVMe, with several drivers missing.
const PI_5: &[(&str, &[u8])] = &[
    ("proc/device-tree/model", b"Raspberry Pi 5 Model B Rev 1.1\0"),
    ("proc/device-tree/compatible", b"raspberrypi,5-model-b\0brcm,bcm2712\0"),
    ("proc/device-tree/system/linux,revision", &[0, 0xd0, 0x41, 0x71]),
    ("proc/device-tree/chosen/bootloader/boot-mode", &[0, 0, 0, 6]),
    ("proc/device-tree/chosen/bootloader/partition", b"too long"),
    ("proc/device-tree/chosen/bootloader/tryboot", &[0, 0, 0, 1]),
    ("sys/class/thermal/thermal_zone0/temp", b"81200\n"),
    ("sys/class/thermal/cooling_device0/type", b"gpio-fan\n"),
    ("sys/class/thermal/cooling_device0/cur_state", b"1\n"),
    ("sys/class/thermal/cooling_device0/max_state", b"1\n"),
    ("sys/class/net/eth0/operstate", b"down\n"),
    ("sys/class/net/eth0/speed", b"-1\n"),
    ("sys/class/net/eth0/device/driver", b"-> ../../drivers/macb"),
    ("sys/module/pstore/parameters/backend", b"(null)\n"),
    ("sys/bus/pci/devices/0001:01:00.0/vendor", b"0x1e60\n"),
    ("sys/bus/pci/devices/0001:01:00.0/device", b"0x2864\n"),
    ("dev/dri/card0", b""),
    ("dev/spidev0.0", b""),
];

fn tree(files: &[(&str, &[u8])]) -> (tempfile::TempDir, SystemPaths) {
    let root = tempfile::tempdir().unwrap();
    for (path, content) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        match content.strip_prefix(b"-> ") {
            Some(target) => symlink(str::from_utf8(target).unwrap(), path).unwrap(),
            None => fs::write(path, content).unwrap(),
        }
    }
    let sources = Sources { proc: root.path().join("proc"), sys: root.path().join("sys") };
    let paths = SystemPaths { sources, dev: root.path().join("dev"), ..SystemPaths::default() };
    (root, paths)
}

fn rows(observations: &[Observation]) -> Vec<(&str, Status, &str)> {
    observations.iter().map(|it| (it.name, it.status, it.detail.as_str())).collect()
}

#[test]
fn a_healthy_pi_4_fills_every_row() {
    let (_root, paths) = tree(PI_4);
    let boot =
        Report { disk: Some("/dev/mmcblk0".into()), slot: Some(Slot::A), ..Report::default() };
    let observed = observe_with(&paths, Some(&boot), Some(Ok(Throttled::from_flags(0))));
    let expected = [
        ("Model and revision", Detected, "Raspberry Pi 4 Model B Rev 1.4; revision code c03114"),
        ("CPUs and memory", Detected, "4 CPUs, 3791 MiB"),
        ("Bootloader", Detected, "8ba17717fbcedd4c; build timestamp 1673458836"),
        ("Boot medium and slot", Detected, "SD card or eMMC; partition 2; /dev/mmcblk0; slot a"),
        ("Data partition", Detected, "mounted; 30180 MiB of a disk of 30436 MiB"),
        ("CPU frequency", Detected, "600 MHz of 1800 MHz (cpufreq-dt, schedutil)"),
        ("Temperature", Detected, "48.7 °C"),
        ("Firmware mailbox and throttling", Detected, "no undervoltage or throttling since boot"),
        ("Status LED", Detected, "ACT, trigger timer"),
        ("Fan", Absent, "not found"),
        ("Watchdog", Detected, "Broadcom BCM2835 Watchdog timer, active, timeout 15 s"),
        ("Ethernet", Detected, "bcmgenet: link up at 1000 Mbit/s"),
        ("Wi-Fi", Detected, "brcmfmac: link down"),
        ("Bluetooth", Detected, "hci0"),
        ("GPU (/dev/dri)", Absent, "not found"),
        ("TUN device", Detected, "tun"),
        ("I2C", Detected, "i2c-1"),
        ("SPI", Absent, "not found"),
        ("GPIO", Detected, "gpiochip0; gpiochip1"),
        ("Panic log (pstore)", Detected, "ramoops"),
        ("Devices without a driver", Detected, "brcm,2711-v3d"),
    ];
    assert_eq!(rows(&observed), expected);
}

#[test]
fn a_pi_5_reports_its_faults_and_missing_drivers() {
    let (_root, paths) = tree(PI_5);
    let boot = Report { slot: Some(Slot::B), data_is_temporary: true, ..Report::default() };
    let undervoltage = Throttled::from_flags(1);
    let observed = observe_with(&paths, Some(&boot), Some(Ok(undervoltage)));
    for expected in [
        ("Model and revision", Detected, "Raspberry Pi 5 Model B Rev 1.1; revision code d04171"),
        ("Boot medium and slot", Detected, "NVMe; tryboot; slot b"),
        ("Data partition", Problem, "not mounted: data is kept in memory"),
        ("CPU frequency", Problem, "no frequency policy"),
        ("Firmware mailbox and throttling", Problem, &undervoltage.problems()[0]),
        ("Status LED", Problem, "not found"),
        ("Fan", Detected, "gpio-fan at level 1 of 1"),
        ("Ethernet", Detected, "macb: link down"),
        ("GPU (/dev/dri)", Detected, "card0"),
        ("SPI", Detected, "spidev0.0"),
        ("Panic log (pstore)", Problem, "no backend"),
        ("Devices without a driver", Detected, "1e60:2864"),
    ] {
        assert!(rows(&observed).contains(&expected), "{expected:?} in {observed:#?}");
    }
    let without_mailbox = observe(&paths, Some(&boot));
    let mailbox = without_mailbox.iter().find(|it| it.name.starts_with("Firmware mailbox"));
    assert_eq!(mailbox.unwrap().status, Problem);
}

#[test]
fn missing_hardware_is_not_a_problem_on_a_linux_host_or_in_a_virtual_machine() {
    for (files, boot) in [(PI_5, None), (&[], Some(&Report::default()))] {
        let observed = observe(&tree(files).1, boot);
        assert!(observed.iter().all(|it| it.status != Problem), "{observed:#?}");
    }
}
