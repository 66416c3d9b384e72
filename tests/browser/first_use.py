"""From three identical cards to an updated cluster: first_use.py DIRECTORY [FIRST-STEP]

tests/appliance/first_use.rs runs the boards, and keeps their cards and consoles in DIRECTORY.
"""

import mmap
import os
import re
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any

import harness
from harness import Dashboard, certificate, expect, launch
from journey import go_to, press
from playwright.sync_api import Error

DIRECTORY, SCRIPTS = Path(sys.argv[1]), Path(__file__).parent
ROUTER, COMPUTER = "10.77.0.1", "10.77.0.9"
BOARDS = {number: f"10.77.0.1{number}" for number in (1, 2, 3)}
HOST = "bramble.local"
NAMES = ["pi", "pi-2", "pi-3"]
IMAGE_AGE_SECONDS = 364 * 86400
CLICK_TIMEOUT_MS = 10_000
STAGING_TIMEOUT_SECONDS = 900
ROLLOUT_TIMEOUT_MS = 30 * 60 * 1000
COMPOSE = """services:
  web:
    image: busybox
    command: sh -c 'echo Hello > /tmp/index.html; exec httpd -f -h /tmp'
    stop_signal: SIGKILL
    ports: ["8080:80"]
    deploy: {replicas: 3}
"""


def set_power(board: int, is_on: bool) -> None:
    switch = DIRECTORY / f"board{board}.on"
    if is_on:
        switch.touch()
    else:
        switch.unlink()


def serve(*command: str) -> None:
    """Starts a server that ends with this script."""
    subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command])


def eventually(ui: Dashboard, what: str, poll: Callable[[], Any], timeout: int | None = None) -> Any:
    """Waits for a true value. Requests may fail meanwhile, because busy emulated nodes can change their leader."""
    deadline = time.monotonic() + (timeout or harness.TIMEOUT_SECONDS)
    while True:
        try:
            if outcome := poll():
                return outcome
        except (AssertionError, Error) as error:
            outcome = error
        assert time.monotonic() < deadline, f"timed out waiting until {what}: {outcome}"
        ui.page.wait_for_timeout(2000)


def get(ui: Dashboard, path: str) -> Any:
    return eventually(ui, f"{path} responds", lambda: ui.api("GET", path))


def seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def three_voters(ui: Dashboard) -> list[Any]:
    def poll() -> list[Any]:
        nodes = ui.api("GET", "/nodes")
        states = [(it["Status"]["State"], (it.get("ManagerStatus") or {}).get("Reachability")) for it in nodes]
        assert states == [("ready", "reachable")] * 3, states
        assert any(it["ManagerStatus"].get("Leader") for it in nodes), "no leader"
        return nodes

    return eventually(ui, "three managers are ready", poll)


def visit_application(ui: Dashboard) -> None:
    with ui.context.new_page() as page:
        url = f"http://{HOST}:8080"
        eventually(ui, "it responds", lambda: page.goto(f"{url}/?{time.time()}", timeout=20_000).text() == "Hello\n")


def sign_in(ui: Dashboard) -> None:
    """Accepts the only certificate warning: Chromium refuses any other certificate from here on."""
    certificate(ui.address)
    # The page asks for Imager's password once the cluster exists.
    curl = ["curl", "--silent", "--insecure", "--max-time", "30", ui.address]
    eventually(ui, "the form is there", lambda: b'id="sign-in"' in subprocess.run(curl, capture_output=True).stdout)
    ui.accept_warning(f"http://{HOST}")
    ui.page.locator(".ready #sign-in").get_by_label("Admin password").fill(ui.password)
    press(ui, "Sign in")
    expect(ui.page.get_by_role("heading", name="Overview")).to_be_visible()


