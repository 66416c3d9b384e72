"""The overview, the navigation and the size of the first load."""

import re
from urllib.parse import quote

from harness import MARKUP, Dashboard, expect

FIRST_LOAD_LIMIT = 200_000
DOWNLOADS = """performance.getEntries().filter((it) => it.transferSize && !it.name.includes('/api/'))
  .map((it) => [it.name, it.encodedBodySize])"""
SITE = """
services:
  web:
    image: busybox
    command: sleep 9999
    stop_grace_period: 0s
    ports: ["7080:80", "7081:443"]
    deploy: {replicas: 2}
"""
NOTES = """
services:
  store:
    image: busybox
    command: sleep 9999
    stop_grace_period: 0s
    volumes: ["data:/data"]
  pinned:
    image: busybox
    command: sleep 9999
    stop_grace_period: 0s
    deploy: {placement: {constraints: [node.hostname == board2]}}
volumes:
  data:
"""
SLOW_START = """
services:
  setup:
    image: busybox
    command: sleep 9999
    stop_grace_period: 0s
  app:
    image: busybox
    depends_on: {setup: {condition: service_completed_successfully}}
"""


def first_run(ui: Dashboard) -> None:
    page = ui.page
    expect(page.get_by_text("Deploy your first application")).to_be_visible()
    expect(page.get_by_text("wants to join")).to_have_count(2)
    ui.check("wants-to-join")
    request = page.get_by_role("group", name="Request from").first
    expect(request).to_contain_text(re.compile(r"(\w\w:){5}\w\w"))
    for name in ["board2", "board3"]:
        page.get_by_role("button", name=f"Approve {name}").click()
    expect(page.locator(".overview-nodes li", has_text="Manager")).to_have_count(2)
    expect(page.get_by_text("wants to join")).to_have_count(0)


def run(ui: Dashboard) -> None:
    show_applications(ui)
    show_slow_start(ui)
    show_problems(ui)
    navigate(ui)
    contain_page_error(ui)
    measure_first_load(ui)


def show_applications(ui: Dashboard) -> None:
    ui.deploy("overview-site", SITE)
    ui.deploy("overview-notes", NOTES)
    cards = ui.page.locator(".application")
    site, notes = cards.filter(has_text="overview-site"), cards.filter(has_text="overview-notes")
    expect(site).to_contain_text("Running")
    expect(site.get_by_role("link")).to_have_attribute("href", "http://10.67.0.1:7080/")
    expect(site.locator(".badge")).to_have_count(0)
    expect(notes).to_contain_text("Data at risk")
    ui.menu("Actions for overview-site", "Manage")
    expect(ui.page.get_by_role("link", name="Port 7080")).to_have_attribute("href", "http://10.67.0.1:7080")
    expect(ui.page.get_by_role("link", name="Port 7081")).to_have_attribute("href", "https://10.67.0.1:7081")
    expect(ui.page.get_by_text("Survives node loss")).to_be_visible()

    ui.open("#/stacks/overview-notes")
    verdict = ui.page.get_by_role("button", name="Stops on node loss")
    verdict.click()
    expect(ui.dialog).to_contain_text("the only copy of overview-notes_data is unavailable")
    expect(ui.dialog).to_contain_text("Without board2, it stops")
    ui.check("survival")
    ui.page.keyboard.press("Escape")
    expect(verdict).to_be_focused()

    ui.open("#/")
    search = ui.page.get_by_label("Search applications")
    search.fill("7081")
    expect(cards.locator(".name")).to_have_text(["overview-site"])
    search.fill(MARKUP)
    expect(ui.page.get_by_text("No application matches")).to_contain_text(MARKUP)
    search.clear()
    ui.api("POST", "/bramble/stacks/overview-site/stop")
    expect(site).to_contain_text("Stopped")
    ui.remove("overview-site")
    ui.remove("overview-notes")


def show_slow_start(ui: Dashboard) -> None:
    """Waiting for a dependency is not a failure."""
    ui.deploy("overview-slow", SLOW_START, wait=False)
    card = ui.page.locator(".application", has_text="overview-slow")
    expect(card).to_contain_text("Starting")
    ui.remove("overview-slow")


def show_problems(ui: Dashboard) -> None:
    commands = {"overview-loop": ["sh", "-c", "exit 3"], "overview-typo": [MARKUP]}
    for name, command in commands.items():
        policy = {"Condition": "none"} if MARKUP in command else {"Delay": 500_000_000}
        task = {"ContainerSpec": {"Image": "busybox", "Command": command}, "RestartPolicy": policy}
        ui.api("POST", "/services/create", {"Name": name, "TaskTemplate": task})
    problems = ui.page.get_by_role("region", name="Problems")
    loop = problems.get_by_role("article").filter(has_text="overview-loop keeps crashing")
    expect(loop).to_contain_text("last exit code 3")
    expect(loop.get_by_role("link", name="View logs")).to_have_attribute("href", "#/services/overview-loop/logs")
    expect(ui.page.locator(".application", has_text="overview-loop")).to_contain_text("Crash loop")
    expect(problems).to_contain_text(MARKUP)
    expect(ui.page.get_by_role("banner")).to_contain_text("problems")
    ui.check("problems")
    for name in commands:
        ui.api("DELETE", f"/services/{name}")


def navigate(ui: Dashboard) -> None:
    heading = ui.page.get_by_role("heading", level=1)
    for name in ["Stacks", "Nodes", "Storage", "Images", "Secrets", "Settings"]:
        link = ui.page.get_by_role("navigation", name="Main").get_by_role("link", name=name)
        link.press("Enter")
        expect(heading).to_contain_text(name)
        expect(link).to_have_attribute("aria-current", "page")
    ui.page.go_back()
    expect(heading).to_contain_text("Secrets")
    for route in ["%E0%A4%A", "constructor", quote(MARKUP)]:
        ui.open(f"#/{route}")
        expect(heading).to_have_text("Page not found")


def contain_page_error(ui: Dashboard) -> None:
    broken = "export default () => { throw new Error('broken on purpose'); };"
    with ui.tab() as other:
        other.page.route("**/pages/images.js", lambda route: route.fulfill(body=broken, content_type="text/javascript"))
        other.open("#/images")
        expect(other.page.get_by_role("alert")).to_contain_text("Broken on purpose")
        other.page.get_by_role("link", name="Overview").click()
        expect(other.page.get_by_role("heading", level=1)).to_have_text("Overview")
        other.errors = [error for error in other.errors if "broken on purpose" not in error]


def measure_first_load(ui: Dashboard) -> None:
    """Everything from the sign-in page to the overview, with an empty cache."""
    with ui.visitor() as visitor:
        visitor.sign_in()
        sizes = dict(visitor.page.evaluate(DOWNLOADS))
        visitor.page.get_by_role("button", name="Sign out").click()
        expect(visitor.page.locator("#dashboard")).to_have_count(0)
    print(f"first load: {sum(sizes.values())} bytes in {len(sizes)} files")
    assert sizes[f"{ui.address}/vendor/preact.mjs"] > 0 and sum(sizes.values()) < FIRST_LOAD_LIMIT, sizes
    assert not [url for url in sizes if "codemirror" in url or "wterm" in url], sizes
