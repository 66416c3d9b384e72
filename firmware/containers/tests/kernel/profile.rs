//! A container's privileges and environment.

use std::{fs, os::unix::fs::PermissionsExt, time::Duration};

use bramble_cluster::{ContainerSpec, Labels, Mount, MountKind, Propagation, Ulimit};
use bramble_containers::{ContainerRequest, CreateError, ExecIo, ExecRequest};

use crate::test_node::{TestNode, exec, output};

/// Changes a request's container.
fn with(
    mut request: ContainerRequest,
    change: impl FnOnce(&mut ContainerSpec),
) -> ContainerRequest {
    change(&mut request.spec);
    request
}

fn text(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

#[tokio::test]
async fn the_default_profile_is_in_force() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "grep -E '^(Cap|NoNewPrivs|Seccomp:|SigBlk)' /proc/self/status; \
        unshare -U true; mount -t tmpfs none /tmp; echo x > /proc/sys/kernel/hostname; \
        ls /proc/self/fd; cat /proc/acpi/* /sys/firmware/* 2>&1 | wc -c; umask; ls -l /dev";
    let (_, log) = output(&supervisor, node.shell(1, line)).await;
    // Docker's default set.
    for line in ["CapEff:\t00000000a80425fb", "CapBnd:\t00000000a80425fb", "NoNewPrivs:\t0"] {
        assert!(log.contains(line), "{line} in {log}");
    }
    assert!(log.contains("Seccomp:\t2") && log.contains("SigBlk:\t0000000000000000"), "{log}");
    assert!(log.contains("unshare: unshare(0x10000000): Operation not permitted"), "{log}");
    assert!(log.contains("mount: permission denied"), "{log}");
    assert!(log.contains("Read-only file system"), "{log}");
    assert!(log.contains("0022\n"), "{log}");
    // Only the standard streams and the directory that `ls` opens: no descriptor has leaked.
    assert!(log.contains("0\n1\n2\n3\n") && !log.contains("3\n4\n"), "{log}");
    for device in ["null", "zero", "full", "random", "urandom", "tty"] {
        assert!(log.contains(&format!(" {device}\n")), "{device} in {log}");
    }
}

#[tokio::test]
async fn seccomp_refuses_what_the_kernel_would_allow() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "sleep 1000");
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    // A user namespace needs no capability, so only seccomp prevents it.
    let (code, _) = exec(&supervisor, id, "unshare -U true").await;
    assert_ne!(code, 0);
    let request = ExecRequest {
        command: text(&["unshare", "-U", "true"]),
        is_privileged: true,
        ..ExecRequest::default()
    };
    let running = supervisor.exec(id, request, ExecIo::null().unwrap()).await.unwrap();
    assert_eq!(running.wait().await.unwrap(), 0);
}

#[tokio::test]
async fn a_privileged_container_can_create_nested_cgroups() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "for cgroup in /sys/fs/cgroup /sys/fs/cgroup/memory; do \
        [ ! -e $cgroup/cgroup.procs ] || { mkdir $cgroup/own && echo made; }; done; \
        mkdir -p /sys/fs/cgroup/systemd/own";
    let mut request = node.shell(1, line);
    request.privileges.is_privileged = true;
    let id = request.id;
    assert_eq!(output(&supervisor, request).await.1, "made\n");
    let systemd = std::path::Path::new("/sys/fs/cgroup/systemd/own");
    assert!(!systemd.exists(), "this hierarchy belongs to the host's systemd");
    supervisor.remove(id).await.unwrap();
    node.assert_clean().await;
}

#[tokio::test]
async fn capabilities_are_added_and_dropped() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "grep CapEff /proc/self/status; chown 5 /tmp && echo changed";
    let dropped = with(node.shell(1, line), |spec| spec.capabilities_dropped = text(&["ALL"]));
    let (_, log) = output(&supervisor, dropped).await;
    assert!(log.contains("CapEff:\t0000000000000000") && !log.contains("changed"), "{log}");
    let line = "mount -t tmpfs none /tmp && echo mounted";
    let added = with(node.shell(2, line), |spec| spec.capabilities_added = text(&["SYS_ADMIN"]));
    assert_eq!(output(&supervisor, added).await.1, "mounted\n");
}

