"""The Settings page. Sessions and the password are in sign_in.py."""

import tarfile

from harness import MARKUP, Dashboard, expect

HOST = "settings.example.test"
FLOATING_IP = "10.67.0.77"
# Nothing listens here, so every order fails without leaving the node.
CLOSED_PORT = "https://127.0.0.1:1"
COMPOSE = f"""
services:
  web:
    image: busybox
    command: busybox httpd -f -p 80
    stop_grace_period: 1s
    labels: {{bramble.ingress: "{HOST}:80,settings.local:80"}}
"""


def run(ui: Dashboard) -> None:
    floating_ip(ui)
    credentials(ui)
    proxy(ui)
    certificates(ui)


def click(ui: Dashboard, name: str) -> None:
    ui.page.get_by_role("button", name=name, exact=True).click()


def expect_refusal(ui: Dashboard, label: str, value: str) -> None:
    field = ui.dialog.get_by_label(label)
    field.fill(value)
    field.press("Enter")
    expect(ui.dialog.get_by_role("alert")).to_be_visible()
    expect(field).to_have_value(value)


def floating_ip(ui: Dashboard) -> None:
    ui.open("#/settings")
    expect(ui.page.get_by_text(ui.api("GET", "/dashboard/session")["fingerprint"])).to_be_visible()
    before = ui.api("GET", "/swarm")["Spec"]
    click(ui, "Set address")
    expect_refusal(ui, "IPv4 address", MARKUP)
    ui.dialog.get_by_label("IPv4 address").fill(FLOATING_IP)
    ui.confirm("Save")
    assert ui.api("GET", "/swarm")["Spec"] == before | {"SharedAddress": FLOATING_IP}
    ui.check("settings")
    click(ui, "Remove")
    expect(ui.dialog).to_contain_text(FLOATING_IP)
    ui.confirm("Remove floating IP")
    assert ui.api("GET", "/swarm")["Spec"] == before


def credentials(ui: Dashboard) -> None:
    ui.open("#/settings/access")
    click(ui, "Create credentials")
    expect_refusal(ui, "Name", "my laptop")
    ui.dialog.get_by_label("Name").fill("settings-laptop")
    ui.dialog.get_by_label("Permissions").select_option("read")
    with ui.page.expect_download() as download:
        click(ui, "Create and download")
    expect(ui.dialog.locator("pre")).to_contain_text(download.value.suggested_filename)
    with tarfile.open(download.value.path()) as archive:
        token = archive.extractfile("token").read().decode()

    def status() -> int:
        return ui.request("GET", "/services", token=token)[0]

    ui.wait("the credentials work", lambda: status() == 200)
    ui.check("settings-credentials")
    ui.confirm("Done")
    row = ui.page.get_by_role("row").filter(has_text="settings-laptop")
    expect(row).to_contain_text("Read-only")
    row.get_by_role("button", name="Revoke").click()
    ui.confirm("Revoke")
    expect(row).to_have_count(0)
    ui.wait("the credentials are refused", lambda: status() == 401)


def proxy(ui: Dashboard) -> None:
    ui.open("#/settings/ingress")
    click(ui, "Edit proxy")
    # The default image would be pulled from Docker Hub. These checks send nothing through the proxy.
    ui.dialog.get_by_label("Caddy image").fill("busybox")
    expect_refusal(ui, "Trusted subnets", MARKUP)
    ui.check("settings-proxy")
    ui.dialog.get_by_label("Trusted subnets").fill("100.64.0.0/10, 172.30.0.0/24")
    ui.confirm("Save")
    settings = ui.api("GET", "/bramble/ingress/settings")
    assert (settings["Image"], settings["TrustedSubnets"]) == ("busybox", ["100.64.0.0/10", "172.30.0.0/24"])


def certificates(ui: Dashboard) -> None:
    ui.deploy("settings", COMPOSE)
    click(ui, "Set up HTTPS")
    ui.dialog.get_by_label("Validation").select_option("cloudflare")
    ui.dialog.get_by_label("API token").fill("secret-token")
    ui.dialog.get_by_text("Advanced").click()
    ui.dialog.get_by_label("ACME directory").fill(f"{CLOSED_PORT}/directory")
    ui.dialog.get_by_label("DNS API URL").fill(CLOSED_PORT)
    ui.dialog.get_by_label("DNS resolvers").fill("127.0.0.1:1")
    ui.check("settings-https")
    ui.confirm("Save")
    route = ui.page.get_by_role("row").filter(has=ui.page.get_by_role("link", name=HOST))
    expect(route).to_contain_text("LAN only")
    expect(route).to_contain_text("Failed")
    ui.check("settings-ingress")
    click(ui, "Retry")
    ui.confirm("Order now")

    click(ui, "Edit HTTPS")
    expect(ui.dialog.get_by_label("API token")).to_have_value("")
    ui.dialog.get_by_label("Order and renew certificates").uncheck()
    ui.dialog.get_by_label("Validation").select_option(label="HTTP, on port 80")
    expect(ui.dialog).to_contain_text("The stored API token")
    ui.confirm("Save")
    settings = ui.api("GET", "/bramble/ingress/acme")["Settings"]
    assert (settings["Enabled"], settings["DnsProvider"]) == (False, "")
    ui.remove("settings")
    expect(ui.page.get_by_text("No application has a host name yet")).to_be_visible()
