"""Installs and unpacks Debian packages."""

import functools
import platform
import subprocess
from pathlib import Path

from workspace import RunnerError, output

APT = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-y", "-qq", "-o", "DPkg::Lock::Timeout=600"]
# apt's own user cannot write to root's cache.
AS_ROOT = ["-o", "APT::Sandbox::User=root"]


def codename() -> str:
    return platform.freedesktop_os_release().get("VERSION_CODENAME", "")


@functools.cache
def update() -> None:
    # An unrelated source that fails to update does not prevent the installation.
    subprocess.run([*APT, "update"], check=False)


def package_names(relations: str) -> list[str]:
    """The names in a list such as `a (>= 1), b:any | c`, with only the first of any alternatives."""
    return [relation.split()[0].partition(":")[0] for relation in relations.split(",") if relation.strip()]


def install(packages: list[str]) -> None:
    missing = set(packages)
    for line in output("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package},${Provides}\n").split("\n"):
        if line.startswith("installed "):
            missing.difference_update(package_names(line.removeprefix("installed ")))
    if missing:
        print("installing", *sorted(missing))
        update()
        output(*APT, "install", "--no-install-recommends", *sorted(missing))


def unpack(alternatives: str, directory: Path, *, is_backport: bool = False) -> list[str]:
    """Unpacks a package into a subdirectory with the first alternative's name, and returns its libraries."""
    update()
    names = alternatives.split(" | ")
    package = next((name for name in names if output("apt-cache", "madison", name)), None)
    if package is None:
        raise RunnerError(f"the package `{alternatives}` is not in this machine's apt sources")
    sources = backports(directory) if is_backport and codename() == "bookworm" else []
    subprocess.run([*APT, *AS_ROOT, *sources, "download", package], cwd=directory, check=True)
    [archive] = directory.glob("*.deb")
    output("dpkg-deb", "--extract", archive, directory / names[0])
    dependencies = package_names(output("dpkg-deb", "--field", archive, "Depends"))
    archive.unlink()
    libraries = [name for name in dependencies if name.startswith("lib")]
    return [name for name in libraries if not name.startswith("libjs-") and not name.endswith("-perl")]


def backports(directory: Path) -> list[str]:
    """Fetches the list of backports without changing the machine's sources, and returns apt's options for it."""
    mirror = output("apt-get", "indextargets", "--format", "$(REPO_URI)", f"Codename: {codename()}", "Origin: Debian")
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    source = f"deb [signed-by={keyring}] {mirror.split()[0]} {codename()}-backports main\n"
    (directory / "sources.list").write_text(source)
    (directory / "lists/partial").mkdir(parents=True, exist_ok=True)
    settings = [
        f"Dir::Etc::sourcelist={directory}/sources.list",
        "Dir::Etc::sourceparts=-",
        f"Dir::State::lists={directory}/lists",
        "Dir::State::status=/dev/null",
        "Dir::Cache::pkgcache=",
        "Dir::Cache::srcpkgcache=",
        "Acquire::Check-Valid-Until=false",
    ]
    options = [f"--option={setting}" for setting in settings]
    output(*APT, *AS_ROOT, *options, "update")
    return options
