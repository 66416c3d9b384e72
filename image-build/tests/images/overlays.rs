//! Checks the device tree overlays on a built card.

use std::{fs, process::Command};

use crate::builder::{BuiltImage, SLOT_A};

/// The start of the panic log's memory.
const RAMOOPS: usize = 0x0b00_0000;

/// The Pi 5's tree with the D0 overlay equals the kernel's own D0 tree, except for names.
pub(crate) fn d0_overlay_reproduces_the_d0_tree(built: &BuiltImage) {
    let d0 = source(built, "bcm2712-d-rpi-5-b", &[]);
    assert!(d0.contains("brcm,bcm2712d0-pinctrl"), "{d0}");
    assert_ne!(source(built, "bcm2712-rpi-5-b", &[]), d0);
    assert_eq!(source(built, "bcm2712-rpi-5-b", &["bcm2712d0"]), d0);
}

/// Each overlay in `config.txt` is on the card, and the PoE overlay has the firmware's name too.
pub(crate) fn overlays_are_where_the_firmware_looks(built: &BuiltImage) {
    let config = String::from_utf8(built.file(SLOT_A, "config.txt")).unwrap();
    let names: Vec<_> = config.lines().filter_map(|line| line.strip_prefix("dtoverlay=")).collect();
    assert!(names.contains(&"pi5-board"), "{config}");
    for name in names {
        assert_eq!(overlay(built, name)[..4], [0xd0, 0x0d, 0xfe, 0xed], "{name}");
    }
    assert_eq!(overlay(built, "rpi-poe-plus"), overlay(built, "rpi-poe-plus-hat"));
}

/// The kernel and an initramfs loaded after it end below the panic log.
pub(crate) fn booting_does_not_overwrite_the_panic_log(built: &BuiltImage) {
    let tree = source(built, "bcm2837-rpi-zero-2-w", &["ramoops-pi3"]);
    assert!(tree.contains(&format!("reg = <{RAMOOPS:#x} 0x10000>")), "{tree}");
    let compressed = built.file(SLOT_A, "kernel8.img");
    let mut header = [0; 24];
    std::io::Read::read_exact(&mut flate2::read::GzDecoder::new(&compressed[..]), &mut header)
        .unwrap();
    let kernel = usize::from_le_bytes(header[16..].try_into().unwrap());
    // A Bramble binary and alignment, which the test image lacks.
    let margin = 64 << 20;
    let end = kernel + built.file(SLOT_A, "bramble.cpio").len() + margin;
    assert!(end < RAMOOPS, "{end:#x}");
}

fn overlay(built: &BuiltImage, name: &str) -> Vec<u8> {
    built.file(SLOT_A, &format!("overlays/{name}.dtbo"))
}

/// The sorted source of `tree` with `overlays` applied, without the names of the board and its GPIO lines.
fn source(built: &BuiltImage, tree: &str, overlays: &[&str]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let run = |program: &str, arguments: &[&str]| {
        let output =
            Command::new(program).args(arguments).current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    fs::write(directory.path().join("tree"), built.file(SLOT_A, &format!("{tree}.dtb"))).unwrap();
    for name in overlays {
        fs::write(directory.path().join("overlay"), overlay(built, name)).unwrap();
        run("fdtoverlay", &["-i", "tree", "-o", "tree", "overlay"]);
    }
    let text = run("dtc", &["-q", "-s", "-I", "dtb", "-O", "dts", "tree"]);
    let names = ["gpio-line-names", "Raspberry Pi 5", "raspberrypi,5-model-b"];
    let lines: Vec<_> =
        text.lines().filter(|line| !names.iter().any(|name| line.contains(name))).collect();
    lines.join("\n")
}
