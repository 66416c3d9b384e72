//! Executes the steps of one stage, each of which produces a new draft.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_cluster::{ContainerSpec, Digest, Mount};
use bramble_containers::{file_owner, identity};
use bramble_images::{BuildWorkspace, Change, ConfigJson, Draft, Limits, NewLayer, digest_of};
use bramble_threads::blocking;
use bramble_units::Ignore;
use futures_util::FutureExt;

use crate::{
    arguments::Arguments,
    chmod,
    command::Command,
    copying::Copier,
    dockerfile::{CommandLine, Copy, Heredoc, Instruction, Run, RunNetwork, Step},
    download::{fetch, is_url},
    error::BuildError,
    mounts::{MountPoints, Mounts, bind},
    repository::is_repository,
    run_config::RunConfig,
    selection::{Selection, SourceRoot},
    state::{BuildState, generate_id, rootfs_name},
    substitution::Substitution,
};

/// The directory in which `RUN` here-document scripts are mounted.
const SCRIPT_DIRECTORY: &str = "/dev/pipes";
/// Part of every cache key. Increment it when an instruction starts to produce different files.
const CACHE_VERSION: &str = "2";

/// A stage that is being built.
pub(crate) struct StageBuild<'a> {
    pub(crate) state: &'a BuildState,
    pub(crate) arguments: Arguments,
    pub(crate) draft: Draft,
    pub(crate) run: RunConfig,
    /// Whether this stage has its own `CMD`.
    pub(crate) has_command: bool,
    pub(crate) author: String,
    pub(crate) escape: char,
}

