"""Adds, changes and removes a registry login."""

import os

from checks.stacks import click, shows
from checks.storage import expect_refusal
from harness import Dashboard, launch


def save(ui: Dashboard) -> None:
    ui.dialog.get_by_label("Password or access token").fill("wrong")
    expect_refusal(ui, "Check and save", "incorrect username or password")
    ui.dialog.get_by_label("Password or access token").fill(os.environ["REGISTRY_PASSWORD"])
    ui.confirm("Check and save")


def run(ui: Dashboard) -> None:
    ui.open("#/settings/registries")
    click(ui, "Add login")
    ui.dialog.get_by_placeholder("ghcr.io").fill("127.0.0.1:5001")
    ui.dialog.get_by_label("Username").fill("me")
    save(ui)
    shows(ui, "127.0.0.1:5001")
    ui.check("registries")
    click(ui, "Change")
    save(ui)
    click(ui, "Remove")
    ui.confirm("Remove")
    shows(ui, "No registry logins")


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        run(dashboard)
