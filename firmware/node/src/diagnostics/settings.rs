//! The settings that a report shows. A setting that is not listed here is left out.

use std::collections::BTreeMap;

use bramble_config::Config;

use super::redactor::{REDACTED, Redactor};

/// The settings that have a value, as `section.key`. A credential only shows that it is set.
pub(super) fn allowed(config: &Config) -> BTreeMap<String, String> {
    let Config { board, cluster, network, images, .. } = config;
    let hidden = |is_set: bool| list(is_set.then_some(REDACTED));
    let mut settings = vec![
        ("api.listen", list(config.api.listen)),
        ("board.config_txt", list(&board.config_txt)),
        ("board.graphics", list(board.graphics)),
        ("board.hostname", list(&board.hostname)),
        ("board.interfaces", list(&board.interfaces)),
        ("board.kernel_arguments", list(&board.kernel_arguments)),
        ("board.labels", list(board.labels.keys())),
        ("board.listen", list(board.listen)),
        ("board.overlays", list(&board.overlays)),
        ("cluster.ask", list(cluster.ask)),
        ("cluster.join", list(&cluster.join)),
        ("cluster.key", hidden(cluster.key.is_some())),
        ("cluster.token", hidden(cluster.token.is_some())),
        ("images.ca", list(images.ca.as_ref().map(|path| path.display()))),
        ("images.insecure_registries", list(&images.insecure_registries)),
        ("images.max_unpacked_size", list(images.max_unpacked_size)),
        ("images.mirrors", list(&images.mirrors)),
        ("images.no_proxy", list(&images.no_proxy)),
        ("images.proxy", list(&images.proxy)),
        (
            "network.address",
            list(network.address.map(|it| format!("{}/{}", it.address, it.prefix))),
        ),
        ("network.address_shared", list(network.address_shared)),
        ("network.dns", list(&network.dns)),
        ("network.gateway", list(network.gateway)),
        ("network.interface", list(&network.interface)),
        ("network.method", list(network.method.map(|it| format!("{it:?}").to_lowercase()))),
        ("network.vlan", list(network.vlan)),
        ("owner.password", hidden(config.owner.password.is_some())),
        ("time.servers", list(&config.time.servers)),
    ];
    if let Some(wifi) = &config.wifi {
        settings.extend([
            ("wifi.country", list(&wifi.country)),
            ("wifi.hidden", wifi.hidden.to_string()),
            ("wifi.password", hidden(wifi.password.is_some())),
            ("wifi.ssid", hidden(true)),
        ]);
    }
    if let Some(mqtt) = &config.mqtt {
        settings.extend([
            ("mqtt.broker", list(mqtt.broker.map(|it| format!("{it:?}").to_lowercase()))),
            ("mqtt.ca", list(mqtt.ca.as_ref().map(|path| path.display()))),
            ("mqtt.commands", mqtt.commands.to_string()),
            ("mqtt.password", hidden(mqtt.password.is_some())),
            ("mqtt.updates", hidden(mqtt.updates.is_some())),
            ("mqtt.url", mqtt.url.clone()),
            ("mqtt.username", hidden(mqtt.username.is_some())),
        ]);
    }
    settings.retain(|(_, value)| !value.is_empty());
    // URLs may carry user information.
    let redactor = Redactor::default();
    settings.into_iter().map(|(key, value)| (key.to_owned(), redactor.redact(&value))).collect()
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}
