"""Backs up a stack, and restores it as a copy, in place, and after its removal."""

from checks.storage import COMPOSE, archive, downloaded_file, expect_refusal, press
from harness import MARKUP, Dashboard, expect, launch


def node_of(ui: Dashboard, volume: str) -> str:
    return next(found["Hostname"] for found in ui.api("GET", "/bramble/volumes") if found["Name"] == volume)


def write(ui: Dashboard, content: bytes) -> None:
    ui.api("PUT", f"/bramble/volumes/album_data/archive?node={node_of(ui, 'album_data')}", archive({"row": content}))


def read(ui: Dashboard, volume: str) -> bytes:
    ui.open("#/storage")
    return downloaded_file(ui, f"Actions for {volume} on {node_of(ui, volume)}", "row")


def expect_restore(ui: Dashboard, text: str) -> None:
    expect(ui.page.get_by_text(f"Restore of {text}")).to_be_visible()


def back_up(ui: Dashboard) -> None:
    ui.open("#/stacks/album/backups")
    press(ui, "Back up now")
    ui.dialog.get_by_label("Store on").select_option(label="Other")
    ui.dialog.get_by_label("Location").fill(MARKUP)
    expect_refusal(ui, "Back up", MARKUP)
    ui.dialog.get_by_label("Store on").select_option(index=0)
    ui.confirm("Back up")
    expect(ui.page.get_by_role("table", name="Stack backups")).to_contain_text("/backups:")
    ui.check("stack-backups")


def restore_copy(ui: Dashboard) -> None:
    press(ui, "Restore")
    ui.dialog.get_by_label("Restore as").select_option("copy")
    ui.dialog.get_by_label("Name").fill(MARKUP)
    expect_refusal(ui, "Restore", "invalid stack name")
    ui.check("stack-restore-copy")
    ui.dialog.get_by_label("Name").fill("trial")
    ui.confirm("Restore")
    expect_restore(ui, "trial finished")
    ui.page.reload()
    expect_restore(ui, "trial finished")
    ui.check("stack-restore-finished")
    press(ui, "Dismiss")
    expect(ui.page.get_by_text("Restore of trial")).to_have_count(0)


def cancel_restore(ui: Dashboard) -> None:
    # The container ignores this signal, so the restore waits until the check creates the file.
    slow = "stop_signal: SIGCONT\n    stop_grace_period: 5m\n    labels: {slow: 'yes'}"
    waiting = "busybox sh -c 'until busybox rm /data/exit; do busybox sleep 0.2; done 2>&-'"
    ui.deploy("album", COMPOSE.replace("stop_signal: SIGKILL", slow).replace("busybox sleep 9999", waiting))

    def is_slow() -> bool:
        running = [task for task in ui.api("GET", "/tasks") if task["Status"]["State"] == "running"]
        return any("slow" in task["Spec"]["ContainerSpec"].get("Labels", {}) for task in running)

    ui.wait("the new revision runs", is_slow)
    ui.open("#/stacks/album/backups")
    press(ui, "Restore")
    expect(ui.dialog).to_contain_text("replaces all data in album_data")
    ui.screenshot("stack-restore")
    ui.confirm("Restore")
    ui.page.reload()
    expect_restore(ui, "album in progress")
    ui.check("stack-restore-running")
    press(ui, "Cancel restore")
    expect_restore(ui, "album failed")


def replace_shared_data(ui: Dashboard) -> None:
    ui.deploy("uploader", COMPOSE.replace("{data: {}}", "{data: {external: true, name: album_data}}"))
    write(ui, b"uploaded")
    ui.open("#/stacks/album/backups")
    ui.page.get_by_role("table", name="Stack backups").get_by_role("button", name="Restore").last.click()
    expect(ui.dialog).to_contain_text("leaves album_data alone")
    ui.dialog.get_by_label("Also replace album_data").check()
    expect(ui.dialog).to_contain_text("album_data is used by uploader")
    ui.confirm("Restore")
    expect_restore(ui, "album, uploader finished")
    expect(ui.page.get_by_role("link", name="Open the trash").first).to_be_visible()
    assert read(ui, "album_data") == b"saved"


def back_up_to_the_scheduled_target(ui: Dashboard) -> None:
    ui.deploy("diary", COMPOSE)
    ui.api("POST", "/bramble/protection", {"Schedule": "@yearly", "Target": "board1/scheduled:"})
    ui.open("#/stacks/diary/backups")
    press(ui, "Back up now")
    ui.confirm("Back up")
    backups = ui.api("GET", "/bramble/stack-backups?stack=diary")["Backups"]
    assert {backup["Location"].removeprefix("board1/") for backup in backups} == {"scheduled:"}, backups


def run(ui: Dashboard) -> None:
    ui.deploy("album", COMPOSE)
    write(ui, b"saved")
    back_up(ui)
    write(ui, b"newer")
    restore_copy(ui)
    assert read(ui, "trial_data") == b"saved"
    cancel_restore(ui)
    assert read(ui, "album_data") == b"newer"

    ui.api("POST", "/bramble/stacks/album/stop")
    ui.api("PUT", f"/bramble/volumes/album_data/archive?node={node_of(ui, 'album_data')}", archive({"exit": b""}))
    ui.remove("album")
    ui.open("#/storage?tab=backups")
    row = ui.page.get_by_role("table", name="Stack backups").get_by_role("row").filter(has_text="album")
    expect(row).to_contain_text("Removed")
    ui.check("stack-backups-removed")
    row.get_by_role("button", name="Restore").click()
    ui.confirm("Restore")
    expect_restore(ui, "album finished")
    assert read(ui, "album_data") == b"saved"
    replace_shared_data(ui)
    back_up_to_the_scheduled_target(ui)


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        run(dashboard)
