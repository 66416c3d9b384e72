//! A stub daemon that starts containers and resumes after being killed, like an agent without a
//! cluster.

use std::{collections::BTreeSet, ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use bramble_cluster::{ContainerId, ContainerSpec, ResourceLimits};
use bramble_containers::{
    ContainerRequest, NetworkMode, Owner, Privileges, Share, Sharing, Supervisor,
};

/// `once SOCKET ROOTFS LINE`: starts only container 1, with a shell command.
pub(super) fn run_once(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let socket = PathBuf::from(arguments.next().unwrap_or_default());
    let rootfs = PathBuf::from(arguments.next().unwrap_or_default());
    let line = arguments.next().and_then(|line| line.into_string().ok()).unwrap_or_default();
    let Ok(runtime) = tokio::runtime::Runtime::new() else { return ExitCode::FAILURE };
    runtime.block_on(async {
        let Ok(supervisor) = Supervisor::connect(&socket).await else { return ExitCode::FAILURE };
        let id = ContainerId::from_random(1);
        if supervisor.list().is_empty() {
            if let Err(error) = supervisor.create(request(id, rootfs, line)).await {
                eprintln!("{error:?}");
            } else if let Err(error) = supervisor.start(id).await {
                eprintln!("{error:?}");
            }
        }
        std::future::pending().await
    })
}

/// `daemon SOCKET ROOTFS COUNT LINES`: starts COUNT containers, each of which writes LINES lines
/// and exits with its own code.
pub(super) fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let socket = PathBuf::from(arguments.next().unwrap_or_default());
    let rootfs = PathBuf::from(arguments.next().unwrap_or_default());
    let mut number =
        || arguments.next().and_then(|text| text.into_string().ok()?.parse().ok()).unwrap_or(0);
    let (count, lines): (u128, u128) = (number(), number());
    let Ok(runtime) = tokio::runtime::Runtime::new() else { return ExitCode::FAILURE };
    runtime.block_on(async {
        let supervisor = match Supervisor::connect(&socket).await {
            Ok(supervisor) => supervisor,
            Err(error) => {
                eprintln!("{error:?}");
                return ExitCode::FAILURE;
            }
        };
        for number in 1..=count {
            let id = ContainerId::from_random(number);
            if supervisor.list().iter().any(|status| status.id == id) {
                continue;
            }
            // Spread the containers' starts and exits over the whole test.
            tokio::time::sleep(Duration::from_millis(50)).await;
            let line = format!(
                "i=0; while [ $i -lt {lines} ]; do echo {number} line $i; i=$((i+1)); \
                 usleep 4000; done; exit $(({number} % 100))"
            );
            let started = match supervisor.create(request(id, rootfs.clone(), line)).await {
                Ok(()) => supervisor.start(id).await.map_err(|error| format!("{error:?}")),
                Err(error) => Err(format!("{error:?}")),
            };
            if let Err(error) = started {
                eprintln!("container {number}: {error}");
                return ExitCode::FAILURE;
            }
        }
        std::future::pending().await
    })
}

fn request(id: ContainerId, rootfs: PathBuf, line: String) -> ContainerRequest {
    ContainerRequest {
        id,
        owner: Owner::Standalone,
        spec: ContainerSpec {
            arguments: vec!["/bin/sh".to_owned(), "-c".to_owned(), line],
            ..ContainerSpec::default()
        },
        exposed_ports: BTreeSet::new(),
        resources: ResourceLimits::default(),
        log_driver: None,
        rootfs,
        network: NetworkMode::Host,
        log: None,
        share: Share::default(),
        privileges: Privileges::default(),
        sharing: Sharing::default(),
        files: Vec::new(),
    }
}
