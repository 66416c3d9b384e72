//! The headings of long command lists. Everyday tasks come first.

/// A heading and its commands. A program omits the commands that it does not have.
pub(super) type Group = (&'static str, &'static [&'static str]);

/// The groups of the command with this path, if its list is long.
pub(super) fn of(path: &str) -> &'static [Group] {
    match path {
        "bramble" => ROOT,
        "bramble stack" => STACK,
        "bramble volume" => VOLUME,
        "bramble node" => NODE,
        "bramble cluster" => CLUSTER,
        _ => &[],
    }
}

const ROOT: &[Group] = &[
    ("Everyday commands", &["app", "stack", "ps", "logs", "exec", "top", "problems", "why"]),
    (
        "Applications",
        &["service", "task", "ingress", "vpn", "network", "secret", "config", "image", "registry"],
    ),
    (
        "Storage and backups",
        &["volume", "folder", "trash", "disk", "protection", "offsite", "operation"],
    ),
    ("Administration", &["node", "cluster", "settings", "notify", "os"]),
    ("Diagnostics", &["doctor", "hardware", "rehearse", "info", "version"]),
    ("Installation", &["flash", "card", "daemon", "witness"]),
    ("Testing", &["demo", "lab", "whoami"]),
];

const STACK: &[Group] = &[
    ("Everyday commands", &["deploy", "ls", "ps", "logs", "restart", "stop", "start", "rm"]),
    ("Updates", &["updates", "update", "auto-update", "history", "rollback", "checkpoint"]),
    (
        "Backups and failover",
        &["protect", "backup", "backups", "restore", "test-failover", "unprotect"],
    ),
    ("Configuration", &["diff", "config", "services", "export", "import"]),
];

const VOLUME: &[Group] = &[
    ("Everyday commands", &["ls", "files", "cp", "inspect", "create", "rm"]),
    ("Backups", &["backup", "backups", "restore", "verify-backups", "accept-target"]),
    ("Migration and recovery", &["move", "clone", "use", "dismiss", "discard"]),
    ("Replication", &["replicate", "verify", "repair", "promote"]),
];

const NODE: &[Group] = &[
    ("Everyday commands", &["ls", "ps", "logs", "inspect", "reboot", "power-off"]),
    ("Membership", &["approve", "blink", "reject", "reset", "retire", "rm"]),
    ("Configuration", &["update", "rename", "promote", "demote"]),
];

const CLUSTER: &[Group] = &[
    ("Status and settings", &["info", "inspect", "watch", "update"]),
    ("Credentials and membership", &["credential", "key", "join-token", "leave"]),
    ("Backups", &["recovery-key", "backup", "restore"]),
];
