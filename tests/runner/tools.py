"""Installs the tools of tools.toml."""

import functools
import hashlib
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

import debian
import tables
from workspace import CACHE, HOST_TARGET, RunnerError, output


@dataclass(frozen=True)
class Tool:
    """An entry of tools.toml, which describes the fields."""

    name: str
    needs: list[str] = field(default_factory=list)
    debian: list[str] = field(default_factory=list)
    programs: list[str] = field(default_factory=list)
    unpack: list[str] = field(default_factory=list)
    backports: list[str] = field(default_factory=list)
    conda: list[str] = field(default_factory=list)
    pip: list[str] = field(default_factory=list)
    npm: list[str] = field(default_factory=list)
    rustup: list[str] = field(default_factory=list)
    finish: str = ""
    variables: dict[str, str] = field(default_factory=dict)
    path: list[str] = field(default_factory=list)

    @property
    def downloads(self) -> list[list[str]]:
        return [self.unpack, self.backports, self.conda, self.pip, self.npm]

    @property
    def directory(self) -> Path:
        """Its name changes with everything that decides its content."""
        inputs = repr([self.downloads, self.finish, debian.codename(), sys.implementation.cache_tag])
        return CACHE / "tools" / f"{self.name}-{hashlib.sha256(inputs.encode()).hexdigest()[:8]}"


@functools.cache
def table() -> dict[str, Tool]:
    return tables.load("tools.toml", Tool)


def resolve(names: list[str], dependents: tuple[str, ...] = ()) -> list[Tool]:
    """The named tools, each after those that it needs."""
    resolved: dict[str, Tool] = {}
    for name in names:
        if name not in table():
            raise RunnerError(f"the tool `{name}` is not in tools.toml")
        if name in dependents:
            raise RunnerError(f"invalid tools.toml: the tool `{name}` needs itself")
        tool = table()[name]
        clients = [client for client, packages in {"pip": tool.pip, "node": tool.npm}.items() if packages]
        for needed in [*resolve(clients + tool.needs, (*dependents, name)), tool]:
            resolved.setdefault(needed.name, needed)
    return list(resolved.values())


def environment(names: list[str]) -> dict[str, str]:
    """This process's environment with the tools added. Later tools come first in PATH."""
    variables = dict(os.environ)
    for tool in resolve(names):
        for name, value in tool.variables.items():
            variables[name] = variables.get(name) or value.replace("{}", str(tool.directory))
        directories = [entry.replace("{}", str(tool.directory)) for entry in tool.path]
        variables["PATH"] = ":".join([*directories, variables["PATH"]])
    return variables


def install(names: list[str]) -> None:
    tools = resolve(names)
    debian.install([package for tool in tools for package in tool.debian])
    libraries = []
    for tool in tools:
        # A toolchain that does not come from rustup must already have these.
        for arguments in tool.rustup if shutil.which("rustup") else []:
            output("rustup", "--quiet", *arguments.format(host=HOST_TARGET).split())
        is_supplied = bool(tool.variables) and all(os.environ.get(name) for name in tool.variables)
        if (any(tool.downloads) or tool.finish) and not is_supplied:
            # This file is written last, so an interrupted installation starts again.
            receipt = tool.directory / "libraries.txt"
            if not receipt.exists():
                receipt.write_text("\n".join(download(tool)))
            libraries += receipt.read_text().split()
    debian.install(libraries)


def download(tool: Tool) -> list[str]:
    """Fills the tool's directory, and returns the Debian libraries that its programs need."""
    print("installing", tool.name)
    shutil.rmtree(tool.directory, ignore_errors=True)
    if tool.conda:
        install_conda(tool.conda, tool.directory)
    tool.directory.mkdir(parents=True, exist_ok=True)
    run = functools.partial(subprocess.run, check=True, cwd=tool.directory, env=environment([tool.name]))
    if tool.pip:
        options = ["--quiet", "--root-user-action=ignore", "--no-warn-conflicts", "--no-compile"]
        run([sys.executable, "-m", "pip", "install", *options, "--target", tool.directory, *tool.pip])
    if tool.npm:
        run(["npm", "install", "--loglevel=error", "--ignore-scripts", "--no-audit", "--prefix=.", *tool.npm])
    libraries = []
    for package in tool.unpack + tool.backports:
        libraries += debian.unpack(package, tool.directory, is_backport=package in tool.backports)
    if tool.finish:
        run(["bash", "-ec", tool.finish])
    return libraries


def install_conda(packages: list[str], directory: Path) -> None:
    if shutil.which("micromamba"):
        channel = ["--override-channels", "--channel", "conda-forge"]
        output("micromamba", "create", "--quiet", "--yes", *channel, "--prefix", directory, *packages)
    else:
        install(["rattler"])
        script = Path(__file__).with_name("conda.py")
        output("env", f"PYTHONPATH={table()['rattler'].directory}", sys.executable, "-P", script, directory, *packages)
