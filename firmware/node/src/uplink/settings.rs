//! Translates the configuration into network settings.

use bramble_config::{Config, Method};
use bramble_network::uplink::{self, Settings, Wifi};
use bramble_peering::Interfaces;

/// The settings of the uplink.
pub(super) fn uplink(config: &Config, hostname: &str) -> Settings {
    let mut settings = Settings::new(hostname);
    let network = &config.network;
    settings.method = match (network.method(), network.address) {
        (Method::Static, Some(own)) => uplink::Method::Static {
            address: own.address,
            prefix: own.prefix,
            gateway: network.gateway,
        },
        _ => uplink::Method::Dhcp,
    };
    settings.interface.clone_from(&network.interface);
    settings.vlan = network.vlan;
    settings.dns.clone_from(&network.dns);
    settings.wifi = config.wifi.as_ref().map(|wifi| Wifi {
        ssid: wifi.ssid.clone(),
        passphrase: wifi.password.clone(),
        country: wifi.country.clone(),
        hidden: wifi.hidden,
    });
    settings
}

/// The interfaces on which other nodes are discovered.
pub fn discovery_interfaces(config: &Config) -> Interfaces {
    match (config.board.interfaces.as_slice(), config.network.vlan) {
        ([], None) => Interfaces::Physical,
        ([], Some(vlan)) => Interfaces::Tagged(vlan),
        (names, _) => Interfaces::Named(names.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Config {
        let (config, problems) = Config::read_lenient(text);
        assert!(problems.is_empty(), "{problems:?}");
        config
    }

    #[test]
    fn a_static_address_keeps_its_prefix_and_gateway() {
        let config =
            read("[network]\naddress = \"10.0.0.7/16\"\ngateway = \"10.0.0.1\"\nvlan = 12\n");
        let settings = uplink(&config, "kitchen");
        let uplink::Method::Static { address, prefix, gateway } = settings.method else {
            panic!("{settings:?}");
        };
        assert_eq!((address.to_string().as_str(), prefix), ("10.0.0.7", 16));
        assert_eq!(gateway, Some([10, 0, 0, 1].into()));
        assert_eq!(discovery_interfaces(&config), Interfaces::Tagged(12));
    }

    #[test]
    fn a_network_without_a_password_is_open() {
        let wifi = uplink(&read("[wifi]\nssid = 'guests'\n"), "kitchen").wifi.unwrap();
        assert_eq!((wifi.ssid.as_str(), wifi.passphrase), ("guests", None));
    }

    #[test]
    fn the_default_is_dhcp_on_every_interface() {
        let config = read("");
        assert_eq!(uplink(&config, "kitchen"), Settings::new("kitchen"));
        assert_eq!(discovery_interfaces(&config), Interfaces::Physical);
    }
}