#[tokio::test]
async fn a_setuid_program_gains_root_unless_that_is_disabled() {
    let node = TestNode::start();
    // A setuid root program, like `sudo`. It waits for a password.
    let program = node.rootfs().join("bin/su");
    fs::remove_file(&program).unwrap();
    fs::copy("/usr/bin/busybox", &program).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).unwrap();
    let supervisor = node.connect().await;
    let line = "/bin/su </dev/null & until grep -q su /proc/$!/comm; do usleep 1000; done; \
        grep -E '^(Uid|CapEff|Seccomp:)' /proc/$!/status";
    let as_user = |number, line| with(node.shell(number, line), |spec| spec.user = "web".into());
    let (_, log) = output(&supervisor, as_user(1, line)).await;
    assert!(log.contains("Uid:\t33\t0\t0") && log.contains("CapEff:\t00000000a80425fb"), "{log}");
    assert!(log.contains("Seccomp:\t2"), "{log}");
    let mut restricted = as_user(2, "/bin/su </dev/null");
    restricted.privileges.has_no_new_privileges = true;
    let (_, log) = output(&supervisor, restricted).await;
    assert!(log.contains("must be suid"), "{log}");
}

#[tokio::test]
async fn access_to_other_devices_is_denied() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "mknod /tmp/kmsg c 1 11 && echo made; head -c1 /tmp/kmsg; rm /tmp/kmsg; \
        head -c4 /dev/zero | wc -c; echo > /dev/null && echo null";
    let (_, log) = output(&supervisor, node.shell(1, line)).await;
    assert!(log.contains("made\n") && log.contains("Operation not permitted"), "{log}");
    assert!(log.contains("4\n") && log.contains("null\n"), "{log}");
}

#[tokio::test]
async fn users_are_found_by_name_and_number() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "id; echo $HOME; pwd; grep CapEff /proc/self/status";
    let named = with(node.shell(1, line), |spec| {
        spec.user = "web".to_owned();
        spec.directory = "/data".to_owned();
    });
    let (_, log) = output(&supervisor, named).await;
    assert!(log.contains("uid=33(web) gid=34(web) groups=29(audio),34(web)"), "{log}");
    assert!(log.contains("/data\n/data\n"), "{log}");
    assert!(log.contains("CapEff:\t0000000000000000"), "{log}");
    let numbered = with(node.shell(2, "id"), |spec| {
        spec.user = "4711:12".to_owned();
        spec.groups = text(&["audio"]);
    });
    assert!(output(&supervisor, numbered).await.1.contains("uid=4711 gid=12 groups=12,29(audio)"));
    let unknown_user = with(node.shell(3, "id"), |spec| spec.user = "ghost".to_owned());
    let error = supervisor.create(unknown_user).await.unwrap_err();
    assert!(matches!(&error, CreateError::Invalid(invalid) if invalid.field == "user"), "{error}");
}

#[tokio::test]
async fn environment_hostname_and_hosts_match_the_request() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "env; hostname; cat /etc/hostname /etc/hosts /etc/resolv.conf; df /dev/shm";
    let request = with(node.shell(1, line), |spec| {
        spec.environment = text(&["A=b=c"]);
        spec.hostname = "web-3".to_owned();
        spec.hosts = text(&["10.1.2.3 db database"]);
        spec.dns_servers = text(&["9.9.9.9"]);
        spec.dns_search = text(&["home.arpa"]);
    });
    let (_, log) = output(&supervisor, request).await;
    for line in [
        "A=b=c\n",
        "HOSTNAME=web-3\n",
        "HOME=/root\n",
        "PATH=/usr/local/sbin:",
        "\nweb-3\n",
        "10.1.2.3\tdb database\n",
        "127.0.1.1\tweb-3\n",
        "nameserver 9.9.9.9\n",
        "search home.arpa\n",
        " 65536 ",
    ] {
        assert!(log.contains(line), "{line:?} in {log}");
    }
    let plain = output(&supervisor, node.shell(2, "hostname")).await.1;
    assert_eq!(plain.trim().len(), 12, "expected the ID prefix: {plain}");
}

