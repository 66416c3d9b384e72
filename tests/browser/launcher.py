"""Installs a recommended application, and uses the overview's launcher and its picture of the nodes."""

import re

import home
from checks.stacks import click, follow, shows
from harness import DESKTOP, MARKUP, PHONE, PICTURES, Dashboard, expect, launch
from playwright.sync_api import Locator
from store import Store

ENTRY = """name: paperless
services:
  web:
    image: busybox
    command: [busybox, sh, -c, 'echo -n "EDITION " >>/data/index.html; exec busybox httpd -f -h /data']
    environment: {ADMIN_USER: keeper, ADMIN_PASSWORD: published, SECRET_KEY: unguessable}
    ports: ["8080:80"]
    stop_signal: SIGKILL
    volumes: ["/DATA/AppData/$AppID/data:/data"]
x-casaos: {main: web, port_map: "8080", version: "EDITION"}
"""
ABOUT = {
    "description": f"## Features\n\n- Reads **receipts**\n- [Run](javascript:alert(1)) ![a remote picture](http://10.67.0.222/x.png)\n\n{MARKUP}",
    "tips": "| Username | Password |\n|-|-|\n| keeper | `published` |",
    "screenshot_link": ["/paperless-ngx/icon.svg", "/missing.png", "https://example.org/elsewhere.png"],
}
IDLE = """services:
  app:
    image: busybox
    command: busybox sleep 1d
    stop_signal: SIGKILL
"""
HOUSEHOLD = ["immich", "nextcloud", "jellyfin", "pihole", "searxng", "vaultwarden", "homepage", "minecraft"]
VISIBLE_TILES = """() => {
  const { top } = document.querySelector('nav').getBoundingClientRect();
  return [...document.querySelectorAll('.launch')].filter((tile) => tile.getBoundingClientRect().bottom <= top).length;
}"""
MOTION_ENDED = """Promise.allSettled(document.getAnimations()
  .filter((animation) => animation.effect.getComputedTiming().endTime < Infinity)
  .map((animation) => animation.finished)).then(() => true)"""
RECORD_MOTION = """() => {
  const animate = Element.prototype.animate;
  window.moved = [];
  Element.prototype.animate = function (...options) {
    moved.push(`${this.dataset.application} ${this.closest('li').querySelector('a').textContent}`);
    return animate.apply(this, options);
  };
}"""


def publish(store: Store, version: str) -> None:
    store.publish("paperless-ngx", ENTRY.replace("EDITION", version), ABOUT, title="Paperless", version=version)


def tile(ui: Dashboard, title: str) -> Locator:
    return ui.page.locator(".application", has_text=title)


def residents(ui: Dashboard, node: str) -> Locator:
    return ui.page.get_by_role("list", name=f"Applications on {node}")


def photograph(ui: Dashboard, name: str) -> None:
    # The path of a moving icon belongs to the current window size, which the check changes.
    ui.page.evaluate(MOTION_ENDED)
    ui.check(f"launcher-{name}")
    ui.screenshots(f"launcher-{name}")


def find(ui: Dashboard) -> None:
    page = ui.page
    titles = page.locator(".app-card").get_by_role("heading")
    ui.open("#/apps")
    expect(page.get_by_role("heading", level=2)).to_have_text(["Photos and media", "Files and documents"])
    expect(titles).to_have_text(["Immich", "Paperless"])
    ui.check("launcher-recommended")
    click(ui, "All 3")
    expect(titles).to_have_text(["Abacus", "Immich", "Paperless"])
    for words, title in [("photos", "Immich"), ("receipts", "Paperless")]:
        page.get_by_label("Search apps").fill(words)
        expect(titles).to_have_text([title])
    follow(ui, "Paperless")
    expect(page.get_by_role("heading", name="Features")).to_be_visible()
    expect(page.get_by_role("cell", name="keeper")).to_be_visible()
    expect(page.locator(".app-screenshots img")).to_have_count(1)
    expect(page.locator(".app-text :is(a, img)")).to_have_count(0)
    ui.check("launcher-entry")


def install(ui: Dashboard) -> str:
    click(ui, "Install")
    shows(ui, "Installation complete")
    password = ui.api("GET", "/bramble/stacks/paperless-ngx/passwords")["ADMIN_PASSWORD"]
    expect(ui.page.locator("dd pre:visible")).to_have_text(["keeper", password])
    ui.page.get_by_text("Notes from the store").click()
    expect(ui.page.get_by_role("cell", name=password)).to_be_visible()
    ui.check("launcher-installed")
    return password


def expect_page(ui: Dashboard, text: str) -> None:
    link = tile(ui, "Paperless").locator(".launch")
    expect(link).to_have_attribute("href", "http://paperless-ngx.local/")
    with ui.context.expect_page() as opened:
        link.click()
    with opened.value as page:
        expect(page.locator("body")).to_have_text(text)


def sign_in(ui: Dashboard, password: str) -> None:
    ui.open("#/")
    expect_page(ui, "1.0")
    ui.menu("Actions for Paperless", "Sign-in details")
    expect(ui.dialog.locator("dd pre:visible")).to_have_text(["http://paperless-ngx.local/", "keeper", password])
    expect(ui.dialog).to_contain_text("First steps")
    ui.check("launcher-sign-in")
    ui.page.keyboard.press("Escape")


