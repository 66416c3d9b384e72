"""What the tests of aiodocker ask for, on a board.

Their own conftest.py, which is theirs.py here, starts Docker in Docker and fetches images from Docker Hub. Here
`DOCKER_HOST` is the board, and a registry that it knows as a mirror has images of Debian's programs.
"""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest
from theirs import *

from aiodocker.exceptions import DockerError

# These ask no engine.
collect_ignore = ["test_context.py", "test_ssh.py"]


def pytest_collection_modifyitems(items):
    """Expects the faults that misses.txt names. One that is there no more fails: its line is to go."""
    # These fetch from GitHub.
    items[:] = [item for item in items if not item.name.startswith("test_build_from_remote")]
    lines = Path(os.environ["MISSES"]).read_text().splitlines()
    misses = dict(line.split(": ", 1) for line in lines if line and not line.startswith("#"))
    for item in items:
        if reason := misses.get(item.nodeid.split("/")[-1]):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


@pytest.fixture(scope="session", autouse=True)
def testing_images(image_name, image_name_updated):
    settings = {"REGISTRY_HTTP_ADDR": "127.0.0.1:5999", "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY": os.path.abspath("hub")}
    serve = ["/usr/bin/docker-registry", "serve", "tests/registry.yml"]
    with subprocess.Popen(serve, env=settings, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as hub:
        try:
            subprocess.run(["tests/images", image_name, image_name_updated, "python:latest"], check=True)
            yield [image_name, image_name_updated]
        finally:
            hub.kill()


@pytest.fixture
def dind_docker_host():
    return os.environ["DOCKER_HOST"]


@pytest.fixture
async def swarm(docker, request):
    try:
        await docker.swarm.init()
    except DockerError as error:
        # An earlier test made it.
        assert error.status == 503, error
    # It counts all tasks, and those of the test before are still stopping.
    async with asyncio.timeout(60):
        while request.node.name == "test_service_tasks_list" and await docker.tasks.list():
            await asyncio.sleep(0.1)
    yield docker
    for service in await docker.services.list():
        await docker.services.delete(service["ID"])


@pytest.fixture(autouse=True)
def one_task(request, monkeypatch):
    """These count one task of a program that ends at once. A board may have begun the second before they look."""
    if request.node.name.startswith("test_service_tasks_list"):
        monkeypatch.setitem(request.module.TaskTemplate, "RestartPolicy", {"Condition": "none"})
