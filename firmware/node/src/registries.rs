//! Builds the registry client and the image limits from `[images]` in `bramble.toml`.

use std::error::Error;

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
        proxies: proxies(config, environment_variable).unwrap_or_else(|error| {
            warnings.add(Source::Configuration, format!("[images] proxy: {}", chain(&error)));
            Proxies::default()
        }),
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

/// The value of a variable in upper or lower case, or an empty string.
fn environment_variable(name: &str) -> String {
    let value = std::env::var(name).or_else(|_| std::env::var(name.to_ascii_lowercase()));
    value.unwrap_or_default()
}

/// The configured proxy, or else the one in the environment.
fn proxies(config: &ImagesConfig, variable: fn(&str) -> String) -> Result<Proxies, impl Error> {
    let exceptions = config.no_proxy.join(",");
    match &config.proxy {
        Some(proxy) => Proxies::new(proxy, proxy, &exceptions),
        None => {
            let exceptions = format!("{},{exceptions}", variable("NO_PROXY"));
            Proxies::new(&variable("HTTPS_PROXY"), &variable("HTTP_PROXY"), &exceptions)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_exceptions_also_apply_to_the_proxy_of_the_environment() {
        let config = ImagesConfig { no_proxy: vec![".home".into()], ..ImagesConfig::default() };
        let variable = |name: &str| match name {
            "NO_PROXY" => "nas".to_owned(),
            _ => "http://proxy:3128".to_owned(),
        };
        let expected = Proxies::new("http://proxy:3128", "http://proxy:3128", "nas,.home");
        assert_eq!(proxies(&config, variable).unwrap(), expected.unwrap());
    }
}
