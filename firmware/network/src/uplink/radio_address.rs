//! Gives a Wi-Fi adapter without a MAC address of its own a unique one.
//!
//! A Pi 5's bootloader supplies the address only through Raspberry Pi's own device tree. With the
//! mainline tree, every board would use the placeholder in the radio's firmware files.

use ring::digest::{SHA256, digest};

use super::kernel::Link;
use crate::dhcp::message::HardwareAddress;

const SERIAL_NUMBER: &str = "/proc/device-tree/serial-number";
/// The `macaddr` values in the image's `brcmfmac*.txt`.
const PLACEHOLDERS: [HardwareAddress; 2] =
    [[0xb8, 0x27, 0xeb, 0x74, 0xf2, 0x6c], [0x00, 0x90, 0x4c, 0xc5, 0x12, 0x38]];

pub(super) fn is_placeholder(link: &Link) -> bool {
    link.hardware.is_some_and(|address| PLACEHOLDERS.contains(&address))
}

/// This board's address. Without a serial number, it is random.
pub(super) fn unique() -> HardwareAddress {
    let serial = std::fs::read(SERIAL_NUMBER).unwrap_or_default();
    if serial.iter().all(|byte| matches!(byte, 0 | b'0')) {
        return derive(&getrandom::u64().unwrap_or_default().to_le_bytes());
    }
    derive(&serial)
}

/// A locally administered unicast address. DHCP reservations depend on it never changing.
fn derive(serial: &[u8]) -> HardwareAddress {
    let mut address = [0x02; 6];
    address[1..].copy_from_slice(&digest(&SHA256, serial).as_ref()[..5]);
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_stable_and_differs_between_nodes() {
        assert_eq!(derive(b"abc"), [0x02, 0xba, 0x78, 0x16, 0xbf, 0x8f]);
        assert_ne!(derive(b"10000000deadbeef\0"), derive(b"20000000deadbeef\0"));
    }
}
