//! What Wi-Fi and Bluetooth need in a Raspberry Pi image.

use crate::{
    builder::{BuiltImage, SLOT_A},
    initramfs::Initramfs,
};

pub(crate) fn supplicant_is_included_with_its_licences(built: &BuiltImage) {
    let initramfs = Initramfs::read(&built.file(SLOT_A, "bramble.cpio"));
    let list = str::from_utf8(initramfs.file("etc/bramble/programs/wpa_supplicant")).unwrap();
    for name in ["/usr/sbin/wpa_supplicant", "/libcrypto.so.3", "/libzstd.so.1"] {
        assert!(list.lines().any(|path| path.ends_with(name)), "{name}: {list}");
    }
    for path in list.lines() {
        assert!(initramfs.file(&path[1..]).starts_with(b"\x7fELF"), "{path}");
    }
    for package in ["wpasupplicant", "libssl3t64", "libc6", "bluez-firmware"] {
        assert!(!initramfs.file(&format!("usr/share/licenses/{package}/copyright")).is_empty());
    }
}

/// The drivers build each file name from a string that they contain.
pub(crate) fn bluetooth_firmware_has_the_names_that_the_drivers_request(built: &BuiltImage) {
    let initramfs = Initramfs::read(&built.file(SLOT_A, "bramble.cpio"));
    let broadcom = ["BCM43430A1", "BCM43430B0", "BCM4345C0", "BCM4345C5"]
        .map(|chip| ("btbcm", chip, format!("brcm/{chip}.hcd")));
    let realtek = ["rtl_bt/rtl8761bu_fw", "rtl_bt/rtl8761bu_config"]
        .map(|stem| ("btrtl", stem, format!("{stem}.bin")));
    for (driver, stem, file) in broadcom.into_iter().chain(realtek) {
        let module = initramfs.module(driver);
        assert!(module.windows(stem.len()).any(|part| part == stem.as_bytes()), "{driver}: {stem}");
        assert!(!initramfs.file(&format!("lib/firmware/{file}")).is_empty());
    }
}
