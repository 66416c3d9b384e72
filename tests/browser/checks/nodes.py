"""The node pages. Lab nodes have no OS slots, so the responses about the OS and power are simulated."""

import json
import re
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from harness import MARKUP, Dashboard, expect
from playwright.sync_api import Route

SLEEP = ["busybox", "sh", "-c", "echo ready; exec busybox sleep 9999"]


def run(ui: Dashboard) -> None:
    for step in [overview, drain, containers, os_update]:
        step(ui)


def click(ui: Dashboard, name: str) -> None:
    ui.page.get_by_role("button", name=name, exact=True).click()


def overview(ui: Dashboard) -> None:
    page = ui.page
    ui.open("#/nodes")
    ui.check("nodes")
    with page.expect_download() as event:
        ui.menu("Actions for all nodes", "Download diagnostics")
    reports = json.loads(Path(event.value.path()).read_text())
    assert [it["report"]["hostname"] for it in reports] == ["board1", "board2", "board3"]
    click(ui, "Add node")
    click(ui, "Show join command")
    expect(ui.dialog).to_contain_text(re.compile(r"docker swarm join --token \S{20,} [\d.]+:\d+"))
    ui.confirm("Close dialog")
    page.get_by_role("link", name="board2", exact=True).click()
    memory = page.get_by_role("figure", name="Memory")
    expect(memory).to_contain_text(re.compile("Peak [1-9]"))
    memory.locator(".u-over").hover()
    expect(memory).to_contain_text(re.compile(r"\d\d:\d\d:\d\d"))
    ui.check("node")
    click(ui, "Rehearse failure")
    expect(ui.dialog).to_contain_text("Without board2 ")
    ui.confirm("Close dialog")
    page.get_by_role("link", name="Logs", exact=True).click()
    page.get_by_label("Search logs").fill("node starting")
    expect(page.get_by_role("log", name="Log")).to_contain_text("board2")
    ui.open("#/nodes/board2/replace")
    expect(page.get_by_text("board2 is not down")).to_be_visible()


def drain(ui: Dashboard) -> None:
    placement = {"constraints": ["node.hostname == board3"]}
    service = {"image": "busybox", "command": SLEEP, "stop_signal": "SIGKILL", "deploy": {"placement": placement}}
    ui.deploy("pinned", json.dumps({"services": {"app": service}}))
    ui.open("#/nodes/board3")
    task = ui.page.get_by_role("table", name="Tasks").get_by_role("row", name="pinned_app.1")
    click(ui, "Drain")
    expect(ui.dialog.get_by_role("row", name="pinned_app.1")).to_contain_text("Stops")
    ui.check("node-drain")
    ui.confirm("Drain")
    expect(task).to_be_hidden()
    click(ui, "Activate")
    expect(task).to_contain_text("Running")
    ui.remove("pinned")


def containers(ui: Dashboard) -> None:
    body = {"Image": "busybox", "Cmd": SLEEP, "StopSignal": "SIGKILL", "HostConfig": {"NetworkMode": "none"}}
    ui.api("POST", "/containers/create?name=solo", body)
    assert "/solo" not in json.dumps(ui.api("GET", "/containers/json?all=1&node=board2"))
    ui.open("#/nodes/board1")
    ui.menu("Actions for solo", "Start")
    expect(ui.page.get_by_role("row", name="solo")).to_contain_text("Up ")
    ui.menu("Actions for solo", "Show log")
    expect(ui.dialog.get_by_role("log")).to_contain_text("ready")
    ui.confirm("Close dialog")
    ui.menu("Actions for solo", "Stop")
    ui.confirm("Stop")
    expect(ui.page.get_by_role("row", name="solo")).to_contain_text("Exited")
    ui.api("DELETE", "/containers/solo")


class Appliances:
    """Serves /bramble/os and /bramble/power."""

    def __init__(self, offered: str) -> None:
        self.offered = offered
        self.is_file_valid = False
        self.staged: dict[str, str] = {}
        self.rollout: dict | None = None
        self.power: list[tuple[str, str]] = []

    def respond(self, route: Route) -> None:
        url = urlsplit(route.request.url)
        node = parse_qs(url.query).get("node", [""])[0]
        match [route.request.method, *url.path.split("/")[3:]]:
            case ["GET", "os"]:
                body = {"is_appliance": True, "version": "0.1.0", "slot": "a", "staged": self.staged.get(node)}
            case ["GET", "os", "offers"]:
                body = {self.offered: "0.2.0"}
            case ["GET", "os", "updates"]:
                body = {"version": "0.2.0", "nodes": [self.offered]}
            case ["GET", "os", "rollout"]:
                body = {"rollout": self.rollout}
            case ["POST", "os"] if not self.is_file_valid:
                body = {"failed": "invalid signature"}
            case ["POST", "os"] | ["POST", "os", "offers", _, "stage"]:
                self.staged[node or url.path.split("/")[-2]] = "0.2.0"
                body = {"staged": {"version": "0.2.0"}}
            case ["POST", "os", "rollout"]:
                body = self.rollout = {**route.request.post_data_json, "state": "running", "messages": [[1, MARKUP]]}
            case ["POST", "os", "rollout", "cancel"]:
                body = self.rollout = {**self.rollout, "state": "cancelled"}
            case ["POST", "power", action]:
                self.power.append((action, node))
                body = {}
        route.fulfill(body=json.dumps(body) + "\n")


def os_update(ui: Dashboard) -> None:
    page, ids = ui.page, [ui.api("GET", f"/nodes/board{number}")["ID"] for number in (1, 2)]
    ui.open("#/nodes?tab=os")
    expect(page.get_by_text("Linux host", exact=True)).to_have_count(3)
    appliances = Appliances(ids[0])
    page.route(re.compile("/api/bramble/(os|power)"), lambda route: appliances.respond(route))
    click(ui, "Download and stage 0.2.0")
    expect(page.get_by_role("row", name="board1")).to_contain_text("0.2.0")
    page.get_by_role("checkbox", name="board3").uncheck()
    page.get_by_label("Update file").set_input_files({"name": "os.bup", "mimeType": "text/plain", "buffer": b"os"})
    click(ui, "Upload and stage")
    expect(page.get_by_text("on board1: invalid signature")).to_be_visible()
    appliances.is_file_valid = True
    click(ui, "Upload and stage")
    expect(page.get_by_role("row", name="board2")).to_contain_text("0.2.0")
    click(ui, "Roll out 0.2.0")
    ui.confirm("Start rollout")
    assert appliances.rollout["nodes"] == ids
    click(ui, "Cancel rollout")
    ui.confirm("Cancel rollout")
    expect(page.get_by_text("Cancelled", exact=True)).to_be_visible()
    ui.check("nodes-os")
    ui.open("#/nodes/board2")
    for action in ["Reboot", "Power off"]:
        ui.menu("Actions for board2", action)
        expect(ui.dialog).to_contain_text("Without board2 ")
        ui.confirm(action)
    assert appliances.power == [("reboot", ids[1]), ("off", ids[1])]
