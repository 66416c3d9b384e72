//! Builds the registry client and the image limits from `[images]` in `bramble.toml`.

use bramble_cluster::chain;
use bramble_config::ImagesConfig;
use bramble_images::{Limits, Proxies, Registries, RegistryOptions};
use bramble_planner::problems::Source;

use crate::HealthWarnings;

/// An unreadable CA file or an invalid proxy raises a health warning and is ignored.
pub fn from_config(config: &ImagesConfig, warnings: &HealthWarnings) -> Registries {
    let mut options = RegistryOptions {
        insecure: config.insecure_registries.clone(),
        mirrors: config.mirrors.clone(),
        authorities: Vec::new(),
        proxies: proxies(config, warnings),
    };
    if let Some(path) = &config.ca
        && let Err(error) = options.add_authorities(path)
    {
        warnings.add(Source::Configuration, format!("[images] ca: {}", chain(&error)));
    }
    Registries::new(options)
}

/// The limits of the image store.
pub fn limits(config: &ImagesConfig) -> Limits {
    let defaults = Limits::default();
    let unpacked_bytes = config.max_unpacked_size.unwrap_or(defaults.unpacked_bytes);
    let archive_bytes = defaults.archive_bytes.max(unpacked_bytes.saturating_mul(2));
    Limits { unpacked_bytes, archive_bytes, ..defaults }
}

/// The configured proxy, or else the one in the environment.
fn proxies(config: &ImagesConfig, warnings: &HealthWarnings) -> Proxies {
    let variable = |name: &str| {
        let value = std::env::var(name).or_else(|_| std::env::var(name.to_ascii_lowercase()));
        value.unwrap_or_default()
    };
    let proxies = match &config.proxy {
        Some(proxy) => Proxies::new(proxy, proxy, &config.no_proxy.join(",")),
        None => {
            let [https, http, none] = ["HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"].map(variable);
            Proxies::new(&https, &http, &none)
        }
    };
    proxies.unwrap_or_else(|error| {
        warnings.add(Source::Configuration, format!("[images] proxy: {}", chain(&error)));
        Proxies::default()
    })
}