def fill_household(ui: Dashboard) -> None:
    home.tag_images(ui)
    for name in HOUSEHOLD:
        home.deploy(ui, name)
    ui.api("POST", "/bramble/protection", {})
    shows(ui, "All 9 applications are running.")
    expect(ui.page.locator(".protection-lines")).to_contain_text("All 5 applications with data", timeout=240_000)
    expect(ui.page.locator(".application .badge")).to_have_count(0)
    photograph(ui, "healthy")
    ui.page.screenshot(path=PICTURES / "overview.png")


def update(ui: Dashboard, store: Store) -> None:
    publish(store, "2.0")
    ui.api("GET", "/bramble/apps?refresh=1")
    follow(ui, "Updates")
    row = ui.page.get_by_role("row", name="Paperless")
    expect(row).to_contain_text(re.compile("Update available.*2.0"))
    click(ui, "Check every day")
    shows(ui, "The daily check is on")
    ui.check("launcher-updates")
    click(ui, "Turn off")
    ui.open("#/")
    shows(ui, "and 1 has an update.")
    tile(ui, "Paperless").get_by_role("link", name="Update").click()
    click(ui, "Review new version")
    ui.dialog.get_by_label("Seconds").fill("20")
    ui.confirm("Update")
    ui.open("#/")
    expect(tile(ui, "Paperless")).to_contain_text("Updating")
    ui.screenshots("launcher-updating")
    expect(tile(ui, "Paperless").locator(".badge")).to_have_count(0)
    expect_page(ui, "1.0 2.0")


def uninstall(ui: Dashboard, password: str) -> None:
    ui.menu("Actions for Paperless", "Uninstall")
    expect(ui.dialog).to_contain_text("Its data, passwords and backups are kept")
    ui.confirm("Uninstall")
    expect(tile(ui, "Paperless")).to_have_count(0)
    ui.open("#/apps/garden/org.example.paperless-ngx")
    shows(ui, "It continues with existing data")
    assert install(ui) == password
    ui.open("#/")
    expect_page(ui, "1.0 2.0 2.0")
    assert "paperless-ngx" not in [check["Stack"] for check in ui.api("GET", "/bramble/app-updates")["Applications"]]


def lose_node(ui: Dashboard) -> None:
    page = ui.page
    set_availability(ui, "pause")
    ui.deploy("roaming", IDLE)
    ui.deploy("rooted", f"{IDLE}    deploy: {{placement: {{constraints: [node.hostname == board3]}}}}")
    set_availability(ui, "active")
    page.emulate_media(reduced_motion="no-preference")
    page.evaluate(RECORD_MOTION)
    click(ui, "What if board3 fails?")
    outcome = page.locator(".outcome")
    expect(outcome).to_contain_text(re.compile(r"roaming[^.]* would continue on another node.*rooted[^.]* would stop"))
    expect(residents(ui, "board3")).to_contain_text("rooted stops")
    expect(residents(ui, "board3")).not_to_contain_text("roaming")
    assert [motion for motion in page.evaluate("moved") if re.fullmatch("#/stacks/roaming board[12]", motion)]
    photograph(ui, "rehearsal")
    click(ui, "End the rehearsal")
    expect(residents(ui, "board3")).to_contain_text("roaming")

    page.emulate_media(reduced_motion="no-preference")
    page.evaluate("moved = []")
    ui.lab("cut", "3")
    shows(ui, "board3 is down")
    ui.wait("the icon has moved", lambda: any("roaming" in motion for motion in page.evaluate("moved")))
    expect(tile(ui, "roaming").locator(".badge")).to_have_count(0)
    expect(tile(ui, "rooted")).to_contain_text("Down")
    ui.resize(PHONE)
    page.evaluate("scrollTo(0, 0)")
    assert page.evaluate(VISIBLE_TILES) >= 9
    ui.resize(DESKTOP)
    photograph(ui, "node-lost")

    ui.lab("cut", "2")
    shows(ui, "ran when the cluster last responded")
    expect(page.get_by_role("button", name="What if")).to_have_count(0)
    expect(page.locator(".overview-nodes .badge")).to_have_text(["Unknown", "Unknown", "Down"])
    photograph(ui, "no-quorum")


def set_availability(ui: Dashboard, availability: str, names: tuple[str, ...] = ("board1", "board2")) -> None:
    """Pausing the default nodes places new tasks on board3."""
    for name in names:
        node = ui.api("GET", f"/nodes/{name}")
        path = f"/nodes/{node['ID']}/update?version={node['Version']['Index']}"
        ui.api("POST", path, node["Spec"] | {"Availability": availability})


def run(ui: Dashboard, store: Store) -> None:
    publish(store, "1.0")
    for name in ["abacus", "immich"]:
        store.publish(name, ENTRY)
    ui.api("POST", "/bramble/settings", {"apps.sources": f"garden={store.url}"})
    photograph(ui, "empty")
    find(ui)
    password = install(ui)
    sign_in(ui, password)
    fill_household(ui)
    update(ui, store)
    uninstall(ui, password)
    lose_node(ui)


if __name__ == "__main__":
    with launch(["--host-resolver-rules=MAP *.local 10.67.0.1", "--no-proxy-server"]) as dashboard:
        dashboard.sign_in()
        run(dashboard, Store())
