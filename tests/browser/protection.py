"""Protects a stack, sets up automatic and off-site backups, and manages disks and shares.

A lab has neither DRBD nor disks of its own, so those responses are mocked.
DISK is the directory of the SFTP server in tests/fleet/offsite/site.rs.
"""

import os
import re
from pathlib import Path

from checks import disks
from checks.storage import expect_refusal, press
from harness import MARKUP, Dashboard, expect, launch
from playwright.sync_api import Locator, Route

COMPOSE = """services:
  app:
    image: busybox
    command: busybox sleep 9999
    stop_signal: SIGKILL
    volumes: ["data:/data", "thumbnails:/thumbnails"]
    deploy: {placement: {constraints: [node.hostname == board1]}}
volumes: {data: {}, thumbnails: {}}
"""
STATUS = "**/api/bramble/protection"
PHOTO = "/bramble/volumes/album_data/files/content?node=board1&path=/photo"
STACK = "**/api/bramble/stacks/album"
PLAN = {
    "Items": [{"Name": f"/{MARKUP}", "Node": "board1", "Action": "replicate", "Bytes": 1 << 30, "Size": 3 << 29}],
    "SecondNode": "board2",
    "ReplicationUnavailable": "",
    "Schedule": "0 3 * * *",
    "Target": "board2/backups:",
    "DowntimeSeconds": 148,
    "SyncSeconds": 76,
    "Ties": [MARKUP],
    "Refusal": "",
}


def card(ui: Dashboard, title: str) -> Locator:
    return ui.page.locator("section.card").filter(has=ui.page.get_by_role("heading", name=title, exact=True))


def button(ui: Dashboard, name: str) -> Locator:
    return ui.page.get_by_role("button", name=name, exact=True).last


def shows(ui: Dashboard, text: str) -> None:
    expect(ui.page.get_by_role("main")).to_contain_text(text)


def summary(ui: Dashboard) -> Locator:
    return ui.page.locator(".sidebar-footer .badge")


def back_up_everything(ui: Dashboard) -> None:
    shows(ui, "1 application would lose everything")
    expect(summary(ui)).to_have_text("Data at risk")
    expect(ui.page.locator(".application")).to_contain_text("Data at risk")
    expect(card(ui, "Protection")).to_contain_text("Backup: None that would survive")
    ui.check("protection-overview")
    press(ui, "Back up all applications")
    ui.dialog.get_by_label("Time zone").fill(MARKUP)
    expect_refusal(ui, "Turn on", MARKUP)
    ui.check("protection-automatic")
    ui.dialog.get_by_label("Time zone").fill("Europe/Berlin")
    ui.dialog.get_by_label("When").select_option(label="Every Sunday at 03:00")
    ui.confirm("Turn on")
    ui.open("#/storage?tab=backups")
    press(ui, "Change automatic backups")
    ui.dialog.get_by_label("Backups to keep").fill("3")
    ui.confirm("Save")
    expected = {"Schedule": "0 3 * * 0", "TimeZone": "Europe/Berlin", "Target": None, "Keep": 3}
    assert ui.api("GET", "/bramble/protection")["Default"] == expected
    press(ui, "Turn off automatic backups")
    ui.confirm("Turn off")
    expect(button(ui, "Back up all applications")).to_be_visible()


