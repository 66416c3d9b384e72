"""Disks and shares, against a mock: the devices that a lab lists are those of the machine that runs the tests."""

import re
from typing import Any

from checks.storage import expect_refusal, press
from harness import MARKUP, Dashboard, expect
from playwright.sync_api import Route


def device(name: str, **fields: str) -> dict[str, Any]:
    empty = dict.fromkeys(["Parent", "Model", "FileSystem", "Uuid", "Label", "Usage", "Identity"], "")
    return empty | {"Name": name, "Size": 500 << 30} | fields


def disk(name: str, **fields: Any) -> dict[str, Any]:
    mounted = {"Name": name, "Path": f"/mnt/{name}", "State": "mounted", "Message": "", "ReadOnly": False}
    return mounted | {"Node": "", "Size": 0, "Free": 0, "Services": []} | fields


class Api:
    """Serves the list, and records every change instead of passing it on."""

    def __init__(self, ui: Dashboard) -> None:
        self.data = {"Uuid": "", "IsMissing": False, "IsMoving": False, "Error": ""}
        self.devices = [
            device("mmcblk0", Usage="boot disk"),
            device("sda", Model=MARKUP, Identity="7-old"),
            device("sda1", Parent="sda", FileSystem="ntfs", Uuid="old", Label="Holidays"),
        ]
        self.disks: list[dict[str, Any]] = []
        self.changes: list[tuple[str, Any]] = []
        self.refusal = ""
        ui.page.route(re.compile(r"/api/bramble/(node-)?disks"), self.respond)

    def respond(self, route: Route) -> None:
        request = route.request
        if request.method == "GET":
            nodes = [{"Node": "board1", "Devices": self.devices, "Data": self.data}]
            route.fulfill(json={"Disks": self.disks, "Nodes": nodes})
        elif self.refusal:
            route.fulfill(status=409, json={"message": self.refusal})
            self.refusal = ""
        else:
            self.changes.append((f"{request.method} {request.url.split('/bramble/')[1]}", request.post_data_json))
            route.fulfill(json=self.devices[-1])

    def expect(self, change: str, body: Any) -> None:
        assert self.changes == [(change, body)], self.changes
        self.changes.clear()


def erase_and_adopt(ui: Dashboard, api: Api) -> None:
    expect(ui.page.get_by_role("button", name="Erase")).to_have_count(1)
    press(ui, "Erase board1/sda")
    expect(ui.dialog).to_contain_text("Holidays")
    ui.dialog.get_by_role("textbox").fill("sda")
    expect(ui.dialog.get_by_role("button", name="Erase disk")).to_be_disabled()
    ui.check("disks-erase")
    ui.dialog.get_by_role("textbox").fill("board1/sda")
    api.devices[-1].update(FileSystem="ext4", Uuid="new", Label="")
    ui.confirm("Erase disk")
    api.expect("POST node-disks/erase?node=board1", {"Device": "sda", "Identity": "7-old"})

    ui.dialog.get_by_label("Name").fill("ssd")
    api.refusal = "/mnt/ssd has files, which would be hidden: copy them first, and use --force"
    expect_refusal(ui, "Adopt", "choose “Hide or replace")
    ui.dialog.get_by_label("Hide or replace").check()
    ui.check("disks-adopt")
    api.disks.append(disk("ssd", Node="board1", FileSystem="ext4", Source="new", Size=500 << 30, Free=490 << 30))
    ui.confirm("Adopt")
    place = {"Name": "ssd", "Path": "", "ReadOnly": False, "Force": True}
    api.expect("POST disks", place | {"Node": "board1", "Device": "new"})


def add_and_remove_share(ui: Dashboard, api: Api) -> None:
    press(ui, "Add a share")
    fields = {"Address": "smb://nas/Films", "User name": "ann", "Password": " se,same", "Name": "nas"}
    for label, value in fields.items():
        ui.dialog.get_by_label(label, exact=True).fill(value)
    ui.check("disks-share")
    api.disks.append(disk("nas", FileSystem="cifs", Source="//nas/Films", State="failed", Message=MARKUP))
    ui.confirm("Test and save")
    share = {"Address": "smb://nas/Films", "Username": "ann", "Password": " se,same", "Options": ""}
    api.expect("POST disks", share | {"Name": "nas", "Path": "", "ReadOnly": False, "Force": False})
    expect(ui.page.get_by_role("alert")).to_contain_text(MARKUP)
    ui.check("disks")
    ui.menu("Actions for nas", "Remove")
    ui.confirm("Remove")
    api.expect("DELETE disks/nas", None)


def check_and_move_data(ui: Dashboard, api: Api) -> None:
    ui.menu("Actions for ssd", "Check")
    ui.confirm("Check")
    api.expect("POST node-disks/check?node=board1", {"Name": "ssd", "Repair": False})
    press(ui, "Move data of board1")
    ui.check("disks-move")
    api.data.update(Uuid="new", IsMissing=True)
    ui.confirm("Reboot and move")
    api.expect("POST node-disks/data?node=board1", {"To": "ssd"})
    press(ui, "Give up data of board1")
    ui.dialog.get_by_role("textbox").fill("board1")
    ui.confirm("Give up data")
    api.expect("POST node-disks/data?node=board1", {"Abandon": True})


def run(ui: Dashboard) -> None:
    api = Api(ui)
    ui.open("#/storage?tab=disks")
    expect(ui.page.get_by_text("No response from board2")).to_be_visible()
    for step in [erase_and_adopt, add_and_remove_share, check_and_move_data]:
        step(ui, api)
