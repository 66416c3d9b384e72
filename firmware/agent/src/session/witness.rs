//! The session of a witness: it sends heartbeats and follows the network map, but runs no tasks.

use std::{convert::Infallible, io, sync::Arc, time::Duration};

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
    search::{Found, find, learn},
};
use crate::{introduction, transport::OwnSession};

/// The session is closed after this long without a heartbeat response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps a session with the current leader, and publishes its network map to `maps`.
pub async fn keep_witness_session(
    peering: &Peering,
    own_session: OwnSession,
    maps: watch::Sender<Arc<NetworkMap>>,
) -> Infallible {
    let surroundings = introduction::surroundings(peering, own_session);
    let managers = watch::Sender::new(surroundings.managers);
    let sessions = async {
        loop {
            let description = peering.description();
            let hello = Hello { instance: peering.instance().0, description };
            let found = find(Arc::clone(&surroundings.sessions), hello, managers.clone()).await;
            let leader = found.welcome.leader;
            tracing::info!(%leader, "session opened");
            let Err(reason) = attend(found, peering, &managers, &maps).await;
            tracing::info!(%leader, %reason, "session ended");
        }
    };
    tokio::select! {
        never = introduction::run(peering.directory(), managers.clone()) => never,
        never = sessions => never,
    }
}

async fn attend(
    Found { welcome, description, mut sender, mut receiver }: Found,
    peering: &Peering,
    managers: &watch::Sender<Managers>,
    maps: &watch::Sender<Arc<NetworkMap>>,
) -> io::Result<Infallible> {
    managers.send_if_modified(|known| known.learn(Some(welcome.leader), welcome.managers));
    let (mut ticks, mut number, mut answered_at) = (interval(HEARTBEAT), 0, Instant::now());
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
            None if answered_at.elapsed() >= TIMEOUT => return Err(io::ErrorKind::TimedOut.into()),
            None if peering.description() != description => {
                return Err(io::Error::other("the address or certificate has changed"));
            }
            None => {
                number += 1;
                let sent = sender.send(NodeMessage::Heartbeat { number, sensor_readings: None });
                timeout(TIMEOUT, sent).await?.map_err(io::Error::other)?;
            }
            Some(LeaderMessage::HeartbeatAnswer { .. }) => answered_at = Instant::now(),
            Some(LeaderMessage::NetworkMap(change)) => {
                map = Arc::new(map.changed(&change).ok_or(io::ErrorKind::InvalidData)?);
                maps.send_replace(Arc::clone(&map));
            }
            Some(LeaderMessage::Managers(peers)) => learn(managers, None, peers),
            Some(LeaderMessage::NotLeader { leader, managers: peers }) => {
                learn(managers, leader, peers);
                return Err(io::Error::other("the manager is no longer the leader"));
            }
            Some(LeaderMessage::Refused { reason }) => return Err(io::Error::other(reason)),
            Some(_) => {}
        }
    }
}
