//! Discovers this node's devices for the cluster, and maps them into containers.

use std::{io, sync::Arc, thread, time::Duration};

use bramble_cluster::{DeviceUse, NodeDevice};
use bramble_host::{Sources, SystemPaths, Uevents, devices};
use bramble_workload::DeviceMapping;
use tokio::sync::watch;

/// A hotplugged device produces several uevents, and its drivers load afterwards.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// This node's current devices.
pub(crate) type Devices = watch::Receiver<Arc<Vec<NodeDevice>>>;

/// Watches this node's devices.
pub(crate) struct WatchedDevices {
    paths: SystemPaths,
    known: watch::Sender<Arc<Vec<NodeDevice>>>,
}

impl WatchedDevices {
    /// Performs the initial scan.
    pub(crate) fn scan(sources: &Sources) -> Self {
        let paths = SystemPaths { sources: sources.clone(), ..SystemPaths::default() };
        let known = watch::Sender::new(Arc::new(devices::devices(&paths)));
        Self { paths, known }
    }

    pub(crate) fn subscribe(&self) -> Devices {
        self.known.subscribe()
    }

    /// Rescans on each uevent until no subscriber is left. Set `creates_symlinks` if there is no udev to
    /// create persistent device names. Reading uevents blocks, so it needs a thread.
    pub(crate) fn watch_uevents(self, creates_symlinks: bool) {
        let thread = thread::Builder::new().name("devices".to_owned()).stack_size(256 * 1024);
        let spawned = thread.spawn(move || {
            if let Err(error) = self.listen(creates_symlinks) {
                tracing::warn!(%error, "failed to watch for hotplugged devices");
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "hotplugged devices will not be detected");
        }
    }

    fn listen(&self, creates_symlinks: bool) -> io::Result<()> {
        let mut uevents = Uevents::listen()?;
        while !self.known.is_closed() {
            let found = Arc::new(devices::devices(&self.paths));
            if creates_symlinks && let Err(error) = devices::link(&self.paths, &found) {
                tracing::warn!(%error, "failed to create persistent device names");
            }
            let replace =
                |known: &mut Arc<_>| std::mem::replace(known, Arc::clone(&found)) != found;
            self.known.send_if_modified(replace);
            uevents.wait_for_change(SETTLE_TIME)?;
        }
        Ok(())
    }
}

/// Finds the devices that a task uses among those of this node.
pub(crate) fn resolve(
    used: &[DeviceUse],
    known: &[NodeDevice],
) -> Result<Vec<DeviceMapping>, String> {
    let device = |used: &DeviceUse| {
        let source = used.source.find(known);
        let source =
            source.ok_or_else(|| format!("device {} not found on this node", used.source))?;
        let target = if used.target.is_empty() { source } else { used.target.as_str() };
        Ok(DeviceMapping {
            path_on_host: source.to_owned(),
            path_in_container: target.to_owned(),
            cgroup_permissions: used.access.clone(),
        })
    };
    used.iter().map(device).collect()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::UsbDevice;

    use super::*;

    #[test]
    fn a_hotplugged_device_is_mapped_to_the_requested_path() {
        let dongle = NodeDevice {
            path: "/dev/ttyUSB3".to_owned(),
            usb: Some(UsbDevice { vendor: 0x10c4, product: 0xea60, serial: String::new() }),
            ..NodeDevice::default()
        };
        let used = ["usb:10c4:ea60:/dev/zigbee:rw", "/dev/fuse"].map(|it| it.parse().unwrap());
        let device = |source: &str, target: &str, access: &str| DeviceMapping {
            path_on_host: source.into(),
            path_in_container: target.into(),
            cgroup_permissions: access.to_owned(),
        };
        assert_eq!(
            resolve(&used, &[dongle]).unwrap(),
            [device("/dev/ttyUSB3", "/dev/zigbee", "rw"), device("/dev/fuse", "/dev/fuse", "rwm")]
        );
        let missing = resolve(&used, &[]).unwrap_err();
        assert_eq!(missing, "device usb:10c4:ea60 not found on this node");
    }
}
