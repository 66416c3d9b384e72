"""Creates a stack from uploaded files, edits it, breaks it, rolls it back, updates it and removes it."""

import base64
import tempfile
from pathlib import Path

from harness import MARKUP, Dashboard, expect
from playwright.sync_api import Locator

NAME = "stacks-blog"
API = f"/bramble/stacks/{NAME}"
COMPOSE = """services:
  web:
    image: stacks-app
    command: [busybox, sh, -c, 'echo "$$GREETING"; exec busybox sleep 1d']
    environment:
      GREETING: ${GREETING}
    volumes:
      - ./site:/site:ro
      - ./conf/prometheus.yml:/prometheus.yml:ro
    secrets: [key]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 100ms}, restart_policy: {condition: none}}
secrets:
  key: {file: key.txt}
"""
LOGO = bytes(range(256))


def run(ui: Dashboard) -> None:
    ui.api("POST", "/images/busybox/tag?repo=stacks-app")
    create(ui)
    edit_concurrently(ui)
    break_and_roll_back(ui)
    update_image(ui)
    stop_start_and_remove(ui)
    ui.remove("stacks-builder")
    edit_replaced_stack(ui)
    manage_last_service(ui)


def move_tag(ui: Dashboard) -> None:
    """Moves the tag `stacks-app` to a new image."""
    compose = "services: {image: {image: stacks-app, build: ., pull_policy: build, deploy: {replicas: 0}}}"
    ui.deploy("stacks-builder", compose, {"Dockerfile": "FROM busybox\nLABEL version=2"})


def click(ui: Dashboard, name: str) -> None:
    ui.page.get_by_role("button", name=name, exact=True).click()


def follow(ui: Dashboard, name: str) -> None:
    ui.page.get_by_role("link", name=name, exact=True).click()


def shows(ui: Dashboard, text: str) -> None:
    expect(ui.page.locator("main")).to_contain_text(text)


def contents(ui: Dashboard, path: str = "docker-compose.yml") -> Locator:
    ui.page.get_by_role("list", name="Files").get_by_role("button", name=path).click()
    return ui.page.get_by_role("textbox", name=f"Contents of {path}")


def upload(ui: Dashboard, button: str, source: Path) -> None:
    with ui.page.expect_file_chooser() as chooser:
        click(ui, button)
    chooser.value.set_files(source)


def stored(ui: Dashboard) -> dict[str, bytes]:
    return {path: base64.b64decode(data) for path, data in ui.api("GET", f"{API}/export")["Files"].items()}


def create(ui: Dashboard) -> None:
    ui.open("#/stacks")
    follow(ui, "New stack")
    files = {
        f"{NAME}/docker-compose.yml": COMPOSE.encode("utf-16"),
        f"{NAME}/.env": b"GREETING=hello\r\n",
        f"{NAME}/site/logo.png": LOGO,
        "prometheus.yml": b"services:\n  other: {image: busybox}\n",
        "password": b"hunter2",
        "video": bytes(6 << 20),
    }
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        (root / NAME / "site").mkdir(parents=True)
        for path, content in files.items():
            (root / path).write_bytes(content)
        upload(ui, "Upload files", root / "video")
        shows(ui, "up to 5 MiB")
        upload(ui, "Upload directory", root / NAME)
        expect(ui.page.get_by_label("Stack name")).to_have_value(NAME)
        upload(ui, "Upload files", root / "prometheus.yml")
        expect(contents(ui, "prometheus.yml")).to_contain_text("other")
        click(ui, "Review changes")
        shows(ui, "the file key.txt is missing")
        expect(ui.page.locator(".cm-error-line")).to_contain_text("file: key.txt")
        ui.check("stacks-error")
        upload(ui, "Upload it", root / "password")
        expect(contents(ui, "key.txt")).to_have_text("hunter2")
    click(ui, "Review changes")
    shows(ui, "the file conf/prometheus.yml is missing")
    contents(ui, "prometheus.yml")
    ui.menu("File actions", "Rename")
    ui.dialog.get_by_label("Path", exact=True).fill("./conf/prometheus.yml")
    ui.dialog.get_by_label("Mode", exact=True).fill("640")
    ui.confirm("Save")
    click(ui, "Review changes")
    ui.confirm("Deploy")
    shows(ui, "Deployment complete")


def edit_concurrently(ui: Dashboard) -> None:
    ui.open("#/stacks?new=1")
    ui.page.get_by_label("Stack name").fill(NAME)
    shows(ui, "already exists")
    ui.open(f"#/stacks/{NAME}/edit")
    click(ui, "Review changes")
    expect(ui.dialog).to_contain_text("No changes")
    ui.confirm("Cancel")
    contents(ui, ".env").fill(f"GREETING={MARKUP}\nMORE=1")
    follow(ui, "Cancel")
    expect(ui.dialog).to_contain_text("unsaved changes")
    ui.confirm("Cancel")

    other = ui.api("GET", f"{API}/export")
    other["Compose"] = COMPOSE.replace("services:", "services:\n  extra: {image: busybox, deploy: {replicas: 0}}")
    ui.api("POST", API, other)
    click(ui, "Review changes")
    shows(ui, "is now at revision 2")
    click(ui, "Keep my version")
    ui.confirm("Keep my version")
    click(ui, "Review changes")
    expect(ui.dialog.get_by_role("list", name="Will be removed")).to_contain_text(f"{NAME}_extra")
    expect(ui.dialog.get_by_role("button", name="Deploy")).to_be_disabled()
    ui.dialog.get_by_label("Remove 1 service").check()
    ui.check("stacks-plan")
    ui.confirm("Deploy")
    files = stored(ui)
    assert files[".env"] == f"GREETING={MARKUP}\r\nMORE=1".encode(), files
    assert (files["key.txt"], files["site/logo.png"]) == (b"hunter2", LOGO), files
    assert ui.api("GET", f"{API}/export")["Attributes"]["conf/prometheus.yml"]["Mode"] == "640"


