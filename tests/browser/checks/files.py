"""The file manager, on the volume of repair.py."""

from urllib.parse import quote

from checks.storage import BINARY, archive, expect_refusal, press
from harness import Dashboard, Locator, expect

VOLUME = "home_config"
ODD_NAME = "<img data-injected> 100% #1 + ü?.html"
READ = """async (path) => {
  const response = await fetch(path, { headers: { authorization: `Bearer ${localStorage.getItem('bramble-token')}` } });
  return response.ok ? [...new Uint8Array(await response.arrayBuffer())] : null;
}"""


def endpoint(path: str, route: str = "/content") -> str:
    return f"/bramble/volumes/{VOLUME}/files{route}?node=board2&path={quote(path)}"


def read(ui: Dashboard, path: str) -> bytes | None:
    content = ui.page.evaluate(READ, f"/api{endpoint(path)}")
    return None if content is None else bytes(content)


def write(ui: Dashboard, path: str, content: bytes) -> None:
    ui.api("PUT", f"{endpoint(path)}&overwrite=1", content)


def entry(ui: Dashboard, name: str) -> Locator:
    return ui.page.get_by_role("list", name="Files").get_by_text(name, exact=True)


def editor(ui: Dashboard, name: str) -> Locator:
    return ui.page.get_by_role("textbox", name=f"Contents of {name}")


def upload(ui: Dashboard, files: dict[str, bytes]) -> None:
    with ui.page.expect_file_chooser() as chooser:
        press(ui, "Upload")
    chooser.value.set_files([{"name": name, "mimeType": "text/html", "buffer": it} for name, it in files.items()])


def run(ui: Dashboard) -> None:
    manage(ui)
    keep_encodings(ui)
    resolve_conflict(ui)
    turn_pages(ui)


def manage(ui: Dashboard) -> None:
    ui.open(f"#/files/{VOLUME}")
    ui.menu("Actions for this directory", "New directory")
    ui.dialog.get_by_label("Name").fill("www")
    ui.confirm("Create")
    expect(ui.page.get_by_text("This directory is empty")).to_be_visible()
    upload(ui, {ODD_NAME: b"old", "large": b"x" * (2**20 + 1)})
    expect(entry(ui, "large")).to_be_visible()
    ui.check("files")
    upload(ui, {ODD_NAME: BINARY})
    expect(ui.dialog).to_contain_text("already exists")
    assert read(ui, f"/www/{ODD_NAME}") == b"old"
    ui.confirm("Replace")
    ui.menu(f"Actions for {ODD_NAME}", "Rename")
    ui.dialog.get_by_label("Name", exact=True).fill("large")
    expect_refusal(ui, "Rename", "exists")
    ui.dialog.get_by_label("Name", exact=True).fill("logo")
    ui.confirm("Rename")
    with ui.page.expect_download() as download:
        ui.menu("Actions for logo", "Download")
    assert download.value.path().read_bytes() == BINARY
    ui.menu("Actions for this directory", "Set owner")
    ui.dialog.get_by_label("User and group ID").fill("33:34")
    ui.confirm("Set owner")
    entry(ui, "large").click()
    expect(ui.page.get_by_text("Too large to edit")).to_be_visible()
    expect(ui.page.get_by_text("owner 33:34")).to_be_visible()


def keep_encodings(ui: Dashboard) -> None:
    text = "a: é\r\nb: 2\nc: 3\r\nd: "
    for encoding in ["utf-8-sig", "utf-16", "utf-16-be", "cp1252"]:
        write(ui, f"/{encoding}", text.encode(encoding))
        ui.open(f"#/files/{VOLUME}?path=/{encoding}")
        editor(ui, encoding).press("Control+End")
        ui.page.keyboard.insert_text("€")
        press(ui, "Save")
        expect(ui.page.get_by_text("Saved", exact=True)).to_be_visible()
        assert read(ui, f"/{encoding}") == f"{text}€".encode(encoding), encoding


def resolve_conflict(ui: Dashboard) -> None:
    write(ui, "/shared", b"first")
    ui.open(f"#/files/{VOLUME}?path=/shared")
    editor(ui, "shared").fill("mine")
    write(ui, "/shared", b"theirs")
    press(ui, "Save")
    expect(editor(ui, "the current shared")).to_have_text("theirs")
    ui.check("files-conflict")
    ui.confirm("Save mine anyway")
    expect(ui.page.get_by_text("Saved", exact=True)).to_be_visible()
    assert read(ui, "/shared") == b"mine"


def turn_pages(ui: Dashboard) -> None:
    many = archive({f"many/{number:03}": b"" for number in range(201)})
    ui.api("PUT", f"/bramble/volumes/{VOLUME}/archive?node=board2", many)
    ui.open(f"#/files/{VOLUME}?path=/many")
    names = ui.page.locator(".file-list .name")
    press(ui, "Next")
    expect(names).to_have_text(["200"])
    ui.page.get_by_label("Search this directory").fill("99")
    expect(names).to_have_text(["099", "199"])
