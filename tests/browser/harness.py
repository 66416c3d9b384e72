"""Drives the dashboard of a lab's first node in Chromium. `browse` in tests/fleet/dashboard.rs sets the environment."""

import base64
import hashlib
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Error, Locator, expect, sync_playwright

# Use it as user text: `Dashboard.check` fails if it becomes an element.
MARKUP = "<img src=x data-injected><b data-injected>bold</b>"
DESKTOP = {"width": 1360, "height": 900}
PHONE = {"width": 390, "height": 844}
TIMEOUT_SECONDS = int(os.environ.get("BROWSER_TIMEOUT", "60"))
PICTURES = Path(os.environ.get("PICTURES", Path(tempfile.gettempdir()) / "bramble-pictures"))
AXE = Path(os.environ["BRAMBLE_SDKS"]) / "axe.min.js"

# Preloading would copy the style sheets inline, which the content security policy forbids.
VIOLATIONS = """async () => (await axe.run({ preload: false, resultTypes: ['violations'] })).violations
  .map(({ id, nodes: [node] }) => [id, node.html, node.failureSummary])"""
OVERFLOWING = """[document.documentElement, ...document.querySelectorAll('dialog[open]')]
  .filter((it) => it.scrollWidth > it.clientWidth).map((it) => `${it.tagName} is ${it.scrollWidth} px wide`)"""
FETCH = """async ([method, path, data, token, timeout]) => {
  const authorization = `Bearer ${token ?? localStorage.getItem('bramble-token')}`;
  const isBinary = Array.isArray(data);
  const headers = { authorization, 'content-type': isBinary ? 'application/octet-stream' : 'application/json' };
  const body = isBinary ? new Uint8Array(data) : data;
  const response = await fetch(`/api${path}`, { method, headers, body, signal: AbortSignal.timeout(timeout) });
  return [response.status, await response.text()];
}"""
NEXT_FRAME = "new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))"


class Dashboard:
    """One tab, and the API with that tab's session."""

    address = "https://10.67.0.1:7443"
    password = "open sesame"

    def __init__(self, context: BrowserContext) -> None:
        self.context = context
        self.errors: list[str] = []
        self.page = context.new_page()
        self.page.on("pageerror", lambda error: self.errors.append(error.stack or str(error)))
        self.page.on("console", self._record)

    def _record(self, message: ConsoleMessage) -> None:
        # Checks provoke refused requests on purpose.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.errors.append(message.text)

    def accept_warning(self, url: str) -> None:
        """Opens an address and proceeds past Chromium's certificate warning, which must appear."""
        with suppress(Error):
            self.page.goto(url)
        self.page.locator("#details-button").click()
        self.page.locator("#proceed-link").click()

    def sign_in(self) -> None:
        """Also sets the password, on the first visit."""
        self.page.goto(self.address, wait_until="networkidle")
        expect(self.page.locator(".ready :is(#sign-in, #first-visit)")).to_be_visible()
        fields = self.page.locator("input[type=password]:visible")
        for field in fields.all():
            field.fill(self.password)
        fields.last.press("Enter")
        expect(self.page.get_by_role("heading", name="Overview")).to_be_visible()

    def open(self, route: str) -> None:
        self.page.goto(f"{self.address}/{route}")
        self.page.evaluate(NEXT_FRAME)
        expect(self.page.locator("#dashboard h1")).to_be_visible()

    def request(self, method: str, path: str, body: Any = None, token: str | None = None) -> tuple[int, str]:
        """Calls the API from the page, so that the browser verifies the certificate."""
        data = None if body is None else list(body) if isinstance(body, bytes) else json.dumps(body)
        status, response = self.page.evaluate(FETCH, [method, path, data, token, TIMEOUT_SECONDS * 1000])
        return status, response

    def api(self, method: str, path: str, body: Any = None) -> Any:
        status, text = self.request(method, path, body)
        assert 200 <= status < 300, f"{method} {path}: {status} {text}"
        return json.loads(text) if text.strip() else None

    def wait(self, what: str, condition: Callable[[], Any]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            self.page.wait_for_timeout(250)

    def deploy(self, name: str, compose: str, files: dict[str, str] | None = None, wait: bool = True) -> None:
        encoded = {path: base64.b64encode(text.encode()).decode() for path, text in (files or {}).items()}
        self.api("POST", f"/bramble/stacks/{name}?prune=1", {"Compose": compose, "Files": encoded})

        def is_running() -> bool:
            services = self.api("GET", "/services?status=1")
            counts = [it["ServiceStatus"] for it in services if it["Spec"]["Name"].startswith(f"{name}_")]
            return bool(counts) and all(it["RunningTasks"] >= it["DesiredTasks"] for it in counts)

        if wait:
            self.wait(f"stack {name} runs", is_running)

    def remove(self, stack: str) -> None:
        self.api("DELETE", f"/bramble/stacks/{stack}")

    def lab(self, *arguments: str) -> None:
        subprocess.run([os.environ["BRAMBLE_BINARY"], "lab", "--dir", os.environ["LAB"], *arguments], check=True)

    @property
    def dialog(self) -> Locator:
        return self.page.locator("dialog[open]").last

    def confirm(self, action: str) -> None:
        dialog = self.dialog.element_handle()
        self.dialog.get_by_role("button", name=action).last.click()
        dialog.wait_for_element_state("hidden")

    def menu(self, label: str, item: str) -> None:
        self.page.get_by_role("button", name=label, exact=True).click()
        self.page.get_by_role("menuitem", name=item).click()

    def resize(self, size: dict[str, int]) -> None:
        self.page.set_viewport_size(size)
        self.page.evaluate(NEXT_FRAME)

    def screenshot(self, name: str) -> None:
        """Enlarges the viewport to the whole page, so that the fixed navigation covers nothing."""
        size = self.page.viewport_size
        if self.dialog.count() == 0:
            self.page.set_viewport_size(size | {"height": self.page.evaluate("document.documentElement.scrollHeight")})
        self.page.screenshot(path=PICTURES / f"{name}.png")
        self.page.set_viewport_size(size)

    def illustrate(self, name: str, height: int = DESKTOP["height"]) -> None:
        """Takes the picture `docs/NAME.png` for the manual: the open dialog, or else the top of the page."""
        expect(self.page.locator(".loading")).to_have_count(0)
        size = self.page.viewport_size
        self.resize({"width": 1200, "height": height})
        subject = self.dialog if self.dialog.count() else self.page
        subject.screenshot(path=PICTURES / "docs" / f"{name}.png")
        self.resize(size)

    def check_accessibility(self, name: str) -> None:
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE.read_text())
        violations = self.page.evaluate(VIOLATIONS)
        assert not violations, (name, violations)

    def check(self, name: str) -> None:
        """Takes a screenshot, and asserts what must hold on every page."""
        self.screenshot(name)
        assert self.page.locator("[data-injected]").count() == 0, f"{name}: user text became markup"
        self.check_accessibility(name)
        for size in [PHONE, self.page.viewport_size]:
            self.resize(size)
            overflowing = self.page.evaluate(OVERFLOWING)
            assert not overflowing, (name, size, overflowing)
        assert not self.errors, (name, self.errors)

    def appearances(self) -> Iterator[str]:
        """Switches through both sizes and both colour schemes, and ends with the default."""
        for device, size in [("phone", PHONE), ("desktop", DESKTOP)]:
            for scheme in ["dark", "light"]:
                self.page.emulate_media(color_scheme=scheme)
                self.resize(size)
                yield f"{device}-{scheme}"

    def screenshots(self, name: str) -> None:
        for appearance in self.appearances():
            self.screenshot(f"{name}-{appearance}")

    @contextmanager
    def tab(self) -> Iterator["Dashboard"]:
        """Another tab with the same session."""
        with _watched(self.context) as other:
            other.open("#/")
            yield other

    @contextmanager
    def visitor(self, **options: Any) -> Iterator["Dashboard"]:
        """Another browser profile, which is not signed in."""
        with _new_context(self.context.browser, **options) as context, _watched(context) as other:
            yield other


