"""Takes one browser step of docs/walkthrough.md, and its screenshot. tests/walkthrough/steps.sh names the step."""

import sys

from checks.files import editor
from checks.stacks import click, follow, shows
from harness import Dashboard, expect, launch
from journey import go_to, open_tab


def approve(ui: Dashboard) -> None:
    expect(ui.page.get_by_text("wants to join")).to_have_count(2)
    ui.illustrate("walkthrough/approve", 600)
    for name in ["board2", "board3"]:
        click(ui, f"Approve {name}")
    expect(ui.page.get_by_text("wants to join")).to_have_count(0)


def install(ui: Dashboard) -> None:
    go_to(ui, "Apps")
    follow(ui, "Ntfy.sh")
    expect(ui.page.get_by_role("button", name="Install")).to_be_enabled()
    expect(ui.page.get_by_label("Protect its data")).to_be_checked()
    ui.illustrate("walkthrough/install", 600)
    click(ui, "Install")
    shows(ui, "Installation complete")


def configure(ui: Dashboard) -> None:
    def running_tasks() -> set[str]:
        service = ui.api("GET", "/services/ntfysh_app")["ID"]
        tasks = [task for task in ui.api("GET", "/tasks") if task["ServiceID"] == service]
        return {task["ID"] for task in tasks if task["Status"]["State"] == "running"}

    before = running_tasks()
    open_tab(ui, "ntfysh", "Files")
    ui.page.get_by_role("list", name="Volumes").get_by_role("link", name="ntfysh.config").click()
    ui.menu("Actions for this directory", "New file")
    ui.dialog.get_by_label("Name").fill("server.yml")
    ui.confirm("Create")
    editor(ui, "server.yml").fill("cache-file: /var/cache/ntfy/cache.db")
    click(ui, "Save")
    expect(ui.page.get_by_role("button", name="Restart ntfysh")).to_be_visible()
    ui.illustrate("walkthrough/configure", 440)
    click(ui, "Restart ntfysh")
    ui.confirm("Restart")
    ui.wait("ntfy has restarted", lambda: running_tasks() - before)


def publish(ui: Dashboard) -> None:
    ui.page.goto("http://ntfysh.local/home/publish?message=Water+the+tomatoes")
    expect(ui.page.locator("body")).to_contain_text('"message":"Water the tomatoes"}')


def back_up(ui: Dashboard) -> None:
    open_tab(ui, "ntfysh", "Backups")
    click(ui, "Back up now")
    ui.confirm("Back up")
    open_tab(ui, "ntfysh", "Overview")
    shows(ui, "saved in board")
    ui.illustrate("walkthrough/protected", 760)


def unplugged(ui: Dashboard) -> None:
    shows(ui, "2 of 3")
    expect(ui.page.locator(".application", has_text="Ntfy.sh")).not_to_contain_text("Running")
    shows(ui, "is down")
    ui.illustrate("walkthrough/unplugged", 700)


def restore(ui: Dashboard) -> None:
    open_tab(ui, "ntfysh", "Backups")
    ui.page.get_by_role("table", name="Stack backups").get_by_role("button", name="Restore").first.click()
    ui.confirm("Restore")
    shows(ui, "Restore of ntfysh finished")


def recovered(ui: Dashboard) -> None:
    shows(ui, "2 of 3")
    expect(ui.page.locator(".application", has_text="Ntfy.sh")).to_contain_text("Running")
    ui.illustrate("walkthrough/recovered", 700)


def read(ui: Dashboard) -> None:
    ui.page.goto("http://ntfysh.local/home/raw?poll=1")
    expect(ui.page.locator("body")).to_have_text("Water the tomatoes")


if __name__ == "__main__":
    functions = [approve, install, configure, publish, back_up, unplugged, restore, recovered, read]
    steps = {step.__name__: step for step in functions}
    Dashboard.address = "https://bramble.local:7443"
    with launch() as dashboard:
        dashboard.sign_in()
        steps[sys.argv[1]](dashboard)
