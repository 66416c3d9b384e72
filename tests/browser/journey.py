"""The life of a database application, from the first sign-in to a restore, with nothing but the browser."""

import json
import os
import shutil
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import MARKUP, Dashboard, expect, launch
from playwright.sync_api import Error, Page

HOST = "notes.local"
# Node 1 serves the dashboard and stores the backups, so the database keeps off it.
COMPOSE = """services:
  db:
    image: notes
    command: redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no
    volumes: ["./data:/data"]
    deploy:
      placement: {constraints: ["node.hostname != board1"]}
  web:
    image: notes
    command: busybox httpd -f -h /www -p 8000
    stop_signal: SIGKILL
    environment: {TITLE: Notes}
    labels: {bramble.ingress: "notes.local:8000"}
"""
EDITED = COMPOSE.replace("TITLE: Notes", f"TITLE: {json.dumps(MARKUP)}")
# Redis quotes the invalid value in its log.
BROKEN = EDITED.replace("--appendonly yes", f"--appendonly '{MARKUP}'")
CAUSE = "argument must be 'yes' or 'no'"


def resolve(host: str) -> str | None:
    """Sends a one-shot mDNS query (RFC 6762, section 5.1). The response ends with its only address record."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in host.split("."))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        connection.settimeout(2)
        connection.sendto(struct.pack("!6H", 1, 0, 1, 0, 0, 0) + name + b"\0\0\1\0\1", ("224.0.0.251", 5353))
        try:
            return socket.inet_ntoa(connection.recv(1500)[-4:])
        except TimeoutError:
            return None


@contextmanager
def application(ui: Dashboard, title: str) -> Iterator[Page]:
    """Follows the overview's link. This machine has no mDNS resolver, so Chromium is given the cluster's answer."""
    go_to(ui, "Overview")
    url = ui.page.locator(f".launch[href*='//{HOST}']").get_attribute("href")
    addresses = []

    def is_resolved() -> bool:
        addresses.append(resolve(HOST))
        return addresses[-1] is not None

    ui.wait(f"mDNS resolves {HOST}", is_resolved)
    flags = ["--disable-gpu", f"--host-resolver-rules=MAP {HOST} {addresses[-1]}, MAP * ~NOTFOUND"]
    with ui.context.browser.browser_type.launch(executable_path=shutil.which("chromium"), args=flags) as browser:
        page = browser.new_page()

        def is_ready() -> bool:
            try:
                page.goto(url)
            except Error:
                return False
            return all(text in page.inner_text("body") for text in (title, "Connected"))

        ui.wait("the application reaches its database", is_ready)
        yield page


def go_to(ui: Dashboard, section: str, *links: str) -> None:
    ui.page.get_by_role("navigation").get_by_role("link", name=section).first.click()
    expect(ui.page.get_by_role("heading", level=1)).to_have_text(section)
    for link in links:
        follow(ui, link)


def open_tab(ui: Dashboard, stack: str, tab: str) -> None:
    go_to(ui, "Stacks", stack)
    ui.page.get_by_role("navigation", name="Stack").get_by_role("link", name=tab).click()


def follow(ui: Dashboard, link: str) -> None:
    ui.page.get_by_role("main").get_by_role("link", name=link, exact=True).first.click()


def press(ui: Dashboard, button: str) -> None:
    ui.page.get_by_role("button", name=button, exact=True).first.click()


def see(ui: Dashboard, text: str, picture: str) -> None:
    expect(ui.page.get_by_text(text).first).to_be_visible()
    ui.check(f"journey-{picture}")


def accept(ui: Dashboard, action: str, picture: str) -> None:
    expect(ui.dialog.get_by_role("button", name=action).last).to_be_enabled()
    ui.check(f"journey-{picture}")
    ui.confirm(action)


def submit(ui: Dashboard, compose: str, picture: str) -> None:
    ui.page.get_by_role("textbox", name="Contents of compose.yaml").fill(compose)
    ui.check(f"journey-{picture}-editor")
    press(ui, "Review changes")
    accept(ui, "Deploy", f"{picture}-plan")


def sign_in(ui: Dashboard) -> None:
    ui.page.goto(ui.address.replace("https:", "http:"), wait_until="networkidle")
    ui.check("journey-first-visit")
    ui.sign_in()
    ui.check("journey-empty-overview")


def deploy(ui: Dashboard) -> None:
    go_to(ui, "Images")
    press(ui, "Upload image")
    ui.dialog.get_by_label("Image archive").set_input_files(Path(os.environ["LAB"]) / "notes.tar")
    accept(ui, "Upload", "upload")
    go_to(ui, "Stacks", "New stack")
    ui.page.get_by_label("Stack name").fill("notes")
    submit(ui, COMPOSE, "new")
    see(ui, "Deployment complete", "deployed")
    go_to(ui, "Secrets")
    see(ui, "Managed by ingress", "secrets")


def write_note(ui: Dashboard) -> None:
    with application(ui, "Notes") as page:
        page.get_by_label("Note").fill("Buy milk")
        page.get_by_label("Note").press("Enter")
        expect(page.locator("pre")).to_have_text("Buy milk")


def edit(ui: Dashboard) -> None:
    go_to(ui, "Stacks", "notes", "Edit")
    expect(ui.page.get_by_role("textbox", name="Contents of compose.yaml")).to_contain_text("TITLE: Notes")
    submit(ui, EDITED, "edit")
    see(ui, "Deployment complete", "edited")


def break_and_find_the_cause(ui: Dashboard) -> None:
    follow(ui, "Edit")
    submit(ui, BROKEN, "mistake")
    see(ui, "Deployment failed", "failed")
    ui.page.locator("main a[href='#/services/notes_db']").first.click()
    see(ui, "Exit code 1", "exits")
    follow(ui, "Logs")
    expect(ui.page.get_by_role("log")).to_contain_text(MARKUP)
    see(ui, CAUSE, "cause")


def roll_back(ui: Dashboard) -> None:
    go_to(ui, "Stacks", "notes")
    press(ui, "Roll back")
    accept(ui, "Roll back", "rollback")
    see(ui, "Rollback complete", "rolled-back")


def read_note(ui: Dashboard) -> None:
    with application(ui, MARKUP) as page:
        assert page.inner_text("pre") == "Buy milk"


def back_up(ui: Dashboard) -> None:
    go_to(ui, "Storage", "notes.data")
    press(ui, "Schedule backups")
    ui.dialog.get_by_label("Store on").select_option(label="Node board1")
    accept(ui, "Save schedule", "schedule")
    press(ui, "Back up now")
    expect(ui.page.get_by_role("table", name="Stored backups")).to_contain_text("board1/backups:")
    ui.check("journey-backed-up")


def destroy_node_and_restore(ui: Dashboard) -> None:
    node = ui.page.get_by_text("Volume on board").inner_text().split()[-1]
    go_to(ui, "Storage")
    ui.lab("kill", node.removeprefix("board"))
    see(ui, "Waiting for data", "lost-volume")
    go_to(ui, "Nodes", "Replace node")
    expect(ui.page.get_by_role("table", name="Unavailable volumes")).to_contain_text("notes.data")
    ui.check("journey-replace-node")
    press(ui, "Restore")
    accept(ui, "Restore", "restore")
    see(ui, "No volume of this node waits", "restored")
    press(ui, "Remove node")
    ui.dialog.get_by_role("textbox").fill(node)
    accept(ui, "Remove node", "remove-node")
    expect(ui.page.get_by_role("heading", level=1)).to_have_text("Nodes")


def run(ui: Dashboard) -> None:
    repair = [edit, break_and_find_the_cause, roll_back, read_note]
    for step in [sign_in, deploy, write_note, *repair, back_up, destroy_node_and_restore, read_note]:
        print(step.__name__, flush=True)
        step(ui)
    ui.check("journey-recovered-overview")


if __name__ == "__main__":
    with launch() as dashboard:
        run(dashboard)
