"""The Storage, Images and Secrets pages. journey.py and recovery.py cover the loss of a node."""

import base64
import io
import json
import re
import tarfile
from hashlib import sha256
from pathlib import Path

from harness import MARKUP, Dashboard, expect

COMPOSE = """services:
  app:
    image: busybox
    command: busybox sleep 9999
    stop_signal: SIGKILL
    volumes: ["data:/data"]
volumes: {data: {}}
"""
VOLUME = "depot_data"
BINARY = bytes(range(256))


def archive(files: dict[str, bytes]) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return output.getvalue()


def press(ui: Dashboard, button: str) -> None:
    ui.page.get_by_role("button", name=button, exact=True).last.click()


def choose(ui: Dashboard, label: str, content: bytes, name: str = "upload") -> None:
    file = {"name": name, "mimeType": "application/octet-stream", "buffer": content}
    ui.dialog.get_by_label(label, exact=True).set_input_files(file)


def expect_refusal(ui: Dashboard, action: str, text: str) -> None:
    ui.dialog.get_by_role("button", name=action, exact=True).click()
    expect(ui.dialog.locator(".notice.bad").last).to_contain_text(text, ignore_case=True)


def downloaded_file(ui: Dashboard, menu: str, name: str) -> bytes:
    with ui.page.expect_download() as download:
        ui.menu(menu, "Download")
    with tarfile.open(download.value.path()) as tar:
        return tar.extractfile(next(entry for entry in tar if Path(entry.name).name == name)).read()


def restore_upload(ui: Dashboard, content: bytes, invalid: bytes) -> None:
    press(ui, "Restore")
    ui.dialog.get_by_label("Restore from").select_option("file")
    choose(ui, "Backup file", invalid)
    expect_refusal(ui, "Restore", "nothing was changed")
    choose(ui, "Backup file", archive({"row": content}))
    ui.confirm("Restore")
    assert downloaded_file(ui, f"Actions for {VOLUME}", "row") == content


def schedule(ui: Dashboard) -> None:
    press(ui, "Schedule backups")
    ui.dialog.get_by_label("Store on").select_option(label="Other")
    ui.dialog.get_by_label("Location").fill(MARKUP)
    expect_refusal(ui, "Save schedule", MARKUP)
    ui.check("storage-schedule")
    ui.dialog.get_by_label("Location").fill('board1/depot-backups:$HOME "é"')
    ui.confirm("Save schedule")
    # The schedule outlives a deployment.
    ui.api("POST", "/bramble/stacks/depot", ui.api("GET", "/bramble/stacks/depot/export"))
    press(ui, "Back up now")
    expect(ui.page.get_by_role("table", name="Stored backups")).to_contain_text('$HOME "é"')
    ui.check("storage-volume")
    press(ui, "Change schedule")
    ui.dialog.get_by_label("When").select_option(label="Never")
    ui.confirm("Save schedule")
    expect(ui.page.get_by_text("Not scheduled")).to_be_visible()


def remove_volume(ui: Dashboard, name: str, loss: str) -> None:
    ui.page.get_by_role("link", name=name, exact=True).click()
    ui.menu(f"Actions for {name}", "Remove")
    expect(ui.dialog).to_contain_text(loss)
    ui.dialog.get_by_role("textbox").fill(name)
    ui.confirm("Remove volume")
    expect(ui.page.get_by_role("heading", level=1)).to_have_text("Storage")


def protection(ui: Dashboard) -> None:
    volume = {"Name": "exposed", "Labels": {"bramble.backup.to": "board1/safe:"}}
    ui.api("POST", "/bramble/volumes?node=board2", volume)

    def is_tracked() -> bool:
        return any(listed["Name"] == "exposed" and listed["ID"] for listed in ui.api("GET", "/bramble/volumes"))

    ui.wait("the volume is tracked", is_tracked)
    ui.page.reload()
    ui.page.get_by_role("link", name="exposed", exact=True).click()
    ui.menu("Actions for exposed", "Move to node")
    expect(ui.dialog.locator("option:checked")).to_have_text("board3")
    ui.dialog.get_by_label("Destination").select_option(label="board1")
    expect(ui.dialog).to_contain_text("Losing board1 would lose both")
    ui.confirm("Move")
    expect(ui.page.get_by_text("is on the same disk")).to_be_visible()
    ui.open("#/storage")
    remove_volume(ui, "exposed", "All files of exposed")


def volumes(ui: Dashboard) -> None:
    ui.deploy("depot", COMPOSE)
    ui.open("#/storage")
    expect(ui.page.get_by_role("row").filter(has_text=VOLUME)).to_contain_text("depot_app")
    ui.check("storage")
    ui.page.get_by_role("link", name=VOLUME).click()
    restore_upload(ui, BINARY, invalid=b"")
    schedule(ui)
    restore_upload(ui, b"a mistake", invalid=b"text" * 3_000_000)
    press(ui, "Restore")
    expect(ui.dialog).to_contain_text("This restarts depot_app")
    ui.check("storage-restore")
    ui.confirm("Restore")

    ui.menu(f"Actions for {VOLUME}", "Move to node")
    expect(ui.dialog).to_contain_text("It stops depot_app")
    destination = ui.dialog.locator("option:checked").inner_text()
    ui.check("storage-move")
    ui.confirm("Move")
    expect(ui.page.get_by_text(f"Volume on {destination}")).to_be_visible()
    assert downloaded_file(ui, f"Actions for {VOLUME}", "row") == BINARY

    ui.menu(f"Actions for {VOLUME}", "Replicate")
    expect_refusal(ui, "Replicate", "lab")
    ui.check("storage-replicate")
    press(ui, "Cancel")
    ui.remove("depot")

    def users() -> list[list[str]]:
        return [volume["Users"] for volume in ui.api("GET", "/bramble/volumes") if volume["Name"] == VOLUME]

    ui.wait("one unused volume is left", lambda: users() == [[]])
    ui.open("#/storage")
    remove_volume(ui, VOLUME, f"All files of {VOLUME}")
    remove_volume(ui, "depot-backups", "of other volumes")
    protection(ui)


