"""Retires a working node that has a volume, and renumbers the address that it leaves behind."""

import json

from checks.storage import archive, downloaded_file
from harness import Dashboard, expect, launch

SLEEPER = {"image": "busybox", "command": ["busybox", "sleep", "9999"], "stop_signal": "SIGKILL"}


def preview_a_shared_folder(ui: Dashboard) -> None:
    reason = "it cannot be moved (its newest backup is from 2026-06-15T12:00:00Z)"
    obstacles = [{"item": "bind mount /srv/bramble-shared/Media", "reason": reason}]
    pattern = "**/retirement?dry-run=1"
    ui.page.route(pattern, lambda route: route.fulfill(json={"steps": [], "obstacles": obstacles}))
    ui.open("#/nodes/board3/replace")
    ui.page.get_by_role("button", name="Retire node").click()
    expect(ui.dialog).to_contain_text("Shared folder Media: it cannot be moved (its newest backup is from 15 Jun 2026")
    expect(ui.dialog.get_by_role("button", name="Retire", exact=True)).to_be_disabled()
    ui.dialog.get_by_role("button", name="Cancel").click()
    ui.page.unroute(pattern)


def retire(ui: Dashboard) -> None:
    page = ui.page
    pinned = {"placement": {"constraints": ["node.hostname == board3"]}}
    photos = {**SLEEPER, "volumes": ["photos:/data"], "ports": ["10.67.0.3:8099:80"], "deploy": pinned}
    ui.deploy("home", json.dumps({"services": {"photos": photos}, "volumes": {"photos": {}}}))
    ui.api("PUT", "/bramble/volumes/home_photos/archive?node=board3", archive({"cat": b"photo"}))
    ui.open("#/nodes/board3/replace")
    page.get_by_role("button", name="Retire node").click()
    ui.dialog.get_by_label("Successor").select_option(label="board2")
    expect(ui.dialog).to_contain_text("Move volume home_photos to board2")
    ui.check("node-retire")
    ui.confirm("Retire")
    expect(page.get_by_text("board3 is being retired")).to_be_visible()
    ui.wait("the node is removed", lambda: len(ui.api("GET", "/nodes")) == 2)
    expect(page.get_by_text("board3 has left the cluster")).to_be_visible()
    ui.open("#/storage")
    assert downloaded_file(ui, "Actions for home_photos on board2", "cat") == b"photo"


def renumber(ui: Dashboard) -> None:
    ui.open("#/")
    button = ui.page.get_by_role("button", name="Renumber")
    button.click()
    expect(ui.dialog).to_contain_text("10.67.0.3 → 10.67.0.")
    ui.check("renumber")
    ui.confirm("Renumber")
    expect(button).to_have_count(0)
    assert "10.67.0.3" not in json.dumps(ui.api("GET", "/services/home_photos")["Spec"])


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        preview_a_shared_folder(dashboard)
        retire(dashboard)
        renumber(dashboard)