impl StageBuild<'_> {
    /// Executes a step.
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
                CacheLookup::Hit => Ok(()),
                CacheLookup::Miss(key) => self.add(key, created_by, None),
            };
        }
        let created_by = self.comment(&comment);
        let CacheLookup::Miss(key) = self.find(&created_by, "").await? else { return Ok(()) };
        let (path, user) = (self.run.working_dir.clone(), self.run.user.clone());
        let layer = self.write(move |rootfs| create_workdir(&rootfs, &path, &user)).await?;
        self.add(key, created_by, layer)
    }

    /// The history entry of an instruction that runs no command.
    fn comment(&self, text: &str) -> String {
        format!("{} #(nop) {text}", self.run.shell().join(" "))
    }

    /// Looks a step up in the build cache.
    async fn find(&mut self, created_by: &str, content: &str) -> Result<CacheLookup, BuildError> {
        let parent = self.draft.id().to_string();
        let run = ConfigJson::of(&self.run);
        let parts = [CACHE_VERSION, &*parent, created_by, content, &run.to_string(), &self.author];
        let text = parts.map(|part| format!("{}:{part}", part.len())).concat();
        let key = digest_of(text.as_bytes());
        if let Some(draft) = self.state.result_of(key) {
            self.draft = draft;
            self.state.output.send_text(" ---> Using cache\n").await?;
            return Ok(CacheLookup::Hit);
        }
        if self.state.request.has_no_cache {
            return Ok(CacheLookup::Miss(key));
        }
        let cached = self.state.bench.cached(key).await;
        // An image's history does not cover mounted files, so such steps cannot use `--cache-from`.
        let cache_images = if content.is_empty() { &self.state.cache_images[..] } else { &[] };
        let other =
            || cache_images.iter().find_map(|it| it.step_after(&self.draft, created_by, &run));
        let is_new = cached.is_none();
        match cached.or_else(other) {
            Some(draft) => {
                self.draft = draft;
                if is_new {
                    self.state.record_step(key, &self.draft);
                }
                self.state.output.send_text(" ---> Using cache\n").await?;
                Ok(CacheLookup::Hit)
            }
            None => Ok(CacheLookup::Miss(key)),
        }
    }

    /// Appends a step's result to the draft.
    fn add(
        &mut self,
        key: Digest,
        created_by: String,
        layer: Option<NewLayer>,
    ) -> Result<(), BuildError> {
        let (run, author) = (ConfigJson::of(&self.run), self.author.clone());
        let change = Change { run, created_by, author, comment: String::new() };
        self.draft = self.draft.then(change, layer, &Limits::default())?;
        self.state.record_step(key, &self.draft);
        Ok(())
    }

    /// Runs `action` on the draft's root file system, and captures the changes as a layer.
    async fn write(
        &self,
        action: impl FnOnce(PathBuf) -> io::Result<()> + Send + 'static,
    ) -> Result<Option<NewLayer>, BuildError> {
        let name = rootfs_name(generate_id()?);
        let workspace = &self.state.bench;
        let rootfs = workspace.mount(&name, &self.draft).await?;
        match blocking(move || action(rootfs)).await {
            Ok(()) => Ok(workspace.take_layer(&name).await?),
            Err(error) => {
                workspace.unmount(&name).await?;
                Err(BuildError::Copy(error))
            }
        }
    }

    async fn run_command(&mut self, run: &Run) -> Result<(), BuildError> {
        self.state.check_platform(&self.draft)?;
        let variables = self.run.variables();
        let mut environment: Vec<_> = self.arguments.visible().into_iter().collect();
        environment.retain(|(name, _)| !variables.contains_key(name));
        let command = self.command_line(run);
        let build_args = |(name, value): &(String, String)| {
            self.arguments.is_part_of_command(name).then(|| format!("{name}={value}"))
        };
        let build_args: Vec<String> = environment.iter().filter_map(build_args).collect();
        let mut parts: Vec<String> = run.mounts.iter().map(ToString::to_string).collect();
        parts.extend_from_slice(&command);
        let mut created_by = parts.join(" ");
        if !build_args.is_empty() {
            created_by = format!("|{} {} {created_by}", build_args.len(), build_args.join(" "));
        }
        let mut names = Vec::new();
        let result = self.run_mounted(run, command, environment, created_by, &mut names).await;
        for name in names {
            self.state.bench.unmount(&name).await?;
        }
        result
    }

    /// Prepares a command's mounts and runs it. `names` receives root file systems to unmount.
    async fn run_mounted(
        &mut self,
        run: &Run,
        arguments: Vec<String>,
        environment: Vec<(String, String)>,
        created_by: String,
        names: &mut Vec<String>,
    ) -> Result<(), BuildError> {
        let mut mounts = self.mounts(run, names).await?;
        let found = self.find(&created_by, &mounts.content).await?;
        let CacheLookup::Miss(key) = found else { return Ok(()) };
        let secrets = std::mem::take(&mut mounts.variables);
        let mut mounts = mounts.finish(self.state).await?;
        let targets: Vec<String> = mounts.iter().map(|mount| mount.target.clone()).collect();
        mounts.extend(self.script(run)?);
        let id = generate_id()?;
        let name = rootfs_name(id);
        let workspace = &self.state.bench;
        let variables = environment.into_iter().map(|(name, value)| format!("{name}={value}"));
        let spec = ContainerSpec {
            arguments: arguments.clone(),
            environment: self.run.env.iter().cloned().chain(variables).chain(secrets).collect(),
            directory: self.run.working_dir.clone(),
            user: self.run.user.clone(),
            mounts,
            ..ContainerSpec::default()
        };
        let command = Command {
            id,
            rootfs: workspace.mount(&name, &self.draft).await?,
            spec,
            network: match run.network {
                RunNetwork::Default => self.state.request.network,
                network => network,
            },
            run_options: self.state.request.run_options.clone(),
        };
        let short_id = id.to_string()[..12].to_owned();
        let code = self.execute(command, targets, &short_id).await;
        if !matches!(code, Ok(0)) {
            workspace.unmount(&name).await?;
            let (code, command) = (code?, arguments.join(" "));
            return Err(BuildError::Command { command, code });
        }
        let layer = workspace.take_layer(&name).await?;
        self.state
            .output
            .send_text(format!("Removing intermediate container {short_id}\n"))
            .await?;
        self.add(key, created_by, layer)
    }

    /// Runs a command, removes the mount points created for `targets` and returns the exit code.
    async fn execute(
        &self,
        command: Command,
        targets: Vec<String>,
        short_id: &str,
    ) -> Result<i32, BuildError> {
        self.state.output.send_text(format!(" ---> Running in {short_id}\n")).await?;
        let rootfs = command.rootfs.clone();
        let points = blocking(move || MountPoints::missing(rootfs, &targets));
        let points = points.await.map_err(BuildError::Copy)?;
        let code = command.run(&self.state.engine, &self.state.output).boxed().await?;
        blocking(move || points.remove()).await.map_err(BuildError::Copy)?;
        Ok(code)
    }

    /// The command line, including its here-documents.
    fn command_line(&self, run: &Run) -> Vec<String> {
        let text = match (&run.command, run.heredocs.as_slice()) {
            (CommandLine::Shell(_), [script]) if is_script(run) => {
                if script.content.starts_with("#!") {
                    return vec![format!("{SCRIPT_DIRECTORY}/{}", script.name)];
                }
                script.content.clone()
            }
            (CommandLine::Shell(text), heredocs) => {
                let bodies = heredocs.iter().map(|it| format!("\n{}{}", it.content, it.name));
                text.clone() + &bodies.collect::<String>()
            }
            (CommandLine::Exec(_), _) => return self.run.arguments(&run.command),
        };
        self.run.arguments(&CommandLine::Shell(text))
    }

    /// Mounts a here-document with a shebang as an executable file.
    fn script(&self, run: &Run) -> Result<Option<Mount>, BuildError> {
        let Some(script) = run
            .heredocs
            .first()
            .filter(|script| is_script(run) && script.content.starts_with("#!"))
        else {
            return Ok(None);
        };
        let path = write_heredoc(&self.state.bench, script, 0o755)?.join(&script.name);
        Ok(Some(Mount {
            kind: bind(&path),
            target: format!("{SCRIPT_DIRECTORY}/{}", script.name),
            is_read_only: true,
        }))
    }

    /// Resolves a command's mounts. `names` receives root file systems to unmount.
    async fn mounts(&self, run: &Run, names: &mut Vec<String>) -> Result<Mounts, BuildError> {
        let mut mounts = Mounts::default();
        for options in &run.mounts {
            let mount = options.resolve().map_err(BuildError::InvalidFlag)?;
            mounts.add(self.state, &mount, self.run.absolute(&mount.target), names).await?;
        }
        // A script with an interpreter is mounted too, and its text is not in the command line.
        if is_script(run) && run.heredocs[0].content.starts_with("#!") {
            mounts.content.push_str(&run.heredocs[0].content);
        }
        Ok(mounts)
    }

    async fn copy(&mut self, keyword: &'static str, copy: &Copy) -> Result<(), BuildError> {
        let mut names = Vec::new();
        let result = self.copy_from(keyword, copy, &mut names).await;
        for name in names {
            self.state.bench.unmount(&name).await?;
        }
        result
    }

    async fn copy_from(
        &mut self,
        keyword: &'static str,
        copy: &Copy,
        names: &mut Vec<String>,
    ) -> Result<(), BuildError> {
        if !copy.mode.is_empty() && chmod::apply(&copy.mode, 0, false).is_none() {
            let reason =
                format!("invalid --chmod={}: expected a mode such as 644 or u+x", copy.mode);
            return Err(BuildError::InvalidFlag(reason));
        }
        let root = self.state.source(&copy.from, names).await?;
        let workspace = Arc::clone(&self.state.bench);
        let is_add = keyword == "ADD";
        let is_remote = |source: &String| is_url(source) || (is_add && is_repository(source));
        let (urls, sources): (Vec<_>, Vec<_>) = copy.sources.iter().cloned().partition(is_remote);
        if !is_add && !urls.is_empty() {
            return Err(BuildError::UrlSource);
        }
        let mut files = Vec::new();
        for url in &urls {
            files.push(fetch(&workspace, url, &copy.checksum).await?);
        }
        for heredoc in &copy.heredocs {
            files.push((write_heredoc(&workspace, heredoc, 0o644)?, heredoc.name.clone()));
        }
        let local = Copy { sources, ..copy.clone() };
        let batches = blocking(move || batches(&workspace, &root, &local, is_add, files));
        let batches = batches.await.map_err(|error| error.in_copy(keyword))?;
        let files: Vec<&Selection> = batches.iter().map(|batch| &batch.selected).collect();
        let is_directory =
            matches!(copy.destination.as_str(), "." | "..") || copy.destination.ends_with('/');
        if files.len() > 1 && !is_directory && !copy.has_parents {
            return Err(BuildError::MultipleSources { keyword });
        }
        let digests: Vec<&str> = files.iter().map(|file| file.digest.as_str()).collect();
        let digests = match digests.as_slice() {
            [one] => (*one).to_owned(),
            many => format!("multi:{}", digest_of(many.join(",").as_bytes()).hex()),
        };
        let options = copy.flags();
        let created_by =
            self.comment(&format!("{keyword} {options}{digests} in {} ", copy.destination));
        let CacheLookup::Miss(key) = self.find(&created_by, "").await? else { return Ok(()) };
        let mut destination = self.run.absolute(&copy.destination);
        if copy.destination.ends_with('/') && destination != "/" {
            destination.push('/');
        }
        let (owner, mode) = (copy.owner.clone(), copy.mode.clone());
        let layer =
            self.write(move |rootfs| copy_batches(&rootfs, &batches, &destination, &owner, &mode));
        let layer = layer.await?;
        self.add(key, created_by, layer)
    }
}

