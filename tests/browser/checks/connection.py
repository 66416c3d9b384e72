"""Pulled cables: of another node, of a majority, and of the node that serves the page."""

import re
import time

from harness import Dashboard, expect

WEB = """
services:
  web:
    image: busybox
    command: sleep 9999
    stop_grace_period: 0s
    deploy: {replicas: 3}
"""
GREEN_ELEMENTS = """[...document.querySelectorAll('body *')].filter((element) => {
  const [red, green, blue] = getComputedStyle(element).color.match(/[\\d.]+/g).map(Number);
  return green > Math.max(red, blue) + 20;
}).length"""
SET_HIDDEN = """(value) => {
  Object.defineProperty(document, 'hidden', { value, configurable: true });
  document.dispatchEvent(new Event('visibilitychange'));
}"""


def run(ui: Dashboard) -> None:
    ui.deploy("connection", WEB)
    hide_tab(ui)
    lose_other_nodes(ui)
    lose_own_node(ui)


def hide_tab(ui: Dashboard) -> None:
    """A background tab gives its connection back."""
    with ui.page.expect_event("requestfailed", lambda request: request.url.endswith("/live")):
        ui.page.evaluate(SET_HIDDEN, True)
    with ui.page.expect_response("**/live"):
        ui.page.evaluate(SET_HIDDEN, False)


def lose_other_nodes(ui: Dashboard) -> None:
    page, nodes = ui.page, ui.page.locator(".overview-nodes li")
    followers = nodes.filter(has_not_text=re.compile("Leader|board1|No application runs here"))
    name = followers.first.get_by_role("link").inner_text()
    ui.lab("cut", name.removeprefix("board"))
    expect(nodes.filter(has_text=name)).to_contain_text("Down")
    expect(page.get_by_text(re.compile(f"moved from {name} to board.: {name} is unreachable")).first).to_be_visible()
    expect(page.locator(".application", has_text="connection")).to_contain_text("Running")
    ui.check("node-down")

    ui.lab("cut", "3" if name == "board2" else "2")
    expect(page.locator(".banner")).to_contain_text("No quorum")
    assert page.evaluate(GREEN_ELEMENTS) == 0
    ui.screenshot("no-quorum")
    for number in "23":
        ui.lab("heal", number)
    expect(nodes.filter(has_text=re.compile("Ready|Warning"))).to_have_count(3)
    expect(page.locator(".banner")).to_be_hidden()
    expect(nodes.get_by_role("meter", name="CPU")).to_have_count(3)


def lose_own_node(ui: Dashboard) -> None:
    page, banner = ui.page, ui.page.locator(".banner")
    ui.wait("something is green", lambda: page.evaluate(GREEN_ELEMENTS) > 0)
    # The browser remembers a failed import, so the dashboard has to recover from it.
    page.route("**/pages/secrets.js", lambda route: route.abort(), times=1)
    with page.expect_event("load"):
        page.get_by_role("link", name="Secrets").click()
    expect(page.get_by_role("heading", name="Secrets", level=1)).to_be_visible()
    page.get_by_role("link", name="Overview").click()
    ui.wait("something is green again", lambda: page.evaluate(GREEN_ELEMENTS) > 0)

    ui.lab("cut", "1")
    started = time.monotonic()
    expect(banner).to_contain_text("Connection lost")
    print(f"lost connection shown after {time.monotonic() - started:.1f} s")
    assert page.evaluate(GREEN_ELEMENTS) == 0
    ui.check("connection-lost")
    page.get_by_role("link", name="Images").click()
    expect(page.get_by_text("Waiting for the connection")).to_be_visible()
    expect(banner.get_by_role("link", name="board2")).to_have_attribute("href", "https://10.67.0.2:7443/#/images")
    ui.lab("heal", "1")
    expect(page.get_by_role("heading", name="Images", level=1)).to_be_visible()
    expect(banner).to_be_hidden()