def download_cluster_backup(ui: Dashboard) -> tuple[bytes, bytes]:
    """Returns the key file and the backup."""
    ui.open("#/storage?tab=backups")
    press(ui, "Download cluster backup")
    with ui.page.expect_download() as key:
        press(ui, "Save as file")
    expect(ui.dialog.get_by_role("button", name="Download")).to_be_disabled()
    ui.dialog.get_by_label("I have saved this key").check()
    ui.check("storage-cluster-backup")
    with ui.page.expect_download() as backup:
        ui.confirm("Download")
    return Path(key.value.path()).read_bytes(), Path(backup.value.path()).read_bytes()


def image_archive(name: str) -> bytes:
    layer = archive({"name": name.encode()})
    config = {"os": "linux", "architecture": "arm64", "rootfs": {"diff_ids": [f"sha256:{sha256(layer).hexdigest()}"]}}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    documents = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    return archive(documents | {"layer.tar": layer})


def images(ui: Dashboard) -> None:
    ui.open("#/images")
    rows = ui.page.get_by_role("row").filter(has_text="depot:")
    for name in ["depot:1", "depot:2"]:
        press(ui, "Upload image")
        choose(ui, "Image archive", b"no archive")
        expect_refusal(ui, "Upload", "cannot load")
        choose(ui, "Image archive", image_archive(name))
        ui.confirm("Upload")
    expect(rows).to_contain_text(["Only in this cluster"] * 2)
    ui.check("images")
    press(ui, "Remove unused")
    expect(ui.dialog.get_by_label("depot:1")).not_to_be_checked()
    ui.dialog.get_by_label("depot:1").check()
    ui.check("images-prune")
    ui.confirm("Remove 1 image")
    expect(rows).to_have_text([re.compile("depot:2")])
    press(ui, "Remove depot:2")
    expect(ui.dialog).to_contain_text("cannot be pulled again")
    ui.confirm("Remove image")
    expect(rows).to_have_count(0)
    press(ui, "Pull image")
    ui.dialog.get_by_label("Image", exact=True).fill(MARKUP)
    expect_refusal(ui, "Pull", "invalid")
    ui.check("images-pull")
    press(ui, "Cancel")


def create_from_file(ui: Dashboard, kind: str, content: bytes) -> None:
    press(ui, f"New {kind}")
    ui.dialog.get_by_label("Name").fill("depot")
    ui.dialog.get_by_label("Source").select_option("file")
    for invalid, reason in [(b"", "cannot be empty"), (bytes(1 << 20), "at most")]:
        choose(ui, "File", invalid)
        expect_refusal(ui, f"Create {kind}", reason)
    choose(ui, "File", content)
    ui.confirm(f"Create {kind}")


def secrets(ui: Dashboard) -> None:
    def holds(content: bytes) -> bool:
        return ui.api("POST", "/bramble/secrets/depot/compare", {"Data": base64.b64encode(content).decode()})["IsSame"]

    ui.open("#/secrets")
    create_from_file(ui, "secret", BINARY)
    assert holds(BINARY)
    ui.menu("Actions for depot", "Update")
    expect(ui.dialog.get_by_label("Content")).to_have_value("")
    ui.dialog.get_by_label("Content").fill(" pässword\n")
    ui.check("secrets-update")
    ui.confirm("Update secret")
    assert holds(" pässword\n".encode())
    ui.check("secrets")
    ui.menu("Actions for depot", "Remove")
    ui.confirm("Remove secret")

    ui.open("#/secrets/configs")
    original = f"\ufeff{MARKUP}\r\n".encode()
    create_from_file(ui, "config", original)
    ui.menu("Actions for depot", "View")
    expect(ui.dialog).to_contain_text(MARKUP)
    ui.check("secrets-config")
    press(ui, "Close dialog")
    ui.menu("Actions for depot", "Update")
    field = ui.dialog.get_by_label("Content")
    field.fill(field.input_value() + "more\n")
    ui.confirm("Update config")
    assert base64.b64decode(ui.api("GET", "/configs/depot")["Spec"]["Data"]) == original + b"more\r\n"
    ui.menu("Actions for depot", "Remove")
    ui.confirm("Remove config")
    expect(ui.page.get_by_role("row").filter(has_text="depot")).to_have_count(0)


def run(ui: Dashboard) -> None:
    volumes(ui)
    assert download_cluster_backup(ui)[1].startswith(b"age-encryption.org/v1")
    images(ui)
    secrets(ui)
