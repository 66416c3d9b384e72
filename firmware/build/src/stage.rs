//! One stage: its steps, each of which makes another draft.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_cluster::{ContainerSpec, Digest, Mount, MountKind as Mounted};
use bramble_containers::file_owner;
use bramble_images::{Change, ConfigJson, Draft, Limits, NewLayer, Workbench, digest_of};
use bramble_threads::blocking;
use futures_util::FutureExt;

use crate::{
    arguments::Arguments,
    building::{Building, draw, rootfs_name},
    command::Command,
    copying::Copier,
    dockerfile::{
        CommandLine, Copy, Heredoc, Instruction, MountKind, Run, RunMount, RunNetwork, Step,
    },
    download::{fetch, is_address},
    error::BuildError,
    repository::is_repository,
    run_config::RunConfig,
    selection::{Origin, Selected},
    substitution::Substitution,
};

/// Where a script is that stands below its `RUN`.
const SCRIPTS: &str = "/dev/pipes";

/// A stage that is being built.
pub(crate) struct StageBuild<'a> {
    pub(crate) building: &'a Building,
    pub(crate) arguments: Arguments,
    pub(crate) draft: Draft,
    pub(crate) run: RunConfig,
    /// Whether this stage itself has said which command runs.
    pub(crate) has_command: bool,
    pub(crate) author: String,
    pub(crate) escape: char,
}

