"""The directories in which the tests are built and run."""

import fcntl
import os
import platform
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "bramble"
HOST_TARGET = f"{platform.machine()}-unknown-linux-musl"
# Old versions of dependencies pile up in the build directory, so it is emptied at this size.
TARGET_LIMIT_GIB = 40


class RunnerError(Exception):
    """A failure whose message is all that the user needs."""


@dataclass(frozen=True)
class Workspace:
    source: Path
    target: Path


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def lock() -> None:
    """Waits for any other run. Children do not inherit the lock, so a node that a test leaves cannot hold it."""
    CACHE.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(CACHE / "lock", os.O_CREAT | os.O_WRONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        print("another tests/run is in progress: waiting for it to finish")
        fcntl.flock(descriptor, fcntl.LOCK_EX)


def prepare() -> Workspace:
    """Copies the checkout to the cache, unless CARGO_TARGET_DIR is set.

    Cargo identifies a file by its path and time, and both are new in a fresh clone. In the copy, a file gets a new
    time only if its content differs. The copy also keeps edits out of a run that has begun.
    """
    if target := os.environ.get("CARGO_TARGET_DIR"):
        return Workspace(source=CHECKOUT, target=CHECKOUT / target)
    copy = Workspace(source=CACHE / "source", target=CACHE / "target")
    copy.target.mkdir(exist_ok=True)
    if int(output("du", "--summarize", "--block-size=1G", copy.target).split()[0]) >= TARGET_LIMIT_GIB:
        shutil.rmtree(copy.target)
    excluded = [f"--exclude=/{name}" for name in ("target", "dist", "keys")]
    options = ["--recursive", "--links", "--perms", "--checksum", "--delete", *excluded]
    output("rsync", *options, f"{CHECKOUT}/", copy.source)
    return copy