def break_and_roll_back(ui: Dashboard) -> None:
    shows(ui, "Deployment complete")
    follow(ui, "Edit")
    contents(ui).fill(COMPOSE.replace("exec busybox sleep 1d", "exit 3"))
    click(ui, "Review changes")
    ui.confirm("Deploy")
    shows(ui, "Deployment failed")
    expect(ui.page.locator(".problem pre")).to_contain_text(MARKUP)
    ui.check("stacks-failed")
    click(ui, "Roll back")
    expect(ui.dialog.get_by_role("list", name="Will be changed")).to_contain_text("exit 3")
    ui.confirm("Roll back")
    shows(ui, "Rollback complete")
    follow(ui, "History")
    shows(ui, "Rollback to revision 3")
    shows(ui, "Changed command of ")
    ui.page.get_by_role("row", name="Revision 4").get_by_role("button", name="View").click()
    expect(contents(ui)).to_contain_text("exit 3")
    ui.check("stacks-revision")
    ui.confirm("Close")
    follow(ui, "Logs")
    expect(ui.page.get_by_role("log")).to_contain_text(MARKUP)


def update_image(ui: Dashboard) -> None:
    follow(ui, "Updates")
    shows(ui, "Up to date")
    move_tag(ui)
    click(ui, "Check again")
    shows(ui, "Update available")
    ui.check("stacks-updates")
    follow(ui, "Edit")
    click(ui, "Review changes")
    expect(ui.dialog.get_by_role("button", name="Deploy")).to_be_visible()
    expect(ui.dialog).not_to_contain_text("stacks-app")
    ui.open(f"#/stacks/{NAME}/updates")
    click(ui, "Update")
    expect(ui.dialog).to_contain_text("It gets a rolling update")
    ui.confirm("Update")
    shows(ui, "revision 6")
    ui.wait("the update succeeds", lambda: ui.api("GET", "/bramble/operations")[0]["State"] == "succeeded")
    assert [it["State"] for it in ui.api("GET", f"{API}/updates")] == ["current"]


def stop_start_and_remove(ui: Dashboard) -> None:
    click(ui, "Stop")
    ui.confirm("Stop stack")
    shows(ui, "Stopped")
    click(ui, "Start")
    shows(ui, "Running")
    ui.menu(f"Actions for {NAME}", "Remove stack")
    expect(ui.dialog).to_contain_text(f"1 secret: {NAME}_key")
    ui.dialog.get_by_role("textbox").fill(NAME)
    ui.confirm("Remove stack")
    expect(ui.page.get_by_role("heading", name="Stacks", exact=True)).to_be_visible()
    assert NAME not in [stack["Name"] for stack in ui.api("GET", "/bramble/stacks")]


def edit_replaced_stack(ui: Dashboard) -> None:
    compose = "services: {web: {image: busybox, deploy: {replicas: 0}}}"
    ui.deploy("stacks-solo", compose)
    ui.open("#/stacks/stacks-solo/edit")
    shows(ui, "Based on revision 1")
    ui.remove("stacks-solo")
    shows(ui, "was removed while you were editing")
    ui.deploy("stacks-solo", f"{compose} # another")
    click(ui, "Keep my version")
    ui.confirm("Keep my version")
    click(ui, "Review changes")
    ui.confirm("Deploy")
    shows(ui, "revision 2")


def manage_last_service(ui: Dashboard) -> None:
    path = "/services/stacks-solo_web"
    service = ui.api("GET", path)
    template = service["Spec"]["TaskTemplate"]
    template["ForceUpdate"] = 2**60 + 1
    template["ContainerSpec"]["Ulimits"] = [{"Name": "memlock", "Soft": 2**63 - 1, "Hard": 2**63 - 1}]
    ui.api("POST", f"{path}/update?version={service['Version']['Index']}", service["Spec"])
    ui.api("POST", "/bramble/stacks/stacks-solo/stop")
    ui.open(f"#{path}")
    click(ui, "Start stack")
    click(ui, "Restart")
    ui.confirm("Restart")
    assert ui.api("GET", path)["Spec"]["TaskTemplate"] == template | {"ForceUpdate": 2**60 + 2}
    ui.menu("Actions for stacks-solo_web", "Remove")
    expect(ui.dialog).to_contain_text("The Compose file, .env and other files of all revisions")
    ui.dialog.get_by_role("textbox").fill("stacks-solo")
    ui.confirm("Remove stack")