impl StageBuild<'_> {
    /// Carries out a step.
    pub(crate) async fn step(&mut self, step: &Step) -> Result<(), BuildError> {
        let mut instruction = step.instruction.clone();
        let (variables, visible) = (self.run.variables(), self.arguments.visible());
        let value = |name: &str| variables.get(name).or_else(|| visible.get(name)).cloned();
        instruction.substitute(&Substitution { escape: self.escape, value: &value })?;
        match &instruction {
            Instruction::Run(run) => return self.run_command(run).await,
            Instruction::Add(copy) => return self.copy("ADD", copy).await,
            Instruction::Copy(copy) => return self.copy("COPY", copy).await,
            Instruction::Arg(names) => {
                for (name, value) in names {
                    self.arguments.add(name.clone(), value.clone());
                }
            }
            Instruction::Maintainer(name) => self.author.clone_from(name),
            _ => {}
        }
        let comment = self.run.apply(&instruction, &mut self.has_command)?.unwrap_or_default();
        if !matches!(instruction, Instruction::Workdir(_)) {
            let created_by = self.comment(&format!(" {comment}"));
            return match self.find(&created_by, "").await? {
                Found::Step => Ok(()),
                Found::Nothing(key) => self.add(key, created_by, None),
            };
        }
        let created_by = self.comment(&comment);
        let Found::Nothing(key) = self.find(&created_by, "").await? else { return Ok(()) };
        let folder = self.run.working_dir.clone();
        let layer =
            self.write(move |rootfs| Copier::open(&rootfs)?.folder(&folder, None).map(drop));
        let layer = layer.await?;
        self.add(key, created_by, layer)
    }

    /// What an instruction that runs nothing is called in the history of an image.
    fn comment(&self, text: &str) -> String {
        format!("{} #(nop) {text}", self.run.shell().join(" "))
    }

    /// Looks for what an earlier build made by this step.
    async fn find(&mut self, created_by: &str, content: &str) -> Result<Found, BuildError> {
        let parent = self.draft.id().to_string();
        let run = ConfigJson::of(&self.run);
        let parts = [&*parent, created_by, content, &run.to_string(), &self.author];
        let text = parts.map(|part| format!("{}:{part}", part.len())).concat();
        let key = digest_of(text.as_bytes());
        if self.building.request.has_no_cache {
            return Ok(Found::Nothing(key));
        }
        let own = self.building.bench.cached(key).await;
        // Files that a command had mounted are not in the history of an image.
        let others = if content.is_empty() { &self.building.others[..] } else { &[] };
        let other = || others.iter().find_map(|it| it.step_after(&self.draft, created_by, &run));
        let is_new = own.is_none();
        match own.or_else(other) {
            Some(draft) => {
                self.draft = draft;
                if is_new {
                    self.building.note(key, &self.draft);
                }
                self.building.output.say(" ---> Using cache\n").await?;
                Ok(Found::Step)
            }
            None => Ok(Found::Nothing(key)),
        }
    }

    /// Goes on with what a step has made.
    fn add(
        &mut self,
        key: Digest,
        created_by: String,
        layer: Option<NewLayer>,
    ) -> Result<(), BuildError> {
        let (run, author) = (ConfigJson::of(&self.run), self.author.clone());
        let change = Change { run, created_by, author, comment: String::new() };
        self.draft = self.draft.then(change, layer, &Limits::default())?;
        self.building.note(key, &self.draft);
        Ok(())
    }

    /// Writes to the draft's files, which makes a layer.
    async fn write(
        &self,
        act: impl FnOnce(PathBuf) -> io::Result<()> + Send + 'static,
    ) -> Result<Option<NewLayer>, BuildError> {
        let name = rootfs_name(draw()?);
        let bench = &self.building.bench;
        let rootfs = bench.mount(&name, &self.draft).await?;
        match blocking(move || act(rootfs)).await {
            Ok(()) => Ok(bench.take_layer(&name).await?),
            Err(error) => {
                bench.unmount(&name).await?;
                Err(BuildError::Copy(error))
            }
        }
    }

    async fn run_command(&mut self, run: &Run) -> Result<(), BuildError> {
        self.building.check_platform(&self.draft)?;
        let set = self.run.variables();
        let mut environment: Vec<_> = self.arguments.visible().into_iter().collect();
        environment.retain(|(name, _)| !set.contains_key(name));
        let command = self.command_line(run);
        let shown = |(name, value): &(String, String)| {
            self.arguments.is_part_of_command(name).then(|| format!("{name}={value}"))
        };
        let shown: Vec<String> = environment.iter().filter_map(shown).collect();
        let mut created_by = command.join(" ");
        if !shown.is_empty() {
            created_by = format!("|{} {} {created_by}", shown.len(), shown.join(" "));
        }
        let mut names = Vec::new();
        let result = self.run_mounted(run, command, environment, created_by, &mut names).await;
        for name in names {
            self.building.bench.unmount(&name).await?;
        }
        result
    }

    /// Runs a command once everything is there that is mounted into it. `names` takes the root file
    /// systems that are mounted for that.
    async fn run_mounted(
        &mut self,
        run: &Run,
        arguments: Vec<String>,
        environment: Vec<(String, String)>,
        created_by: String,
        names: &mut Vec<String>,
    ) -> Result<(), BuildError> {
        let (mut mounts, mut content) = (Vec::new(), String::new());
        for mount in &run.mounts {
            let (mount, digest) = self.mount(mount, names).await?;
            mounts.push(mount);
            content.push_str(&digest);
        }
        let Found::Nothing(key) = self.find(&created_by, &content).await? else { return Ok(()) };
        mounts.extend(self.script(run)?);
        let id = draw()?;
        let name = rootfs_name(id);
        let bench = &self.building.bench;
        let variables = environment.into_iter().map(|(name, value)| format!("{name}={value}"));
        let spec = ContainerSpec {
            arguments: arguments.clone(),
            environment: self.run.env.iter().cloned().chain(variables).collect(),
            directory: self.run.working_dir.clone(),
            user: self.run.user.clone(),
            mounts,
            ..ContainerSpec::default()
        };
        let command = Command {
            id,
            rootfs: bench.mount(&name, &self.draft).await?,
            spec,
            network: match run.network {
                RunNetwork::Default => self.building.request.network,
                network => network,
            },
            surroundings: self.building.request.surroundings.clone(),
        };
        let shown = id.to_string()[..12].to_owned();
        self.building.output.say(format!(" ---> Running in {shown}\n")).await?;
        let code = command.run(&self.building.engine, &self.building.output).boxed().await;
        if !matches!(code, Ok(0)) {
            bench.unmount(&name).await?;
            let (code, command) = (code?, arguments.join(" "));
            return Err(BuildError::Command { command, code });
        }
        let layer = bench.take_layer(&name).await?;
        self.building.output.say(format!("Removing intermediate container {shown}\n")).await?;
        self.add(key, created_by, layer)
    }

    /// What is run, with the texts that stand below it.
    fn command_line(&self, run: &Run) -> Vec<String> {
        let text = match (&run.command, run.heredocs.as_slice()) {
            (CommandLine::Shell(_), [script]) if is_script(run) => {
                if script.content.starts_with("#!") {
                    return vec![format!("{SCRIPTS}/{}", script.name)];
                }
                script.content.clone()
            }
            (CommandLine::Shell(text), heredocs) => {
                let below = heredocs.iter().map(|it| format!("\n{}{}", it.content, it.name));
                text.clone() + &below.collect::<String>()
            }
            (CommandLine::Exec(_), _) => return self.run.arguments(&run.command),
        };
        self.run.arguments(&CommandLine::Shell(text))
    }

    /// A script with its own interpreter is a file.
    fn script(&self, run: &Run) -> Result<Option<Mount>, BuildError> {
        let Some(script) = run
            .heredocs
            .first()
            .filter(|script| is_script(run) && script.content.starts_with("#!"))
        else {
            return Ok(None);
        };
        let path = written(&self.building.bench, script, 0o755)?.join(&script.name);
        Ok(Some(Mount {
            kind: bind(&path),
            target: format!("{SCRIPTS}/{}", script.name),
            is_read_only: true,
        }))
    }

    /// What is mounted, and the digest of its content if the image depends on that.
    async fn mount(
        &self,
        mount: &RunMount,
        names: &mut Vec<String>,
    ) -> Result<(Mount, String), BuildError> {
        let bench = &self.building.bench;
        let target = self.run.absolute(&mount.target);
        let (kind, digest) = match &mount.kind {
            MountKind::Cache { id } => {
                let name = digest_of(id.as_bytes()).hex();
                (bind(&bench.cache_folder(&name)?), String::new())
            }
            MountKind::Tmpfs { size } => {
                (Mounted::Tmpfs { size_bytes: *size, mode: 0 }, String::new())
            }
            MountKind::Bind { from, source } => {
                let root = self.building.source(from, names).await?;
                let (source, is_context) = (source.clone(), from.is_empty());
                let found = blocking(move || {
                    let origin = Origin::open(&root, is_context).map_err(BuildError::Copy)?;
                    let selected = origin.select(&source)?.into_iter().next();
                    let selected = selected.ok_or(BuildError::NoFiles { keyword: "RUN" })?;
                    let place = origin.place(&selected).map_err(BuildError::Copy)?;
                    Ok::<_, BuildError>((place, selected.digest))
                });
                let (place, digest) = found.await?;
                (bind(&place), digest)
            }
        };
        let is_read_only =
            matches!(kind, Mounted::Bind { .. }) && matches!(mount.kind, MountKind::Bind { .. });
        Ok((Mount { kind, target, is_read_only }, digest))
    }

    async fn copy(&mut self, keyword: &'static str, copy: &Copy) -> Result<(), BuildError> {
        let mut names = Vec::new();
        let result = self.copy_from(keyword, copy, &mut names).await;
        for name in names {
            self.building.bench.unmount(&name).await?;
        }
        result
    }

    async fn copy_from(
        &mut self,
        keyword: &'static str,
        copy: &Copy,
        names: &mut Vec<String>,
    ) -> Result<(), BuildError> {
        let root = self.building.source(&copy.from, names).await?;
        let bench = Arc::clone(&self.building.bench);
        let (is_context, is_add) = (copy.from.is_empty(), keyword == "ADD");
        let is_remote = |source: &String| is_address(source) || (is_add && is_repository(source));
        let (addresses, sources): (Vec<_>, Vec<_>) =
            copy.sources.iter().cloned().partition(is_remote);
        if !is_add && !addresses.is_empty() {
            return Err(BuildError::Address);
        }
        let mut files = Vec::new();
        for address in &addresses {
            files.push(fetch(&bench, address, &copy.checksum).await?);
        }
        for heredoc in &copy.heredocs {
            files.push((written(&bench, heredoc, 0o644)?, heredoc.name.clone()));
        }
        let batches = blocking(move || batches(&bench, root, is_context, is_add, &sources, files));
        let batches = batches.await.map_err(|error| error.in_copy(keyword))?;
        let files: Vec<&Selected> = batches.iter().flat_map(|batch| &batch.selected).collect();
        let is_place_for_many =
            matches!(copy.destination.as_str(), "." | "..") || copy.destination.ends_with('/');
        match files.len() {
            0 => return Err(BuildError::NoFiles { keyword }),
            1 => {}
            _ if is_place_for_many => {}
            _ => return Err(BuildError::ManyFiles { keyword }),
        }
        let digests: Vec<&str> = files.iter().map(|file| file.digest.as_str()).collect();
        let digests = match digests.as_slice() {
            [one] => (*one).to_owned(),
            many => format!("multi:{}", digest_of(many.join(",").as_bytes()).hex()),
        };
        let mut options = String::new();
        for (name, value) in [("chown", &copy.owner), ("chmod", &copy.mode)] {
            if !value.is_empty() {
                options.push_str(&format!("--{name}={value} "));
            }
        }
        let created_by =
            self.comment(&format!("{keyword} {options}{digests} in {} ", copy.destination));
        let Found::Nothing(key) = self.find(&created_by, "").await? else { return Ok(()) };
        let mut destination = self.run.absolute(&copy.destination);
        if copy.destination.ends_with('/') && destination != "/" {
            destination.push('/');
        }
        let (owner, mode) = (copy.owner.clone(), copy.mode.clone());
        let layer = self.write(move |rootfs| place(&rootfs, &batches, &destination, &owner, &mode));
        let layer = layer.await?;
        self.add(key, created_by, layer)
    }
}

