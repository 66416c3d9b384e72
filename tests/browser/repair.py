"""On a phone: follows a notification to a crash, fixes the application's file, and gets a deleted file back."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from checks import files
from checks.files import VOLUME, editor, entry, read, write
from checks.storage import press
from harness import MARKUP, PHONE, Dashboard, expect, launch

# The application writes its own configuration, which only its user can read.
COMPOSE = r"""
services:
  app:
    image: busybox
    user: "1000:1000"
    stop_signal: SIGKILL
    volumes: ["config:/tmp"]
    deploy: {restart_policy: {delay: 1s}, placement: {constraints: [node.hostname == board2]}}
    command:
      - sh
      - -c
      - |
        cd /tmp; umask 077
        [ -e configuration.yaml ] || printf 'name: Home\r\nport: 8123\r\n' >configuration.yaml
        if bad=$$(busybox grep -vE '^(name|port): ' configuration.yaml); then
          echo "Invalid option in configuration.yaml: $$bad"; exit 1
        fi
        busybox cp configuration.yaml loaded; exec sleep 9999
volumes: {config: {}}
"""
WEBHOOK = ("10.67.0.222", 8099)
messages: list[dict[str, str]] = []


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        messages.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.send_response(204)
        self.end_headers()


def subscribe(ui: Dashboard) -> None:
    threading.Thread(target=ThreadingHTTPServer(WEBHOOK, Webhook).serve_forever, daemon=True).start()
    ui.api("POST", "/bramble/settings", {"notify.delay": "3s", "notify.dashboard-url": ui.address})
    ui.api("POST", "/bramble/notifications/phone", {"Kind": "webhook", "Url": f"http://{WEBHOOK[0]}:{WEBHOOK[1]}/"})


def save_and_restart(ui: Dashboard, text: str) -> None:
    entry(ui, "configuration.yaml").click()
    editor(ui, "configuration.yaml").fill(text)
    ui.check("repair-editing")
    press(ui, "Save")
    press(ui, "Restart home")
    ui.confirm("Restart")


def break_configuration(ui: Dashboard) -> str:
    """Returns the link of the notification."""
    ui.open("#/stacks/home")
    ui.page.get_by_role("navigation", name="Stack").get_by_role("link", name="Files").click()
    ui.page.get_by_role("list", name="Volumes").get_by_role("link").click()
    save_and_restart(ui, f"name: Home\nprot: {MARKUP}\n")

    def links() -> list[str]:
        return [it["url"] for it in messages if it["event"] == "problem" and it["key"].startswith("service/")]

    ui.wait("the notification arrives", links)
    return links()[0]


def repair(ui: Dashboard, link: str) -> None:
    page = ui.page
    page.goto(link)
    page.locator(".ready input[type=password]:visible").fill(ui.password)
    page.keyboard.press("Enter")
    expect(page.get_by_role("article")).to_contain_text(f"Invalid option in configuration.yaml: prot: {MARKUP}")
    ui.check("repair-problem")
    page.get_by_role("article").get_by_role("link", name="files").click()
    save_and_restart(ui, "name: Home\nport: 8124\n")
    ui.wait("the application has read the file", lambda: read(ui, "/loaded") == b"name: Home\r\nport: 8124\r\n")
    expect(page.locator(".page-header")).to_contain_text("Running")
    expect(page.get_by_text("owner 1000:1000 · mode 600")).to_be_visible()
    ui.check("repair-recovered")
    page.goto(link)
    expect(page.get_by_text("This problem has passed")).to_be_visible()
    ui.check("repair-passed")


def restore(ui: Dashboard, name: str) -> None:
    press(ui, "Backups")
    ui.dialog.get_by_role("list", name="Backups").get_by_role("link").first.click()
    expect(ui.page.get_by_role("button", name="Restore directory")).to_be_visible()
    ui.check("repair-backup")
    ui.menu(f"Actions for {name}", "Restore")
    press(ui, "Restore")


def recover_files(ui: Dashboard) -> None:
    write(ui, "/notes/a", b"saved")
    status, events = ui.request("POST", "/bramble/stacks/home/backups?to=board1/backups:")
    assert status == 200 and "Done" in events.splitlines()[-1], events
    write(ui, "/notes/a", b"newer")
    ui.open(f"#/files/{VOLUME}")
    ui.menu("Actions for configuration.yaml", "Delete")
    ui.confirm("Delete")
    expect(entry(ui, "configuration.yaml")).to_have_count(0)
    restore(ui, "configuration.yaml")
    expect(ui.page.get_by_role("button", name="Upload")).to_be_visible()
    expect(entry(ui, "configuration.yaml")).to_be_visible()
    assert read(ui, "/configuration.yaml") == b"name: Home\r\nport: 8124\r\n"

    restore(ui, "notes")
    expect(ui.dialog).to_contain_text("changed since the backup")
    ui.check("repair-restore-conflict")
    ui.confirm("Restore")
    assert (read(ui, "/notes/a"), read(ui, "/notes.restored/a")) == (b"newer", b"saved")


if __name__ == "__main__":
    with launch() as first:
        first.sign_in()
        first.resize(PHONE)
        subscribe(first)
        first.deploy("home", COMPOSE)
        first.wait("the application has written its file", lambda: read(first, "/loaded"))
        address = break_configuration(first)
        with first.visitor(viewport=PHONE, has_touch=True) as phone:
            repair(phone, address)
            recover_files(phone)
            files.run(phone)