def protect(ui: Dashboard) -> None:
    ui.open("#/stacks/album")
    press(ui, "Protect")
    plan = ui.dialog.get_by_role("region", name="Plan")
    expect(plan).to_contain_text("Only backups are set up")
    ui.dialog.get_by_label("Store backups on").select_option(label="Other")
    ui.dialog.get_by_label("Location").fill("board9/backups:")
    expect(plan).to_contain_text("board9 not found")
    expect(button(ui, "Protect")).to_be_disabled()
    ui.dialog.get_by_label("Store backups on").select_option(label="Node board2")
    ui.dialog.get_by_label("album_thumbnails").select_option("cache")
    expect(ui.dialog).to_contain_text("starts empty on another node")
    expect(plan).to_contain_text("Every day at 03:00 (UTC), to board2/backups:")
    expect(plan).to_contain_text("The target may be an SD card")
    expect(plan).to_contain_text("24 hourly, 7 daily, 4 weekly, 12 monthly")
    ui.check("protection-plan")
    ui.confirm("Protect")
    shows(ui, "album is backed up")
    expect(card(ui, "Protection")).to_contain_text(re.compile(r"Would lose \d+ \w+ of changes.*saved in board2"))
    lines = [re.compile("Backup: Backed up .* on board2"), "Live copy: None", "Off-site: Not set up"]
    expect(ui.page.locator(".protection-lines li")).to_have_text(lines)
    expect(ui.page.get_by_text("saved in board2")).to_be_hidden()
    expect(summary(ui)).to_have_text("No problems")
    ui.check("protection-backed-up")


def look_read_only(ui: Dashboard) -> None:
    token = ui.api("POST", "/bramble/accesses", {"name": "viewer", "is_read_only": True, "days": 1})["token"]
    pages = {
        "#/stacks/album": ["Change protection", "Stop protecting", "Stop"],
        "#/storage?tab=backups": ["Back up all applications", "Set up off-site backups", "Restore"],
        "#/storage?tab=disks": ["Add a share", "Erase board1/sda", "Adopt board1/sda1"],
    }
    storage = [{"origin": ui.address, "localStorage": [{"name": "bramble-token", "value": token}]}]
    with ui.visitor(storage_state={"origins": storage}) as viewer:
        disks.Api(viewer)
        for route, names in pages.items():
            viewer.open(route)
            shows(viewer, "This session is read-only")
            for name in names:
                expect(button(viewer, name)).to_be_disabled()
        viewer.open("#/files/album_data")
        shows(viewer, "Files are hidden")


def unprotect(ui: Dashboard) -> None:
    press(ui, "Stop protecting")
    ui.confirm("Stop protecting")
    shows(ui, "album is no longer protected")
    assert not ui.api("GET", "/bramble/protection")["Applications"][0]["IsProtected"]


def fail_to_load(ui: Dashboard) -> None:
    ui.page.route(STATUS, lambda route: route.fulfill(status=503, json={"message": MARKUP}))
    ui.page.reload()
    expect(summary(ui)).to_have_text("Data risk unknown")
    expect(card(ui, "Protection")).to_contain_text("Backup: Unknown")
    ui.check("protection-unknown")
    ui.page.unroute(STATUS)


def replicate_and_fail_over(ui: Dashboard) -> None:
    volume = {"Name": "album_data", "Node": "board2", "State": "plain", "Reason": ""}
    status = ui.api("GET", "/bramble/protection")
    [album] = status["Applications"]
    album["Volumes"] = [volume]
    plan = PLAN | {"Refusal": "board2 needs 9 MiB more free space"}

    def apply(route: Route) -> None:
        album["IsProtected"], volume["State"] = True, "syncing"
        route.fulfill(json=plan)

    ui.page.route(STATUS, lambda route: route.fulfill(json=status))
    ui.page.route(f"{STACK}/protection-plan", lambda route: route.fulfill(json=plan))
    ui.page.route(f"{STACK}/protection", apply)
    ui.page.route(f"{STACK}/backups", lambda route: route.fulfill(body='{"Done": {}}\n'))
    ui.page.route(f"{STACK}/failover", lambda route: route.fulfill(status=204))
    ui.open("#/stacks/album")
    ui.page.reload()
    press(ui, "Protect")
    expect(ui.dialog).to_contain_text("needs 9 MiB more")
    expect(button(ui, "Stop once and protect")).to_be_disabled()
    plan["Refusal"] = ""
    ui.dialog.get_by_label("Store backups on").select_option(label="Node board2")
    for text in ["It will still not fail over", "1.5 GiB on each of two nodes", "One stop of about 2 min"]:
        expect(ui.dialog).to_contain_text(text)
    ui.check("protection-plan-replicated")
    ui.confirm("Stop once and protect")
    shows(ui, "syncing its second copy")
    expect(button(ui, "Test failover")).to_be_disabled()
    volume["State"] = "redundant"
    album.update(Loss="nothing", Message="every volume has two copies", FailsOver=True)
    for mount in album["Mounts"]:
        mount["Nodes"] = ["board1", "board2"]
    shows(ui, "album is protected")
    shows(ui, "Live copy: On board2")

    press(ui, "Test failover")
    ui.confirm("Test failover")
    shows(ui, "Testing the failover of album")
    ui.check("protection-failover")
    expect(ui.page.get_by_text("album passed")).to_have_count(0)
    # The real task runs there.
    volume["Node"] = "board1"
    shows(ui, "It runs on board1 with its data")
    ui.check("protection-failed-over")
    ui.open("#/")
    expect(ui.page.locator(".overview-nodes > li", has_text="Live copies")).to_contain_text(re.compile("board2.*album"))
    ui.check("protection-live-copy")