/// The result of a cache lookup.
enum CacheLookup {
    /// A cache hit.
    Hit,
    /// A cache miss, with the key for the result.
    Miss(Digest),
}

/// Files of one origin.
struct Batch {
    origin: Arc<SourceRoot>,
    selected: Selection,
    /// Whether ownership is preserved, as it is for archives and images.
    preserves_owners: bool,
}

/// Creates the missing directories of a `WORKDIR`, owned by `user` if that user exists. Blocks.
fn create_workdir(rootfs: &Path, path: &str, user: &str) -> io::Result<()> {
    // As in BuildKit, a bare number is also the group, and a name has its primary group.
    let is_number = user.parse::<u32>().is_ok();
    let owner = if is_number { file_owner(rootfs, user) } else { identity(rootfs, user) };
    let owner = owner.ok().filter(|(user, group)| *user != u32::MAX && *group != u32::MAX);
    Copier::open(rootfs)?.directory(path, owner).map(drop)
}

/// Writes a here-document into a new directory.
fn write_heredoc(
    workspace: &BuildWorkspace,
    heredoc: &Heredoc,
    mode: u32,
) -> Result<PathBuf, BuildError> {
    let directory = workspace.directory()?;
    let path = directory.join(&heredoc.name);
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
    std::fs::write(&path, &heredoc.content)
        .and_then(|()| std::fs::set_permissions(&path, permissions))
        .map_err(BuildError::Copy)?;
    Ok(directory)
}

