"""Installs an application with shared folders, uses the Files page, and connects a phone."""

import re
import subprocess

from checks.stacks import click, follow, shows
from harness import PICTURES, Dashboard, expect, launch
from store import Store

ENTRY = """name: player
services:
  web:
    image: busybox
    command: [busybox, sh, -c, 'echo film >/media/film.txt; echo -n x >>/config/starts; exec busybox sleep 1d']
    stop_signal: SIGKILL
    volumes: ["/DATA/AppData/$AppID/config:/config", "/DATA/Media:/media"]
x-casaos: {main: web}
"""


def photograph(ui: Dashboard, name: str) -> None:
    ui.check(name)
    ui.screenshots(name)


def install(ui: Dashboard) -> None:
    ui.api("POST", "/bramble/apps/garden/org.example.player/install", {"Stack": "earlier"})
    ui.open("#/apps/garden/org.example.player")
    ui.page.get_by_label("Where should Media be stored?").select_option("board1")
    photograph(ui, "shared-install")
    click(ui, "Install another")
    shows(ui, "Installation complete")
    ui.open("#/apps/garden/org.example.player")
    shows(ui, "It can read and change the shared folder Media")
    expect(ui.page.get_by_label("Where should")).to_have_count(0)


def use_files(ui: Dashboard) -> None:
    page = ui.page
    ui.open("#/shared")
    rows = page.get_by_role("list", name="Shared folders").get_by_role("listitem")
    expect(rows.first).to_contain_text("On board1, used by player")
    click(ui, "Choose where Documents is stored")
    ui.confirm("Create")
    expect(rows.nth(2)).to_contain_text("Backups on")
    click(ui, "New shared folder")
    ui.dialog.get_by_label("Name").fill("Music")
    ui.confirm("Create")
    ui.menu("Actions for Music", "Turn backups off")
    ui.confirm("Turn backups off")
    expect(rows.last).to_contain_text("No backups")
    photograph(ui, "shared-files")

    click(ui, "Move to Media")
    ui.confirm("Move")
    expect(rows.first).to_contain_text("used by earlier and player")
    page.get_by_role("switch").click()
    expect(page.locator("dd pre").last).to_have_text(re.compile(r"(\w{4}-){3}\w{4}"))
    expect(page.locator("dd pre").last).to_have_text(ui.api("PUT", "/bramble/file-sharing", {})["Password"])
    photograph(ui, "shared-computers")
    page.get_by_role("switch").click()
    expect(page.locator("dd pre")).to_have_count(0)
    rows.first.get_by_role("link").first.click()
    shows(ui, "film.txt")
    ui.check("shared-browse")
    ui.open("#/shared")
    ui.menu("Actions for Documents", "Backups and restore")
    shows(ui, "Backups of Documents")
    ui.check("shared-backups")


def uninstall(ui: Dashboard) -> None:
    ui.open("#/")
    expect(ui.page.locator(".application .name")).to_have_text(["earlier", "player"])
    ui.menu("Actions for player", "Uninstall")
    ui.dialog.get_by_label("Also move its data to the trash").check()
    photograph(ui, "shared-uninstall")
    ui.confirm("Uninstall")
    expect(ui.page.locator(".application .name")).to_have_text(["Player"])
    ui.open("#/trash")
    shows(ui, "Uninstall of player finished")
    expect(ui.page.get_by_role("row", name="player.config")).to_be_visible()
    ui.screenshots("shared-trash")


def connect_phone(ui: Dashboard) -> None:
    page = ui.page
    ui.open("#/")
    follow(ui, "Connect a phone")
    page.get_by_label("public address").fill("home.example.org")
    click(ui, "Start the VPN")
    shows(ui, "This address belongs to one node")
    page.get_by_label("Device name").fill("My phone")
    click(ui, "Add device")
    picture = PICTURES / "qr-code.png"
    page.get_by_role("img", name="QR code").screenshot(path=picture)
    scanned = subprocess.run(["zbarimg", "--quiet", "--raw", picture], capture_output=True, text=True, check=True)
    with page.expect_download() as download:
        click(ui, "Download for a computer")
    assert scanned.stdout.strip() == download.value.path().read_text().strip()
    assert "Endpoint = home.example.org:51820" in scanned.stdout
    photograph(ui, "away-code")
    click(ui, "Done")
    photograph(ui, "away")
    click(ui, "Remove My phone")
    ui.confirm("Remove")
    assert ui.api("GET", "/bramble/vpn")["Devices"] == []


def run(ui: Dashboard, store: Store) -> None:
    store.publish("player", ENTRY)
    ui.api("POST", "/bramble/settings", {"apps.sources": f"garden={store.url}"})
    install(ui)
    use_files(ui)
    uninstall(ui)
    connect_phone(ui)


if __name__ == "__main__":
    with launch(["--no-proxy-server"]) as dashboard:
        dashboard.sign_in()
        run(dashboard, Store())