/// Whether a step has to be done.
enum Found {
    /// It was done by an earlier build.
    Step,
    /// It has to be, and is kept by this name.
    Nothing(Digest),
}

/// Files of one origin.
struct Batch {
    origin: Origin,
    selected: Vec<Selected>,
    /// Whether their owners stay: those of archives and images.
    has_owners: bool,
}

fn bind(source: &Path) -> Mounted {
    Mounted::Bind { source: source.to_string_lossy().into_owned(), propagation: Default::default() }
}

/// Writes what stands in the Dockerfile into a folder of its own.
fn written(bench: &Workbench, heredoc: &Heredoc, mode: u32) -> Result<PathBuf, BuildError> {
    let folder = bench.folder()?;
    let path = folder.join(&heredoc.name);
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
    std::fs::write(&path, &heredoc.content)
        .and_then(|()| std::fs::set_permissions(&path, permissions))
        .map_err(BuildError::Copy)?;
    Ok(folder)
}

/// Finds all files to copy: of the origin, and others that have a folder each. Blocks.
fn batches(
    bench: &Workbench,
    root: PathBuf,
    is_context: bool,
    is_add: bool,
    sources: &[String],
    files: Vec<(PathBuf, String)>,
) -> Result<Vec<Batch>, BuildError> {
    let mut batches = Vec::new();
    for source in sources {
        let origin = Origin::open(&root, is_context).map_err(BuildError::Copy)?;
        let selected = origin.select(source)?;
        for selected in selected {
            let archive = if is_add && selected.digest.starts_with("file:") {
                bench.unpack_file(&origin.place(&selected).map_err(BuildError::Copy)?)?
            } else {
                None
            };
            let (root, selected, has_owners) = match archive {
                Some(folder) => {
                    let whole = Selected { path: String::new(), name: String::new(), ..selected };
                    (folder, whole, true)
                }
                None => (root.clone(), selected, !is_context),
            };
            let origin = Origin::open(&root, is_context).map_err(BuildError::Copy)?;
            batches.push(Batch { origin, selected: vec![selected], has_owners });
        }
    }
    for (folder, name) in files {
        let origin = Origin::open(&folder, true).map_err(BuildError::Copy)?;
        let selected = origin.select(&name)?;
        batches.push(Batch { origin, selected, has_owners: false });
    }
    Ok(batches)
}

/// Copies files into a root file system. Blocks.
fn place(
    rootfs: &Path,
    batches: &[Batch],
    destination: &str,
    owner: &str,
    mode: &str,
) -> io::Result<()> {
    let mut copier = Copier::open(rootfs)?;
    let owner = match owner {
        "" => None,
        owner => Some(file_owner(rootfs, owner).map_err(io::Error::other)?),
    };
    copier.mode = match mode {
        "" => None,
        mode => Some(u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o7777).ok_or_else(
            || {
                io::Error::other(format!(
                    "--chmod={mode} is not supported: expected an octal mode such as 644 or 0755"
                ))
            },
        )?),
    };
    for batch in batches {
        let default = if batch.has_owners { None } else { Some((0, 0)) };
        copier.owner = owner.or(default);
        for selected in &batch.selected {
            copier.copy(&batch.origin, selected, destination)?;
        }
    }
    Ok(())
}

/// Whether all that is run stands below the line.
fn is_script(run: &Run) -> bool {
    matches!(&run.command, CommandLine::Shell(text) if !text.contains(char::is_whitespace))
        && run.heredocs.len() == 1
}
