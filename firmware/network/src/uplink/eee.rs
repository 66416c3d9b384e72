//! Turns off Energy-Efficient Ethernet (EEE) on controllers that stall with it.

use std::{fs, path::Path};

use nlink::netlink::{Connection, Ethtool};

/// The Raspberry Pi 5's controller is reported to stop transmitting while EEE is on.
const AFFECTED_DRIVERS: &[&str] = &["macb"];

/// The driver refused the change.
#[derive(Debug, thiserror::Error)]
#[error("failed to turn off Energy-Efficient Ethernet")]
pub(super) struct EeeError(#[source] nlink::netlink::Error);

/// Turns EEE off if the interface's driver is affected. The interface must be up, because `macb`
/// attaches its PHY only then. The setting lasts until the driver is unloaded.
pub(super) async fn disable_if_affected(interface: &str) -> Result<(), EeeError> {
    if is_affected(&Path::new("/sys/class/net").join(interface)) {
        disable(interface).await.map_err(EeeError)?;
    }
    Ok(())
}

fn is_affected(interface: &Path) -> bool {
    let driver = fs::read_link(interface.join("device/driver")).unwrap_or_default();
    AFFECTED_DRIVERS.iter().any(|name| driver.ends_with(name))
}

async fn disable(interface: &str) -> Result<(), nlink::netlink::Error> {
    let connection = Connection::<Ethtool>::new_async().await?;
    match connection.set_eee_by_name(interface, |eee| eee.enabled(false)).await {
        Err(error) if error.is_not_supported() => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::{disable, fs, is_affected};

    #[test]
    fn only_the_driver_of_the_pi_5_is_affected() {
        for (driver, expected) in [(Some("macb"), true), (Some("bcmgenet"), false), (None, false)] {
            let interface = tempfile::tempdir().unwrap();
            if let Some(driver) = driver {
                let device = interface.path().join("device");
                fs::create_dir(&device).unwrap();
                let target = format!("../../bus/platform/drivers/{driver}");
                symlink(target, device.join("driver")).unwrap();
            }
            assert_eq!(is_affected(interface.path()), expected, "{driver:?}");
        }
    }

    /// No virtual interface has EEE, but the kernel validates a request before it asks the driver.
    #[tokio::test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
    async fn the_kernel_accepts_the_request() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("tests run as root");
        disable("lo").await.unwrap();
        assert_eq!(disable("missing0").await.unwrap_err().errno(), Some(nix::libc::ENODEV));
    }
}