def back_up_off_site(ui: Dashboard) -> None:
    disk, addresses = Path(os.environ["DISK"]), []
    ui.page.on("request", lambda request: addresses.append(request.url))
    ui.open("#/storage?tab=backups")
    press(ui, "Set up off-site backups")
    ui.dialog.get_by_label("Kind of storage").select_option("sftp")
    ui.dialog.get_by_label("Address").fill("//pi:hunter2@10.67.0.200:2022/repository")
    expect(ui.dialog).to_contain_text("not in the address")
    ui.dialog.get_by_label("Address").fill("//pi@10.67.0.200:2022/repository")
    ui.dialog.get_by_label("Private SSH key").fill((disk / "client").read_text().strip())
    ui.dialog.get_by_label("public keys").fill((disk / "known-hosts").read_text())
    key = ui.dialog.locator("pre").inner_text()
    expect(button(ui, "Save and back up")).to_be_disabled()
    ui.dialog.get_by_label("I have saved this key").check()
    ui.dialog.get_by_text("More options").click()
    ui.dialog.get_by_label("Image with restic").fill(MARKUP)
    expect_refusal(ui, "Save and back up", "image name is malformed")
    ui.check("protection-offsite-setup")
    ui.dialog.get_by_label("Image with restic").fill("restic")
    ui.api("PUT", PHOTO, b"pixels")
    ui.confirm("Save and back up")
    expect(card(ui, "Off-site backups")).to_contain_text("Up to date")
    ui.check("protection-offsite")
    assert (disk / "files/repository/config").exists()
    kept = ui.page.content() + ui.page.evaluate("JSON.stringify([localStorage, sessionStorage])") + " ".join(addresses)
    assert not [secret for secret in [key, "hunter2", "PRIVATE"] if secret in kept]
    with ui.tab() as other:
        restore_off_site_file(other)
    press(ui, "Turn off off-site backups")
    ui.confirm("Turn off")
    expect(card(ui, "Off-site backups")).to_contain_text("Not set up")


def restore_off_site_file(ui: Dashboard) -> None:
    ui.open("#/files/album_data")
    ui.menu("Actions for photo", "Delete")
    ui.confirm("Delete")
    press(ui, "Backups")
    press(ui, "Show off-site backups")
    ui.dialog.get_by_role("link", name="Off-site").click()
    ui.menu("Actions for photo", "Restore")
    ui.confirm("Restore")
    assert ui.request("GET", PHOTO) == (200, "pixels")


def run(ui: Dashboard) -> None:
    ui.deploy("album", COMPOSE)
    for step in [back_up_everything, protect, look_read_only, unprotect, back_up_off_site]:
        step(ui)
    for mocked in [fail_to_load, replicate_and_fail_over, disks.run]:
        with ui.tab() as other:
            mocked(other)


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        run(dashboard)
