//! The lab and the model of one sequence, and the means to run and interrupt commands.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    ops::RangeInclusive,
    path::PathBuf,
    process::{Child, Stdio},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bramble_simulation::Random;
use bramble_tests::figures;
use jiff::Timestamp;
use serde_json::Value;
use tempfile::TempDir;

use super::{
    actions::Action,
    catalog::Backup,
    client::Client,
    ledger::Ledger,
    mailbox::Mailbox,
    model::{BOTH, Model, Rewind, Source, Volume},
    stack::{Gallery, Layout, Revision, Stack, VOLUMES},
    trash::{Entry, Overwrite},
};
use crate::{images, lab::Lab, offsite::site::Site};

pub(super) const NODES: [u8; 3] = [1, 2, 3];
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/empty-repository.tar.zst");
const PHASES: [&str; 6] = ["stopping", "loading", "trying", "undoing", "switching", "finishing"];
/// The assumed duration of a command that has not run yet.
const TYPICAL_DURATION: Duration = Duration::from_secs(2);

/// Something that happens in the middle of a command.
pub(super) struct Fault {
    pub(super) name: &'static str,
    /// Takes the command's process and a node that has data.
    inject: fn(&mut World, &mut Child, u8),
}

pub(super) const FAULTS: &[Fault] = &[
    Fault { name: "kill-client", inject: |_, client, _| client.kill().unwrap() },
    Fault { name: "kill-leader", inject: |world, _, _| world.power_cycle(&[world.leader()]) },
    Fault { name: "kill-node", inject: |world, _, node| world.power_cycle(&[node]) },
    Fault { name: "crash-daemon", inject: |world, _, node| world.lab_command("crash", node) },
];

/// What a step must have done. By default, it changes neither the stack nor its data.
pub(super) struct Effect {
    pub(super) stack: Stack,
    pub(super) rewinds: Vec<Rewind>,
    /// How many uploads had been acknowledged when the effect took place.
    pub(super) switch: RangeInclusive<usize>,
    /// The command was interrupted, so it may also have had no effect at all.
    pub(super) may_be_undone: bool,
    pub(super) overwrite: Option<Overwrite>,
}

/// The copy of a volume that its services use.
#[derive(Clone)]
pub(super) struct Placed {
    pub(super) id: String,
    pub(super) node: u8,
    pub(super) directory: PathBuf,
}

pub(super) struct World {
    pub(super) site: Site,
    pub(super) client: Arc<Client>,
    pub(super) mailbox: Mailbox,
    pub(super) ledger: Ledger,
    pub(super) gallery: Option<Gallery>,
    pub(super) random: Random,
    pub(super) layout: Layout,
    pub(super) model: Model,
    pub(super) stack: Stack,
    /// The revision that a rollback returns to, if the model knows it.
    pub(super) previous: Option<Revision>,
    pub(super) backups: Vec<Backup>,
    /// The newest entry of the trash whose restore the model can predict.
    pub(super) undoable: Option<Entry>,
    /// The steps in which a version ran that was then rolled back with its data.
    pub(super) rolled_back: Vec<usize>,
    pub(super) is_offsite_enabled: bool,
    /// When each step began. Step 0 is the setup.
    pub(super) step_starts: Vec<Timestamp>,
    seed: u64,
    /// The current action's name, and the fault that it has yet to meet.
    current: (&'static str, Option<&'static Fault>),
    durations: BTreeMap<&'static str, Duration>,
    sequence: Vec<String>,
    transcript: Vec<String>,
    disk: TempDir,
}

impl Effect {
    pub(super) fn leaves(self, stack: Stack) -> Self {
        Self { stack, ..self }
    }

    pub(super) fn rewinds(mut self, volumes: &[Volume], steps: RangeInclusive<usize>) -> Self {
        self.rewinds.push(Rewind { volumes: volumes.to_vec(), source: Source::Steps(steps) });
        self
    }
}

impl World {
    pub(super) fn new(seed: u64, layout: Layout) -> Self {
        let disk = tempfile::tempdir().unwrap();
        images::write(&images::postgres(), "postgres", disk.path());
        images::write(&images::app(), "app", disk.path());
        let site = Site::new(3, disk.path());
        // Unused images and restic's usual key derivation would be most of an off-site backup's cost.
        site.project.run(&format!("docker rmi busybox base && tar -C disk -xf '{REPOSITORY}'"));
        let options = [
            layout.has_dumps.then_some("dumps"),
            layout.is_shared.then_some("shared"),
            Some(layout.storage.word()),
        ];
        Self {
            client: Arc::new(Client::new(&site.computer.network)),
            mailbox: Mailbox::start(&site.computer.network),
            ledger: Ledger::default(),
            gallery: None,
            site,
            random: Random::new(seed),
            layout,
            model: Model::new(),
            stack: Stack::Removed,
            previous: None,
            backups: Vec::new(),
            undoable: None,
            rolled_back: Vec::new(),
            is_offsite_enabled: false,
            step_starts: vec![Timestamp::now()],
            seed,
            current: ("", None),
            durations: BTreeMap::new(),
            sequence: options.into_iter().flatten().map(str::to_owned).collect(),
            transcript: Vec::new(),
            disk,
        }
    }

