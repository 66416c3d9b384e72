//! The cluster's own broker: mosquitto, as the stack `mqtt`. It moves as any service does, answers on every
//! board, and costs those nothing who have a broker already.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bramble_api_types::stack::StackSources;
use bramble_config::MqttConfig;
use bramble_control::{
    Control,
    stacks::{self, DeployOptions},
};
use bramble_manager::Manager;
use bramble_node::HealthWarnings;
use tokio::time::{sleep, timeout};

/// A cluster that runs something dissolves into no other: boards have this long to find each other first.
const FORMING: Duration = Duration::from_secs(60);
/// Between two tries.
const RETRY: Duration = Duration::from_secs(10);

/// Deploys it, if it is wanted. For the leader.
pub(super) async fn keep(
    mqtt: &MqttConfig,
    control: &Arc<Control>,
    manager: &Manager,
    problems: &HealthWarnings,
) -> Infallible {
    if let (Some(_), Some(user), Some(password)) = (mqtt.broker, &mqtt.username, &mqtt.password) {
        drop(timeout(FORMING, manager.state().wait_for(|state| state.is_used())).await);
        let sources = || StackSources {
            compose: include_str!("broker.yaml").to_owned(),
            environment: [("LOGIN".to_owned(), format!("{user}:{password}\n"))].into(),
            ..StackSources::default()
        };
        while let Err(error) =
            stacks::deploy(control, "mqtt".to_owned(), sources(), DeployOptions::default()).await
        {
            problems.set(
                "broker",
                vec![format!("[mqtt] broker: failed to deploy the built-in broker: {error}")],
            );
            sleep(RETRY).await;
        }
        problems.set("broker", Vec::new());
    }
    std::future::pending().await
}
