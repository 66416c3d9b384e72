"""A browser that accepted one certificate warning at the floating IP keeps its session when the holder dies."""

import os

from harness import Dashboard, certificate, expect, launch

FLOATING_IP, HOLDER = os.environ["FLOATING_IP"], os.environ["HOLDER"]
WEB_ORIGIN = "https://bramble.lan"
Dashboard.address = f"{WEB_ORIGIN}:7443"


def leave_web_origin(ui: Dashboard) -> None:
    """Moves the session to port 443, where an earlier release kept it."""
    page = ui.page
    session = page.evaluate("({ ...localStorage })")
    page.goto(f"{ui.address}/favicon.svg")
    page.evaluate("localStorage.clear()")
    page.goto(f"{WEB_ORIGIN}/favicon.svg")
    page.evaluate("(session) => { Object.assign(localStorage, session); }", session)
    page.goto(f"{WEB_ORIGIN}/#/nodes", wait_until="commit")
    page.wait_for_url(f"{ui.address}/#/nodes")
    ui.wait("the token is revoked", lambda: ui.request("GET", "/nodes", token=session["bramble-token"])[0] == 401)
    page.goto(f"{WEB_ORIGIN}/favicon.svg")
    assert page.evaluate("localStorage.length") == 0


def lose_holder(ui: Dashboard) -> None:
    ui.page.evaluate("window.isSameDocument = true")
    ui.lab("kill", HOLDER)
    expect(ui.page.locator(".overview-nodes li", has_text=f"board{HOLDER}")).to_contain_text("Down")
    expect(ui.page.locator(".banner")).to_be_hidden()
    ui.api("POST", "/configs/create", {"Name": "after-failover", "Data": "eA=="})
    assert ui.page.evaluate("window.isSameDocument")


accepted = certificate(f"https://{FLOATING_IP}:7443")
with launch([f"--host-resolver-rules=MAP bramble.lan {FLOATING_IP}"], trust=False) as dashboard:
    dashboard.accept_warning(WEB_ORIGIN)
    dashboard.page.wait_for_url(f"{dashboard.address}/")
    dashboard.sign_in()
    leave_web_origin(dashboard)
    dashboard.sign_in()
    lose_holder(dashboard)
    dashboard.lab("start", HOLDER)
    assert all(certificate(f"https://10.67.0.{node}:7443") == accepted for node in "123")
