//! Selects the uplink interfaces.

use super::{kernel::Link, settings::Settings};

/// The kernel's limit on interface names.
const NAME_MAX: usize = 15;

/// The selected interfaces and any problems with the settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ChosenInterfaces {
    /// The indexes of the wired interfaces.
    pub(super) wired: Vec<u32>,
    /// The index of the Wi-Fi adapter.
    pub(super) wireless: Option<u32>,
    /// Messages for the administrator.
    pub(super) problems: Vec<String>,
}

impl ChosenInterfaces {
    /// Selects from `links`. `is_wireless` classifies an interface by name.
    pub(super) fn new(
        links: &[Link],
        settings: &Settings,
        is_wireless: impl Fn(&str) -> bool,
    ) -> Self {
        let mut choice = Self::default();
        for link in links {
            let is_named = settings.interface.as_deref() == Some(&link.name);
            let is_hardware = link.hardware.is_some() && link.kind.is_none() && !link.is_loopback;
            if is_wireless(&link.name) {
                if settings.wifi.is_some() && choice.wireless.is_none() {
                    choice.wireless = Some(link.index);
                }
            } else if is_named || (settings.interface.is_none() && is_hardware) {
                // A bridge port has no address of its own.
                if link.hardware.is_some() && link.master.is_none() {
                    choice.wired.push(link.index);
                }
            }
        }
        if let Some(name) = settings.interface.as_deref()
            && choice.wired.is_empty()
        {
            choice.problems.push(format!(
                "[network] interface: wired interface \"{name}\" not found; available: {}",
                names(links)
            ));
        }
        if settings.wifi.is_some() && choice.wireless.is_none() {
            choice
                .problems
                .push("this node has no working Wi-Fi adapter, so [wifi] is not used".into());
        }
        choice
    }
}

fn names(links: &[Link]) -> String {
    let names: Vec<_> = links
        .iter()
        .filter(|link| link.hardware.is_some() && link.kind.is_none())
        .map(|link| link.name.as_str())
        .collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// The name of a VLAN interface.
pub(super) fn vlan_name(parent: &str, vlan: u16) -> String {
    let name = format!("{parent}.{vlan}");
    if name.len() <= NAME_MAX { name } else { format!("vlan{vlan}") }
}

#[cfg(test)]
mod tests {
    use super::{ChosenInterfaces, vlan_name};
    use crate::uplink::{
        kernel::Link,
        settings::{Settings, Wifi},
    };

    fn link(index: u32, name: &str, kind: Option<&str>) -> Link {
        Link {
            index,
            name: name.to_owned(),
            hardware: (name != "lo").then_some([2, 0, 0, 0, 0, 1]),
            is_up: true,
            has_carrier: true,
            is_loopback: name == "lo",
            kind: kind.map(str::to_owned),
            parent: None,
            master: None,
        }
    }

    fn node() -> Vec<Link> {
        vec![
            link(1, "lo", None),
            link(2, "eth0", None),
            link(3, "wlan0", None),
            link(4, "bramble0", Some("bridge")),
            link(5, "eth1", None),
        ]
    }

    fn choose(settings: &Settings) -> ChosenInterfaces {
        ChosenInterfaces::new(&node(), settings, |name| name.starts_with("wlan"))
    }

    #[test]
    fn every_wired_interface_is_used_unless_one_is_named() {
        let mut settings = Settings::new("board");
        assert_eq!(choose(&settings).wired, [2, 5]);
        settings.interface = Some("eth1".to_owned());
        assert_eq!(choose(&settings).wired, [5]);
        settings.interface = Some("bramble0".to_owned());
        assert_eq!(choose(&settings).wired, [4], "a named interface is always used");
    }

    #[test]
    fn a_missing_interface_is_reported() {
        let settings = Settings { interface: Some("enp3s0".into()), ..Settings::new("board") };
        let choice = choose(&settings);
        assert_eq!(choice.wired, [0_u32; 0]);
        assert!(choice.problems[0].contains("enp3s0"));
        assert!(choice.problems[0].ends_with("available: eth0, wlan0, eth1"));
    }

    #[test]
    fn a_wifi_adapter_is_used_only_if_wifi_is_configured() {
        let mut settings = Settings::new("board");
        assert_eq!(choose(&settings).wireless, None);
        settings.wifi = Some(Wifi {
            ssid: "home".into(),
            passphrase: Some("long enough".into()),
            country: None,
            hidden: false,
        });
        assert_eq!(choose(&settings).wireless, Some(3));
        let without = ChosenInterfaces::new(&node()[..2], &settings, |_| false);
        assert_eq!(without.problems.len(), 1);
    }

    #[test]
    fn a_vlan_is_named_after_its_parent_if_that_fits() {
        assert_eq!(vlan_name("eth0", 10), "eth0.10");
        assert_eq!(vlan_name("enx001122334455", 4094), "vlan4094");
    }
}