    /// Runs an action under load and checks its effect. Returns false if it does not apply now.
    pub(super) fn step(&mut self, action: &Action, fault: Option<&'static Fault>) -> bool {
        let (started, number) = (Instant::now(), self.step_starts.len());
        let suffix = fault.map(|fault| format!("+{}", fault.name)).unwrap_or_default();
        let word = format!("{}{suffix}", action.name);
        // A step's choices depend only on its position, so the printed sequence repeats them.
        self.random = Random::new(Random::new(self.seed).next_u64() ^ number as u64);
        self.site.project.node = self.random.pick(&NODES);
        self.current = (action.name, fault);
        self.step_starts.push(Timestamp::now());
        self.sequence.push(word.clone());
        let client = Arc::clone(&self.client);
        self.transcript.push(format!("# {number}: {word}, from upload {}", client.acknowledged()));
        let Some(effect) = client.upload_during(|| (action.run)(self)) else {
            self.step_starts.pop();
            self.sequence.pop();
            self.transcript.pop();
            return false;
        };
        self.check(&effect);
        println!("seed {} step {number}: {word} ({:.1?})", self.seed, started.elapsed());
        true
    }

    pub(super) fn step_number(&self) -> usize {
        self.step_starts.len() - 1
    }

    /// Whether the previous step was this action, without a fault.
    pub(super) fn follows(&self, action: &str) -> bool {
        self.sequence.iter().nth_back(1).is_some_and(|word| word == action)
    }

    /// Whether the current step has had a fault.
    pub(super) fn was_interrupted(&self) -> bool {
        self.sequence.last().is_some_and(|word| word.contains('+'))
    }

    pub(super) fn has_other_writer(&self) -> bool {
        self.gallery.as_ref().is_some_and(|gallery| gallery.is_writer)
    }

    pub(super) fn has_fault(&self) -> bool {
        self.current.1.is_some()
    }

    pub(super) fn unchanged(&self) -> Effect {
        let now = self.client.acknowledged();
        Effect {
            stack: self.stack,
            rewinds: Vec::new(),
            switch: now..=now,
            may_be_undone: false,
            overwrite: None,
        }
    }

    /// Runs the step's main command, with the step's fault. Without a fault, it must succeed.
    pub(super) fn perform(&mut self, line: &str) -> Effect {
        let (first, started) = (self.client.acknowledged(), Instant::now());
        let mut may_be_undone = false;
        if let Some(fault) = self.current.1.take() {
            let volume = self.random.pick(&BOTH);
            let node = self.volume(volume).map_or(1, |placed| placed.node);
            let mut child = self.spawn(line);
            let moment = self.wait_for_fault(&mut child);
            self.note(format!("# {} {moment}", fault.name));
            (fault.inject)(self, &mut child, node);
            may_be_undone = !self.finish(child);
            self.wait_until_idle();
        } else {
            self.run(line);
            self.durations.insert(self.current.0, started.elapsed());
        }
        Effect { switch: first..=self.client.acknowledged(), may_be_undone, ..self.unchanged() }
    }

    /// Runs a command that must succeed.
    pub(super) fn run(&mut self, line: &str) {
        let child = self.spawn(line);
        assert!(self.finish(child), "`{line}` failed: {}", self.printed("stderr"));
    }

    /// Runs a command that must fail with a message.
    pub(super) fn refuse(&mut self, line: &str, message: &str) {
        let child = self.spawn(line);
        assert!(!self.finish(child), "`{line}` was not refused");
        assert!(self.printed("stderr").contains(message), "`{line}` did not mention `{message}`");
    }

    /// The `stdout` or `stderr` of the last command.
    pub(super) fn printed(&self, stream: &str) -> String {
        fs::read_to_string(self.disk.path().join(stream)).unwrap_or_default()
    }

    pub(super) fn lab(&self) -> &Lab {
        &self.site.project.lab
    }

    pub(super) fn lab_command(&mut self, verb: &str, node: u8) {
        self.note(format!("$ bramble lab {verb} {node}"));
        self.lab().bramble(&["lab", verb, &node.to_string()]);
    }

