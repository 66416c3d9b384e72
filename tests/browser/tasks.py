"""Follows the guides from installation to uninstall, checks the data after each task, and takes their pictures."""

import json
import re
import time

from checks.stacks import click, shows
from checks.storage import archive, expect_refusal
from harness import Dashboard, expect, launch
from journey import go_to, open_tab
from launcher import set_availability, tile
from stack_backups import node_of
from store import Store

ENTRY = """name: {name}
services:
  web:
    image: busybox
    command: [busybox, httpd, -f, -h, /data]
    environment: {{ADMIN_USER: admin, ADMIN_PASSWORD: published}}
    ports: ["{port}:80"]
    stop_signal: SIGKILL
    volumes: ["{source}:/data"]
x-casaos: {{main: web, port_map: "{port}", version: "1.0"}}
"""
NOTES = "notes.data"
# While the cluster keeps changing, the dashboard checks the protection only once a minute.
PROTECTION_TIMEOUT = 150_000


def stock(store: Store) -> None:
    store.files["/store.json"] = json.dumps({"name": "Example Store"})

    def publish(name: str, tagline: str, source: str) -> None:
        compose = ENTRY.format(name=name, source=source, port=8080 + len(store.listings))
        store.publish(name, compose, {"description": f"{tagline}."}, tagline=tagline, version="1.0")

    publish("notes", "Keeps your notes", "/DATA/AppData/$AppID/data")
    publish("downloader", "Saves films", "/DATA/Media")
    publish("player", "Plays your films", "/DATA/Media")


def volume_route(ui: Dashboard, route: str) -> str:
    return f"/bramble/volumes/{NOTES}/{route}?node={node_of(ui, NOTES)}"


def write(ui: Dashboard, text: str) -> None:
    ui.api("PUT", volume_route(ui, "archive"), archive({"index.html": text.encode()}))


def expect_served(ui: Dashboard, application: str, text: str) -> None:
    with ui.context.new_page() as page:
        # The query bypasses the browser's cache.
        ui.wait(f"{application} responds", lambda: page.goto(f"http://{application}.local/?{time.time()}").ok)
        expect(page.locator("body")).to_have_text(text)


def open_entry(ui: Dashboard, title: str) -> None:
    go_to(ui, "Apps")
    ui.page.get_by_label("Search apps").fill(title)
    ui.page.get_by_role("link", name=title, exact=True).click()
    expect(ui.page.get_by_role("button", name="Install", exact=True)).to_be_enabled()


def install(ui: Dashboard) -> None:
    # The application must not run on the node that serves the dashboard, because its node is retired later.
    set_availability(ui, "pause")
    open_entry(ui, "Notes")
    ui.illustrate("guides/install", 560)
    ui.page.get_by_label("Protect its data").uncheck()
    click(ui, "Install")
    shows(ui, "Installation complete")
    set_availability(ui, "active")
    write(ui, "backed up")
    expect_served(ui, "notes", "backed up")


def share_media(ui: Dashboard) -> None:
    open_entry(ui, "Downloader")
    ui.page.get_by_label("Where should Media be stored?").select_option("board1")
    click(ui, "Install")
    shows(ui, "Installation complete")
    open_entry(ui, "Player")
    click(ui, "Install")
    shows(ui, "Installation complete")
    [container] = [found["Id"] for found in ui.api("GET", "/containers/json") if "downloader" in found["Names"][0]]
    command = ["busybox", "sh", "-c", "echo film >/data/index.html"]
    execution = ui.api("POST", f"/containers/{container}/exec", {"Cmd": command})["Id"]
    ui.api("POST", f"/exec/{execution}/start", {"Detach": True})
    expect_served(ui, "player", "film")
    go_to(ui, "Files")
    shows(ui, "used by downloader and player")
    ui.illustrate("guides/shared-folders", 600)

    ui.menu("Actions for Media", "Backups and restore")
    click(ui, "Back up now")
    expect_refusal(ui, "Back up", "none of the files of Media")
    ui.page.keyboard.press("Escape")
    ui.open("#/stacks/player/backups")
    click(ui, "Back up now")
    ui.confirm("Back up")
    expect(ui.page.get_by_text("This backup leaves out the shared folder Media")).to_be_visible()
    ui.open("#/stacks/player")
    shows(ui, "This does not cover the shared folder Media, which Bramble does not back up.")
    ui.page.reload()


def protect(ui: Dashboard) -> None:
    open_tab(ui, "notes", "Overview")
    click(ui, "Protect")
    ui.dialog.get_by_label("Store backups on").select_option(label="Node board2")
    expect(ui.dialog.get_by_role("region", name="Plan")).to_contain_text("to board2/backups:")
    ui.illustrate("guides/protect")
    ui.confirm("Protect")
    shows(ui, "notes is backed up")

    # The outcome must not outlast the protection that it reports.
    ui.lab("cut", "2")
    expect(ui.page.get_by_text("Would lose everything")).to_be_visible(timeout=PROTECTION_TIMEOUT)
    expect(ui.page.get_by_text("notes is backed up")).to_have_count(0)
    ui.lab("heal", "2")
    expect(ui.page.locator(".protection-lines")).to_contain_text("Backed up", timeout=PROTECTION_TIMEOUT)


