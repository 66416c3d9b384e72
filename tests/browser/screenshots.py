"""Photographs every page and tab with 30 services, at desktop and phone size, light and dark, and checks each."""

import re

import home
from harness import OVERFLOWING, Dashboard, expect, launch


def photograph(ui: Dashboard, name: str) -> None:
    expect(ui.page.locator(".loading")).to_have_count(0)
    for appearance in ui.appearances():
        ui.screenshot(f"{name}-{appearance}")
        assert not ui.page.evaluate(OVERFLOWING), (name, appearance)
        # These two cover both layouts and both palettes.
        if appearance in ["phone-dark", "desktop-light"]:
            ui.check_accessibility(f"{name}-{appearance}")


def routes(ui: Dashboard) -> dict[str, str]:
    node = ui.api("GET", "/nodes/board2")["ID"]
    ui.open("#/storage")
    volume = ui.page.get_by_role("link", name="immich_library").first.get_attribute("href")
    return {name: f"#/{name}" for name in ["stacks", "nodes", "storage", "images", "secrets", "settings"]} | {
        "updates": "#/stacks?updates=1",
        "new-stack": "#/stacks?new=1",
        "stack": "#/stacks/immich",
        "edit-stack": "#/stacks/immich/edit",
        "service": "#/services/immich_server",
        "node": f"#/nodes/{node}",
        "volume": volume,
    }


def run(ui: Dashboard) -> None:
    for name, route in routes(ui).items():
        ui.open(route)
        photograph(ui, name)
        tabs = ui.page.locator(".tabs a:not([aria-current=true])").all()
        for label, target in [(tab.inner_text(), tab.get_attribute("href")) for tab in tabs]:
            ui.open(target)
            photograph(ui, "-".join([name, *re.findall("[a-z]+", label.lower())]))
    ui.open("#/services/home-assistant_zigbee2mqtt")
    expect(ui.page.locator(".page-header")).to_contain_text("Crash loop")
    photograph(ui, "failing-service")
    ui.open("#/")
    expect(ui.page.get_by_text("Checking…")).to_have_count(0)
    photograph(ui, "overview")
    with ui.visitor() as visitor:
        visitor.page.goto(ui.address)
        photograph(visitor, "sign-in")


if __name__ == "__main__":
    with launch() as dashboard:
        dashboard.sign_in()
        photograph(dashboard, "first-run")
        home.populate(dashboard)
        run(dashboard)
