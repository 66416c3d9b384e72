//! `bramble witness` on a host of its own.

use std::{
    fs::File,
    process::{Child, Command, Stdio},
};

use crate::{
    command::{in_namespace, run, test_input, try_run},
    dhcp,
    segment::Segment,
};

/// Its host name, and the name of its switch port.
pub const NAME: &str = "witness";

pub struct Witness {
    namespace: String,
    command: Command,
    process: Option<Child>,
}

impl Witness {
    /// Starts a witness that joins through node 1.
    pub fn join(segment: &Segment, token: &str) -> Self {
        let namespace = format!("{}-{NAME}", segment.namespace());
        run("ip", &["netns", "add", &namespace]);
        segment.add_veth(&namespace, &["10.77.0.3/24"]);
        let log = File::create(segment.directory().join("witness.log")).expect("create the file");
        let program = test_input("BRAMBLE_BINARY").display().to_string();
        let mut command = in_namespace(&namespace, "KILL", &program);
        command
            .args(["witness", "--hostname", NAME, "--token", token, "--join"])
            .arg(format!("{}:7420", dhcp::address(1)))
            .arg("--data-dir")
            .arg(segment.directory().join(NAME))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("clone the handle"))
            .stderr(log);
        let mut witness = Self { namespace, command, process: None };
        witness.start();
        witness
    }

    /// Does nothing if it was already started.
    pub fn start(&mut self) {
        self.process.get_or_insert_with(|| self.command.spawn().expect("nsenter is installed"));
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Both fail only if it has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.kill();
        try_run("ip", &["netns", "delete", &self.namespace]);
    }
}
