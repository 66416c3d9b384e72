use std::{
    fs,
    os::unix::fs::FileTypeExt,
    path::PathBuf,
    process::{Command, Stdio},
};

use serde_json::json;

use super::*;

/// The mount point of the unified hierarchy on this host.
fn unified() -> PathBuf {
    let hybrid = PathBuf::from("/sys/fs/cgroup/unified");
    if hybrid.is_dir() { hybrid } else { PathBuf::from("/sys/fs/cgroup") }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn the_filter_is_enforced_on_each_access() {
    assert!(nix::unistd::geteuid().is_root(), "this test makes a cgroup and must run as root");
    let cgroup = unified().join(format!("bramble-test-devices-{}", std::process::id()));
    fs::create_dir(&cgroup).unwrap();
    // kmsg is writable but not readable.
    let rule = json!({ "allow": true, "type": "c", "major": 1, "minor": 11, "access": "w" });
    attach_at(&cgroup, &[Rule::read(&serde_json::from_value(rule).unwrap()).unwrap()]).unwrap();
    let directory = tempfile::tempdir_in("/dev").unwrap();
    let node = directory.path().join("kmsg");
    let line = format!(
        "echo $$ > {cgroup}/cgroup.procs && mknod {node} c 1 11 && echo made && \
         head -c1 /dev/zero | wc -c && echo > /dev/null && echo null; \
         dd if={node} count=1 2>&1 | grep -c 'not permitted'; \
         [ -c /dev/ptmx ] && : < /dev/ptmx && echo ptmx; : > {node} && echo given",
        cgroup = cgroup.display(),
        node = node.display(),
    );
    let child = Command::new("sh").arg("-c").arg(line).stdout(Stdio::piped()).output().unwrap();
    let output = String::from_utf8_lossy(&child.stdout).into_owned();
    let was_created = node.metadata().is_ok_and(|node| node.file_type().is_char_device());
    fs::remove_dir(&cgroup).unwrap();
    assert!(was_created);
    assert_eq!(output, "made\n1\nnull\n1\nptmx\ngiven\n");
}
