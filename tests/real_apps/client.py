"""The client computer's tools: the CLI, HTTP and an mDNS resolver."""

import base64
import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import TypeVar

ADDRESS = "10.67.0.200"
TIMEOUT = 300
T = TypeVar("T")


def run(*command: str) -> str:
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


def bramble(*arguments: str) -> str:
    print("$ bramble", *arguments)
    return run(os.environ["BRAMBLE_BINARY"], *arguments)


def request(
    url: str, body: bytes | dict | None = None, headers: dict[str, str] | None = None, method: str | None = None
) -> HTTPResponse:
    headers = headers or {}
    if isinstance(body, dict):
        body, headers = json.dumps(body).encode(), {"Content-Type": "application/json", **headers}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return opener.open(urllib.request.Request(url, body, headers, method=method), timeout=TIMEOUT)


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def when_available(read: Callable[[], T]) -> T:
    """Returns a starting server's first successful response, whatever it contains."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return read()
        except (OSError, HTTPException):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def start(*command: str) -> None:
    """Starts a server, which ends with this PID namespace."""
    assert os.getpid() == 1, "use `tests/run real-apps`"
    subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def start_avahi() -> None:
    """Lets the C library resolve the lab's `.local` names."""
    Path("/run/avahi-daemon").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "none", "/run/avahi-daemon")
    settings = Path("avahi.conf").absolute()
    settings.write_text("[server]\nhost-name=laptop\nenable-dbus=no\nuse-ipv6=no\n[wide-area]\nenable-wide-area=no\n")
    start("avahi-daemon", "--no-drop-root", "--no-chroot", "-f", str(settings))
    # The host's DNS servers are outside the lab, and nss-mdns would ask them about `local` first.
    for name, text in {"nsswitch.conf": "hosts: mdns4_minimal\n", "resolv.conf": "nameserver 127.0.0.1\n"}.items():
        Path(name).write_text(text)
        run("mount", "--bind", name, f"/etc/{name}")