#[tokio::test]
async fn a_read_only_container_writes_only_to_writable_mounts() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "touch /etc/x; touch /tmp/x && echo tmpfs; df /tmp | tail -1; stat -c %a /tmp; \
        touch /data/x && echo volume; cat /data/of-image; touch /outside/x; cat /outside/file; \
        mknod /data/null c 1 3; echo > /data/null; grep ' /data ' /proc/mounts";
    let outside = node.rootfs().with_file_name("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "from outside\n").unwrap();
    let mount =
        |kind, target: &str, is_read_only| Mount { kind, target: target.to_owned(), is_read_only };
    let volume = MountKind::Volume {
        name: "data-3".to_owned(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    let source = outside.to_str().unwrap().to_owned();
    let mounts = vec![
        mount(
            MountKind::Tmpfs { size_bytes: 65_536, mode: 0o700, options: Vec::new() },
            "/tmp",
            false,
        ),
        mount(volume, "/data", false),
        mount(MountKind::Bind { source, propagation: Propagation::Private }, "/outside", true),
    ];
    let request = with(node.shell(1, line), |spec| {
        spec.is_read_only = true;
        spec.mounts.clone_from(&mounts);
    });
    let id = request.id;
    let (_, log) = output(&supervisor, request).await;
    assert!(log.contains("touch: /etc/x: Read-only file system"), "{log}");
    assert!(log.contains("tmpfs\n") && log.contains(" 64 ") && log.contains("700\n"), "{log}");
    assert!(log.contains("volume\nfrom the image\n"), "{log}");
    assert!(log.contains("touch: /outside/x: Read-only") && log.contains("from outside"), "{log}");
    assert!(log.contains("nodev") && log.contains("/data/null: Permission denied"), "{log}");
    supervisor.remove(id).await.unwrap();
    let again = with(node.shell(2, "ls /data"), |spec| spec.mounts = vec![mounts[1].clone()]);
    assert!(
        output(&supervisor, again).await.1.contains("x\n"),
        "the volume outlives its container"
    );
}

#[tokio::test]
async fn a_container_has_the_requested_limits() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request =
        with(node.shell(1, "ulimit -n; ulimit -Hc; cat /proc/self/oom_score_adj"), |spec| {
            let ulimit = |name: &str, soft, hard| Ulimit { name: name.to_owned(), soft, hard };
            spec.ulimits = vec![ulimit("nofile", 77, 99), ulimit("core", 0, 0)];
            spec.oom_score_adjustment = 500;
        });
    assert_eq!(output(&supervisor, request).await.1, "77\n0\n500\n");
    let request = with(node.shell(9, "[ $(ulimit -n) = $(ulimit -Hn) ] && echo maximum"), |spec| {
        spec.ulimits = vec![Ulimit { name: "nofile".to_owned(), soft: -1, hard: -1 }];
    });
    assert_eq!(output(&supervisor, request).await.1, "maximum\n");
    let request = with(node.shell(4, "grep -o 'shm.*size=[0-9a-z]*' /proc/mounts"), |spec| {
        spec.shared_memory_bytes = 128 << 20;
    });
    assert!(output(&supervisor, request).await.1.ends_with("size=131072k\n"));
    let sysctl = |name: &str, value: &str| Labels::from([(name.to_owned(), value.to_owned())]);
    let request = with(node.shell(2, "cat /proc/sys/kernel/msgmax"), |spec| {
        spec.sysctls = sysctl("kernel.msgmax", "12345");
    });
    assert_eq!(output(&supervisor, request).await.1, "12345\n");
    let request = with(node.shell(3, ""), |spec| spec.sysctls = sysctl("vm.swappiness", "1"));
    let error = supervisor.create(request).await.unwrap_err().to_string();
    assert!(error.starts_with("sysctls.vm.swappiness: applies to the whole node"), "{error}");
}

#[tokio::test]
async fn stop_signal_and_grace_period_are_honoured() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let handles_signal =
        "trap 'echo stopping; exit 5' USR1; echo ready; while true; do usleep 5000; done";
    let ignores_signal = "trap '' USR1; echo ready; while true; do usleep 5000; done";
    for (number, line, code, grace, at_least) in
        [(1, handles_signal, 5, 20_000, 0), (2, ignores_signal, 137, 300, 280)]
    {
        let request = with(node.shell(number, line), |spec| {
            spec.stop_signal = "SIGUSR1".to_owned();
            spec.stop_grace_period = Some(Duration::from_millis(grace));
        });
        let id = request.id;
        supervisor.create(request).await.unwrap();
        supervisor.start(id).await.unwrap();
        while crate::test_node::log(&supervisor, id).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let started_at = std::time::Instant::now();
        supervisor.stop(id, None).await.unwrap();
        assert_eq!(crate::test_node::wait_for_exit(&supervisor, id).await.code, code);
        let elapsed = started_at.elapsed().as_millis();
        assert!((at_least..8_000).contains(&elapsed), "{elapsed} ms");
    }
}

