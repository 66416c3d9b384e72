//! The dashboard in Chromium. The checks are in `tests/browser`.

use std::{env, fs, process::Command};

use crate::{
    lab::{Lab, all_output, binary},
    network_faults::load_busybox,
};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/browser");

/// Runs a script of `tests/browser` against node 1, as another computer on the lab's LAN, and
/// returns its standard output.
pub(crate) fn browse(lab: &Lab, script: &str, variables: &[(&str, &str)]) -> String {
    let packages = env::var_os("BRAMBLE_SDKS").expect("BRAMBLE_SDKS: use `tests/run fleet`");
    lab.wait("node 1 has the cluster's certificate", || {
        let stored = fs::read_to_string(lab.directory().join("1/data/page"));
        stored.is_ok_and(|stored| stored.contains(r#""authority":""#))
    });
    let mut python = Command::new(format!("{SCRIPTS}/on-lan"));
    python.arg(lab.directory()).args(["python3", "-B", &format!("{SCRIPTS}/{script}")]);
    python.env("PYTHONPATH", packages).env("LAB", lab.directory()).env("BRAMBLE_BINARY", binary());
    let output = python.envs(variables.iter().copied()).output().expect("the script starts");
    assert!(output.status.success(), "{}\n{}", all_output(&output), lab.diagnostics());
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tier::deep]
fn a_user_approves_nodes_deploys_inspects_and_sees_a_node_fail_on_the_dashboard() {
    let lab = load_busybox(Lab::standalone(3));
    for node in 1..=3 {
        lab.request_approval(node);
        lab.wait("the first node has bootstrapped", || lab.leader(1).is_some());
    }
    lab.docker(1, &["tag", "busybox", "busybox:newer"]);
    let output = browse(&lab, "dashboard.py", &[]);
    print!("{output}");
}

mod extended {
    use super::{Lab, browse, load_busybox};
    use crate::{
        ingress::fixture::{FLOATING, Home},
        local_ca,
        offsite::site::Site,
        vpn,
    };

    #[tier::deep]
    fn an_open_page_survives_the_loss_of_the_floating_ips_holder() {
        let home = Home::new(3);
        let (lab, holder) = (&home.project.lab, home.floating_ip_holder().to_string());
        let address = format!("10.67.0.{FLOATING}");
        browse(lab, "failover.py", &[("FLOATING_IP", &address), ("HOLDER", &holder)]);
        assert!(lab.docker(1, &["config", "ls"]).contains("after-failover"));
    }

    #[tier::deep]
    fn a_browser_with_the_local_ca_trusts_local_names_and_no_others() {
        let home = Home::new(1);
        home.create("vault", "-l bramble.ingress=vault.local:8000");
        home.await_page(1, "http://vault.local", "vault for");
        let directory = local_ca::directory(&home);
        let project = ("PROJECT", directory.to_str().unwrap());
        browse(&home.project.lab, "local_ca.py", &[project, ("STEP", "set-up")]);
        local_ca::await_trusted(&home, 1, "https://vault.local");
        local_ca::extract_issuer(&home);
        for name in ["other.local", "example.org"] {
            local_ca::sign(&home, &format!("DNS:{name}"), &format!("{name}.pem"));
        }
        browse(&home.project.lab, "local_ca.py", &[project, ("STEP", "verify")]);
    }

    #[tier::deep]
    fn every_guide_opens_without_the_internet() {
        browse(&Lab::up(1), "guides.py", &[]);
    }

    #[tier::deep]
    fn an_owner_completes_the_tasks_of_the_guides() {
        let home = Home::new(3);
        vpn::build_stand_in(&home.project);
        home.floating_ip_holder();
        browse(&home.project.lab, "tasks.py", &[]);
    }

    #[tier::deep]
    fn an_application_is_installed_from_a_store_in_three_clicks_and_updated() {
        browse(&Home::new(1).project.lab, "apps.py", &[]);
    }

    #[tier::deep]
    fn the_launcher_opens_updates_and_uninstalls_applications_and_follows_a_failover() {
        browse(&Home::new(3).project.lab, "launcher.py", &[]);
    }

    #[tier::deep]
    fn shared_folders_are_placed_and_browsed_and_a_phone_scans_its_code() {
        let home = Home::new(2);
        home.project.run("docker node update --availability pause board2");
        for image in ["dockurr/samba:4.23", "linuxserver/wireguard:1.0.20250521"] {
            home.project.run(&format!("docker tag busybox {image}"));
        }
        browse(&home.project.lab, "shared_folders.py", &[]);
    }

    #[tier::deep]
    fn a_notification_leads_to_the_repair_of_a_file_on_a_phone() {
        browse(&load_busybox(Lab::up(2)), "repair.py", &[]);
    }

    #[tier::deep]
    fn a_deleted_file_is_read_in_the_trash_and_restored() {
        browse(&Lab::up(1), "trash.py", &[]);
    }

    #[tier::deep]
    fn each_common_failure_is_one_readable_problem() {
        browse(&load_busybox(Lab::up(3)), "failures.py", &[]);
    }

    #[tier::deep]
    fn a_replaced_node_leaves_its_service_waiting_for_the_data() {
        browse(&load_busybox(Lab::up(3)), "replace_node.py", &[]);
    }

    #[tier::deep]
    fn a_node_is_retired_and_its_address_renumbered_on_the_dashboard() {
        browse(&load_busybox(Lab::up(3)), "retire_node.py", &[]);
    }

    #[tier::deep]
    fn a_stack_is_backed_up_and_restored_on_the_dashboard() {
        browse(&load_busybox(Lab::up(2)), "stack_backups.py", &[]);
    }

    #[tier::deep]
    fn a_stack_is_updated_and_rolled_back_with_its_data_on_the_dashboard() {
        browse(&load_busybox(Lab::up(1)), "stack_updates.py", &[]);
    }

    #[tier::deep]
    fn a_stack_is_protected_and_backed_up_off_site_on_the_dashboard() {
        let disk = tempfile::tempdir().unwrap();
        let site = Site::new(2, disk.path());
        browse(&site.project.lab, "protection.py", &[("DISK", disk.path().to_str().unwrap())]);
    }

    #[tier::deep]
    fn every_page_is_accessible_and_fits_the_screen_with_thirty_services() {
        browse(&load_busybox(Lab::up(3)), "screenshots.py", &[]);
    }
}