def approve(ui: Dashboard) -> None:
    requests = ui.page.get_by_role("group", name="Request from")
    expect(requests.filter(has_text=re.compile("([0-9a-f]{2}:){5}"))).to_have_count(2)

    def have_joined() -> bool:
        if (buttons := requests.get_by_role("button", name="Approve")).count() > 0:
            buttons.first.click(timeout=CLICK_TIMEOUT_MS)
        return len(ui.api("GET", "/nodes")) == 3

    eventually(ui, "both have joined", have_joined)
    names = sorted(node["Description"]["Hostname"] for node in three_voters(ui))
    assert names == NAMES, names
    assert get(ui, "/bramble/settings")["Values"]["time.zone"] == "Europe/Berlin"


def answer_ntp(ui: Dashboard) -> None:
    """The router starts to answer, a year after the build date. Only the boards' clocks change."""
    ahead = seconds(get(ui, "/info")["SystemTime"]) + IMAGE_AGE_SECONDS - time.time()
    router = ["nsenter", f"--net=/run/netns/{DIRECTORY.name}"]
    serve(*router, sys.executable, str(SCRIPTS / "time_server.py"), ROUTER, str(ahead))
    consoles = [DIRECTORY / f"board{board}.console" for board in BOARDS]
    ui.wait("all clocks are set", lambda: all(b"clock synchronized with NTP" in it.read_bytes() for it in consoles))

    def is_current() -> bool:
        created = ui.api("POST", "/configs/create", {"Name": f"time-{time.time_ns()}", "Data": "eA=="})
        return abs(seconds(ui.api("GET", f"/configs/{created['ID']}")["CreatedAt"]) - time.time() - ahead) < 120

    eventually(ui, "new objects have the right date", is_current)
    three_voters(ui)
    # Chromium has this machine's date, so OpenSSL checks the certificate at the boards' date.
    accepted, file = certificate(ui.address), DIRECTORY / "dashboard.pem"
    assert all(certificate(f"https://{address}:7443") == accepted for address in BOARDS.values())
    file.write_text(ssl.DER_cert_to_PEM_cert(accepted))
    options = ["-attime", str(int(time.time() + ahead)), "-verify_hostname", HOST, "-trusted", file]
    subprocess.run(["openssl", "verify", *options, file], check=True)


def deploy(ui: Dashboard) -> None:
    go_to(ui, "Images")
    press(ui, "Upload image")
    ui.dialog.get_by_label("Image archive").set_input_files(DIRECTORY / "busybox.tar")
    ui.confirm("Upload")
    go_to(ui, "Stacks", "New stack")
    ui.page.get_by_label("Stack name").fill("hello")
    ui.page.get_by_role("textbox", name="Contents of compose.yaml").fill(COMPOSE)
    press(ui, "Review changes")
    ui.confirm("Deploy")
    expect(ui.page.get_by_text("Deployment complete").first).to_be_visible()
    visit_application(ui)


def cut_leader(ui: Dashboard) -> None:
    go_to(ui, "Overview")
    leader = next(node for node in three_voters(ui) if node["ManagerStatus"].get("Leader"))
    board = next(number for number, address in BOARDS.items() if address == leader["Status"]["Addr"])
    print(f"cutting {leader['Description']['Hostname']}; the page is served by {get(ui, '/info')['Name']}")
    link = ui.page.get_by_role("link", name=leader["Description"]["Hostname"], exact=True)
    ui.page.evaluate("window.isSameDocument = true")
    set_power(board, False)
    began = time.monotonic()
    expect(ui.page.locator(".overview-nodes li", has=link)).to_contain_text("Down")
    expect(ui.page.locator(".banner")).to_be_hidden()
    print(f"the page recovered after {time.monotonic() - began:.0f} s")
    expect(ui.page.locator(".application", has_text="hello")).to_contain_text("Running")
    assert ui.page.evaluate("window.isSameDocument"), "the page was reloaded"
    ui.screenshot("failover")
    visit_application(ui)
    set_power(board, True)
    three_voters(ui)


