"""Sets up local HTTPS at phone size, then checks it in a Chromium that has the CA in its trust store."""

import hashlib
import os
import ssl
import subprocess
import threading
from contextlib import suppress
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

from harness import PHONE, Dashboard, certificate, expect, launch
from playwright.sync_api import Error

os.chdir(os.environ["PROJECT"])
Dashboard.address = "https://bramble.local:7443"
RESOLVER = ["--host-resolver-rules=MAP example.org 127.0.0.1,MAP other.local 127.0.0.1,MAP *.local 10.67.0.1"]


def set_up(ui: Dashboard) -> None:
    page, self_signed = ui.page, certificate("https://10.67.0.1:7443")
    ui.accept_warning(ui.address)
    expect(page.locator("#first-visit")).to_be_visible()
    ui.sign_in()
    ui.resize(PHONE)
    ui.open("#/settings/local-https")
    page.get_by_role("button", name="Set up local HTTPS").click()
    ui.confirm("Create")
    page.get_by_label("Device", exact=True).select_option("iPhone or iPad")
    expect(page.get_by_text("Certificate Trust Settings")).to_be_visible()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download certificate").click()
    assert download.value.suggested_filename == "bramble-ca.crt"
    download.value.save_as("ca.crt")
    der = ssl.PEM_cert_to_DER_cert(download.value.path().read_text())
    expect(page.get_by_text(hashlib.sha256(der).digest().hex(":").upper())).to_be_visible()
    ui.check("local-https")
    page.get_by_role("button", name="Turn on").click()
    ui.confirm("Turn on")
    ui.wait("the dashboard has a new certificate", lambda: certificate("https://10.67.0.1:7443") != self_signed)


def install() -> None:
    os.environ["HOME"] = os.getcwd()
    os.makedirs(".pki/nssdb")
    for arguments in [["-N", "--empty-password"], ["-A", "-n", "bramble", "-t", "C,,", "-i", "ca.crt"]]:
        subprocess.run(["certutil", "-d", "sql:.pki/nssdb", *arguments], check=True)


def serve(name: str) -> str:
    """Serves the certificate in NAME.pem on loopback, and returns the URL."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{name}.pem")
    server = ThreadingHTTPServer(("127.0.0.1", 0), SimpleHTTPRequestHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"https://{name}:{server.server_port}"


def verify(ui: Dashboard) -> None:
    page = ui.page
    ui.sign_in()
    ui.open("#/settings/ingress")
    expect(page.get_by_role("link", name="vault.local")).to_have_attribute("href", "https://vault.local")
    for scheme, subtle in [("http", "undefined"), ("https", "object")]:
        page.goto(f"{scheme}://vault.local")
        expect(page.locator("body")).to_contain_text("vault for")
        assert page.evaluate("typeof crypto.subtle") == subtle
    page.goto("https://10.67.0.1:7443/favicon.svg")
    page.goto(serve("other.local"))
    with suppress(Error):
        page.goto(serve("example.org"))
    expect(page.locator("#error-code")).to_contain_text("ERR_CERT_")


if os.environ["STEP"] == "set-up":
    with launch(RESOLVER, trust=False) as dashboard:
        set_up(dashboard)
else:
    install()
    with launch(RESOLVER, trust=False) as dashboard:
        verify(dashboard)
