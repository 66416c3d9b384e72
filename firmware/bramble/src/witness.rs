//! `bramble witness`: wires peering and the manager, without a supervisor or containers.

use std::{
    fs::{self, DirBuilder, File},
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
};

use anyhow::{Context, Result, anyhow, bail};
use bramble_cluster::{Labels, NodeDescription, Resources, Timestamp};
use bramble_control::swarm::lock;
use bramble_host::Sources;
use bramble_manager::Manager;
use bramble_node::{discovery::Invitation, witness};
use bramble_peering::{Discovery, PORT, Peering, PeeringConfig};
use clap::Args;
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
};

use crate::{daemon::runtime, log};

/// Run an unprivileged third voter for a cluster of two nodes
#[derive(Debug, Args)]
pub struct Witness {
    /// Directory for the identity and the Raft log, which contains the cluster's secrets
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Address of a manager (first start only; repeatable)
    #[arg(long, value_name = "HOST[:PORT]")]
    join: Vec<String>,
    /// Manager token from `docker swarm join-token -q manager` (first start only)
    #[arg(long, env = "BRAMBLE_JOIN_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Address to listen on
    #[arg(long, value_name = "IP[:PORT]", default_value = "0.0.0.0:7420", value_parser = address)]
    listen: SocketAddr,
    /// Address that nodes connect to, if a port mapping is in between (default: detected)
    #[arg(long, value_name = "IP[:PORT]", value_parser = advertised)]
    advertise: Option<SocketAddr>,
    /// Name in the node list (default: this host's name)
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// File with the unlock key, for a cluster with autolock
    #[arg(long, value_name = "FILE")]
    unlock_key_file: Option<PathBuf>,
}

impl Witness {
    /// Runs until SIGTERM or SIGINT.
    ///
    /// # Errors
    /// If it cannot start or join, is removed from the cluster, or its disk fails.
    pub fn run(self) -> Result<()> {
        log::start_on_stderr();
        let _lock =
            self.lock().with_context(|| format!("cannot use {}", self.data_dir.display()))?;
        let raft = runtime::raft().context("cannot start the Raft runtime")?;
        runtime::general().context("cannot start the runtime")?.block_on(self.serve(raft.handle()))
    }

    /// Two processes on one log could vote twice.
    fn lock(&self) -> Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.data_dir)?;
        let marker = self.data_dir.join("witness.lock");
        if !marker.exists() && self.data_dir.join("peering").exists() {
            bail!("it is the data directory of a node");
        }
        let file = File::create(marker)?;
        file.try_lock().context("cannot lock it; is another witness running?")?;
        Ok(file)
    }

    async fn serve(&self, raft: &Handle) -> Result<()> {
        let (mut terminate, mut interrupt) =
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let peering =
            Peering::start_with_raft_runtime(self.peering_config()?, raft.clone()).await?;
        tracing::info!(node = %peering.node_id(), "witness starting");
        let is_member = peering.membership().borrow().member().is_some();
        let invitation = if is_member { None } else { self.invitation()? };
        let manager = Manager::start(self.data_dir.join("consensus"), peering.clone()).await?;
        if let Some(reason) = manager.outdated() {
            bail!("update this witness: {reason}");
        }
        if manager.is_locked() {
            self.unlock(&manager).await?;
        }
        let witness = witness::Witness { peering, manager, invitation, advertise: self.advertise };
        let result = tokio::select! {
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
            result = witness.run() => result.map(drop).map_err(Into::into),
            error = witness.peering.failed() => Err(anyhow!(error).context("peering has stopped")),
            reason = witness.manager.failed() => Err(anyhow!(reason).context("Raft has stopped")),
        };
        witness.manager.shutdown().await;
        witness.peering.shut_down().await;
        result
    }

    fn invitation(&self) -> Result<Option<Invitation>> {
        let Some(token) = self.token.as_ref().filter(|_| !self.join.is_empty()) else {
            return Ok(None);
        };
        // The token is a secret, so it is not quoted.
        let token = token.trim().parse().ok().context("invalid join token")?;
        let mut addresses = Vec::new();
        for host in &self.join {
            let resolved =
                host.to_socket_addrs().or_else(|_| (host.as_str(), PORT).to_socket_addrs());
            addresses.extend(resolved.with_context(|| format!("cannot resolve {host}"))?);
        }
        Ok(Some(Invitation { token, addresses }))
    }

    async fn unlock(&self, manager: &Manager) -> Result<()> {
        let path = self.unlock_key_file.as_ref();
        let path = path.context("the cluster uses autolock: specify --unlock-key-file")?;
        // The message omits the argument, which may be the key itself by mistake.
        let text = fs::read_to_string(path)
            .context("cannot read the file that --unlock-key-file names")?;
        Ok(manager.unlock(&lock::read(&text).context("invalid unlock key")?).await?)
    }

    fn peering_config(&self) -> Result<PeeringConfig> {
        let (hostname, version) = (self.hostname.as_deref(), env!("CARGO_PKG_VERSION"));
        let host = bramble_host::description(&Sources::default(), hostname, version, Labels::new())
            .context("failed to read this host's system information")?;
        let description =
            NodeDescription { is_witness: true, resources: Resources::default(), ..host };
        bramble_cluster::validate::node_description(&description)?;
        Ok(PeeringConfig {
            directory: self.data_dir.join("peering"),
            listen: self.listen,
            cluster_key: None,
            requests_approval: false,
            discovery: Discovery::Off,
            description,
            built_at: Timestamp::from_millis(crate::built_at().as_secs() * 1000),
        })
    }
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let address =
        text.parse().or_else(|_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, PORT)));
    address.map_err(|_| "expected an IP address and an optional port, such as 192.168.1.9:7420")
}

fn advertised(text: &str) -> Result<SocketAddr, &'static str> {
    let address = address(text)?;
    let is_usable =
        !address.ip().is_unspecified() && !address.ip().is_multicast() && address.port() != 0;
    is_usable.then_some(address).ok_or("nodes cannot connect to this address")
}
