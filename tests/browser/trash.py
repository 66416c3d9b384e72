"""Deletes a file, reads it in the trash and restores it; then bypasses and empties the trash."""

from urllib.parse import quote

from checks.files import ODD_NAME, READ, editor, entry
from checks.storage import press
from harness import Dashboard, expect, launch


def endpoint(name: str) -> str:
    return f"/bramble/volumes/notes/files/content?path=/{quote(name)}"


def delete(ui: Dashboard, name: str, is_permanent: bool = False) -> None:
    ui.open("#/files/notes")
    ui.menu(f"Actions for {name}", "Delete")
    ui.dialog.get_by_role("checkbox").set_checked(is_permanent)
    ui.confirm("Delete")
    expect(entry(ui, name)).to_have_count(0)


def run(ui: Dashboard) -> None:
    page = ui.page
    ui.api("POST", "/volumes/create", {"Name": "notes"})
    for name in [ODD_NAME, "cache", "draft"]:
        ui.api("PUT", endpoint(name), b"remember")
    delete(ui, ODD_NAME)
    expect(page.get_by_text("To undo this, restore entry")).to_be_visible()
    ui.open("#/storage")
    page.get_by_role("link", name="Trash", exact=True).click()
    link = page.get_by_role("table", name="Trash").get_by_role("link")
    expect(link).to_contain_text(ODD_NAME)
    ui.check("trash")
    link.click()
    expect(editor(ui, ODD_NAME)).to_have_text("remember")
    expect(page.get_by_role("button", name="Save")).to_have_count(0)
    ui.open("#/trash")
    press(ui, "Restore")
    ui.confirm("Restore")
    ui.wait("the file is back", lambda: page.evaluate(READ, f"/api{endpoint(ODD_NAME)}") == list(b"remember"))

    delete(ui, "cache", is_permanent=True)
    delete(ui, "draft")
    ui.open("#/trash")
    press(ui, "Empty trash")
    expect(ui.dialog).to_contain_text("draft")
    expect(ui.dialog).not_to_contain_text("cache")
    ui.confirm("Delete permanently")
    assert ui.api("GET", "/bramble/trash")["Entries"] == []


with launch() as first:
    first.sign_in()
    run(first)
