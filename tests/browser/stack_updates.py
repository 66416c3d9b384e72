"""Updates a stack, returns to its checkpoint, and decides about a failing update."""

from checks.stacks import click, follow, shows
from checks.storage import expect_refusal
from harness import MARKUP, Dashboard, expect, launch
from stack_backups import read

COMPOSE = """services:
  app: {image: album, volumes: ['data:/data', 'media:/media'], stop_signal: SIGKILL}
volumes: {data: {}, media: {}}
"""


def release(ui: Dashboard, command: str) -> None:
    compose = "services: {image: {image: album, build: ., pull_policy: build, deploy: {replicas: 0}}}"
    ui.deploy("builder", compose, {"Dockerfile": f'FROM busybox\nCMD ["busybox", "sh", "-c", "{command}"]'})


def update_and_return(ui: Dashboard) -> None:
    release(ui, "echo two >/data/row; busybox sleep 1d")
    ui.open("#/stacks")
    follow(ui, "Updates")
    shows(ui, "Update available")
    ui.check("updates")
    follow(ui, "Review the update of album")
    click(ui, "Update")
    ui.dialog.get_by_label("Include album_media").click()
    expect(ui.dialog).to_contain_text("do not restore it")
    ui.dialog.get_by_label("Seconds").fill("1")
    ui.check("update-plan")
    ui.confirm("Update")
    shows(ui, "Update of album finished")
    assert read(ui, "album_data") == b"two\n"
    ui.open("#/stacks/album/updates")
    click(ui, "Roll back with data")
    expect(ui.dialog).to_contain_text("The checkpoint was taken")
    ui.confirm("Roll back")
    shows(ui, "has the images and data of its checkpoint")
    assert read(ui, "album_data") == b"one\n"


def decide(ui: Dashboard, action: str, outcome: str) -> None:
    ui.open("#/stacks/album/updates")
    click(ui, "Update")
    expect(ui.dialog.get_by_label("Include album_media")).not_to_be_checked()
    ui.dialog.get_by_label("Ask before rolling back").check()
    ui.confirm("Update")
    expect(ui.page.locator("main")).to_contain_text("Update of album needs a decision", timeout=60_000)
    ui.check("update-question")
    click(ui, action)
    ui.confirm(action)
    shows(ui, f"Update of album {outcome}")


def set_window(ui: Dashboard) -> None:
    click(ui, "Turn on")
    ui.dialog.get_by_label("Window").fill(MARKUP)
    expect_refusal(ui, "Save", MARKUP)
    ui.dialog.get_by_label("Window").fill("23:00-01:00")
    ui.confirm("Save")
    shows(ui, "23:00-01:00")
    ui.screenshots("update-settings")
    click(ui, "Turn off")
    shows(ui, "Turned off")


def run(ui: Dashboard) -> None:
    release(ui, "test -e /data/row || echo one >/data/row; busybox sleep 1d")
    ui.deploy("album", COMPOSE)
    update_and_return(ui)
    release(ui, "echo broken >/data/row; exit 1")
    decide(ui, "Roll back", "failed")
    assert read(ui, "album_data") == b"one\n"
    decide(ui, "Accept", "finished")
    set_window(ui)
    click(ui, "Discard")
    ui.confirm("Discard")
    shows(ui, "No checkpoint")


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        run(dashboard)
