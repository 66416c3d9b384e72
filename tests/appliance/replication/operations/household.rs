//! A board runs out of memory, and another is retired, while the database writes.

use super::bulk::marked_down;
use crate::{
    replication::{
        cluster::{Cluster, name},
        workload::REPLICATED,
    },
    rng::fresh_seed,
};

#[tier::deep]
fn exhausted_memory_costs_no_heartbeat_and_a_retirement_no_row() {
    let mut cluster = Cluster::start_with(fresh_seed(), |_, _, settings| {
        // QEMU uses the last `-m` option.
        settings.arguments.extend(["-m", "1024"].map(String::from));
    });
    cluster.deploy_database(REPLICATED);
    let old = cluster.settle();
    let new = cluster.other(old);

    let before = marked_down(&cluster);
    // Zeros take no room in the compressed swap, and random bytes take as much as before.
    for source in ["/dev/zero", "/dev/urandom"] {
        cluster.shell(old, &format!("exhaust_memory {source}"));
        assert_eq!(marked_down(&cluster), before, "{source}");
    }
    cluster.wait("the kill is a problem", || {
        cluster.fetch(new, "/bramble/problems").contains("\"out_of_memory\"")
    });
    assert_eq!(marked_down(&cluster), before);
    assert_eq!(cluster.settle(), old);

    // The probe is a standalone container, which cannot move.
    let arguments = ["node", "retire", &name(old), "--to", &name(new), "--abandon", "--yes"];
    assert!(cluster.spawn_bramble(new, &arguments).wait().expect("the command ends").success());
    cluster.cut_power(old);
    assert_eq!(cluster.wait_for_write(), new);
    cluster.audit();
    assert!(!cluster.bramble("node ls").contains(&name(old)));
}