def update(ui: Dashboard) -> None:
    page, site = ui.page, Path(os.environ["BRAMBLE_UPDATE_SITE"])
    version = next(site.glob("*.bup")).stem
    serve("busybox", "httpd", "-f", "-p", f"{COMPUTER}:8000", "-h", str(site))
    ui.open("#/settings/updates")
    press(ui, "Change")
    ui.dialog.get_by_label("Index URL").fill(f"http://{COMPUTER}:8000/bramble-updates.index")
    ui.confirm("Save")
    go_to(ui, "Overview")
    expect(page.get_by_text(f"Bramble {version} is available")).to_be_visible()
    page.get_by_role("link", name="Install update").click()
    staged = page.get_by_role("table", name="OS versions").get_by_text(version, exact=True)
    paths = [f"/bramble/os?node={node['ID']}" for node in three_voters(ui)]

    # Both buttons leave out a node that was too busy to report its status.
    def are_staged() -> bool:
        if page.get_by_text("Downloading to").count() > 0:
            return False
        count = sum(ui.api("GET", path).get("staged") == version for path in paths)
        button = page.get_by_role("button", name=f"Download and stage {version}", disabled=False)
        # A page that lags behind the nodes would stage one of them again.
        if count < 3 and staged.count() == count and button.count() > 0:
            print(time.strftime("%T"), f"{count} staged", *page.get_by_text("failed to stage").all_inner_texts())
            button.click(timeout=CLICK_TIMEOUT_MS)
        return count == staged.count() == 3

    def has_started() -> bool:
        page.keyboard.press("Escape")
        if rollout := ui.api("GET", "/bramble/os/rollout").get("rollout"):
            return len(rollout["nodes"]) == 3
        page.get_by_role("button", name=f"Roll out {version}").click(timeout=CLICK_TIMEOUT_MS)
        if ui.dialog.get_by_role("heading").inner_text(timeout=CLICK_TIMEOUT_MS).count(",") == 2:
            ui.dialog.get_by_role("button", name="Start rollout").click(timeout=CLICK_TIMEOUT_MS)
            expect(ui.dialog).to_be_hidden(timeout=CLICK_TIMEOUT_MS)
        return False

    eventually(ui, "three nodes have the update", are_staged, STAGING_TIMEOUT_SECONDS)
    eventually(ui, "a rollout to three nodes has started", has_started)
    print(time.strftime("%T"), "rolling out")
    outcome = page.get_by_role("main").get_by_text(re.compile(r"^\s*(Finished|Stopped|Cancelled)\s*$"))
    expect(outcome).to_be_visible(timeout=ROLLOUT_TIMEOUT_MS)
    assert outcome.inner_text().strip() == "Finished"
    for node in three_voters(ui):
        status = get(ui, f"/bramble/os?node={node['ID']}")
        assert (status["version"], status["slot"], status["is_trial"]) == (version, "b", False), status
    visit_application(ui)


def inspect_cards(ui: Dashboard) -> None:
    """Searches every byte of the cards, including free space. The password must outlive Imager's hash."""
    script = (SCRIPTS.parent / "fixtures/imager/firstrun.sh.in").read_bytes()
    digest = re.search(rb"\$([./\w]{43})'", script)[1]
    for board in BOARDS:
        with (DIRECTORY / f"board{board}.img").open("rb") as file:
            card = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        assert card.find(b"set_hostname pi") > 0, f"card {board} has lost Imager's settings"
        assert card.find(digest) < 0, f"card {board} still has Imager's hash"
    with ui.visitor() as other:
        sign_in(other)


def main() -> None:
    harness.TIMEOUT_SECONDS, harness.PICTURES = 300, DIRECTORY
    Dashboard.address = f"https://{HOST}:7443"
    steps = [approve, answer_ntp, deploy, cut_leader, update, inspect_cards]
    first = [step.__name__ for step in steps].index(sys.argv[2]) if sys.argv[2:] else 0
    for board in BOARDS:
        set_power(board, True)
    with launch(trust=False) as ui:
        for step in [sign_in, *steps[first:]]:
            print(time.strftime("%T"), step.__name__)
            step(ui)
            ui.screenshot(step.__name__)


if __name__ == "__main__":
    main()
