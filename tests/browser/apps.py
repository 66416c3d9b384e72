"""Browses a store of 3,000 entries, installs and updates applications, and starts a stack with existing data."""

from checks.stacks import click, contents, follow, shows
from checks.storage import archive, expect_refusal
from harness import DESKTOP, MARKUP, PHONE, Dashboard, expect, launch
from store import Store

NOTES = """name: notes
services:
  web:
    image: busybox
    command: [busybox, sh, -c, 'echo "EDITION=$$ADMIN_PASSWORD" >>/data/index.html; exec busybox httpd -f -h /data']
    environment: {ADMIN_PASSWORD: published}
    ports: ["8080:80"]
    stop_signal: SIGKILL
    volumes:
      - /DATA/AppData/$AppID/data:/data
EXTRA
x-casaos: {main: web, port_map: "8080", index: /index.html, version: "EDITION"}
"""
CAPABILITY = "    cap_add: [NET_ADMIN]"
CHOSEN_PASSWORD = "it's $5 #1"
MOVED = """services:
  web:
    image: busybox
    command: [busybox, sh, -c, 'busybox cp /data/row /data/seen; exec busybox sleep 1d']
    volumes: ['data:/data']
    stop_signal: SIGKILL
volumes: {data: {}}
"""


def entry(version: str, extra: str = "") -> str:
    return NOTES.replace("EDITION", version).replace("EXTRA", extra)


def fill(store: Store) -> None:
    store.publish("notes", entry("1.0"), title="A notebook", tagline=MARKUP, category="Office", version="1.0")
    store.publish("cinema", entry("1.0", f"      - /DATA/Media:/media\n{CAPABILITY}"), category="Media")
    store.publish("markup", "services: [", title=MARKUP, category=MARKUP)
    store.publish("mainframe", entry("1.0"), architectures=["s390x"])
    for number in range(2997):
        store.publish(f"tool{number:04}", entry("1.0"))


def check(ui: Dashboard, name: str) -> None:
    ui.resize(PHONE)
    ui.check(f"{name}-phone")
    ui.resize(DESKTOP)
    ui.check(name)


def replace_sources(ui: Dashboard, store: Store) -> None:
    """The default sources are removed before anything reads them."""
    ui.open("#/apps?sources=1")
    for name in ["casaos", "bigbear"]:
        click(ui, f"Remove {name}")
        ui.confirm("Remove source")
    shows(ui, "No sources")
    click(ui, "Add source")
    ui.dialog.get_by_label("Name").fill("garden")
    ui.dialog.get_by_label("Address").fill(store.url.replace("index", "missing/index"))
    expect_refusal(ui, "Add", "404")
    ui.dialog.get_by_label("Address").fill(store.url)
    ui.confirm("Add")
    shows(ui, "garden")
    check(ui, "app-sources")


def browse(ui: Dashboard, store: Store) -> None:
    page = ui.page
    cards, search = page.locator(".app-card"), page.get_by_label("Search apps")
    ui.open("#/apps")
    shows(ui, "3000 apps from Garden Store")
    expect(cards.first.locator("img")).to_have_js_property("naturalWidth", 64)
    rendered = cards.count()
    assert sum(path.endswith(".svg") for path in store.requests) < rendered < 100
    cards.last.scroll_into_view_if_needed()
    further = cards.nth(rendered + 1).get_by_role("link")
    further.click()
    shows(ui, "7 Apr 2026")
    page.go_back()
    expect(further).to_be_in_viewport()
    click(ui, "Media 1")
    expect(cards.get_by_role("heading")).to_have_text(["Cinema"])
    search.fill("TOOL2996")
    expect(cards.get_by_role("heading")).to_have_text(["Tool2996"])
    search.fill("mainframe")
    shows(ui, "No app matches")
    search.fill("bold notebook")
    expect(cards).to_have_count(1)
    search.fill("markup")
    expect(cards).to_have_count(1)
    check(ui, "apps")
    follow(ui, MARKUP)
    shows(ui, "Loading failed")


def expect_page(ui: Dashboard, text: str) -> None:
    link = ui.page.get_by_role("link", name="Open", exact=True)
    expect(link).to_have_attribute("href", "http://notes.local/index.html")
    with ui.context.expect_page() as opened:
        link.click()
    with opened.value as page:
        expect(page.locator("body")).to_have_text(text)


def install_in_three_clicks(ui: Dashboard) -> str:
    ui.open("#/")
    follow(ui, "Install an app")
    follow(ui, "A notebook")
    shows(ui, f"Keeps {MARKUP}")
    expect(ui.page.locator("a[href^=javascript]")).to_have_count(0)
    click(ui, "Install")
    shows(ui, "Installation complete")
    password = ui.page.locator("dd pre").inner_text()
    assert len(password) >= 16
    check(ui, "app-installed")
    expect_page(ui, f"1.0={password}")
    assert [it["IsProtected"] for it in ui.api("GET", "/bramble/protection")["Applications"]] == [True]
    return password


