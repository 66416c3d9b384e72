//! The built-in broker: Mosquitto, deployed as the ordinary stack `mqtt`.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bramble_api_types::stack::StackSources;
use bramble_config::MqttConfig;
use bramble_control::{
    Control,
    stacks::{self, DeployOptions},
};
use bramble_node::HealthWarnings;
use tokio::time::{sleep, timeout};

/// A cluster with a service no longer merges into another, so nodes get this long to find each other.
const DISCOVERY_WAIT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Deploys the broker if it is configured. Call it on the leader.
pub(crate) async fn deploy(
    mqtt: &MqttConfig,
    control: &Arc<Control>,
    warnings: &HealthWarnings,
) -> Infallible {
    if let (Some(_), Some(user), Some(password)) = (mqtt.broker, &mqtt.username, &mqtt.password) {
        drop(
            timeout(
                DISCOVERY_WAIT,
                control.cluster.states.clone().wait_for(|state| state.is_used()),
            )
            .await,
        );
        let sources = || StackSources {
            compose: include_str!("builtin_broker.yaml").to_owned(),
            environment: [("LOGIN".to_owned(), format!("{user}:{password}\n"))].into(),
            ..StackSources::default()
        };
        while let Err(error) =
            stacks::deploy(control, "mqtt".to_owned(), sources(), DeployOptions::default()).await
        {
            warnings.set(
                "broker",
                vec![format!("[mqtt] broker: failed to deploy the built-in broker: {error}")],
            );
            sleep(RETRY_INTERVAL).await;
        }
        warnings.set("broker", Vec::new());
    }
    std::future::pending().await
}
