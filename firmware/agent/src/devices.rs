//! The devices of this board: what the cluster is told of them, and how containers get them.

use std::{io, sync::Arc, thread, time::Duration};

use bramble_cluster::{BoardDevice, DeviceUse, TaskPrivileges};
use bramble_containers::{Device, Namespace, Privileges, Sharing};
use bramble_host::{Announcements, Places, Sources, devices};
use tokio::sync::watch;

/// What is plugged in is announced in parts, and then its drivers are loaded.
const SETTLE: Duration = Duration::from_millis(300);

/// The devices of this board, as they are now.
pub(crate) type Devices = watch::Receiver<Arc<Vec<BoardDevice>>>;

/// What looks for this board's devices.
pub(crate) struct WatchedDevices {
    places: Places,
    known: watch::Sender<Arc<Vec<BoardDevice>>>,
}

impl WatchedDevices {
    /// Looks once.
    pub(crate) fn look(sources: &Sources) -> Self {
        let places = Places { sources: sources.clone(), ..Places::default() };
        let known = watch::Sender::new(Arc::new(devices::devices(&places)));
        Self { places, known }
    }

    pub(crate) fn subscribe(&self) -> Devices {
        self.known.subscribe()
    }

    /// Looks again whenever the kernel announces something, until nobody wants to know. `names_them` where
    /// nobody else gives devices their lasting names. A thread listens: the kernel's announcements come by
    /// no other way.
    pub(crate) fn keep_watch(self, names_them: bool) {
        let thread = thread::Builder::new().name("devices".to_owned()).stack_size(256 * 1024);
        let begun = thread.spawn(move || {
            if let Err(error) = self.listen(names_them) {
                tracing::warn!(%error, "failed to watch for hotplugged devices");
            }
        });
        if let Err(error) = begun {
            tracing::warn!(%error, "hotplugged devices will not be detected");
        }
    }

    fn listen(&self, names_them: bool) -> io::Result<()> {
        let mut announcements = Announcements::listen()?;
        while !self.known.is_closed() {
            let found = Arc::new(devices::devices(&self.places));
            if names_them && let Err(error) = devices::link(&self.places, &found) {
                tracing::warn!(%error, "failed to create persistent device names");
            }
            let is_news =
                |known: &mut Arc<_>| std::mem::replace(known, Arc::clone(&found)) != found;
            self.known.send_if_modified(is_news);
            announcements.wait_for_change(SETTLE)?;
        }
        Ok(())
    }
}

/// What a task's container may do on this board; what the board lacks, in a person's words.
pub(crate) fn privileges(
    asked: &TaskPrivileges,
    known: &[BoardDevice],
) -> Result<(Privileges, Sharing), String> {
    let device = |used: &DeviceUse| {
        let source = used.source.find(known);
        let source =
            source.ok_or_else(|| format!("device {} not found on this node", used.source))?;
        let target = if used.target.is_empty() { source } else { used.target.as_str() };
        Ok(Device { source: source.into(), target: target.into(), access: used.access.clone() })
    };
    // Nothing is hidden from who may do everything.
    let nothing_hidden = asked.is_privileged.then(Vec::new);
    let privileges = Privileges {
        is_privileged: asked.is_privileged,
        is_unconfined: asked.is_unconfined,
        has_no_new_privileges: asked.has_no_new_privileges,
        devices: asked.devices.iter().map(device).collect::<Result<_, String>>()?,
        device_rules: Vec::new(),
        masked_paths: nothing_hidden.clone(),
        read_only_paths: nothing_hidden,
    };
    let namespace = |is_shared| if is_shared { Namespace::Board } else { Namespace::Own };
    let sharing = Sharing {
        processes: namespace(asked.shares_processes),
        ipc: namespace(asked.shares_memory),
        hostname: Namespace::Own,
    };
    Ok((privileges, sharing))
}

#[cfg(test)]
mod tests {
    use bramble_cluster::UsbDevice;

    use super::*;

    #[test]
    fn a_container_gets_what_is_plugged_in_at_the_path_that_it_knows() {
        let stick = BoardDevice {
            path: "/dev/ttyUSB3".to_owned(),
            usb: Some(UsbDevice { vendor: 0x10c4, product: 0xea60, serial: String::new() }),
            ..BoardDevice::default()
        };
        let mut asked = TaskPrivileges { shares_processes: true, ..TaskPrivileges::default() };
        asked.devices =
            ["usb:10c4:ea60:/dev/zigbee:rw", "/dev/fuse"].map(|it| it.parse().unwrap()).into();
        let (privileges, sharing) = privileges(&asked, &[stick]).unwrap();
        let device = |source: &str, target: &str, access: &str| Device {
            source: source.into(),
            target: target.into(),
            access: access.to_owned(),
        };
        assert_eq!(
            privileges.devices,
            [device("/dev/ttyUSB3", "/dev/zigbee", "rw"), device("/dev/fuse", "/dev/fuse", "rwm")]
        );
        assert_eq!((sharing.processes, sharing.ipc), (Namespace::Board, Namespace::Own));
        let missing = super::privileges(&asked, &[]).unwrap_err();
        assert_eq!(missing, "device usb:10c4:ea60 not found on this node");
    }
}
