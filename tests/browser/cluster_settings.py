"""Sets the time zone, the built-in broker and the update index."""

from checks.stacks import click, shows
from checks.storage import expect_refusal
from harness import Dashboard, launch


def time_zone(ui: Dashboard) -> None:
    ui.open("#/settings/general")
    click(ui, "Change time zone")
    ui.dialog.get_by_role("combobox").select_option("Asia/Tokyo")
    ui.confirm("Save")
    ui.open("#/storage?tab=backups")
    click(ui, "Back up all applications")
    assert ui.dialog.get_by_placeholder("Asia/Tokyo").input_value() == ""
    ui.page.keyboard.press("Escape")


def broker(ui: Dashboard) -> None:
    ui.open("#/settings/mqtt")
    shows(ui, "MQTT broker")
    click(ui, "Change")
    ui.dialog.get_by_label("URL").fill("nas")
    expect_refusal(ui, "Save", "expected mqtt://host")
    ui.dialog.get_by_role("combobox").select_option("builtin")
    ui.dialog.get_by_label("Username").fill("home")
    ui.dialog.get_by_label("Password").fill("sesame42")
    ui.confirm("Save")
    shows(ui, "Stored")
    click(ui, "Change")
    ui.dialog.get_by_label("Accept commands").check()
    ui.confirm("Save")
    shows(ui, "Accepted")
    ui.check("mqtt")


def updates(ui: Dashboard) -> None:
    ui.open("#/settings/updates")
    shows(ui, "set a URL to get offers")
    click(ui, "Change")
    ui.dialog.get_by_label("Index URL").fill("http://10.67.0.1:8000/index")
    ui.dialog.get_by_label("Check every day").uncheck()
    ui.confirm("Save")
    click(ui, "Check now")
    shows(ui, "<b>Fixes</b>")
    ui.check("updates")
    # A lab has no appliance to offer the update for.
    offered = {**ui.api("GET", "/bramble/os/updates"), "nodes": ["appliance"]}
    ui.page.route("**/bramble/os/updates", lambda route: route.fulfill(json=offered))
    ui.open("#/")
    shows(ui, "The daily check is off.")
    shows(ui, "Bramble 9.1.0 is available")
    ui.check("offer")
    ui.page.get_by_role("link", name="Install update").click()
    shows(ui, "Versions")


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        for check in (time_zone, broker, updates):
            check(dashboard)
