//! The environment variables of legacy links (`--link some-mysql:mysql`), which older programs use
//! for service discovery.

use std::net::IpAddr;

use crate::{container::Container, engine::Engine, networks::BRIDGE};

/// Variables that are not passed to a linking container.
const EXCLUDED_VARIABLES: [&str; 2] = ["HOME", "PATH"];

impl Engine {
    /// The variables for a container that is about to run.
    pub(crate) fn link_variables(&self, container: &Container) -> Vec<String> {
        // User-defined networks provide only DNS names.
        if !["", "default", BRIDGE].contains(&container.host.network_mode.as_str()) {
            return Vec::new();
        }
        let links = container.host.links.iter().filter_map(|link| {
            let (name, alias) = link.split_once(':').unwrap_or((link, link));
            let other = self.find(name.trim_start_matches('/')).ok()?;
            let linked = self.networks().container(other.state.run)?;
            let ip =
                linked.attachments.iter().map(|attachment| attachment.ip).find(IpAddr::is_ipv4)?;
            let alias = alias.rsplit('/').next().unwrap_or(alias);
            Some(variables(&container.name, alias, &other, ip))
        });
        links.flatten().collect()
    }
}

fn variables(name: &str, alias: &str, other: &Container, ip: IpAddr) -> Vec<String> {
    let prefix = alias.to_uppercase().replace('-', "_");
    let mut all = vec![format!("{prefix}_NAME=/{name}/{alias}")];
    let ports = other.config.exposed_ports.iter().filter_map(|port| {
        let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
        Some((number.parse::<u16>().ok()?, protocol))
    });
    let mut ports: Vec<(u16, &str)> = ports.collect();
    ports.sort_by_key(|(number, protocol)| (*protocol != "tcp", *number));
    if let Some((number, protocol)) = ports.first() {
        all.push(format!("{prefix}_PORT={protocol}://{ip}:{number}"));
    }
    for (number, protocol) in ports {
        let port = format!("{prefix}_PORT_{number}_{}", protocol.to_uppercase());
        all.push(format!("{port}={protocol}://{ip}:{number}"));
        all.push(format!("{port}_ADDR={ip}"));
        all.push(format!("{port}_PORT={number}"));
        all.push(format!("{port}_PROTO={protocol}"));
    }
    let inherited = other.config.env.iter().filter_map(|variable| variable.split_once('='));
    let inherited = inherited.filter(|(key, _)| !EXCLUDED_VARIABLES.contains(key));
    all.extend(inherited.map(|(key, value)| format!("{prefix}_ENV_{key}={value}")));
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_legacy_link_sets_environment_variables() {
        let config = json!({
            "ExposedPorts": {"33060/tcp": {}, "3306/tcp": {}},
            "Env": ["PATH=/bin", "MYSQL_ROOT_PASSWORD=a=b"],
        });
        let other =
            Container { config: serde_json::from_value(config).unwrap(), ..Container::default() };
        let environment = variables("blog", "my-sql", &other, IpAddr::from([172, 17, 0, 2]));
        assert_eq!(
            environment[..3],
            [
                "MY_SQL_NAME=/blog/my-sql",
                "MY_SQL_PORT=tcp://172.17.0.2:3306",
                "MY_SQL_PORT_3306_TCP=tcp://172.17.0.2:3306",
            ]
        );
        assert!(environment.contains(&"MY_SQL_PORT_33060_TCP_ADDR=172.17.0.2".to_owned()));
        assert_eq!(environment.last().unwrap(), "MY_SQL_ENV_MYSQL_ROOT_PASSWORD=a=b");
    }
}
