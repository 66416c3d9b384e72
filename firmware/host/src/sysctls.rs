//! Kernel settings of an appliance that runs containers, each with its reason.

use std::{fs, io};

use crate::{SystemPaths, phase_output::PhaseOutput};

/// Each setting's path below `/proc/sys`, and its value.
const SETTINGS: &[(&str, &str)] = &[
    // Swap is compressed memory and costs no disk: using it early keeps the page cache.
    ("vm/swappiness", "100"),
    // Readahead does not help on zram.
    ("vm/page-cluster", "0"),
    // SD cards handle steady writeback better than bursts, which stall all I/O.
    ("vm/dirty_background_bytes", "16777216"),
    ("vm/dirty_bytes", "50331648"),
    // Makes atomic allocations, as in network drivers, less likely to fail.
    ("vm/min_free_kbytes", "8192"),
    // Reboot automatically after a panic or an oops.
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    // Kernel addresses and messages would only help a container to attack the kernel.
    ("kernel/kptr_restrict", "2"),
    ("kernel/dmesg_restrict", "1"),
    ("kernel/unprivileged_bpf_disabled", "1"),
    ("net/core/bpf_jit_harden", "2"),
    // An appliance has no keyboard for SysRq.
    ("kernel/sysrq", "0"),
    // Harden links and FIFOs in world-writable directories.
    ("fs/protected_hardlinks", "1"),
    ("fs/protected_symlinks", "1"),
    ("fs/protected_fifos", "2"),
    ("fs/protected_regular", "2"),
    // Containers watch many files.
    ("fs/inotify/max_user_instances", "1024"),
    ("fs/inotify/max_user_watches", "131072"),
    // The node routes its containers' traffic.
    ("net/ipv4/ip_forward", "1"),
    ("net/ipv6/conf/all/forwarding", "1"),
    // A forwarding host would otherwise ignore the routers that give it its own address.
    ("net/ipv6/conf/all/accept_ra", "2"),
    ("net/ipv6/conf/default/accept_ra", "2"),
    // Ignore ICMP redirects.
    ("net/ipv4/conf/all/accept_redirects", "0"),
    ("net/ipv4/conf/default/accept_redirects", "0"),
    ("net/ipv6/conf/all/accept_redirects", "0"),
    ("net/ipv6/conf/default/accept_redirects", "0"),
    // Many tasks and nodes share one segment.
    ("net/ipv4/neigh/default/gc_thresh2", "2048"),
    ("net/ipv4/neigh/default/gc_thresh3", "4096"),
];

/// Writes all settings, skipping those that this kernel lacks.
pub(crate) fn write_all(paths: &SystemPaths, output: &mut PhaseOutput) {
    let root = paths.sources.proc.join("sys");
    for (name, value) in SETTINGS {
        match fs::write(root.join(name), value) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                output.warn(format!("failed to set sysctl {name} = {value}: {error}"));
            }
        }
    }
}

/// Raises the CPU share of this session, which the daemon inherits. By default all its threads
/// together weigh as much as one kernel worker, so busy DRBD and WireGuard workers cause elections.
pub(crate) fn prioritize_session(paths: &SystemPaths, output: &mut PhaseOutput) {
    let written = fs::write(paths.sources.proc.join("self/autogroup"), "-10");
    if let Err(error) = bramble_durable::if_exists(written) {
        output.warn(format!("failed to raise the daemon's priority: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    #[test]
    fn supported_sysctls_are_set_and_others_skipped() {
        let root = tempfile::tempdir().unwrap();
        let sources = Sources { proc: root.path().to_owned(), ..Sources::default() };
        let swappiness = root.path().join("sys/vm/swappiness");
        fs::create_dir_all(root.path().join("sys/vm")).unwrap();
        fs::write(&swappiness, "60").unwrap();
        // A directory simulates a setting that rejects the write.
        fs::create_dir_all(root.path().join("sys/kernel/panic")).unwrap();
        // Unlike in /proc, a write here can create a missing file.
        let mut output = PhaseOutput::default();
        write_all(&SystemPaths { sources, ..SystemPaths::default() }, &mut output);
        assert_eq!(fs::read_to_string(swappiness).unwrap(), "100");
        assert_eq!(output.problems.len(), 1, "{:?}", output.problems);
        assert!(output.problems[0].starts_with("failed to set sysctl kernel/panic = 10"));
    }

    #[test]
    fn every_setting_is_named_once() {
        for (index, (name, _)) in SETTINGS.iter().enumerate() {
            assert!(SETTINGS[..index].iter().all(|(other, _)| other != name), "{name}");
        }
    }
}