#[tokio::test]
async fn an_exec_has_user_directory_environment_and_input_of_its_own() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = with(node.shell(1, "sleep 1000"), |spec| {
        spec.environment = text(&["A=container", "B=container"]);
    });
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    let (io, mut input, mut output, mut error) = ExecIo::piped().unwrap();
    let request = ExecRequest {
        command: text(&["/bin/sh", "-c", "id -u; pwd; echo $A $B; cat; echo oops >&2"]),
        environment: text(&["A=exec"]),
        directory: "/data".to_owned(),
        user: "web".to_owned(),
        ..ExecRequest::default()
    };
    let running = supervisor.exec(id, request, io).await.unwrap();
    input.write_all(b"through the pipe\n").await.unwrap();
    drop(input);
    let (mut out, mut err) = (String::new(), String::new());
    output.read_to_string(&mut out).await.unwrap();
    error.read_to_string(&mut err).await.unwrap();
    assert_eq!(out, "33\n/data\nexec container\nthrough the pipe\n");
    assert_eq!(err, "oops\n");
    assert_eq!(running.wait().await.unwrap(), 0);
    let missing = ExecRequest { command: text(&["nothing"]), ..ExecRequest::default() };
    let error =
        supervisor.exec(id, missing, ExecIo::null().unwrap()).await.unwrap_err().to_string();
    assert!(error.contains("executable file not found in $PATH"), "{error}");
    supervisor.remove(id).await.unwrap();
    node.assert_clean().await;
}

#[tokio::test]
async fn an_exec_has_its_containers_namespaces_and_restrictions() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = with(node.shell(1, "sleep 1000"), |spec| {
        spec.capabilities_dropped = text(&["CHOWN"]);
        spec.ulimits = vec![Ulimit { name: "nofile".to_owned(), soft: 77, hard: 99 }];
        spec.oom_score_adjustment = 300;
    });
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    // The shell changes its signal handling before it becomes `sleep`.
    let await_sleep = "for attempt in $(seq 600); do \
        [ \"$(head -c 5 /proc/1/cmdline)\" = sleep ] && exit; usleep 50000; done; false";
    assert_eq!(exec(&supervisor, id, await_sleep).await, (0, String::new()));
    // Compare the container's PID 1 with the exec's process.
    for script in [
        "grep -E '^(Uid|Gid|Groups|Sig[BIC]|Cap|NoNewPrivs|Seccomp)' /proc/$it/status",
        "cat /proc/$it/cgroup /proc/$it/limits /proc/$it/oom_score_adj",
        "for link in cwd root ns/mnt ns/net ns/pid ns/ipc ns/uts ns/cgroup ns/user; \
            do readlink /proc/$it/$link; done",
    ] {
        let (_, first) = exec(&supervisor, id, &format!("it=1; {script}")).await;
        let (_, own) = exec(&supervisor, id, &format!("it=$$; {script}")).await;
        assert!(!first.is_empty() && own == first, "{script}: {first}\n{own}");
    }
    let (_, open) = exec(&supervisor, id, "ls /proc/self/fd").await;
    assert_eq!(open, "0\n1\n2\n3\n", "only the standard streams and the directory that `ls` opens");
}

