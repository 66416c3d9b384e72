//! Health warnings for undervoltage and throttling, on boards whose firmware reports them.

use std::time::Duration;

use bramble_cluster::chain;
use bramble_host::{
    Sources,
    mailbox::{Mailbox, MailboxError, Throttled},
};
use bramble_planner::problems::Source;
use tokio::{sync::watch, time::sleep};

use super::HealthWarnings;

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Keeps these warnings current, and publishes the firmware's flags in `latest`.
pub async fn watch(latest: watch::Sender<Option<Throttled>>, warnings: HealthWarnings) -> ! {
    match Mailbox::open(&Sources::default()) {
        Ok(mailbox) => loop {
            let mailbox = mailbox.clone();
            let throttled = bramble_threads::blocking(move || mailbox.throttled()).await;
            latest.send_replace(throttled.as_ref().ok().copied());
            let unknown = |error| vec![format!("undervoltage is not monitored: {}", chain(&error))];
            warnings.set(Source::Power, throttled.map_or_else(unknown, Throttled::problems));
            sleep(POLL_INTERVAL).await;
        },
        Err(MailboxError::NoMailbox) => {}
        Err(error) => {
            let text = format!("OS updates and undervoltage warnings are unavailable: {error}");
            warnings.set(Source::Power, vec![text]);
        }
    }
    std::future::pending().await
}
