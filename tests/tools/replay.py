"""Asks a swarm what Traefik's provider, the visualizer and Portainer ask, and prints the shape of the answers.

    python3 replay.py SOCKET

The swarm runs stack.yml as `shop`. Each line is a request, a field and its kind; what is empty is left out, as
these programs read it like what is missing. docker.txt is what this printed for Debian's dockerd 20.10.
"""

import http.client
import json
import re
import socket
import sys
from urllib.parse import quote

KINDS = {
    # One wrong value of these makes Docker's client for Go refuse a whole list.
    "subnet": r"[\d.]+/\d+",
    "address": r"(\d+\.){3}\d+|::",
    "time": r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)",
}
lines = set()


def shapes(value, path):
    if isinstance(value, dict):
        for key, field in value.items():
            yield from shapes(field, f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from shapes(item, f"{path}[]")
    elif value:
        kinds = (kind for kind, pattern in KINDS.items() if re.fullmatch(pattern, str(value)))
        yield f"{path} {next(kinds, type(value).__name__)}"


def ask(path, id="", filters=None, version="/v1.41"):
    connection = http.client.HTTPConnection("docker")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(sys.argv[1])
    wanted = json.dumps({name: {value: True} for name, value in (filters or {}).items()})
    connection.request("GET", version + path.replace("ID", id) + (f"?filters={quote(wanted)}" if filters else ""))
    answer = connection.getresponse()
    assert answer.status == 200, (path, answer.read())
    body = json.load(answer)
    lines.update(shapes(body, path + " "))
    return body


def traefik():
    old = {"version": "/v1.24"}
    ask("/version", **old)
    networks = {it["Id"]: it["Name"] for it in ask("/networks", filters={"scope": "swarm"}, **old)}
    # A board lists `host`, too, since services may be there.
    networks = {id: name for id, name in networks.items() if name != "host"}
    assert sorted(networks.values()) == ["ingress", "shop_default"], networks
    [service] = ask("/services", **old)
    assert all(it["NetworkID"] in networks for it in service["Endpoint"]["VirtualIPs"])
    [task] = ask("/tasks", filters={"service": service["ID"], "desired-state": "running"}, **old)
    assert {it["Network"]["ID"] for it in task["NetworksAttachments"]} == set(networks)
    ask("/nodes/ID", task["NodeID"], **old)


def visualizer():
    [node], [service], tasks = (ask(path, version="") for path in ["/nodes", "/services", "/tasks"])
    for task in tasks:
        assert (task["NodeID"], task["ServiceID"]) == (node["ID"], service["ID"])
        ask("/containers/ID/json", task["Status"]["ContainerStatus"]["ContainerID"], version="")


def portainer():
    assert ask("/info")["Swarm"]["ControlAvailable"]
    for container in ask("/containers/json?all=1"):
        ask("/containers/ID/json", container["Id"])
    for path in ["/swarm", "/services", "/nodes", "/images/json", "/volumes", "/networks", "/version"]:
        ask(path)


traefik()
visualizer()
portainer()
print("\n".join(sorted(lines)))