#[tokio::test]
async fn an_exec_reports_an_invalid_working_directory() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "sleep 1000");
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    for (directory, reason) in
        [("/nowhere", "no such file or directory"), ("/etc/passwd", "not a directory")]
    {
        let request = ExecRequest {
            command: text(&["true"]),
            directory: directory.to_owned(),
            ..ExecRequest::default()
        };
        let refused = supervisor.exec(id, request, ExecIo::null().unwrap()).await;
        let error = refused.unwrap_err().to_string();
        let expected =
            format!("chdir to cwd (\"{directory}\") set in config.json failed: {reason}");
        assert!(error.contains(&expected), "{error}");
    }
}

#[tokio::test]
async fn a_non_root_user_can_open_dev_stdout_and_dev_stderr() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    // nginx and many other images log to these paths.
    let line = "echo out > /dev/stdout; echo error > /dev/stderr";
    for (number, has_terminal) in [(1, false), (2, true)] {
        let request = with(node.shell(number, line), |spec| {
            spec.user = "web".to_owned();
            spec.has_terminal = has_terminal;
        });
        let (_, log) = output(&supervisor, request).await;
        assert_eq!(log.replace('\r', ""), "out\nerror\n");
    }
    let request = with(node.shell(3, "sleep 1000"), |spec| spec.user = "web".to_owned());
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    assert_eq!(exec(&supervisor, id, "echo out > /dev/stdout").await, (0, "out\n".to_owned()));
}

#[tokio::test]
async fn tmpfs_options_override_the_defaults() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let kind = MountKind::Tmpfs { size_bytes: 0, mode: 0, options: text(&["exec", "uid=7"]) };
    let request = with(node.shell(1, "grep ' /tmp ' /proc/mounts"), |spec| {
        spec.mounts = vec![Mount { kind, target: "/tmp".to_owned(), is_read_only: false }];
    });
    let (_, log) = output(&supervisor, request).await;
    assert!(log.contains("uid=7") && log.contains("nosuid") && !log.contains("noexec"), "{log}");
}

#[tokio::test]
async fn only_a_shared_bind_propagates_mounts_to_the_node() {
    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    let node = TestNode::start();
    let supervisor = node.connect().await;
    let outside = node.rootfs().with_file_name("outside");
    fs::create_dir(&outside).unwrap();
    mount(Some("tmpfs"), &outside, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    let bind = |name: &str, propagation| {
        fs::create_dir_all(outside.join(name).join("m")).unwrap();
        let source = outside.join(name).to_str().unwrap().to_owned();
        let kind = MountKind::Bind { source, propagation };
        Mount { kind, target: format!("/{name}"), is_read_only: false }
    };
    let mut request =
        node.shell(1, "for d in a b; do mount -t tmpfs x /$d/m && touch /$d/m/f; done");
    request.spec.mounts = vec![bind("a", Propagation::Shared), bind("b", Propagation::Private)];
    request.privileges.is_privileged = true;
    let (_, log) = output(&supervisor, request).await;
    let visible = ["a/m/f", "b/m/f"].map(|file| outside.join(file).exists());
    umount2(&outside, MntFlags::MNT_DETACH).unwrap();
    assert_eq!(visible, [true, false], "{log}");
}

#[tokio::test]
async fn a_bind_does_not_keep_a_disk_that_the_node_has_unmounted() {
    use nix::mount::{MntFlags, MsFlags, mount, umount, umount2};

    let node = TestNode::start();
    let supervisor = node.connect().await;
    let outside = node.rootfs().with_file_name("outside");
    let disk = outside.join("disk");
    for directory in [&outside, &disk] {
        fs::create_dir(directory).unwrap();
        mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        // As under systemd.
        mount(None::<&str>, directory, None::<&str>, MsFlags::MS_SHARED, None::<&str>).unwrap();
    }
    fs::write(disk.join("photo"), "").unwrap();
    let source = outside.to_str().unwrap().to_owned();
    let kind = MountKind::Bind { source, propagation: Propagation::Private };
    let mut request = node.shell(1, "sleep 60");
    request.spec.mounts = vec![Mount { kind, target: "/host".to_owned(), is_read_only: false }];
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    let before = exec(&supervisor, id, "ls /host/disk").await.1;
    umount(&disk).unwrap();
    let after = exec(&supervisor, id, "ls /host/disk").await.1;
    umount2(&outside, MntFlags::MNT_DETACH).unwrap();
    assert_eq!(before, "photo\n");
    assert_eq!(after, "");
}
