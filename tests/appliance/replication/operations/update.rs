//! The checkpoint of an update and the trash fail over with their replicated volume.

use std::fs;

use super::trash::Trashed;
use crate::{
    replication::{
        cluster::Cluster,
        ledger,
        workload::{REPLICATED, service},
    },
    rng::fresh_seed,
};

/// Starts an update to a version with this command.
fn update(cluster: &Cluster, command: &str, monitor: &str) {
    let (file, service) =
        (cluster.segment.directory().join("app.yml"), service("data:/data", command));
    let compose = format!(
        "services:\n  db:\n{service}    restart: always\nvolumes: {{data: {REPLICATED}}}\n"
    );
    fs::write(&file, compose).expect("the Compose file is written");
    println!(
        "{}",
        cluster.bramble(&format!(
            "stack update app -c {} --yes --detach --monitor {monitor}",
            file.display()
        ))
    );
}

pub(super) fn outcome(cluster: &Cluster, node: u8) -> serde_json::Value {
    cluster.until("the update ends", || {
        Some(cluster.get(node, "/bramble/operations")[0].clone())
            .filter(|status| status["Phase"] == "finished")
    })
}

#[tier::deep]
fn a_bad_update_is_undone_on_the_survivor_of_a_power_cut() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_database(REPLICATED);
    let primary = cluster.settle();
    update(&cluster, &format!("true; {}", ledger::COMMAND), "5s");
    assert_eq!(outcome(&cluster, primary)["State"], "succeeded");
    let trashed = Trashed::create(&cluster);
    let primary = cluster.settle();
    cluster.audit();

    // It drops the table and waits. After a restart it cannot do that again, and exits.
    update(
        &cluster,
        r#"/bin/sqlite3 /data/ledger.db "drop table ledger" && echo migrated && busybox sleep 1d"#,
        "1h",
    );
    cluster.wait("the data is migrated", || {
        cluster.try_bramble("service logs app_db").is_ok_and(|log| log.contains("migrated"))
    });
    cluster.until("both copies have it", || cluster.healthy_epoch());
    cluster.cut_power(primary);
    let status = outcome(&cluster, cluster.other(primary));
    assert!(status["Error"].to_string().contains("data were restored"), "{status}");
    assert!(cluster.continues_on(cluster.other(primary)));
    cluster.audit();
    trashed.restore(&cluster, cluster.other(primary));
}