/// Selects all files to copy: the sources in `root`, and `files`, which have a directory each.
/// Blocks.
fn batches(
    workspace: &BuildWorkspace,
    root: &Path,
    copy: &Copy,
    is_add: bool,
    files: Vec<(PathBuf, String)>,
) -> Result<Vec<Batch>, BuildError> {
    let is_context = copy.from.is_empty();
    let open = |root: &Path, is_context: bool| {
        let mut origin = SourceRoot::open(root, is_context).map_err(BuildError::Copy)?;
        origin.excludes = Ignore::new(copy.excludes.iter().map(String::as_str));
        origin.has_parents = copy.has_parents;
        Ok::<_, BuildError>(Arc::new(origin))
    };
    let origin = open(root, is_context)?;
    let mut batches = Vec::new();
    for source in &copy.sources {
        for selected in origin.select(source)? {
            let archive = if is_add && selected.digest.starts_with("file:") {
                workspace.unpack_file(&origin.host_path(&selected).map_err(BuildError::Copy)?)?
            } else {
                None
            };
            batches.push(match archive {
                Some(directory) => {
                    let selected = Selection { digest: selected.digest, ..Selection::default() };
                    Batch {
                        origin: open(&directory, is_context)?,
                        selected,
                        preserves_owners: true,
                    }
                }
                None => {
                    Batch { origin: Arc::clone(&origin), selected, preserves_owners: !is_context }
                }
            });
        }
    }
    for (directory, name) in files {
        let origin = open(&directory, true)?;
        let selected = origin.select_literal(&name)?;
        batches.push(Batch { origin, selected, preserves_owners: false });
    }
    Ok(batches)
}

/// Copies files into a root file system. Blocks.
fn copy_batches(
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
    copier.mode = mode;
    for batch in batches {
        let default = if batch.preserves_owners { None } else { Some((0, 0)) };
        copier.owner = owner.or(default);
        copier.copy(&batch.origin, &batch.selected, destination)?;
    }
    Ok(())
}

/// Whether the command consists of a single here-document.
fn is_script(run: &Run) -> bool {
    matches!(&run.command, CommandLine::Shell(text) if !text.contains(char::is_whitespace))
        && run.heredocs.len() == 1
}
