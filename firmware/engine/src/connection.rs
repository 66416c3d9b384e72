//! Connects running or stopped containers to networks, and disconnects them.

use bramble_cluster::ContainerId;

use crate::{
    container::Container,
    endpoint::Endpoint,
    engine::Engine,
    error::EngineError,
    id::Id,
    networks::{JoinRequest, NetworkRequest},
};

/// The network request of a running or starting container.
pub(crate) fn join_request(container: &Container) -> Result<JoinRequest, EngineError> {
    let Container { id, name, config, host, endpoints, .. } = container;
    let mut names = vec![name.clone(), id.short()];
    if !config.hostname.is_empty() && !names.contains(&config.hostname) {
        names.push(config.hostname.clone());
    }
    let run: ContainerId = container.state.run;
    let resolvers = host.dns.iter().filter_map(|server| server.parse().ok()).collect();
    let (container, request) = (id.to_string(), NetworkRequest::read(config, host, endpoints)?);
    Ok(JoinRequest { run, container, names, request, resolvers })
}

impl Engine {
    /// Connects a container to a network.
    ///
    /// # Errors
    /// If it is already connected, its network mode forbids it, or the endpoint cannot be
    /// allocated.
    pub async fn connect(
        &self,
        id: Id,
        network: &str,
        endpoint: Endpoint,
    ) -> Result<(), EngineError> {
        let _guard = self.lock(id).await?;
        let container = self.get(id)?;
        match container.host.network_mode.as_str() {
            "none" => {
                return Err(EngineError::Forbidden(
                    "container cannot be connected to multiple networks with one of the networks in \
                     private (none) mode"
                        .to_owned(),
                ));
            }
            mode if mode == "host" || mode.starts_with("container:") => {
                return Err(EngineError::Forbidden(
                    "container sharing network namespace with another container or host cannot be \
                     connected to any other network"
                        .to_owned(),
                ));
            }
            _ => {}
        }
        if self.endpoint_key(&container, network).is_some() {
            return Err(EngineError::Forbidden(format!(
                "endpoint with name {} already exists in network {network}",
                container.name
            )));
        }
        let add_endpoint = |container: &mut Container| {
            container.endpoints.insert(network.to_owned(), endpoint);
        };
        self.update_endpoints(&container, add_endpoint).await
    }

    /// Disconnects a container from a network.
    ///
    /// # Errors
    /// If it is not connected.
    pub async fn disconnect(&self, id: Id, network: &str) -> Result<(), EngineError> {
        let _guard = self.lock(id).await?;
        let container = self.get(id)?;
        let Some(key) = self.endpoint_key(&container, network) else {
            return Err(EngineError::Forbidden(format!(
                "container {} is not connected to network {network}",
                container.name
            )));
        };
        let remove_endpoint = |container: &mut Container| {
            container.endpoints.remove(&key);
        };
        self.update_endpoints(&container, remove_endpoint).await
    }

    /// Removes the link that a container has under `alias`.
    ///
    /// # Errors
    /// If it has no such link.
    pub async fn remove_link(&self, id: Id, alias: &str) -> Result<(), EngineError> {
        let _guard = self.lock(id).await?;
        let container = self.get(id)?;
        // A link is `name`, `name:alias` or `/name:/container/alias`.
        let has_alias = |link: &String| link.rsplit([':', '/']).next() == Some(alias);
        if !container.host.links.iter().any(has_alias)
            && !container.endpoints.values().any(|it| it.links.iter().any(has_alias))
        {
            return Err(EngineError::not_found(format!("{}/{alias}", container.name)));
        }
        let unlink = |container: &mut Container| {
            container.host.links.retain(|link| !has_alias(link));
            for endpoint in container.endpoints.values_mut() {
                endpoint.links.retain(|link| !has_alias(link));
            }
        };
        self.update_endpoints(&container, unlink).await
    }

    /// The key (name or ID) under which a container's record lists a network.
    fn endpoint_key(&self, container: &Container, network: &str) -> Option<String> {
        let networks = self.networks();
        let id = |name: &str| {
            let local = networks.find(name).map(|network| network.id);
            local.or_else(|| networks.shared(name).map(|(id, _)| id))
        };
        let network_id = id(network);
        let is_match =
            |key: &&String| *key == network || (network_id.is_some() && id(key) == network_id);
        container.endpoints.keys().find(is_match).cloned()
    }

    /// Changes a container's endpoints, immediately if it is running. A failure changes nothing.
    async fn update_endpoints(
        &self,
        container: &Container,
        change: impl FnOnce(&mut Container),
    ) -> Result<(), EngineError> {
        let mut changed = container.clone();
        change(&mut changed);
        let request = join_request(&changed)?;
        if container.is_running() {
            self.networks().change(request).await?;
        }
        let (endpoints, links) = (changed.endpoints, changed.host.links);
        self.change(container.id, |it| (it.endpoints, it.host.links) = (endpoints, links))
            .await
            .map(drop)
    }
}