def restore(ui: Dashboard) -> None:
    write(ui, "written later")
    open_tab(ui, "notes", "Backups")
    ui.page.get_by_role("table", name="Stack backups").get_by_role("button", name="Restore").first.click()
    expect(ui.dialog.get_by_role("button", name="Restore")).to_be_enabled()
    ui.illustrate("guides/restore")
    ui.confirm("Restore")
    shows(ui, "Restore of notes finished")
    expect_served(ui, "notes", "backed up")


def open_trash(ui: Dashboard) -> None:
    go_to(ui, "Storage", "Trash")


def restore_entry(ui: Dashboard, cause: str, effect: str) -> None:
    rows = ui.page.get_by_role("table", name="Trash").get_by_role("row").filter(has_text=NOTES)
    row = rows.filter(has=ui.page.get_by_role("cell", name=cause, exact=True)).first
    row.get_by_role("button", name="Restore").click()
    expect(ui.dialog).to_contain_text(effect)
    ui.confirm("Restore")
    ui.wait("the restore has ended", lambda: ui.api("GET", "/bramble/operations")[0]["State"] != "running")
    shows(ui, "Restore of notes finished")


def undo(ui: Dashboard) -> None:
    open_trash(ui)
    click(ui, "Dismiss")
    expect(ui.page.locator(".sidebar-footer")).to_contain_text("No problems", timeout=PROTECTION_TIMEOUT)
    expect(ui.page.get_by_role("table", name="Trash")).to_contain_text("Restore")
    ui.illustrate("guides/trash", 560)
    restore_entry(ui, "Restore", "This restarts notes.")
    expect_served(ui, "notes", "written later")


def replace_board(ui: Dashboard) -> None:
    open_trash(ui)
    shows(ui, "to undo this, restore entry")
    click(ui, "Empty trash")
    ui.confirm("Delete permanently")
    expect(ui.page.get_by_text("to undo this, restore entry")).to_have_count(0)
    go_to(ui, "Nodes", "board3")
    ui.menu("Actions for board3", "Retire")
    ui.dialog.get_by_label("Successor").select_option(label="board1")
    expect(ui.dialog).to_contain_text(f"Move volume {NOTES} to board1")
    ui.illustrate("guides/retire")
    ui.confirm("Retire")
    ui.wait("the node is removed", lambda: len(ui.api("GET", "/nodes")) == 2)
    expect_served(ui, "notes", "written later")


def reach_from_outside(ui: Dashboard) -> None:
    go_to(ui, "Settings", "Away from home")
    ui.page.get_by_label("public address").fill("home.example.org")
    click(ui, "Start the VPN")
    shows(ui, "10.67.0.50")
    ui.page.get_by_label("Device name").fill("My phone")
    click(ui, "Add device")
    expect(ui.dialog.get_by_role("img", name="QR code")).to_be_visible()
    click(ui, "Done")
    shows(ui, "Running")
    ui.page.evaluate("scrollTo(0, 0)")
    ui.illustrate("guides/away", 860)
    assert ui.api("GET", "/bramble/vpn")["Devices"] == ["My phone"]


def move_to_trash(ui: Dashboard) -> None:
    go_to(ui, "Overview")
    ui.menu("Actions for Notes", "Uninstall")
    ui.dialog.get_by_label("Also move its data to the trash").check()
    ui.illustrate("guides/uninstall")
    ui.confirm("Uninstall")
    expect(tile(ui, "Notes")).to_have_count(0)
    open_trash(ui)
    shows(ui, "Uninstall of notes finished")


def uninstall(ui: Dashboard) -> None:
    move_to_trash(ui)
    restore_entry(ui, "Deletion", "This installs notes again.")
    expect_served(ui, "notes", "written later")

    move_to_trash(ui)
    go_to(ui, "Storage", "Backups")
    row = ui.page.get_by_role("table", name="Stack backups").get_by_role("row", name=re.compile("^notes"))
    row.first.get_by_role("button", name="Restore").click()
    expect(ui.dialog).to_contain_text("notes is installed again")
    expect(ui.dialog).not_to_contain_text("will be replaced")
    ui.page.keyboard.press("Escape")

    # The new volume must be on the node that has the entry.
    set_availability(ui, "pause", ("board2",))
    open_entry(ui, "Notes")
    click(ui, "Install")
    shows(ui, "Installation complete")
    shows(ui, "To get the application back with that data, restore entry")
    expect(ui.page.get_by_text("Uninstall of notes")).to_have_count(0)
    assert ui.request("GET", volume_route(ui, "files/content") + "&path=/index.html")[0] == 404

    open_trash(ui)
    rows = ui.page.get_by_role("table", name="Trash").get_by_role("row")
    rows.filter(has_text="Deletion").get_by_role("button", name="Restore").click()
    ui.dialog.get_by_label("Restore only the data").check()
    expect_refusal(ui, "Restore", "the only copy of the passwords")
    ui.dialog.get_by_label("Discard its passwords").check()
    ui.confirm("Restore")
    shows(ui, "Restore of notes finished")
    expect_served(ui, "notes", "written later")


def run(ui: Dashboard, store: Store) -> None:
    stock(store)
    ui.api("POST", "/bramble/settings", {"apps.sources": f"example={store.url}"})
    for task in [install, share_media, protect, restore, undo, replace_board, reach_from_outside, uninstall]:
        task(ui)


if __name__ == "__main__":
    with launch(["--host-resolver-rules=MAP *.local 10.67.0.1", "--no-proxy-server"]) as dashboard:
        dashboard.sign_in()
        run(dashboard, Store())
