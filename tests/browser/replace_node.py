"""Replaces a dead node that has labels, a pinned service, and volumes with and without a backup."""

import json
import re

from checks.storage import archive, downloaded_file
from harness import MARKUP, Dashboard, expect, launch

SLEEPER = {"image": "busybox", "command": ["busybox", "sh", "-c", "echo ready; exec busybox sleep 9999"]}


def destroy_node(ui: Dashboard) -> None:
    node = ui.api("GET", "/nodes/board3")
    spec = {**node["Spec"], "Labels": {"disk": "ssd", "note": MARKUP}}
    ui.api("POST", f"/nodes/board3/update?version={node['Version']['Index']}", spec)
    services = {
        "db": {
            **SLEEPER,
            "volumes": ["data:/data"],
            "deploy": {"placement": {"constraints": ["node.labels.disk == ssd"]}},
        },
        "photos": {
            **SLEEPER,
            "volumes": ["photos:/data"],
            "deploy": {
                "placement": {"constraints": ["node.labels.disk == ssd"]},
                "labels": {"bramble.backup": "@yearly", "bramble.backup.to": "board1/backups:"},
            },
        },
        "pinned": {**SLEEPER, "deploy": {"placement": {"constraints": ["node.hostname == board3"]}}},
        "agent": {**SLEEPER, "deploy": {"mode": "global"}},
    }
    ui.deploy("home", json.dumps({"services": services, "volumes": {"data": {}, "photos": {}}}))
    ui.api("PUT", "/bramble/volumes/home_photos/archive?node=board3", archive({"cat": b"photo"}))
    ui.api("POST", "/bramble/volumes/home_photos/backups?node=board3")
    ui.open("#/services/home_agent/logs")
    expect(ui.page.get_by_role("log").get_by_text("ready")).to_have_count(3)
    ui.lab("kill", "3")
    expect(ui.page.get_by_text("Down: board3.")).to_be_visible()
    expect(ui.page.get_by_role("log").get_by_text("ready")).to_have_count(3)
    ui.open("#/services/home_agent")
    expect(ui.page.get_by_text("The charts have no data from board3.")).to_be_visible()


def replace_node(ui: Dashboard) -> None:
    page = ui.page
    ui.open("#/nodes/board3")
    ui.check("node-down")
    page.get_by_role("link", name="Replace node").click()
    expect(page.get_by_role("table", name="Settings that name")).to_contain_text(re.compile("hostname ?== ?board3"))
    expect(page.get_by_role("table", name="Unavailable volumes")).to_contain_text("home_data")
    ui.check("node-replace")
    page.get_by_label("Copy to").select_option(label="board2")
    page.get_by_role("button", name="Copy labels").click()
    ui.confirm("Copy labels")
    expect(page.get_by_text("Copied", exact=True)).to_be_visible()
    assert ui.api("GET", "/nodes/board2")["Spec"]["Labels"] == {"disk": "ssd", "note": MARKUP}
    page.get_by_role("row", name="home_photos").get_by_role("button", name="Restore").click()
    ui.confirm("Restore")
    expect(page.get_by_role("table", name="Unavailable volumes")).not_to_contain_text("home_photos")
    page.get_by_role("button", name="Remove node").click()
    expect(ui.dialog).to_contain_text("Volume home_data, which has no backup: home_db will wait")
    ui.check("node-remove")
    ui.dialog.get_by_role("textbox").fill("board3")
    ui.confirm("Remove node")
    expect(page.get_by_text("2 of 2 nodes online")).to_be_visible()
    ui.open("#/services/home_db")
    expect(page.get_by_role("table", name="Tasks")).to_contain_text(re.compile("Not assigned.*home_data"))
    ui.open("#/storage")
    assert downloaded_file(ui, "Actions for home_photos on board2", "cat") == b"photo"
    ui.menu("More ways to recover home_data", "Discard")
    ui.dialog.get_by_role("textbox").fill("home_data")
    ui.confirm("Discard volume")
    ui.open("#/services/home_db")
    expect(page.get_by_role("table", name="Tasks")).to_contain_text(re.compile("board2.*Running"))


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        destroy_node(dashboard)
        replace_node(dashboard)
