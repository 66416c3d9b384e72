//! Networking for build steps, which have no container record.

use std::collections::BTreeMap;

use bramble_cluster::ContainerId;
use bramble_containers::NetworkMode;
use bramble_workload::{Config, HostConfig};

use crate::{
    Engine, EngineError,
    networks::{self, JoinRequest, NetworkRequest},
};

impl Engine {
    /// Connects a run to the named network. `host` and `none` have Docker's meaning.
    ///
    /// # Errors
    /// If the network does not exist or link setup fails.
    pub async fn connect_run(
        &self,
        run: ContainerId,
        name: &str,
    ) -> Result<NetworkMode, EngineError> {
        match name {
            "host" => return Ok(NetworkMode::Host),
            "none" => return Ok(self.networks().isolate(run).await?),
            _ => {}
        }
        let host = HostConfig { network_mode: name.to_owned(), ..HostConfig::default() };
        let endpoints = networks::initial_endpoints(&host, BTreeMap::new());
        let request = NetworkRequest::read(&Config::default(), &host, &endpoints)?;
        let (container, names, resolvers) = (String::new(), Vec::new(), Vec::new());
        let join = JoinRequest { run, container, names, request, resolvers };
        Ok(self.networks().join(join).await?)
    }
}
