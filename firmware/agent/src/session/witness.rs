//! The session of a witness: it sends heartbeats and follows the network map, but runs no tasks.

use std::{io, sync::Arc, time::Duration};

use bramble_cluster::NetworkMap;
use bramble_peering::{
    Peering,
    session::{Hello, LeaderMessage, NodeMessage},
};
use bramble_planner::timing::HEARTBEAT;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use super::{
    Managers,
    search::{LeaderConnection, find, update},
};
use crate::{manager_list, transport::LocalSession};

/// The session is closed after this long without a heartbeat response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps a session with the current leader, and publishes its network map to `maps`.
pub async fn run_witness_session(
    peering: &Peering,
    own_session: LocalSession,
    maps: watch::Sender<Arc<NetworkMap>>,
) -> ! {
    let transport = manager_list::transport(peering, own_session);
    let managers = watch::Sender::new(transport.managers);
    let sessions = async {
        loop {
            let description = peering.description();
            let hello = Hello { instance: peering.instance().0, description };
            let connection = find(Arc::clone(&transport.sessions), hello, managers.clone()).await;
            let leader = connection.welcome.leader;
            tracing::info!(%leader, "session opened");
            let Err(reason) = run_session(connection, peering, &managers, &maps).await;
            tracing::info!(%leader, %reason, "session ended");
        }
    };
    tokio::select! {
        never = manager_list::run(peering.directory(), managers.clone()) => never,
        never = sessions => never,
    }
}

async fn run_session(
    LeaderConnection { welcome, description, mut sender, mut receiver }: LeaderConnection,
    peering: &Peering,
    managers: &watch::Sender<Managers>,
    maps: &watch::Sender<Arc<NetworkMap>>,
) -> io::Result<!> {
    managers.send_if_modified(|known| known.update(Some(welcome.leader), welcome.managers));
    let (mut ticks, mut number, mut last_response_at) = (interval(HEARTBEAT), 0, Instant::now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut map = Arc::<NetworkMap>::default();
    loop {
        let message = tokio::select! {
            message = receiver.receive() => {
                Some(message.map_err(io::Error::other)?.ok_or(io::ErrorKind::UnexpectedEof)?)
            }
            _ = ticks.tick() => None,
        };
        match message {
            None if last_response_at.elapsed() >= TIMEOUT => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            None if peering.description() != description => {
                return Err(io::Error::other("the address or certificate has changed"));
            }
            None => {
                number += 1;
                let sent = sender.send(NodeMessage::Heartbeat { number, sensor_readings: None });
                timeout(TIMEOUT, sent).await?.map_err(io::Error::other)?;
            }
            Some(LeaderMessage::HeartbeatAnswer { .. }) => last_response_at = Instant::now(),
            Some(LeaderMessage::NetworkMap(change)) => {
                map = Arc::new(map.changed(&change).ok_or(io::ErrorKind::InvalidData)?);
                maps.send_replace(Arc::clone(&map));
            }
            Some(LeaderMessage::Managers(peers)) => update(managers, None, peers),
            Some(LeaderMessage::NotLeader { leader, managers: peers }) => {
                update(managers, leader, peers);
                return Err(io::Error::other("the manager is no longer the leader"));
            }
            Some(LeaderMessage::Refused { reason }) => return Err(io::Error::other(reason)),
            Some(_) => {}
        }
    }
}