def install_with_answers(ui: Dashboard) -> None:
    page, password = ui.page, CHOSEN_PASSWORD
    ui.open("#/apps/garden/org.example.cinema")
    expect(page.get_by_role("button", name="Install")).to_be_disabled()
    check(ui, "app-form")
    page.get_by_label("NET_ADMIN").check()
    page.get_by_label("ADMIN_PASSWORD").fill(password)
    page.get_by_label("Protect its data").uncheck()
    page.get_by_text("More options").click()
    page.get_by_label("Location of Media").fill("./films")
    page.get_by_label("Stack name").fill("tv")
    click(ui, "Review plan")
    expect(ui.dialog).to_contain_text("tv_web")
    ui.confirm("Install")
    expect(page.locator("dd pre")).to_have_text(password)
    container = ui.api("GET", "/services/tv_web")["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert f"ADMIN_PASSWORD={password}" in container["Env"], container
    assert "tv.films" in [it["Source"] for it in container["Mounts"]], container


def update(ui: Dashboard, store: Store, password: str) -> None:
    store.publish("notes", entry("2.0", CAPABILITY), title="A notebook", version="2.0")
    ui.open("#/stacks/notes/updates")
    shows(ui, "new version of notes: 2.0")
    click(ui, "Review new version")
    expect(ui.dialog).to_contain_text("1.0 → 2.0")
    expect(ui.dialog.get_by_role("button", name="Update")).to_be_disabled()
    ui.dialog.get_by_label("NET_ADMIN").check()
    ui.dialog.get_by_label("Seconds").fill("1")
    check(ui, "app-update")
    ui.confirm("Update")
    shows(ui, "Update of notes finished")
    ui.open("#/stacks/notes")
    shows(ui, "Version 2.0")
    expect_page(ui, f"1.0={password} 2.0={password}")


def do_without_store(ui: Dashboard, store: Store, password: str) -> None:
    store.requests.clear()
    with ui.visitor(viewport=PHONE) as phone:
        phone.sign_in()
        for route, icons in [("#/", 4), ("#/stacks", 2), ("#/stacks/notes", 1)]:
            phone.open(route)
            phone.page.locator(".tile").first.scroll_into_view_if_needed()
            expect(phone.page.locator(".tile img")).to_have_count(icons)
        expect(phone.page.locator("main")).not_to_contain_text(password)
        click(phone, "Sign-in details")
        shows(phone, password)
        phone.menu("More pages", "Settings")
        expect(phone.page.get_by_role("heading", level=1)).to_have_text("Settings")
    assert not store.requests, store.requests
    store.stop()
    ui.open("#/apps")
    click(ui, "Refresh")
    shows(ui, "could not be read")
    ui.open("#/")
    check(ui, "apps-overview")


def supply_data(ui: Dashboard) -> None:
    def upload(data: bytes) -> None:
        ui.dialog.get_by_label("web:/data").set_input_files({"name": "a.tar", "mimeType": "", "buffer": data})
        expect(ui.dialog.get_by_role("button", name="Deploy")).to_be_disabled()
        ui.dialog.get_by_label("contains the directory itself").check()
        click(ui, "Upload")

    ui.open("#/stacks?new=1")
    ui.page.get_by_label("Stack name").fill("moved")
    contents(ui, "compose.yaml").fill(MOVED)
    click(ui, "Review changes")
    ui.dialog.get_by_text("Start with existing data").click()
    upload(b"not an archive")
    expect(ui.dialog.get_by_role("alert")).to_contain_text("archive")
    check(ui, "initial-data")
    click(ui, "Clear")
    upload(archive({"data/wrong": b"mistake"}))
    click(ui, "Discard")
    ui.confirm("Discard")
    upload(archive({"data/row": b"from the old host"}))
    expect(ui.dialog).to_contain_text("Uploaded 1 file")
    ui.confirm("Deploy")
    shows(ui, "Deployment complete")
    content = "/bramble/volumes/moved_data/files/content?node=board1&path="
    assert ui.request("GET", f"{content}/seen") == (200, "from the old host")
    assert ui.request("GET", f"{content}/wrong")[0] == 404


def reinstall(ui: Dashboard) -> None:
    """A removed application returns with its answers, but a copy under another name needs its own consent."""
    ui.remove("tv")
    ui.open("#/apps/garden/org.example.cinema")
    expect(ui.page.get_by_role("button", name="Install")).to_be_disabled()
    ui.page.get_by_text("More options").click()
    ui.page.get_by_label("Stack name").fill("tv")
    shows(ui, "It continues with existing data")
    expect(ui.page.get_by_label("ADMIN_PASSWORD")).to_have_count(0)
    click(ui, "Install")
    expect(ui.page.locator("dd pre")).to_have_text(CHOSEN_PASSWORD)


def run(ui: Dashboard, store: Store) -> None:
    fill(store)
    replace_sources(ui, store)
    browse(ui, store)
    password = install_in_three_clicks(ui)
    install_with_answers(ui)
    update(ui, store, password)
    reinstall(ui)
    do_without_store(ui, store, password)
    supply_data(ui)


if __name__ == "__main__":
    with launch(["--host-resolver-rules=MAP *.local 10.67.0.1", "--no-proxy-server"]) as dashboard:
        dashboard.sign_in()
        run(dashboard, Store())
