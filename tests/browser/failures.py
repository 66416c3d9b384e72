"""Provokes each common failure, and checks that it is one readable problem. It saves a screenshot of each."""

import json
import re
from typing import Any

from harness import DESKTOP, PHONE, Dashboard, Locator, expect, launch

# Backticks, commands and IDs.
RAW_TEXT = re.compile(r"`|\b(bramble|docker) [a-z]+ |\b[0-9a-z]{25,}\b")
APPLICATIONS = ["photos", "vault", "music", "recipes", "wiki"]


def compose(**options: Any) -> str:
    service = {"image": "busybox", "command": "sleep 9999", "stop_signal": "SIGKILL"} | options
    return json.dumps({"services": {"app": service}, "volumes": {"data": {}}})


def placed(node: str) -> dict[str, Any]:
    return {"placement": {"constraints": [f"node.hostname == {node}"]}}


def show(ui: Dashboard, route: str, text: str, picture: str) -> Locator:
    ui.open(route)
    card = ui.page.get_by_role("article").filter(has_text=text)
    expect(card).to_have_count(1)
    ui.check(f"failure-{picture}-phone")
    ui.resize(DESKTOP)
    ui.screenshot(f"failure-{picture}")
    ui.resize(PHONE)
    assert len(card.get_by_role("heading").inner_text()) <= 60 and not RAW_TEXT.search(card.inner_text())
    return card


def fail_services(ui: Dashboard) -> None:
    backup = {"bramble.backup": "* * * * *", "bramble.backup.to": "/unplugged/backups"}
    cases = {
        "crash": (compose(command="sh -c 'echo No database; exit 1'", restart="always"), "No database"),
        "image": (compose(image="127.0.0.1:9/missing"), "missing"),
        "large": (compose(deploy={"resources": {"reservations": {"memory": "900G"}}}), "memory"),
        "pinned": (compose(deploy=placed("attic")), "attic"),
        "notes": (compose(volumes=["data:/data"], deploy=placed("board2") | {"labels": backup}), "is not backed up"),
    }
    for name, (text, _) in cases.items():
        ui.deploy(name, text, wait=False)
    fail_update(ui)
    for name, (_, cause) in cases.items():
        card = show(ui, f"#/stacks/{name}", cause, name)
        if name == "notes":
            card.get_by_role("button", name="Back up now").click()
            expect(ui.page.get_by_role("region", name="Notifications")).to_contain_text("/unplugged/backups")
        ui.remove(name)


def fail_update(ui: Dashboard) -> None:
    ui.deploy("blog", compose())
    ui.deploy("blog", compose(command="sh -c 'echo Unknown flag; exit 2'"), wait=False)
    show(ui, "#/services/blog_app", "Unknown flag", "update").get_by_role("button", name="Roll back").click()
    ui.confirm("Roll back")
    expect(ui.page.get_by_text("Rollback complete")).to_be_visible()
    expect(ui.page.get_by_role("article")).to_have_count(0)


def lose_nodes(ui: Dashboard) -> None:
    for name in APPLICATIONS:
        ui.deploy(name, compose(volumes=["data:/data"], deploy=placed("board3")))
    ui.lab("kill", "3")
    card = show(ui, "#/", "board3 is down", "node")
    for name in APPLICATIONS:
        expect(card).to_contain_text(name)
        expect(ui.page.get_by_role("article").filter(has_text=name)).to_have_count(1)
    show(ui, "#/stacks/photos", "board3 is down", "node-stack")
    show(ui, "#/nodes/board3", "board3 is down", "node-page")
    ui.lab("kill", "2")
    ui.open("#/problems/no_quorum%2Fcluster")
    expect(ui.page.locator(".banner")).to_contain_text("No quorum")
    expect(ui.page.get_by_text("The current state is unknown")).to_be_visible()
    ui.check("failure-quorum-phone")


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        dashboard.resize(PHONE)
        fail_services(dashboard)
        lose_nodes(dashboard)
