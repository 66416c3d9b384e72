"""Adds, tests and removes notification channels."""

import os
from pathlib import Path

from checks.stacks import click, shows
from checks.storage import expect_refusal
from harness import Dashboard, launch

SERVER = "10.67.0.200"


def fill(ui: Dashboard, kind: str, fields: dict[str, str]) -> None:
    click(ui, "Add channel")
    ui.dialog.get_by_role("combobox").select_option(kind)
    ui.dialog.get_by_text("More options").click()
    for label, text in fields.items():
        ui.dialog.get_by_label(label, exact=True).fill(text)
    ui.check(f"notifications-{kind}")


def add(ui: Dashboard) -> None:
    shows(ui, "No channels")
    fill(ui, "ntfy", {"Topic URL": f"http://{SERVER}:9/alerts"})
    expect_refusal(ui, "Test and save", "cannot reach the server")
    ui.dialog.get_by_label("Topic URL").fill(f"http://{SERVER}:2586/alerts")
    ui.confirm("Test and save")
    ca = Path(os.environ["LAB"], "computer/ca.pem").read_text()
    login = {"Username": "home", "Password": "sesame42", "CA certificate": ca}
    fill(ui, "email", {"Mail server": f"{SERVER}:1025", "Send to": "me@example.org", **login})
    ui.confirm("Test and save")
    fill(ui, "webhook", {"URL": f"http://{SERVER}:2586/hook", "Body template": '{"text": "{{title}}"}'})
    ui.confirm("Test and save")


def manage(ui: Dashboard) -> None:
    click(ui, "Change")
    ui.dialog.get_by_label("Report a problem after").fill("soon")
    expect_refusal(ui, "Save", "expected a duration")
    ui.dialog.get_by_label("Report a problem after").fill("10m")
    ui.dialog.get_by_label("Dashboard URL").fill("https://bramble.lan:7443/")
    ui.confirm("Save")
    for name in ("ntfy", "email"):
        ui.page.get_by_role("row", name=name).get_by_role("button", name="Test").click()
        ui.page.get_by_text(f"A test was sent to {name}.").wait_for()
    ui.page.get_by_role("row", name="webhook").get_by_role("button", name="Remove").click()
    ui.confirm("Remove")


def failure(ui: Dashboard) -> None:
    ui.api("POST", "/bramble/settings", {"notify.ping-interval": "1s"})
    ui.api("POST", "/bramble/notifications/ping", {"Kind": "ping", "Url": f"http://{SERVER}:9", "SkipTest": True})
    shows(ui, "Channel ping is failing")
    ui.check("notifications")
    ui.screenshots("notifications")
    ui.api("DELETE", "/bramble/notifications/ping")


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        dashboard.open("#/settings/notifications")
        for check in (add, manage, failure):
            check(dashboard)
