//! Builds images from the locked packages and verifies them with independent readers. The first run
//! needs network access to fetch the packages.
//!
//! BusyBox replaces the firmware binary, which these tests do not cover.

mod builder;
mod initramfs;
mod overlays;
mod radios;
mod vendor_kernel;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, io::Read};

    use crate::{
        builder::{BuiltImage, SETTINGS_PARTITION, SLOT_A, SLOT_B, repository},
        initramfs::Initramfs,
        overlays, radios,
    };

    #[test]
    fn a_card_for_every_pi_is_made_of_the_packages() {
        let built = BuiltImage::new("rpi");
        for file in ["bootcode.bin", "config.txt", "bramble.toml", "README.txt"] {
            built.file(SETTINGS_PARTITION, file);
        }
        for file in ["start.elf", "fixup.dat", "start4.elf", "fixup4.dat"] {
            built.file(SLOT_A, file);
        }
        overlays::overlays_are_where_the_firmware_looks(&built);
        overlays::d0_overlay_reproduces_the_d0_tree(&built);
        overlays::booting_does_not_overwrite_the_panic_log(&built);
        let settings = String::from_utf8(built.file(SLOT_A, "config.txt")).unwrap();
        assert!(settings.contains("\ninitramfs bramble.cpio followkernel\n"), "{settings}");
        let line = String::from_utf8(built.file(SLOT_A, "cmdline.txt")).unwrap();
        assert!(line.contains("panic=") && line.lines().count() == 1, "{line}");
        let modules = Initramfs::read(&built.file(SLOT_A, "bramble.cpio")).modules();
        // No device tree or dependency names these two.
        assert!(modules.contains_key("bramble_firmware") && modules.contains_key("cpufreq_dt"));
        radios::supplicant_is_included_with_its_licences(&built);
        radios::bluetooth_firmware_has_the_names_that_the_drivers_request(&built);
        assert_board_support(&built, "raspberry-pi-");
        assert_fits_zstd_window(&built);
        assert_slots_match(&built);
    }

    #[test]
    fn a_card_is_built_on_a_fixture_of_raspberry_pis_kernel() {
        crate::vendor_kernel::lock_and_build();
    }

    #[test]
    fn an_image_for_emulated_arm_is_made_of_the_packages() {
        let built = BuiltImage::new("qemu-arm64");
        assert_board_support(&built, "qemu-arm64");
        assert_slots_match(&built);
        assert_compressed_matches(&built, "qemu-arm64");
    }

    #[test]
    fn an_image_for_an_emulated_pc_is_made_of_the_packages() {
        let built = BuiltImage::new("qemu-x86_64");
        assert_board_support(&built, "qemu-x86_64");
        assert_slots_match(&built);
        assert_eq!(built.file(SLOT_A, "kernel8.img")[0x202..0x206], *b"HdrS");
    }

    /// The second slot is deduplicated only if the first fits zstd's window.
    fn assert_fits_zstd_window(built: &BuiltImage) {
        // A 24 MB binary compresses to less than half.
        const FIRMWARE_BYTES: usize = 12_000_000;
        let bytes: usize =
            built.names(SLOT_A).iter().map(|name| built.file(SLOT_A, name).len()).sum();
        assert!(bytes + FIRMWARE_BYTES < 1 << bramble_host::disk::IMAGE_WINDOW_LOG, "{bytes}");
    }

    /// The compressed image matches the raw one and has a checksum file.
    fn assert_compressed_matches(built: &BuiltImage, board: &str) {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path().join("card.img.zst");
        crate::builder::build(board, &["--profile", "quick", "--out", out.to_str().unwrap()]);
        let mut image = Vec::new();
        let mut decoder = zstd::Decoder::new(fs::File::open(&out).unwrap()).unwrap();
        decoder.read_to_end(&mut image).unwrap();
        assert!(image == built.image);
        let checksum = fs::read_to_string(directory.path().join("card.img.zst.sha256")).unwrap();
        let digest = ring::digest::digest(&ring::digest::SHA256, &fs::read(&out).unwrap());
        assert_eq!(checksum, format!("{}  card.img.zst\n", hex::encode(digest)));
    }

    /// The image has every module, device tree and firmware file in the profiles, and all module
    /// dependencies.
    fn assert_board_support(built: &BuiltImage, prefix: &str) {
        let initramfs = Initramfs::read(&built.file(SLOT_A, "bramble.cpio"));
        for path in ["init", "sbin/e2fsck", "etc/bramble/data.ext4.gz", "etc/bramble/boot.modules"]
        {
            assert!(!initramfs.file(path).is_empty(), "{path}");
        }
        for path in ["usr/lib/drbd/drbdsetup-84", "usr/sbin/drbdmeta", "usr/sbin/mke2fs"] {
            assert!(initramfs.file(path).starts_with(b"\x7fELF"), "{path}");
        }
        for package in ["drbd-utils", "e2fsprogs", "libc6"] {
            assert!(!initramfs.file(&format!("usr/share/licenses/{package}/copyright")).is_empty());
        }
        assert_eq!(initramfs.file("etc/bramble/version"), b"9.8.7\n");
        assert_eq!(initramfs.file("etc/bramble/trust/current.pub"), b"a key\n");
        let modules = initramfs.modules();
        let builtin = initramfs.builtin();
        let has_module = |name: &String| {
            let name = name.replace('-', "_");
            modules.contains_key(&name) || builtin.contains(&name)
        };
        for (file, board) in boards(prefix) {
            let values_of = |key: &str| -> Vec<String> {
                let values = board[key].as_array().unwrap();
                values.iter().map(|value| value.as_str().unwrap().to_owned()).collect()
            };
            for name in values_of("modules") {
                assert!(has_module(&name), "{file}: module {name}");
            }
            for name in values_of("firmware") {
                assert!(!initramfs.file(&format!("lib/firmware/{name}")).is_empty(), "{file}");
            }
            for name in values_of("dtb") {
                let tree = built.file(SLOT_A, &format!("{name}.dtb"));
                assert_eq!(tree[..4], [0xd0, 0x0d, 0xfe, 0xed], "{file}: {name}");
                let is_in_tree =
                    |it: &String| String::from_utf8_lossy(&tree).contains(&format!("{it}\0"));
                assert!(
                    values_of("compatible").iter().any(is_in_tree),
                    "{file} does not match {name}"
                );
            }
        }
        let boot = String::from_utf8(initramfs.file("etc/bramble/boot.modules").to_vec()).unwrap();
        assert!(boot.lines().all(|name| has_module(&name.to_owned())), "{boot}");
        let paths: BTreeSet<&String> = modules.values().map(|module| &module.path).collect();
        for module in modules.values() {
            for dependency in &module.dependencies {
                assert!(paths.contains(dependency), "{} needs {dependency}", module.path);
            }
        }
    }

    fn assert_slots_match(built: &BuiltImage) {
        let names = built.names(SLOT_A);
        assert_eq!(names, built.names(SLOT_B));
        // Earlier releases write an update to either slot unchanged, so it must name neither.
        let line = String::from_utf8(built.slot_file("cmdline.txt")).unwrap();
        assert!(!line.contains("bramble.slot"), "{line}");
        for (slot, letter) in [(SLOT_A, 'a'), (SLOT_B, 'b')] {
            let expected = format!("{} bramble.slot={letter}\n", line.trim());
            assert_eq!(built.file(slot, "cmdline.txt"), expected.as_bytes());
        }
        for name in names.into_iter().filter(|name| name != "cmdline.txt") {
            assert!(built.file(SLOT_A, &name) == built.file(SLOT_B, &name), "{name}");
            assert!(built.file(SLOT_A, &name) == built.slot_file(&name), "{name}");
        }
        assert_eq!(built.label(SETTINGS_PARTITION), "BRAMBLE");
        assert_eq!(built.label(SLOT_A), "BRAMBLE-A");
        assert_eq!(built.label(SLOT_B), "BRAMBLE-B");
        assert_eq!(built.file(SETTINGS_PARTITION, "autoboot.txt").len(), 512);
    }

    fn boards(prefix: &str) -> Vec<(String, toml::Table)> {
        let listing = fs::read_dir(repository().join("hardware")).unwrap();
        let paths = listing.map(|entry| entry.unwrap().path());
        let boards: Vec<_> = paths
            .filter(|path| path.extension().is_some_and(|kind| kind == "toml"))
            .map(|path| (path.file_stem().unwrap().to_string_lossy().into_owned(), path))
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(name, path)| (name, toml::from_str(&fs::read_to_string(path).unwrap()).unwrap()))
            .collect();
        assert!(!boards.is_empty());
        boards
    }
}
