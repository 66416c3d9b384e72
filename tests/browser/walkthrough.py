"""Takes one browser step of docs/walkthrough.md, and its screenshot. tests/walkthrough/steps.sh names the step."""

import sys
from pathlib import Path

from checks.stacks import click, follow, shows
from harness import PICTURES, Dashboard, expect, launch


def photograph(ui: Dashboard, name: str, height: int) -> None:
    expect(ui.page.locator(".loading")).to_have_count(0)
    ui.resize({"width": 1200, "height": height})
    ui.page.screenshot(path=PICTURES / "walkthrough" / f"{name}.png")


def approve(ui: Dashboard) -> None:
    expect(ui.page.get_by_text("wants to join")).to_have_count(2)
    photograph(ui, "approve", 600)
    for name in ["board2", "board3"]:
        click(ui, f"Approve {name}")
    expect(ui.page.get_by_text("wants to join")).to_have_count(0)


def credentials(ui: Dashboard) -> None:
    ui.open("#/settings/access")
    click(ui, "Create credentials")
    ui.dialog.get_by_label("Name").fill("laptop")
    with ui.page.expect_download() as download:
        click(ui, "Create and download")
    download.value.save_as(Path.home() / "Downloads" / download.value.suggested_filename)


def install(ui: Dashboard) -> None:
    ui.open("#/apps")
    follow(ui, "Ntfy.sh")
    expect(ui.page.get_by_role("button", name="Install")).to_be_enabled()
    photograph(ui, "install", 600)


def protected(ui: Dashboard) -> None:
    ui.open("#/stacks/ntfysh")
    shows(ui, "saved in board")
    photograph(ui, "protected", 760)


def unplugged(ui: Dashboard) -> None:
    shows(ui, "2 of 3")
    expect(ui.page.locator(".application", has_text="Ntfy.sh")).not_to_contain_text("Running")
    shows(ui, "is down")
    photograph(ui, "unplugged", 700)


def recovered(ui: Dashboard) -> None:
    shows(ui, "2 of 3")
    expect(ui.page.locator(".application", has_text="Ntfy.sh")).to_contain_text("Running")
    photograph(ui, "recovered", 700)


if __name__ == "__main__":
    steps = {step.__name__: step for step in [approve, credentials, install, protected, unplugged, recovered]}
    Dashboard.address = "https://bramble.local:7443"
    with launch() as dashboard:
        dashboard.sign_in()
        steps[sys.argv[1]](dashboard)
