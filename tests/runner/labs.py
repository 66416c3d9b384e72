"""Removes the labs of tests that were killed. Their nodes would keep running, and slow down every later test."""

import re
import subprocess
from pathlib import Path


def abandoned(parent: Path) -> list[Path]:
    """tests/fleet/lab.rs names a lab's directory after the process ID of its test."""
    names = [re.fullmatch(r"bramble-fleet-(\d+)-\d+", path.name) for path in parent.iterdir()]
    return [parent / name[0] for name in names if name and not Path("/proc", name[1]).exists()]


def remove_abandoned(program: Path) -> None:
    if not program.exists():
        return
    for directory in abandoned(Path("/run")):
        print(f"removing the abandoned lab {directory}")
        subprocess.run([program, "lab", "--dir", directory, "down"], check=False)
        # A benchmark's card occupies gigabytes until it is unmounted.
        for card in directory.parent.glob(f"{directory.name}-card*"):
            if subprocess.run(["umount", "--lazy", card], check=False).returncode == 0:
                card.rmdir()
