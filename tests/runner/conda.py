"""Installs conda-forge packages with py-rattler, on a machine without micromamba: conda.py DIRECTORY PACKAGE..."""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve  # type: ignore[import-not-found]


async def create(directory: str, packages: list[str]) -> None:
    records = await solve(["conda-forge"], packages, virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=directory, show_progress=False)


asyncio.run(create(sys.argv[1], sys.argv[2:]))
# The library's threads are still running, and must not call into an interpreter that is shutting down.
os._exit(0)