def certificate(url: str) -> bytes:
    """The certificate that an address serves, once it accepts connections."""
    parts, deadline = urlsplit(url), time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((parts.hostname, parts.port or 443), timeout=10))
        except OSError as error:
            if time.monotonic() > deadline:
                raise
            print(f"waiting for {url}: {error}", flush=True)
            time.sleep(1)


def _key_digest(der: bytes) -> str:
    pem = subprocess.check_output(["openssl", "x509", "-inform", "DER", "-pubkey", "-noout"], input=der)
    key = base64.b64decode(b"".join(pem.splitlines()[1:-1]))
    return base64.b64encode(hashlib.sha256(key).digest()).decode()


def _new_context(browser: Browser, **options: Any) -> BrowserContext:
    defaults = {"viewport": DESKTOP, "reduced_motion": "reduce", "locale": "en-GB"}
    context = browser.new_context(**(defaults | options))
    context.set_default_timeout(TIMEOUT_SECONDS * 1000)
    return context


@contextmanager
def _watched(context: BrowserContext) -> Iterator[Dashboard]:
    """A tab that must end without script errors. A failure reports what the tab showed."""
    ui = Dashboard(context)
    failed: list[str] = []
    ui.page.on("requestfailed", lambda it: failed.append(f"{time.strftime('%T')} {it.url}: {it.failure}"))
    try:
        yield ui
        assert not ui.errors, ui.errors
    except Exception as error:
        if not hasattr(error, "__notes__"):
            # The page aborts requests whenever it navigates.
            error.add_note("\n".join(["failed requests:", *[it for it in failed if "ERR_ABORTED" not in it][-40:]]))
            with suppress(Error):
                error.add_note(f"{ui.page.url} {ui.errors}\n{' '.join(ui.page.inner_text('body').split())[:2000]}")
                ui.screenshot("failure")
        raise
    finally:
        ui.page.close()


@contextmanager
def launch(arguments: Sequence[str] = (), trust: bool | str = True) -> Iterator[Dashboard]:
    """Starts Chromium, with further command-line arguments, and opens a blank tab.

    It trusts only the certificate that `Dashboard.address`, or the URL `trust`, serves now.
    """
    PICTURES.mkdir(parents=True, exist_ok=True)
    expect.set_options(timeout=TIMEOUT_SECONDS * 1000)
    flags = ["--disable-gpu", "--disable-background-networking", "--disable-component-update", *arguments]
    if trust:
        digest = _key_digest(certificate(Dashboard.address if trust is True else trust))
        flags.append(f"--ignore-certificate-errors-spki-list={digest}")
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=shutil.which("chromium"), args=flags) as browser,
        _watched(_new_context(browser)) as ui,
    ):
        yield ui
