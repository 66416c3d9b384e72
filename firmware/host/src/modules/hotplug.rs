//! Loads drivers for hotplugged devices.
//!
//! USB adapters, including on-board ones on a slow bus, can appear after boot. There is no udev to
//! handle their uevents.

use std::io;

use super::{Coldplug, LoadError, Modules};
use crate::{
    SystemPaths,
    uevents::{Received, Uevents},
};

/// Hotplug handling failed.
#[derive(Debug, thiserror::Error)]
pub enum HotplugError {
    /// There are no modules to load.
    #[error("cannot load drivers for new devices")]
    Modules(#[source] LoadError),
    /// The socket failed.
    #[error("cannot listen for new devices")]
    Listen(#[source] io::Error),
}

/// Loads drivers as devices appear. Blocks forever, so run it on its own thread in the daemon.
pub fn watch(paths: &SystemPaths) -> Result<!, HotplugError> {
    let modules = Modules::of_this_kernel(paths).map_err(HotplugError::Modules)?;
    let mut uevents = Uevents::listen().map_err(HotplugError::Listen)?;
    // Catch up on devices that appeared between boot and the subscription.
    Coldplug::default().load_new(&modules);
    loop {
        match uevents.next().map_err(HotplugError::Listen)? {
            Received::Device(message) => {
                if let Some(modalias) = new_device(message) {
                    // As in coldplug, a failure affects only this device.
                    let _ = modules.load_for(modalias);
                }
            }
            Received::Nothing => {}
            Received::Overflow => drop(Coldplug::default().load_new(&modules)),
        }
    }
}

/// The modalias in an `add` uevent: `add@/devices/…`, then NUL-terminated `KEY=value` pairs.
fn new_device(message: &[u8]) -> Option<&str> {
    let mut fields = message.split(|byte| *byte == 0);
    if !fields.next()?.starts_with(b"add@") {
        return None;
    }
    let value = fields.find_map(|field| field.strip_prefix(b"MODALIAS="))?;
    std::str::from_utf8(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_add_events_with_a_modalias_count() {
        let message = b"add@/devices/usb1\0ACTION=add\0MODALIAS=usb:v0424pEC00\0SEQNUM=7\0";
        assert_eq!(new_device(message), Some("usb:v0424pEC00"));
        assert_eq!(new_device(b"remove@/devices/usb1\0MODALIAS=usb:v0424\0"), None);
        assert_eq!(new_device(b"add@/devices/usb1\0ACTION=add\0"), None);
        assert_eq!(new_device(b""), None);
    }
}
