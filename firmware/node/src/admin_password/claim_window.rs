//! Times the hour in which a visitor may choose the first password.

use std::{fs, path::Path, time::Duration};

use bramble_cluster::FIRST_VISIT_WINDOW;
use bramble_control::{Control, password::ClaimWindow};
use bramble_host::clock::since_power_on;
use bramble_peering::Peering;

use super::Sources;

/// Opens the window when the node is a member, and returns after closing it.
pub(super) async fn run(control: &Control, peering: &Peering, sources: &Sources) {
    let mut membership = peering.membership();
    let member = membership.wait_for(|it| it.member().is_some());
    let Some(cluster) = member.await.ok().and_then(|it| Some(it.member()?.cluster)) else { return };
    let record = sources.run_dir.join(format!("claim-{cluster}"));
    // An appliance keeps its data through a reset, and a Linux host's files are always at stake.
    let is_at_risk =
        if sources.card.is_some() { has_data(&sources.data_dir) } else { sources.was_member };
    if is_at_risk && !record.exists() {
        control.passwords.window.send_replace(ClaimWindow::Closed);
        return;
    }
    let (window, remaining) = resume(&record, sources.was_member, since_power_on());
    if !remaining.is_zero() {
        control.passwords.window.send_replace(window);
        tokio::time::sleep(remaining).await;
    }
    control.passwords.window.send_replace(ClaimWindow::Closed);
}

/// Whether the node holds volumes, bind directories or standalone containers.
fn has_data(data_dir: &Path) -> bool {
    let has_entries =
        |name| fs::read_dir(data_dir.join(name)).is_ok_and(|mut it| it.next().is_some());
    data_dir.join("data-disk.json").exists()
        || ["volumes", "replicas", "paths", "containers"].into_iter().any(has_entries)
}

/// The window and its remaining time. The `record` keeps a daemon restart from counting as a boot.
fn resume(record: &Path, was_member: bool, uptime: Duration) -> (ClaimWindow, Duration) {
    let recorded = fs::read_to_string(record).ok().and_then(|text| {
        let (opened, was_member) = text.split_once(' ')?;
        Some((Duration::from_secs(opened.parse().ok()?), was_member.parse().ok()?))
    });
    let (opened, was_member) = recorded.unwrap_or_else(|| {
        let text = format!("{} {was_member}", uptime.as_secs());
        if let Err(error) = bramble_durable::write_with_mode(record, text.as_bytes(), 0o600) {
            tracing::warn!(%error, "failed to write {}", record.display());
        }
        (uptime, was_member)
    });
    let window = if was_member { ClaimWindow::Rebooted } else { ClaimWindow::Joined };
    (window, FIRST_VISIT_WINDOW.saturating_sub(uptime.saturating_sub(opened)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reboot_starts_another_hour_and_a_daemon_restart_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let (record, seconds) = (directory.path().join("claim"), Duration::from_secs);
        assert_eq!(
            resume(&record, false, seconds(9_000)),
            (ClaimWindow::Joined, FIRST_VISIT_WINDOW)
        );
        assert_eq!(resume(&record, true, seconds(9_600)), (ClaimWindow::Joined, seconds(3_000)));
        assert_eq!(resume(&record, true, seconds(20_000)).1, Duration::ZERO);
        fs::remove_file(&record).unwrap();
        assert_eq!(resume(&record, true, seconds(5)), (ClaimWindow::Rebooted, FIRST_VISIT_WINDOW));
    }
}