    pub(super) fn power_cycle(&mut self, nodes: &[u8]) {
        for verb in ["kill", "start"] {
            nodes.iter().for_each(|&node| self.lab_command(verb, node));
        }
    }

    pub(super) fn note(&mut self, line: String) {
        self.transcript.push(line);
    }

    /// The first response of the API.
    pub(super) fn get(&self, path: &str) -> Value {
        self.until(path, || self.lab().get(self.site.project.node, path))
    }

    pub(super) fn list(&self, path: &str) -> Vec<Value> {
        serde_json::from_value(self.get(path)).unwrap()
    }

    pub(super) fn until<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        self.lab().until(what, poll)
    }

    pub(super) fn volume(&self, volume: Volume) -> Option<Placed> {
        let mut copies = self.list("/bramble/volumes?all=1");
        copies.retain(|copy| copy["Name"] == VOLUMES[volume] && copy["Status"] != "superseded");
        assert!(copies.len() < 2, "a volume has several current copies: {copies:?}");
        copies.pop().map(|copy| Placed {
            id: text(&copy["ID"]),
            node: text(&copy["Hostname"]).trim_start_matches("board").parse().unwrap(),
            directory: text(&copy["Mountpoint"]).into(),
        })
    }

    pub(super) fn has_image(&self, name: &str) -> bool {
        self.get("/images/json").to_string().contains(&format!("\"{name}:latest\""))
    }

    /// Stands in for a registry.
    pub(super) fn load_missing_images(&mut self, names: &[&str]) {
        for name in names {
            if !self.has_image(name) {
                self.run(&format!("bramble image load -i disk/{name}.tar"));
            }
        }
    }

    /// Waits for a random moment of a command, and describes it. The critical phases of an operation
    /// are too short to hit by time alone.
    fn wait_for_fault(&mut self, child: &mut Child) -> String {
        let has_phases = self.current.0.starts_with("restore")
            || self.current.0.ends_with("update")
            || ["undo", "replace-shared", "rollback-with-data"].contains(&self.current.0);
        if has_phases && self.random.percent(75) {
            let phases = &PHASES[self.random.index(PHASES.len())..];
            return self.until("the operation reaches a phase", || {
                if child.try_wait().unwrap().is_some() {
                    return Some("after the command".to_owned());
                }
                let phase = text(&self.running_operation()?["Phase"]);
                phases.contains(&phase.as_str()).then(|| format!("while {phase}"))
            });
        }
        let usual = self.durations.get(self.current.0).unwrap_or(&TYPICAL_DURATION);
        let delay = *usual * u32::try_from(self.random.between(1, 90)).unwrap() / 100;
        thread::sleep(delay);
        format!("after {delay:.2?}")
    }

    fn leader(&self) -> u8 {
        self.until("a leader", || self.lab().leader(self.site.project.node))
    }

    fn spawn(&mut self, line: &str) -> Child {
        self.note(format!("board{}$ {line}", self.site.project.node));
        let file = |name| File::create(self.disk.path().join(name)).unwrap();
        let mut shell = self.site.project.command("sh");
        shell.args(["-c", &format!("exec {line}")]).stdin(Stdio::null());
        shell.stdout(file("stdout")).stderr(file("stderr")).spawn().unwrap()
    }

    fn finish(&mut self, mut child: Child) -> bool {
        let status = self.until("the command exits", || child.try_wait().unwrap());
        if !status.success() {
            let error = self.printed("stderr");
            self.note(format!("  {status}: {}", error.lines().last().unwrap_or_default()));
        }
        status.success()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if thread::panicking() {
            let status = "exec 2>&1; bramble volume ls; bramble stack ps --no-trunc shop; \
                          bramble why; bramble operation ls; bramble trash; \
                          bramble stack logs --tail 3 shop";
            println!(
                "{}\n{}\n{}{}\n{}\nto repeat: tests/run lifecycle --seed {} --sequence '{}'",
                self.lab().diagnostics(),
                self.transcript.join("\n"),
                self.printed("stdout"),
                self.printed("stderr"),
                String::from_utf8_lossy(&self.site.project.shell(status).stdout),
                self.seed,
                self.sequence.join(" ")
            );
            let seconds = figures::length("BRAMBLE_LIFECYCLE_HOLD", 0);
            if seconds > 0 {
                println!(
                    "the lab stays up for {seconds} s in {}",
                    self.lab().directory().display()
                );
                thread::sleep(Duration::from_secs(seconds));
            }
        }
    }
}

/// A JSON string, or an empty one.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
